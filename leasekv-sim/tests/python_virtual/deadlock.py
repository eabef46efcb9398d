#!/usr/bin/env python3
"""Deliberate bug: on the first client request, waits for a queue that nothing fills."""

import queue
from typing import Any

from base import Replica


class Deadlock(Replica):
    def request(self, message: Any) -> None:
        queue.Queue().get()


Deadlock().run()
