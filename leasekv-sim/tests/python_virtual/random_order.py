#!/usr/bin/env python3
"""Sends an object's memory address, which can differ between runs with the same seed. Never answers a put."""

from typing import Any

from base import Replica


class RandomOrder(Replica):
    def heartbeat(self) -> None:
        self.send("FFFF", "heartbeat", term=self.term, address=id(object()))

    def acknowledge(self, put: Any) -> None:
        pass


RandomOrder().run()
