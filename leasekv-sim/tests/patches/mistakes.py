"""Students' mistakes, as patches of the two replicas.

The patterns follow from the mistake alone. Never fit them to what the bench prints.
"""

from __future__ import annotations

from dataclasses import dataclass, field

CLASS, FUNCTIONS = "with_class.py", "with_functions.py"

# Claims that are false for many mistakes.
CRASH = r"crashed|exited|ended by itself|Traceback"
NO_HELLO = r"(no|never \w+|not \w+|without)( a| its)? hello"
NO_LEADER = r"no leader was (ever )?(elected|named)|never (elected|named|agreed on) a leader|no replica (ever )?named a"
EARLY = r"acknowledged before a (quorum|majority)"
MALFORMED = r"malformed|not (a |valid )?JSON|invalid message"
SPLIT = r"two leaders in (the same |one )?term|both led in term"
WRONG_VALUE = r"(wrong|stale|incorrect) value"
NO_CLAIM = r"no (other )?replica has claimed|nobody (led|leads)"
MUST_ANSWER = r"must answer the client"
TIMER = r"reset its timer|timer (is not|was never) reset"

# Edits that are no mistakes: replies get the types of their requests.
SAME_TYPES = [
    ('"RequestVoteReply", term', '"RequestVote", term'),
    ('"AppendEntriesReply", term=self.term, success=True', '"AppendEntries", term=self.term, success=True'),
    (
        '"AppendEntriesReply", term=self.term, success=False, matchIndex=0',
        '"AppendEntries", term=self.term, success=False, matchIndex=0',
    ),
    ('"AppendEntriesReply", term=self.term, success=False', '"AppendEntries", term=self.term, success=False'),
    (
        'handlers[message["type"]]',
        'handlers[message["type"] + "Reply" * ("success" in message or "voteGranted" in message)]',
    ),
]


@dataclass
class Mistake:
    name: str
    description: str
    replica: str
    # A test and a seed with which the run fails.
    test: str
    seed: int
    old: str
    new: str
    # Regular expressions, in any case: a true diagnosis matches `names`, and none of `never`.
    names: str
    never: list[str]
    # Further edits, as (old, new), that change the replica's style. It must pass with these alone.
    style: list[tuple[str, str]] = field(default_factory=list)


