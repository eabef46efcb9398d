#!/usr/bin/env python3
"""Deliberate bug: redirects every request. Each start adds a line to the file `starts`."""

from typing import Any

from base import Replica


class Redirecting(Replica):
    def request(self, message: Any) -> None:
        self.redirect(message)


with open("starts", "a") as file:
    file.write("started\n")
Redirecting().run()
