"""The values of `replica.py`."""

from __future__ import annotations


class Store:
    def __init__(self) -> None:
        self.values: dict[str, str] = {}
        self.puts = 0

    def put(self, key: str, value: str) -> None:
        self.values[key] = value
        self.puts += 1

    def get(self, key: str) -> str:
        return self.values[key]
