#!/usr/bin/env python3
"""Replicas that each add one common mistake to the correct `Raft` class. $MISTAKE selects the class to run."""

import json
import os
import sys
import time

from raft import Raft


class HelloWithoutLeader(Raft):
    def hello(self):
        self.raw(json.dumps({"src": self.id, "dst": "FFFF", "type": "hello"}))


class HelloWithNull(Raft):
    def hello(self):
        self.leader = None
        super().hello()


class HelloAsDictionary(Raft):
    def hello(self):
        self.raw(str({"src": self.id, "dst": "FFFF", "leader": "FFFF", "type": "hello"}))


class HelloEncodedTwice(Raft):
    def hello(self):
        self.raw(json.dumps(json.dumps({"src": self.id, "dst": "FFFF", "leader": "FFFF", "type": "hello"})))


class SpeaksAtOnce(Raft):
    """Starts an election 1 ms after its own start, when others may not be up."""

    def __init__(self):
        super().__init__()
        self.patience = time.monotonic() + 0.001


class AnswersPort(Raft):
    """Puts the port number in an answer's `dst`, instead of the client's ID."""

    def answer(self, request, kind):
        super().answer({**request, "src": str(self.port)}, kind)


class AnswersItself(Raft):
    """Addresses answers to itself: it copies the request's `dst` instead of its `src`."""

    def answer(self, request, kind):
        super().answer({**request, "src": request["dst"]}, kind)


class WrongClient(Raft):
    """Sends every answer to the client that asked most recently."""

    def request(self, request):
        self.last = request["src"]
        super().request(request)

    def answer(self, request, kind):
        super().answer({**request, "src": self.last}, kind)


class NoMid(Raft):
    def send(self, dst, kind, **keys):
        if kind == "ok":
            del keys["MID"]
        super().send(dst, kind, **keys)


class LowerCaseMid(Raft):
    """Writes the key `MID` in lower case."""

    def send(self, dst, kind, **keys):
        if "MID" in keys:
            keys["mid"] = keys.pop("MID")
        super().send(dst, kind, **keys)


class OtherMid(Raft):
    """Answers with the MID of the last request."""

    def request(self, request):
        self.last = request["MID"]
        super().request(request)

    def answer(self, request, kind):
        super().answer({**request, "MID": self.last}, kind)


class WrongType(Raft):
    def answer(self, request, kind):
        super().answer(request, "success" if kind == "ok" else kind)


class NoValue(Raft):
    """Forgets the value in the answer to a get."""

    def send(self, dst, kind, **keys):
        keys.pop("value", None)
        super().send(dst, kind, **keys)


class LeaderAsNumber(Raft):
    """Names the leader as a number in redirects."""

    def send(self, dst, kind, **keys):
        leader, self.leader = self.leader, int(self.leader, 16) if kind == "redirect" else self.leader
        super().send(dst, kind, **keys)
        self.leader = leader


class IgnoresClients(Raft):
    """A follower does not answer clients at all."""

    def request(self, request):
        if self.leader == self.id:
            super().request(request)


class AnswersOnlyPuts(Raft):
    def answer(self, request, kind):
        if request["type"] == "put" or kind != "ok":
            super().answer(request, kind)


class AnswersBeforeQuorum(Raft):
    """Answers a put before any other replica has it."""

    def request(self, request):
        super().request(request)
        if self.leader == self.id:
            self.asked.clear()
            self.store[request["key"]] = request.get("value", self.store.get(request["key"], ""))
            self.answer(request, "ok")


class QuorumOfTwo(Raft):
    """Treats an entry as committed as soon as one follower has it."""

    def on_stored(self, message, current):
        quorum, self.quorum = self.quorum, lambda: 2
        super().on_stored(message, current)
        self.quorum = quorum


class WaitsForAll(Raft):
    """Commits only what all replicas have."""

    def on_stored(self, message, current):
        quorum, self.quorum = self.quorum, lambda: len(self.others) + 1
        super().on_stored(message, current)
        self.quorum = quorum


class ManyHeartbeats(Raft):
    def replicate(self, others):
        super().replicate(others)
        self.beat = time.monotonic() + 0.002


