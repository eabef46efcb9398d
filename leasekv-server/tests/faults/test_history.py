"""Tests of the checks: `python3 -m unittest discover leasekv-server/tests/faults`."""

from __future__ import annotations

import itertools
import math
import random
import unittest
from collections.abc import Iterable

from history import Operation, check_bank, check_counter, check_list


def write(start: float, end: float, position: int, value: str | None = None) -> Operation:
    return Operation(True, start, end, position, value)


def read(start: float, end: float, position: int, value: str | None = None) -> Operation:
    return Operation(False, start, end, position, value)


def unanswered(start: float, value: str | None = None) -> Operation:
    return Operation(True, start, value=value)


def kinds(violations: Iterable[str]) -> set[str]:
    return {violation.split(":")[0] for violation in violations}


class Counters(unittest.TestCase):
    def test_a_read_during_a_write_may_see_it_or_not(self) -> None:
        self.assertEqual(kinds(check_counter([write(0, 9, 1), read(1, 2, 0), read(3, 4, 1)])), set())

    def test_a_read_must_see_what_an_earlier_read_saw(self) -> None:
        self.assertEqual(kinds(check_counter([write(0, 9, 1), read(1, 2, 1), read(3, 4, 0)])), {"stale"})

    def test_a_read_must_see_an_acknowledged_write(self) -> None:
        self.assertEqual(kinds(check_counter([write(0, 1, 1), read(2, 3, 0)])), {"stale"})

    def test_two_increments_cannot_have_one_result(self) -> None:
        self.assertEqual(kinds(check_counter([write(0, 2, 1), write(1, 3, 1)])), {"lost"})

    def test_an_unanswered_increment_counts_at_most_once(self) -> None:
        self.assertEqual(kinds(check_counter([unanswered(0), read(1, 2, 0), read(3, 4, 1)])), set())
        self.assertEqual(kinds(check_counter([unanswered(0), read(1, 2, 2)])), {"doubled"})


class Lists(unittest.TestCase):
    def test_an_acknowledged_element_must_stay(self) -> None:
        self.assertEqual(kinds(check_list([write(0, 1, 1, "a")], [])), {"lost"})

    def test_an_element_that_was_read_must_stay(self) -> None:
        self.assertEqual(kinds(check_list([unanswered(0, "a"), read(1, 2, 1, "a")], [])), {"lost"})

    def test_an_element_is_there_once(self) -> None:
        self.assertEqual(kinds(check_list([unanswered(0, "a")], ["a", "a"])), {"doubled"})

    def test_a_refused_write_has_no_effect(self) -> None:
        refused = Operation(True, 0, 1, value="a", is_refused=True)
        self.assertIn("refused, but run", kinds(check_list([refused], ["a"])))

    def test_an_element_has_a_writer(self) -> None:
        self.assertEqual(kinds(check_list([], ["a"])), {"invented"})

    def test_the_verdict_is_that_of_a_search_through_all_orders(self) -> None:
        verdicts = []
        for seed in range(3000):
            operations, final = random_history(random.Random(seed))
            verdicts.append(is_linearizable(operations, final))
            self.assertEqual(not list(check_list(operations, final)), verdicts[-1], f"seed {seed}")
        self.assertGreater(min(verdicts.count(True), verdicts.count(False)), 300)


def random_history(rng: random.Random) -> tuple[list[Operation], list[str]]:
    """Runs five operations in turn, and gives them times that only roughly agree with that order."""
    operations: list[Operation] = []
    final: list[str] = []
    for turn, value in enumerate("abcde"):
        start = turn + rng.uniform(-3, 2)
        end = start + rng.uniform(0, 3)
        kind = rng.choice(["read", "write", "unanswered"])
        if kind == "read":
            operations.append(read(start, end, len(final), final[-1] if final else None))
            continue
        if rng.random() < 0.9:
            final.append(value)
        operations.append(write(start, end, max(len(final), 1), value) if kind == "write" else unanswered(start, value))
    return operations, final


def is_linearizable(operations: list[Operation], final: list[str]) -> bool:
    def explains(order: tuple[Operation, ...]) -> bool:
        state: list[str | None] = []
        for each in order:
            state += [each.value] if each.is_write else []
            if each.position not in (None, len(state)) or each.value != (state[-1] if state else None):
                return False
        return state == final and all(a.start <= b.end for a, b in itertools.combinations(order, 2))

    return any(map(explains, itertools.permutations(o for o in operations if o.end < math.inf or o.value in final)))


class Banks(unittest.TestCase):
    def test_the_journal_explains_the_balances(self) -> None:
        self.assertFalse(list(check_bank([5, 5], ["a 0 1 3"], [2, 8])))
        self.assertTrue(list(check_bank([5, 5], ["a 0 1 3", "b 0 1 1"], [4, 6])))

    def test_no_account_is_overdrawn(self) -> None:
        self.assertEqual(kinds(check_bank([5, 5], ["a 0 1 3", "b 0 1 3", "c 1 0 6"], [5, 5])), {"overdrawn"})
