#!/usr/bin/env python3
"""Replicas with bugs that show only in some runs. $MISTAKE selects the class to run."""

import os
import random
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tests" / "mistakes"))

from raft import Raft


class QuorumOfTwo(Raft):
    """Commits a put when one follower has it. The others get it with the next heartbeat."""

    def quorum(self):
        return 3 if self.leader == "FFFF" else 2

    def request(self, request):
        if self.leader == self.id:
            others, self.others, beat = self.others, [random.choice(self.others)], self.beat
            super().request(request)
            self.others, self.beat = others, beat
        else:
            super().request(request)


class EarlyAnswers(Raft):
    """Answers a put before others have it, and sends it with the next heartbeat."""

    def request(self, request):
        if self.leader == self.id and request["type"] == "put":
            self.log.append((self.term, request))
            self.answer(request, "ok")
        else:
            super().request(request)


class VotesForAnybody(Raft):
    """Votes for candidates that lack entries."""

    def on_elect(self, message, current):
        super().on_elect({**message, "last_term": self.term, "last": len(self.log)}, current)


globals()[os.environ["MISTAKE"]]().run()
