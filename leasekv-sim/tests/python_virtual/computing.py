#!/usr/bin/env python3
"""Deliberate bug: enters an endless loop after its first message."""

import json

from base import Replica


class Computing(Replica):
    def run(self) -> None:
        self.hello()
        json.loads(self.socket.recv(65535))
        while True:
            pass


Computing().run()
