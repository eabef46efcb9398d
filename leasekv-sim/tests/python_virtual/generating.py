#!/usr/bin/env python3
"""Reads messages from a generator that wraps `select`. The generator also yields when nothing has arrived."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from select import select
from typing import Any

from base import Replica


class Generating(Replica):
    def messages(self) -> Iterator[dict[str, Any] | None]:
        while True:
            readable, _, _ = select([self.socket], [], [], 0.02)
            yield json.loads(self.socket.recvmsg(65535)[0]) if readable else None

    def run(self) -> None:
        self.hello()
        for message in self.messages():
            if message:
                self.receive(message)
            self.tick(time.clock_gettime(time.CLOCK_MONOTONIC))


Generating().run()