MISTAKES = [
    Mistake(
        "no-hello",
        "The replica never says hello.",
        CLASS,
        test="election",
        seed=1,
        old='        self.send(BROADCAST, "hello")\n',
        new="",
        names=r"hello",
        never=[EARLY, MALFORMED, WRONG_VALUE],
    ),
    Mistake(
        "needs-all-votes",
        "A candidate needs the votes of all replicas, so nobody succeeds a dead leader.",
        CLASS,
        test="crash-3",
        seed=1,
        old="len(self.votes) >= self.majority",
        new="len(self.votes) > len(self.peers)",
        names=r"(majority|quorum|enough) (of )?(the )?votes|votes of (a majority|all)|count\w* (of |the )?votes"
        r"|RequestVoteReply|no (new )?leader.*(elect|vote)|(elect|vote).*no (new )?leader",
        never=[CRASH, NO_HELLO, MALFORMED, EARLY, SPLIT],
    ),
    Mistake(
        "vote-kept",
        "The vote is not cleared in a new term, so nobody succeeds a dead leader.",
        CLASS,
        test="crash-3",
        seed=1,
        old="        self.term = term\n        self.voted_for = None\n",
        new="        self.term = term\n",
        names=r"vot(e|ed|es)\b|RequestVote",
        never=[CRASH, NO_HELLO, MALFORMED, EARLY, SPLIT],
    ),
    Mistake(
        "term-not-raised",
        "A candidate does not increase its term, so votes that were given once block all later elections.",
        CLASS,
        test="crash-3",
        seed=1,
        old="        self.term += 1\n",
        new="        self.term = 1\n",
        names=r"(same|new|next|higher) term|(increas|increment|rais)\w* (its|the|their) term|term (stay|never|does not)",
        never=[CRASH, NO_HELLO, MALFORMED, EARLY, SPLIT],
    ),
    Mistake(
        "refusals-count",
        "A refused vote counts like a granted one, so a replica with an old log becomes the leader.",
        CLASS,
        test="partition-2",
        seed=1,
        old=' or not message["voteGranted"]',
        new="",
        names=r"vote|elected (without|with)|(became|was) (the )?leader without",
        never=[CRASH, NO_HELLO, MALFORMED, NO_LEADER],
    ),
    Mistake(
        "ok-at-once",
        "The leader acknowledges a put when it appends it.",
        CLASS,
        test="crash-3",
        seed=1,
        old='            self.pending[request["MID"]] = {**request, "term": self.term}\n',
        new='            if request["type"] == "put":\n'
        '                self.send(request["src"], "ok", MID=request["MID"])\n'
        "            else:\n"
        '                self.pending[request["MID"]] = {**request, "term": self.term}\n',
        names=r"before a (quorum|majority)|without a (quorum|majority)",
        never=[CRASH, NO_HELLO, MALFORMED, NO_LEADER, SPLIT],
    ),
    Mistake(
        "commit-needs-all",
        "An entry is committed only when all replicas have it.",
        CLASS,
        test="crash-1",
        seed=1,
        old="self.match_index.values()])[-self.majority]",
        new="self.match_index.values()])[0]",
        names=r"(wait\w*|need\w*) (for )?(all|every|the dead|a dead)|majority|quorum",
        never=[CRASH, NO_HELLO, MALFORMED, EARLY, NO_LEADER, SPLIT],
    ),
    Mistake(
        "followers-skip-puts",
        "Only the leader writes committed puts to its store, so its successor lacks them.",
        CLASS,
        test="crash-3",
        seed=1,
        old='            if entry["op"] == "put":\n',
        new='            if entry["op"] == "put" and self.role == "leader":\n',
        names=r"appl(y|ie)|state machine",
        never=[CRASH, NO_HELLO, MALFORMED, EARLY, NO_LEADER, SPLIT],
    ),
    Mistake(
        "get-without-value",
        "The answer to a get has its value under another key.",
        CLASS,
        test="get",
        seed=1,
        old="value=self.store.get(",
        new="val=self.store.get(",
        names=r"(no|without|lacks?|missing)( a| the)?( key)? .?value|value.? is missing",
        never=[CRASH, NO_HELLO, EARLY, NO_LEADER],
    ),
    Mistake(
        "redirect-without-mid",
        "A redirect lacks the request's MID.",
        CLASS,
        test="simple-1",
        seed=1,
        old='"redirect", MID=request["MID"])',
        new='"redirect")',
        names=r"\bMID\b",
        never=[CRASH, NO_HELLO, EARLY, NO_LEADER],
    ),
    Mistake(
        "redirect-to-itself",
        "A follower names itself as the leader in a redirect.",
        CLASS,
        test="put",
        seed=1,
        old='"redirect", MID=request["MID"])',
        new='"redirect", MID=request["MID"], leader=self.id)',
        names=r"redirect.*(itself|themselves|its own)",
        never=[CRASH, NO_HELLO, MALFORMED, EARLY],
    ),
    Mistake(
        "index-past-log",
        "A follower reads the entry at prevLogIndex without checking the length of its log.",
        CLASS,
        test="partition-3",
        seed=1,
        old='index >= len(self.log) or self.log[index]["term"] != message["prevLogTerm"]',
        new='self.log[index]["term"] != message["prevLogTerm"]',
        names=r"IndexError",
        never=[NO_HELLO, MALFORMED, EARLY, NO_LEADER],
    ),
    Mistake(
        "whole-log",
        "Each AppendEntries has the whole log, which outgrows a datagram.",
        CLASS,
        test="crash-1",
        seed=1,
        old="prevLogIndex=first - 1,\n"
        '            prevLogTerm=self.log[first - 1]["term"],\n'
        "            entries=self.log[first : first + BATCH],",
        new="prevLogIndex=0,\n            prevLogTerm=0,\n            entries=self.log[1:],",
        names=r"too (long|large|big)|65,?5\d\d",
        never=[NO_HELLO, EARLY, NO_LEADER],
    ),
    Mistake(
        "reply-storm",
        "The leader answers each successful reply with another AppendEntries.",
        CLASS,
        test="simple-1",
        seed=1,
        old="        self.next_index[peer] = self.match_index[peer] + 1\n",
        new="        self.next_index[peer] = self.match_index[peer] + 1\n        self.send_entries(peer)\n",
        names=r"AppendEntries",
        never=[CRASH, NO_HELLO, MALFORMED, EARLY, SPLIT],
    ),
    Mistake(
        "follower-reads",
        "A follower answers gets from its own store.",
        CLASS,
        test="extra/shared-keys",
        seed=1,
        old='        elif self.role != "leader":\n',
        new='        elif self.role != "leader" and request["type"] == "get":\n'
        '            value = self.store.get(request["key"], "")\n'
        '            self.send(request["src"], "ok", MID=request["MID"], value=value)\n'
        '        elif self.role != "leader":\n',
        names=r"follower|not (the )?leader|no leader|did not lead|was not leading",
        never=[CRASH, NO_HELLO, MALFORMED, EARLY, SPLIT],
    ),
    Mistake(
        "hello-without-leader",
        "The hello lacks the key `leader`.",
        FUNCTIONS,
        test="election",
        seed=1,
        old='    post("FFFF", {"type": "hello"})\n',
        new='    sock.sendto(json.dumps({"src": me, "dst": "FFFF", "type": "hello"}).encode(), ("127.0.0.1", port))\n',
        names=r"(no|without|lacks?|missing)( a| the)?( key| field)? .?leader|leader.? is missing",
        never=[EARLY, WRONG_VALUE, SPLIT],
    ),
    Mistake(
        "leader-not-named",
        "Messages always have FFFF as the leader.",
        FUNCTIONS,
        test="election",
        seed=1,
        old='s.leader or "FFFF"',
        new='"FFFF"',
        names=r"FFFF|nam(e|es|ed|ing) (a|the|no) leader|key .leader",
        never=[CRASH, NO_HELLO, MALFORMED, EARLY],
    ),
    Mistake(
        "ballot-with-old-term",
        "A voter sends its ballot with the old term, so no candidate counts it.",
        FUNCTIONS,
        test="election",
        seed=1,
        old='{"type": "ballot", "term": s.term}',
        new='{"type": "ballot", "term": s.term - 1}',
        names=r"ballot|(old|stale|lower|earlier) term|votes?\b",
        never=[CRASH, NO_HELLO, MALFORMED, EARLY, SPLIT],
    ),
    Mistake(
        "no-log-check",
        "A voter does not compare the candidate's log with its own.",
        FUNCTIONS,
        test="partition-2",
        seed=1,
        old=" and not behind:",
        new=":",
        names=r"up.to.date|vot\w+ .*\blog|\blog.* vot|election restriction|(elected|became (the )?leader) without",
        never=[CRASH, NO_HELLO, MALFORMED, EARLY, NO_LEADER],
    ),
    Mistake(
        "slow-heartbeat",
        "The leader's heartbeats are further apart than the election timeout.",
        FUNCTIONS,
        test="election",
        seed=1,
        old="monotonic() + 0.12",
        new="monotonic() + 1.2",
        names=r"heartbeat",
        never=[CRASH, NO_HELLO, MALFORMED, EARLY, SPLIT],
    ),
    Mistake(
        "no-second-election",
        "Replicas start an election only in term 0. Later they just forget a silent leader.",
        FUNCTIONS,
        test="crash-3",
        seed=1,
        old="            else:\n                campaign()\n",
        new="            elif s.term == 0:\n"
        "                campaign()\n"
        "            else:\n"
        "                s.leader = None\n"
        "                wait_for_leader()\n",
        names=r"election|time(r|out)",
        never=[CRASH, NO_HELLO, MALFORMED, EARLY, SPLIT],
    ),
    Mistake(
        "leader-stays",
        "A leader ignores the messages of later terms, and never steps down.",
        FUNCTIONS,
        test="partition-3",
        seed=1,
        old='    if msg["term"] > s.term:\n',
        new='    if msg["term"] > s.term and s.state == "L":\n        return\n    if msg["term"] > s.term:\n',
        names=r"step\w* down|(higher|later|newer) term|(still|kept|went on) (lead|led|nam|claim|act)",
        never=[CRASH, NO_HELLO, MALFORMED, EARLY, NO_LEADER],
    ),
    Mistake(
        "local-reads",
        "The leader answers gets at once, also when it is cut off from the majority.",
        FUNCTIONS,
        test="extra/shared-keys",
        seed=1,
        old="        reads.append((s.round + 1, len(log), msg))\n        sync_all()\n",
        new='        answer(msg, "ok", value=data.get(msg["key"], ""))\n',
        names=r"cut off|minority|(old|former|deposed|stale) leader|without (a|hearing from a) (quorum|majority)"
        r"|still (the )?leader",
        never=[CRASH, NO_HELLO, MALFORMED, EARLY, NO_LEADER, SPLIT],
    ),
    Mistake(
        "commit-with-two",
        "The leader commits an entry that two of five replicas have.",
        FUNCTIONS,
        test="partition-4",
        seed=1,
        old="if copies >= QUORUM and",
        new="if copies >= QUORUM - 1 and",
        names=r"quorum|majority",
        never=[CRASH, NO_HELLO, MALFORMED, NO_LEADER, SPLIT],
    ),
    Mistake(
        "nack-ignored",
        "The leader does not send entries again after a nack.",
        FUNCTIONS,
        test="unreliable-2",
        seed=1,
        old='        sent[msg["src"]] = min(msg["have"], len(log))\n        sync(msg["src"])\n',
        new="        pass\n",
        names=r"nack|sen[dt] .{0,30}again|re-?sen[dt]|retransmi|retr(y|ies)",
        never=[CRASH, NO_HELLO, MALFORMED, EARLY, SPLIT],
    ),
    Mistake(
        "first-value-stays",
        "A put does not replace the value of a key that has one.",
        FUNCTIONS,
        test="simple-1",
        seed=1,
        old="data[key] = value",
        new="data.setdefault(key, value)",
        names=r"appl(y|ie)|overwrit|replac|(older|earlier|first|previous) (value|put)",
        never=[CRASH, NO_HELLO, MALFORMED, EARLY, NO_LEADER, SPLIT],
    ),
    Mistake(
        "key-and-value-swapped",
        "Key and value are swapped when an entry is applied.",
        FUNCTIONS,
        test="get",
        seed=1,
        old="key, value, mid = log",
        new="value, key, mid = log",
        names=r"appl(y|ie)|state machine|not stored|never stored",
        never=[CRASH, NO_HELLO, MALFORMED, EARLY, NO_LEADER, SPLIT],
    ),
    Mistake(
        "put-not-answered",
        "The leader commits puts but never answers them.",
        FUNCTIONS,
        test="simple-1",
        seed=1,
        old='answer(writes.pop(mid)[1], "ok")',
        new="del writes[mid]",
        names=r"no put was (ever )?(answered|acknowledged)|puts? (was |were |are |is )?(never|not) (answered"
        r"|acknowledged)|never (answer|acknowledg)\w* (a |the )?put|unanswered puts",
        never=[CRASH, NO_HELLO, MALFORMED, EARLY, NO_LEADER, SPLIT],
    ),
    Mistake(
        "redirect-dropped",
        "A follower drops requests instead of redirecting them.",
        FUNCTIONS,
        test="put",
        seed=1,
        old='        answer(msg, "redirect")\n',
        new="        pass\n",
        names=r"redirect",
        never=[CRASH, NO_HELLO, MALFORMED, EARLY, NO_LEADER, SPLIT],
    ),
    Mistake(
        "fail-then-ok",
        "The leader answers fail to the puts that are open at a heartbeat, and ok when they are committed.",
        FUNCTIONS,
        test="loss",
        seed=1,
        old='            if s.state == "L":\n                sync_all()\n',
        new='            if s.state == "L":\n'
        "                for _, request in writes.values():\n"
        '                    answer(request, "fail")\n'
        "                sync_all()\n",
        names=r"after .{0,20}fail|fail.{0,40}(then|again|later)|(second|two) answers?|answered .{0,30}(twice|again)",
        never=[CRASH, NO_HELLO, EARLY, NO_LEADER, SPLIT],
    ),
    Mistake(
        "confirms-without-appending",
        "A follower confirms entries without appending them. Replies have the types of their requests.",
        CLASS,
        test="simple-1",
        seed=1,
        old='        for entry in message["entries"]:\n',
        new="        for entry in []:\n",
        names=r"\bappend(s|ed|ing)?\b|(stor|keep)\w* (the |its |what )",
        never=[CRASH, NO_HELLO, MALFORMED, EARLY, NO_LEADER, NO_CLAIM, SPLIT],
        style=SAME_TYPES,
    ),
    Mistake(
        "confirms-and-forgets",
        "A follower confirms the index of the last entry, but keeps no entry. Replies have the types of their requests.",
        CLASS,
        test="crash-3",
        seed=1,
        old="            if index == len(self.log):\n                self.log.append(entry)\n",
        new='        message["leaderCommit"] = 0\n',
        names=r"\bappend(s|ed|ing)?\b|(stor|keep)\w* (the |its |what )",
        never=[CRASH, NO_HELLO, MALFORMED, EARLY, NO_LEADER, NO_CLAIM, SPLIT],
        style=SAME_TYPES,
    ),
    Mistake(
        "candidate-keeps-timer",
        "A candidate that succeeds a leader does not reset its timer.",
        CLASS,
        test="crash-3",
        seed=1,
        old="{self.id}\n        self.reset_timer()\n",
        new="{self.id}\n        if not self.commit_index:\n            self.reset_timer()\n",
        names=TIMER,
        never=[CRASH, NO_HELLO, MALFORMED, EARLY, SPLIT],
    ),
    Mistake(
        "leader-stops-reading",
        "The first leader stops reading its socket after a while, and goes on with heartbeats until it is killed.",
        CLASS,
        test="advanced-4",
        seed=1,
        old="select.select([self.socket], [], []",
        new='select.select([self.socket][: self.role != "leader" or len(self.log) < 30], [], []',
        names=r"^\D*\d{4} has answered no\w*( client)? since \d\.",
        never=[CRASH, NO_HELLO, MALFORMED, EARLY, NO_LEADER, SPLIT, r"after the kill"],
    ),
    Mistake(
        "leader-blocks",
        "The first leader blocks after a while, and its clients wait for it.",
        FUNCTIONS,
        test="crash-1",
        seed=1,
        old="def dispatch(msg: dict[str, Any]) -> None:\n",
        new="def dispatch(msg: dict[str, Any]) -> None:\n"
        '    if s.state == "L" and s.term == 1 and len(log) > 20:\n'
        '        __import__("time").sleep(99)\n',
        names=r"^\D*\d{4} has answered no\w*( client)? since \d\.",
        never=[CRASH, NO_HELLO, MALFORMED, EARLY, NO_LEADER, SPLIT, r"after the kill"],
    ),
    Mistake(
        "commit-before-check",
        "A follower applies the leader's commit index before it checks its log.",
        CLASS,
        test="advanced-4",
        seed=1,
        old="        if index >= len(self.log) or",
        new='        self.commit_index = max(self.commit_index, min(message["leaderCommit"], len(self.log) - 1))\n'
        "        self.apply()\n"
        "        if index >= len(self.log) or",
        names=r"index \d+.*commit",
        never=[CRASH, NO_HELLO, MALFORMED, NO_LEADER, SPLIT, MUST_ANSWER],
    ),
    Mistake(
        "truncates-too-few",
        "A follower keeps the first entry that conflicts with the leader's.",
        CLASS,
        test="advanced-4",
        seed=1,
        old="del self.log[index:]",
        new="del self.log[index + 1 :]",
        names=r"index \d+.*commit",
        never=[CRASH, NO_HELLO, MALFORMED, NO_LEADER, SPLIT, MUST_ANSWER],
    ),
    Mistake(
        "winner-keeps-role",
        "The winner of an election names itself as the leader, but stays a candidate.",
        CLASS,
        test="simple-1",
        seed=1,
        old='self.role, self.leader = "leader", self.id',
        new="self.leader = self.id",
        names=r"^\D*\d{4} redirects (\w+ )?to itself",
        never=[CRASH, NO_HELLO, MALFORMED, EARLY, r"no election timeout"],
    ),
    Mistake(
        "empty-entries",
        "Entries travel without their keys and values, like the private fields of a struct in Go.",
        FUNCTIONS,
        test="crash-3",
        seed=1,
        old='"items": items,',
        new='"items": [[item[0], None, None, None] for item in items],',
        names=r"no message .*(carried|had|shows?) (this|its|the|that) value",
        never=[CRASH, NO_HELLO, MALFORMED, EARLY, NO_LEADER, SPLIT],
    ),
    Mistake(
        "entries-as-empty-objects",
        "Entries travel as `{}`, and a follower reads zero values from them.",
        CLASS,
        test="crash-3",
        seed=1,
        old="entries=self.log[first : first + BATCH],",
        new="entries=[{} for _ in self.log[first : first + BATCH]],",
        names=r"no message .*(carried|had|shows?) (this|its|the|that) value",
        never=[CRASH, NO_HELLO, MALFORMED, EARLY, NO_LEADER, SPLIT],
        style=[
            (
                "            index += 1\n",
                '            index += 1\n            entry = {"term": message["term"], "op": "", **entry}\n',
            )
        ],
    ),
]