class NoElections(Raft):
    """Elects nobody after the first leader."""

    def stand(self):
        if self.term == 0:
            super().stand()
        self.patience = time.monotonic() + 1


class ForgetsLog(Raft):
    """A new leader begins with an empty log."""

    def lead(self):
        self.log, self.committed, self.applied, self.store = [(0, None)], 0, 0, {}
        super().lead()


class LowerCaseClient(Raft):
    """Writes the client's ID in lower case."""

    def answer(self, request, kind):
        super().answer({**request, "src": request["src"].lower()}, kind)


class SameTimeout(Raft):
    """All replicas time out together. Each then sleeps 2 ms, so it becomes a candidate before it hears of a rival."""

    def timeout(self):
        return 0.3 - time.monotonic() % 0.3

    def stand(self):
        time.sleep(0.002)
        super().stand()


class StopsAnswering(AnswersBeforeQuorum):
    """Acknowledges puts too early, and answers no client after a while, but still sends heartbeats."""

    def answer(self, request, kind):
        if len(self.log) < 20:
            super().answer(request, kind)


class ErrorInSecondElection(Raft):
    """Has a misspelled key in a branch that is rarely taken."""

    def on_elect(self, message, current):
        if self.committed > 0:
            print("candidate:", message["lastTerm"])
        super().on_elect(message, current)


class Exits(Raft):
    """Exits with status 0 in the middle of the run."""

    def tick(self, now):
        super().tick(now)
        if len(self.log) > 20:
            sys.exit()


class OneValue(Raft):
    """Has one variable for the values of all keys."""

    def apply(self, index, term, request):
        super().apply(index, term, request)
        if request and request["type"] == "put":
            self.store = dict.fromkeys([*self.store, request["key"]], request["value"])


class RepeatsPuts(Raft):
    """Appends old puts to the log again, so that they are applied more than once."""

    def replicate(self, others):
        puts = [request for _, request in self.log if request and request["type"] == "put"]
        if len(others) > 1 and puts:
            self.log += [(self.term, put) for put in puts[:5]]
        super().replicate(others)


class RareHeartbeats(Raft):
    """Sends heartbeats so rarely that followers time out between them."""

    def replicate(self, others):
        super().replicate(others)
        self.beat += 0.8


class SendsOnce(Raft):
    """Never sends a lost message again."""

    def on_stored(self, message, current):
        if message["fits"]:
            super().on_stored(message, current)


class FailsUpdates(Raft):
    """Answers `fail` to a put whose key exists."""

    def request(self, request):
        if self.leader == self.id and request["type"] == "put" and request["key"] in self.store:
            # The pause keeps the number of retries small.
            time.sleep(0.01)
            self.answer(request, "fail")
        else:
            super().request(request)


class SendsNothing(Raft):
    def tick(self, now):
        self.patience = now + 1


class IgnoresCandidates(Raft):
    def on_elect(self, message, current):
        pass


class CountsNoVotes(Raft):
    def on_vote(self, message, current):
        pass


class VotesOnceEver(Raft):
    """Keeps its vote when a new term begins."""

    def on_elect(self, message, current):
        if message["term"] == 1:
            super().on_elect(message, current)


class AppliesNothingInherited(Raft):
    """Applies puts only while it leads."""

    def apply(self, index, term, request):
        if self.leader == self.id:
            super().apply(index, term, request)


class NeverStepsDown(Raft):
    """A leader ignores later terms, and answers gets at once."""

    def receive(self, message):
        if self.leader != self.id or message.get("term", 0) <= self.term:
            super().receive(message)

    def request(self, request):
        if self.leader == self.id and request["type"] == "get":
            self.answer(request, "ok")
        else:
            super().request(request)


class AnswersNothingInherited(Raft):
    """A new leader commits the puts of its predecessor, but does not answer them. Commits wait for a heartbeat."""

    def on_stored(self, message, current):
        self.replies = [*getattr(self, "replies", []), message]

    def tick(self, now):
        if now >= self.beat:
            replies, self.replies = getattr(self, "replies", []), []
            for reply in replies:
                super().on_stored(reply, reply["term"] == self.term)
        super().tick(now)


