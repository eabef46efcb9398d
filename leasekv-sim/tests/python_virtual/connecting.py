#!/usr/bin/env python3
"""Uses a subclass of `socket` that connects to the bench and sets a timeout before each receive."""

import json
import socket
import time
from datetime import datetime
from typing import Any

from base import Replica


class Connection(socket.socket):
    def __init__(self, port: int) -> None:
        super().__init__(socket.AF_INET, socket.SOCK_DGRAM)
        self.connect(("localhost", port))

    def next(self, seconds: float) -> Any:
        self.settimeout(seconds)
        try:
            return json.loads(self.recv(65535).decode())
        except socket.timeout:
            return None


class Connecting(Replica):
    def run(self) -> None:
        self.socket.close()
        self.socket = Connection(self.port)
        self.socket.sendto = lambda data, _: self.socket.send(data)
        self.hello()
        began, clock = datetime.now(), time.monotonic()
        due = clock
        while True:
            message = self.socket.next(max(0.001, due - time.monotonic()))
            if message:
                self.receive(message)
            else:
                due = time.monotonic() + 0.02
            self.tick(clock + (datetime.now() - began).total_seconds())


Connecting().run()
