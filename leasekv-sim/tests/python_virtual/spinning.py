#!/usr/bin/env python3
"""Waits for 0.1 ms at a time. Checks that each wait lasts about that long, and that most need no turn of the bench."""

import itertools
import json
import resource
import select
import time

from base import Replica


def times_blocked() -> int:
    return resource.getrusage(resource.RUSAGE_SELF).ru_nvcsw


class Spinning(Replica):
    def run(self) -> None:
        self.hello()
        at_start = times_blocked()
        for waits in itertools.count():
            before = time.monotonic()
            is_ready = select.select([self.socket], [], [], 0.0001)[0]
            now = time.monotonic()
            if is_ready:
                self.receive(json.loads(self.socket.recv(65535)))
            else:
                assert 0.0001 <= now - before < 0.001, now - before
            if waits == 5_000:
                assert times_blocked() - at_start < waits / 2
            self.tick(now)


Spinning().run()
