"""What clients have seen, and the check that it is linearizable.

Every checked key is a list or a counter that grows by one with each write. So each reply names a position in the order
of the key's writes, and the check needs no search.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, replace


class Violation(Exception):
    """The servers have broken a guarantee."""


@dataclass
class Operation:
    """One without a reply has no end: it may take effect at any later time, or never."""

    is_write: bool
    start: float
    end: float = math.inf
    # The length of the list, or the value of the counter, after the operation. `None` if it is unknown.
    position: int | None = None
    # The element that was appended, or that was read as the last one.
    value: str | None = None
    # Whether the reply says that the write was not run.
    is_refused: bool = False
    host: int = 0

    def __str__(self) -> str:
        what = ("write" if self.is_write else "read") + (f" of {self.value!r}" if self.value else "")
        times = f"{self.start:.3f} s, " + ("no reply" if self.end == math.inf else f"reply at {self.end:.3f} s")
        return f"the {what} (position {self.position}, host {self.host}, sent at {times})"


def check_counter(operations: list[Operation]) -> Iterator[str]:
    """Yields the violations. Lost writes show only in later operations, so the history should end with a read."""
    known = [(each.position, each) for each in operations if each.position is not None]
    starts = sorted(each.start for each in operations if each.is_write and not each.is_refused)
    writers: dict[int, Operation] = {}
    for position, each in known:
        if position > (begun := bisect_right(starts, each.end)):
            yield f"doubled: only {begun} writes could have taken effect before {each}"
        if each.is_write and writers.setdefault(position, each) is not each:
            yield f"lost: {writers[position]} has the same position as {each}"

    ended = sorted(known, key=lambda pair: pair[1].end, reverse=True)
    highest, witness = 0, None
    for position, each in sorted(known, key=lambda pair: pair[1].start):
        while ended and ended[-1][1].end < each.start:
            if (earlier := ended.pop())[0] > highest:
                highest, witness = earlier
        if position < highest + each.is_write:
            yield f"stale: {each} comes after {witness}"


def check_list(operations: list[Operation], final: list[str]) -> Iterator[str]:
    """Yields the violations. All writes must have different values, and `final` is the list after all replies."""
    positions = {value: position for position, value in enumerate(final, 1)}
    written = {each.value for each in operations if each.is_write}
    for value, count in Counter(final).items():
        if count > 1:
            yield f"doubled: {value!r} is in the list {count} times"
        if value not in written:
            yield f"invented: nobody has written {value!r}"

    placed = []
    for each in operations:
        found = positions.get(each.value) if each.value is not None else None
        if each.is_refused and found:
            yield f"refused, but run: {each}"
        elif each.position and each.value is not None and found != each.position:
            yield f"lost: {each} is finally {f'at position {found}' if found else 'missing'}"
        elif each.position and each.position > len(final):
            yield f"lost: the list finally has {len(final)} elements, after {each}"
        placed.append(replace(each, position=found) if each.position is None else each)
    yield from check_counter(placed)


def check_bank(opening: list[int], journal: list[str], closing: list[int]) -> Iterator[str]:
    """Yields the violations. An entry of the journal is "ID SOURCE TARGET AMOUNT"."""
    balances = list(opening)
    for entry in journal:
        source, target, amount = map(int, entry.split()[1:])
        balances[source] -= amount
        balances[target] += amount
        if balances[source] < 0:
            yield f"overdrawn: the transfer {entry!r} leaves {balances[source]}"
    if balances != closing:
        yield f"the balances are {closing}, but the transfers lead to {balances}"
