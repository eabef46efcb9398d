"""Tests of how verdicts with and without throttling are compared."""

import unittest

from storms import agree


class Storms(unittest.TestCase):
    def test_a_verdict_of_all_seeds_must_remain_on_each(self) -> None:
        for passes in (False, True):
            self.assertTrue(agree([passes, passes], [passes, passes]))
            self.assertFalse(agree([passes, passes], [passes, not passes]))

    def test_a_verdict_that_depends_on_the_seed_may_change(self) -> None:
        self.assertTrue(agree([True, False], [False, True]))
