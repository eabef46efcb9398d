#!/usr/bin/env python3
"""Deliberate bug: crashes on the first request. Each start adds to the file `starts` whether it is traced."""

import sys
from typing import Any

from base import Replica


class Recorded(Replica):
    def request(self, message: Any) -> None:
        self.last_words = "".join(reversed("eybdoog"))
        raise KeyError("no such thing")


with open("starts", "a") as file:
    file.write("watched\n" if sys.gettrace() else "plain\n")
Recorded().run()
