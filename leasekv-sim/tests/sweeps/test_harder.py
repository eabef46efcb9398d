"""Tests of the variants and the summary of harder.py."""

import unittest

import harder


class Harder(unittest.TestCase):
    def test_three_replicas_keep_a_quorum(self) -> None:
        events = [
            {"type": "kill_leader", "time": 8},
            {"type": "part_hard", "time": 9},
            {"type": "kill_leader", "time": 16},
        ]
        found = dict(harder.variants("a", {"replicas": 5, "drops": 0.3, "events": events}))
        self.assertEqual(list(found), ["a-replicas-3", "a-replicas-7", "a-replicas-9"])
        self.assertEqual([it["events"] for it in found.values()], [events[:2], events, events])

    def test_the_worst_seeds_are_named_first(self) -> None:
        figures: list[tuple[list[int], int]] = [([250, 2500], 0), ([], 15), ([300], 0), ([100], 2), ([4000], 0)]
        runs = [
            {"seed": seed, "outages_ms": outages, "metrics": {"duplicates": duplicates}}
            for seed, (outages, duplicates) in enumerate(figures)
        ]
        self.assertEqual(
            harder.summary(runs).splitlines(),
            [
                "  2 of 5 runs with an outage over 2000 ms; the longest: 4000 (seed 4), 2500 (seed 0), 300 (seed 2)",
                "  1 with 15 or more duplicates; the most: 15 (seed 1), 2 (seed 3)",
            ],
        )
