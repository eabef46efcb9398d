"""A plain and correct replica: Raft with an entry for each put and get. `replica.py` adds one mistake at a time."""

import json
import random
import select
import socket
import sys
import time

HEARTBEAT = 0.1
# Extra seconds before the first election, so that the other replicas have time to start.
START = 1.0


class Raft:
    """A replica; times are in seconds."""

    def __init__(self):
        self.port, self.id, self.others = int(sys.argv[1]), sys.argv[2], sys.argv[3:]
        self.term, self.vote, self.leader, self.votes = 0, None, "FFFF", set()
        # A log entry is (term, client request). Index 0 is a placeholder.
        self.log, self.committed, self.applied, self.store = [(0, None)], 0, 0, {}
        # The requests that this replica has yet to answer: log index -> (request, term).
        self.asked = {}
        # Requests that wait for a leader.
        self.waiting = []
        self.next, self.has = {}, {}
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.socket.bind(("localhost", 0))
        self.beat, self.patience = 0, time.monotonic() + START + self.timeout()

    def timeout(self):
        """The time without a leader after which an election starts."""
        return random.uniform(0.3, 0.9)

    def quorum(self):
        """The smallest majority."""
        return (len(self.others) + 1) // 2 + 1

    def send(self, dst, kind, **keys):
        self.raw(json.dumps({"src": self.id, "dst": dst, "leader": self.leader, "type": kind, **keys}))

    def raw(self, text):
        """Sends `text` unchanged as one datagram."""
        self.socket.sendto(text.encode(), ("localhost", self.port))

    def hello(self):
        """Tells the simulator this replica's port."""
        self.send("FFFF", "hello")

    def run(self):
        """Runs until the process is killed."""
        self.hello()
        while True:
            due = self.beat if self.leader == self.id else self.patience
            if select.select([self.socket], [], [], max(due - time.monotonic(), 0))[0]:
                self.receive(json.loads(self.socket.recv(65535)))
            self.tick(time.monotonic())

    def tick(self, now):
        """Sends a heartbeat or starts an election, if one is due."""
        if self.leader == self.id:
            if now >= self.beat:
                self.replicate(self.others)
        elif now >= self.patience:
            self.stand()

    def stand(self):
        """Starts an election."""
        self.term, self.vote, self.leader, self.votes = self.term + 1, self.id, "FFFF", {self.id}
        self.patience = time.monotonic() + self.timeout()
        last = len(self.log) - 1
        for other in self.others:
            self.send(other, "elect", term=self.term, last=last, last_term=self.log[last][0])

    def lead(self):
        """Begins to lead."""
        self.leader = self.id
        self.next = dict.fromkeys(self.others, len(self.log))
        self.has = dict.fromkeys(self.others, 0)
        self.log.append((self.term, None))
        self.replicate(self.others)

    def replicate(self, others):
        """Sends the entries that others lack, or a heartbeat."""
        self.beat = time.monotonic() + HEARTBEAT
        for other in others:
            first = self.next[other]
            entries = self.log[first : first + 50]
            before = (first - 1, self.log[first - 1][0])
            self.send(other, "append", term=self.term, before=before, entries=entries, committed=self.committed)
            # Advance without waiting for the reply. If this append is lost, the follower rejects the next one.
            self.next[other] += len(entries)

    def receive(self, message):
        kind = message["type"]
        if kind in ("get", "put"):
            self.request(message)
            return
        if message["term"] > self.term:
            self.term, self.vote, self.leader = message["term"], None, "FFFF"
        getattr(self, "on_" + kind)(message, message["term"] == self.term)
        if self.leader != "FFFF":
            waiting, self.waiting = self.waiting, []
            for request in waiting:
                self.request(request)

    def on_elect(self, message, current):
        """Handles a request for a vote. In all handlers, `current` says whether the message is of our term."""
        last = len(self.log) - 1
        complete = (message["last_term"], message["last"]) >= (self.log[last][0], last)
        if current and complete and self.vote in (None, message["src"]):
            self.vote = message["src"]
            self.patience = time.monotonic() + self.timeout()
            self.send(message["src"], "vote", term=self.term)

    def on_vote(self, message, current):
        """Counts votes."""
        if current and self.leader != self.id:
            self.votes.add(message["src"])
            if len(self.votes) >= self.quorum():
                self.lead()

    def on_append(self, message, current):
        """Stores entries of the leader."""
        if not current:
            self.send(message["src"], "stored", term=self.term, index=0, fits=False)
            return
        self.leader, self.patience = message["src"], time.monotonic() + self.timeout()
        index, term = message["before"]
        if index >= len(self.log) or self.log[index][0] != term:
            self.send(message["src"], "stored", term=self.term, index=self.committed, fits=False)
            return
        for entry in message["entries"]:
            index += 1
            if index < len(self.log) and self.log[index][0] != entry[0]:
                del self.log[index:]
            if index == len(self.log):
                self.log.append(tuple(entry))
        self.commit(min(message["committed"], index))
        self.send(message["src"], "stored", term=self.term, index=index, fits=True)

    def on_stored(self, message, current):
        """Handles a follower's reply to an append: resends on a mismatch, or else advances the commit index."""
        if not current or self.leader != self.id:
            return
        src, index = message["src"], message["index"]
        if not message["fits"]:
            self.next[src] = max(self.has[src], index) + 1
            self.replicate([src])
            return
        self.has[src] = max(self.has[src], index)
        index = sorted([len(self.log) - 1, *self.has.values()], reverse=True)[self.quorum() - 1]
        if self.log[index][0] == self.term:
            self.commit(index)

    def commit(self, index):
        """Applies the entries up to an index."""
        self.committed = max(self.committed, index)
        while self.applied < self.committed:
            self.applied += 1
            self.apply(self.applied, *self.log[self.applied])

    def apply(self, index, term, request):
        """Applies a committed request. Answers the client if the request was sent to this replica."""
        if request and request["type"] == "put":
            self.store[request["key"]] = request["value"]
        asked, asked_term = self.asked.pop(index, (None, 0))
        if asked and asked_term != term:
            # Another leader overwrote the request's log entry.
            self.answer(asked, "redirect")
        elif asked and self.leader == self.id:
            self.answer(asked, "ok")

    def answer(self, request, kind):
        """Answers a client."""
        keys = {}
        if kind == "ok" and request["type"] == "get":
            keys["value"] = self.store.get(request["key"], "")
        self.send(request["src"], kind, MID=request["MID"], **keys)

    def request(self, request):
        """Handles a client's request."""
        if self.leader == self.id:
            self.log.append((self.term, request))
            self.asked[len(self.log) - 1] = (request, self.term)
            self.replicate(self.others)
        elif self.leader == "FFFF":
            self.waiting.append(request)
        else:
            self.answer(request, "redirect")
