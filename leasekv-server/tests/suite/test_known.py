"""Tests of the verdict on Redis' suite: `python3 -m unittest discover leasekv-server/tests/suite`."""

from __future__ import annotations

import unittest

import known
import run

LIST = """
[tests]
hash: 4
set: 1

[failed]
# A cause.
hash: bad: really
set: good

[depends on timing]
hash: racy

[excluded without DUMP]
hash: dump
"""
# The status that hooks.tcl records at the end of a test, and the server's refusal.
PASSES = ("ok", "")
FAILS = ("err", "")
LACKS_DUMP = ("err", "ERR unknown command 'dump', with args beginning with:")
LACKS_HSET = ("err", "ERR unknown command 'hset', with args beginning with:")
AS_LISTED = {"good": PASSES, "bad: really": FAILS, "racy": PASSES, "dump": LACKS_DUMP}


def differences(*tests: tuple[str, tuple[str, str]]) -> list[str]:
    lines = []
    for name, (status, refusal) in tests:
        lines += [f"testing\t{name}\t", f"{status}\t{name}\t{refusal}"]
    return known.differences(known.parse(LIST)["hash"], run.parse("hash", [*lines, "done\t\t"]).as_unit())


class Verdict(unittest.TestCase):
    def test_each_change_of_an_outcome_is_reported_unless_it_depends_on_timing(self) -> None:
        without_hset = "excluded without HSET, but not listed so"
        cases: list[tuple[str, tuple[str, str], list[str]]] = [
            ("good", PASSES, []),
            ("good", FAILS, ["failed, but not listed so: good"]),
            ("good", LACKS_HSET, [f"{without_hset}: good"]),
            ("bad: really", PASSES, ["no longer failed: bad: really"]),
            ("bad: really", LACKS_HSET, [f"{without_hset}: bad: really", "no longer failed: bad: really"]),
            ("racy", FAILS, []),
            ("racy", LACKS_HSET, [f"{without_hset}: racy"]),
            ("dump", PASSES, ["no longer excluded without DUMP: dump"]),
            ("dump", LACKS_HSET, [f"{without_hset}: dump", "no longer excluded without DUMP: dump"]),
        ]
        for name, outcome, expected in cases:
            with self.subTest(name=name, outcome=outcome):
                self.assertEqual(differences(*(AS_LISTED | {name: outcome}).items()), expected)

    def test_a_test_that_no_longer_runs_is_missed(self) -> None:
        self.assertEqual(differences(*list(AS_LISTED.items())[1:]), ["3 tests instead of 4"])

    def test_a_line_excuses_only_one_test_of_its_name(self) -> None:
        found = differences(("bad: really", FAILS), *list(AS_LISTED.items())[1:])
        self.assertEqual(found, ["failed, but not listed so: bad: really"])

    def test_the_list_has_the_units_that_run(self) -> None:
        self.assertEqual(list(known.parse(run.KNOWN.read_text())), run.UNITS)
