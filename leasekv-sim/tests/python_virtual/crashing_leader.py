#!/usr/bin/env python3
"""Deliberate bug: the leader crashes on its first request, and the followers never stop redirecting to it."""

from typing import Any

from base import Replica


class CrashingLeader(Replica):
    def request(self, message: Any) -> None:
        assert not self.leads()
        self.redirect(message)

    def tick(self, now: float) -> None:
        self.heard = now
        super().tick(now)


CrashingLeader().run()
