"""Periods of time, such as those in which a member was frozen. All times are those of `now`."""

from __future__ import annotations

import math
import time
from dataclasses import dataclass, field

BEGAN = time.monotonic()
# A start and an end.
Span = tuple[float, float]


def now() -> float:
    return time.monotonic() - BEGAN


@dataclass
class Periods:
    spans: list[Span] = field(default_factory=list)

    @property
    def is_open(self) -> bool:
        return bool(self.spans) and self.spans[-1][1] == math.inf

    def begin(self) -> None:
        if not self.is_open:
            self.spans.append((now(), math.inf))

    def end(self) -> None:
        if self.is_open:
            self.spans[-1] = (self.spans[-1][0], now())

    def touch(self, start: float, end: float) -> bool:
        return any(first <= end and start <= last for first, last in self.spans)

    def seconds_within(self, start: float, end: float) -> float:
        return sum(max(0, min(end, last) - max(start, first)) for first, last in self.spans)