@dataclass
class Harmless:
    """A mistake that does no harm in the runs of the mistakes that it is paired with."""

    name: str
    description: str
    old: str
    new: str
    # A diagnosis of this mistake matches this regular expression.
    names: str
    # The names of the mistakes that it is paired with.
    partners: list[str]


FEW_VOTES = r"leader needs a majority|no vote but|only its own vote"
NEEDLESS = r"against a living leader|no election timeout"

HARMLESS = [
    Harmless(
        "first-leader-unelected",
        "The first candidate leads without waiting for votes.",
        old='lastLogTerm=self.log[last]["term"])\n',
        new='lastLogTerm=self.log[last]["term"])\n'
        "        if self.term == 1:\n"
        "            self.votes.update(self.peers)\n"
        '            self.on_vote({"src": self.id, "term": 1, "voteGranted": True})\n',
        names=FEW_VOTES,
        partners=[
            "candidate-keeps-timer",
            "leader-stops-reading",
            "followers-skip-puts",
            "commit-needs-all",
            "reply-storm",
            "entries-as-empty-objects",
        ],
    ),
    Harmless(
        "two-votes-at-first",
        "The first election is won with one vote too few.",
        old="        if len(self.votes) >= ",
        new="        if (self.term == 1) + len(self.votes) >= ",
        names=FEW_VOTES,
        partners=["commit-before-check", "winner-keeps-role"],
    ),
    Harmless(
        "first-ballots-assumed",
        "The first candidate takes the ballots of the others for granted.",
        old='"log_term": term_at(len(log))})\n',
        new='"log_term": term_at(len(log))})\n'
        "    if s.term == 1:\n"
        "        supporters.update(others)\n"
        '        got_ballot({"src": me, "term": 1})\n',
        names=FEW_VOTES,
        partners=["put-not-answered", "no-log-check", "local-reads", "nack-ignored", "leader-blocks"],
    ),
    Harmless(
        "idle-leader-stands",
        "A leader starts new elections until the seventh term, long before the first request.",
        old='                if self.role == "leader":\n',
        new='                if self.role == "leader" and self.term > 6:\n',
        names=NEEDLESS,
        partners=["commit-needs-all", "reply-storm", "confirms-without-appending", "needs-all-votes"],
    ),
    Harmless(
        "ok-before-commit",
        "The leader acknowledges a put when it appends it.",
        old='        writes[msg["MID"]] = (s.term, msg)\n',
        new='        answer(msg, "ok")\n',
        names=EARLY,
        partners=["key-and-value-swapped", "no-second-election", "empty-entries"],
    ),
]
