#!/usr/bin/env python3
"""Waits with `selectors`. Heartbeats carry random numbers, UUIDs, hashes and the PID, which the seed must determine."""

import json
import os
import random
import secrets
import selectors
import time
import uuid

from base import Replica


class Selecting(Replica):
    def heartbeat(self) -> None:
        chance = [random.random(), random.Random().random(), str(uuid.uuid4()), str(uuid.uuid1())]
        chance += [os.urandom(4).hex(), secrets.token_hex(4), os.getpid(), hash("text"), list({"a", "b", "c"})]
        self.send("FFFF", "heartbeat", term=self.term, chance=chance)

    def run(self) -> None:
        self.hello()
        selector = selectors.DefaultSelector()
        selector.register(self.socket, selectors.EVENT_READ)
        while True:
            for _ in selector.select(0.02):
                self.receive(json.loads(self.socket.recv(65535)))
            self.tick(time.monotonic())


Selecting().run()
