"""Compares the results of Redis' test suite with the list in known.txt."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field

FAILED = "failed"
# The heading of the tests that may pass or fail.
TIMING = "depends on timing"


def excluded_without(command: str) -> str:
    return f"excluded without {command}"


@dataclass
class Unit:
    """What has become of the tests in one file of the suite, or what is expected of them."""

    tests: int = 0
    # The name and the outcome of each test that does not pass. Several tests may have the same name.
    not_passed: list[tuple[str, str]] = field(default_factory=list)


def parse(text: str) -> dict[str, Unit]:
    """Reads the list, and returns its units by name."""
    units: dict[str, Unit] = {}
    heading = ""
    for line in text.splitlines():
        if line.startswith("["):
            heading = line.strip("[]")
        elif line and not line.startswith("#"):
            unit, rest = line.split(": ", 1)
            if heading == "tests":
                units[unit] = Unit(int(rest))
            else:
                units[unit].not_passed.append((rest, heading))
    return units


def differences(expected: Unit, found: Unit) -> list[str]:
    """Returns a line for each result that the list does not expect."""
    listed, seen = Counter(expected.not_passed), Counter(found.not_passed)
    may_fail = Counter((name, FAILED) for name, outcome in expected.not_passed if outcome == TIMING)
    lines = [f"{outcome}, but not listed so: {name}" for name, outcome in (seen - listed - may_fail).elements()]
    lines += [f"no longer {outcome}: {name}" for name, outcome in (listed - seen).elements() if outcome != TIMING]
    if found.tests != expected.tests:
        lines.append(f"{found.tests} tests instead of {expected.tests}")
    return lines