class FailsButStores(FailsUpdates):
    """Answers `fail` to a put whose key exists, but stores its value."""

    def request(self, request):
        if self.leader == self.id and request["type"] == "put" and request["key"] in self.store:
            self.store[request["key"]] = request["value"]
        super().request(request)


class OtherNames(AppliesNothingInherited):
    """Calls the term `t` in its messages. It cannot be watched, so no observation replaces the guess."""

    def raw(self, text):
        sys.settrace(None)
        super().raw(text.replace('"term":', '"t":'))

    def receive(self, message):
        super().receive({**message, "term": message.get("t")})


class RefusesInWords(Raft):
    """Never grants a vote, and says so with a string."""

    def on_elect(self, message, current):
        self.send(message["src"], "vote", term=self.term, granted="no")

    def on_vote(self, message, current):
        pass


class RefusesUnclearly(RefusesInWords):
    """Never grants a vote, and says so only by naming its own choice."""

    def on_elect(self, message, current):
        self.send(message["src"], "vote", term=self.term, choice=None)


class WinsOnlyPreVotes(RefusesInWords):
    """Asks for pre-votes first, and gets them."""

    def stand(self):
        self.patience = time.monotonic() + self.timeout()
        self.send("FFFF", "pre_vote", term=self.term, next_term=self.term + 1)

    def on_pre_vote(self, message, current):
        self.send(message["src"], "pre_vote_reply", term=self.term, granted=True)

    def on_pre_vote_reply(self, message, current):
        if message["src"] == self.others[-1]:
            super().stand()


class ComparesNoLogs(Raft):
    def on_elect(self, message, current):
        super().on_elect({**message, "last_term": message["term"]}, current)


class VotesToItself(Raft):
    def send(self, dst, kind, **keys):
        super().send(self.id if kind == "vote" else dst, kind, **keys)


class KeepsItsTimer(Raft):
    """Does not reset its timer when it starts an election."""

    def stand(self):
        patience = self.patience
        super().stand()
        self.patience = patience


class RefusesByIndex(Raft):
    """Never goes back in its log. A refusal differs from a confirmation only in the name of its index."""

    def send(self, dst, kind, **keys):
        if kind == "stored" and not keys.pop("fits"):
            keys["resume"] = keys.pop("index")
        super().send(dst, kind, **keys)

    def on_stored(self, message, current):
        if "index" in message:
            super().on_stored({**message, "fits": True}, current)


class ReadsOnArrival(Raft):
    """Looks up the value when a get arrives, and answers with it after the puts that came before."""

    def request(self, request):
        super().request({**request, "found": self.store.get(request["key"], "")})

    def answer(self, request, kind):
        if (kind, request["type"]) == ("ok", "get"):
            self.send(request["src"], kind, MID=request["MID"], value=request["found"])
        else:
            super().answer(request, kind)


class NamesNoLeader(WaitsForAll):
    """Names the leader only to clients."""

    def raw(self, text):
        message = json.loads(text)
        super().raw(json.dumps({**message, "leader": self.named()}) if "term" in message else text)

    def named(self):
        return "FFFF"


class AlwaysNamesItself(NamesNoLeader):
    def named(self):
        return self.id


class NamesItselfToVoters(VotesOnceEver):
    """Gives its request for votes a type that does not tell its purpose, and puts its own ID into `leader`."""

    def send(self, dst, kind, **keys):
        if kind == "elect":
            kind, keys["leader"] = "request_rpc", self.id
        super().send(dst, kind, **keys)

    def on_request_rpc(self, message, current):
        self.on_elect(message, current)


class StaysCandidate(Raft):
    """The first leader stands again after a while. It then reads all messages, but has no timeout and handles none."""

    is_stuck = False

    def tick(self, now):
        if self.is_stuck:
            self.patience = now + 1
        elif self.leader == self.id and self.term == 1 and len(self.log) > 10:
            self.is_stuck = True
            self.stand()
        else:
            super().tick(now)

    def receive(self, message):
        if not self.is_stuck:
            super().receive(message)


class RedirectsReplicas(Raft):
    """Takes every message for a request."""

    def receive(self, message):
        self.send(message["src"], "redirect", MID=message.get("MID"))


if __name__ == "__main__":
    globals()[os.environ.get("MISTAKE", "Raft")]().run()
