#!/usr/bin/env python3
"""Deliberate bugs: never answers a put, and sends a memory address, which can differ between runs with one seed."""

from typing import Any

from base import Replica


class RandomOrder(Replica):
    def heartbeat(self) -> None:
        self.send("FFFF", "heartbeat", term=self.term, address=id(object()))

    def acknowledge(self, put: Any) -> None:
        pass


RandomOrder().run()
