"""Tests of the checks for the standalone port."""

from __future__ import annotations

import math
import unittest

from history import Operation
from periods import Periods, Span
from standalone_checks import Life, Loss, Subscription, check_channel, check_queue, excuse
from test_history import kinds, unanswered


def every_second(first: int, last: int) -> list[Span]:
    return [(second, second + 0.1) for second in range(first, last + 1)]


def closed_at(time: float, life: Life, *network_faults: Span, only_reads: bool = False) -> str | None:
    return excuse(Loss("a connection", time - 0.2, time, only_reads), life, Periods(list(network_faults)))


class Connections(unittest.TestCase):
    def test_a_working_member_closes_none(self) -> None:
        self.assertIsNone(closed_at(10, Life(writes=every_second(0, 20))))

    def test_a_kill_explains_only_the_losses_of_its_time(self) -> None:
        life = Life(down=Periods([(10, 11)]), writes=every_second(0, 20))
        self.assertEqual([closed_at(time, life) for time in (9.5, 10.1, 12)], [None, "down", None])

    def test_a_failover_is_too_short_to_explain_a_loss(self) -> None:
        self.assertIsNone(closed_at(12, Life(writes=every_second(0, 10) + every_second(12, 20)), (10, 12)))

    def test_the_time_without_a_leader_counts_only_up_to_the_loss(self) -> None:
        life = Life(writes=every_second(0, 10) + every_second(30, 40))
        self.assertEqual([closed_at(time, life) for time in (12, 15, 35)], [None, "no leader", None])

    def test_a_client_may_notice_its_loss_late(self) -> None:
        life = Life(writes=every_second(0, 10) + every_second(16, 40))
        self.assertEqual(excuse(Loss("a connection", 10, 25), life, Periods()), "no leader")

    def test_a_slow_write_proves_no_leader_for_its_whole_time(self) -> None:
        self.assertEqual(closed_at(15.1, Life(writes=[*every_second(0, 9), (10, 15)])), "no leader")

    def test_a_short_freeze_does_not_count(self) -> None:
        life = Life(frozen=Periods([(10, 13.9)]), writes=every_second(0, 10))
        self.assertEqual([closed_at(time, life) for time in (14, 19)], [None, "no leader"])

    def test_a_long_freeze_explains_only_the_losses_at_its_end(self) -> None:
        life = Life(frozen=Periods([(10, 30)]), writes=every_second(0, 10))
        self.assertEqual([closed_at(time, life) for time in (20, 30.1, 32)], [None, "frozen", None])

    def test_a_member_that_hears_its_leader_on_a_sound_network_must_reach_it(self) -> None:
        life = Life(writes=every_second(0, 10), deliveries=every_second(0, 20))
        self.assertIsNone(closed_at(15, life))
        self.assertEqual(closed_at(15, life, (10, math.inf)), "no leader")

    def test_a_snapshot_spares_readers(self) -> None:
        life = Life(snapshots=Periods([(9, 11)]), writes=every_second(0, 20))
        self.assertEqual(closed_at(10, life), "snapshot")
        self.assertIsNone(closed_at(10, life, only_reads=True))


def done(start: float, value: str | None) -> Operation:
    return Operation(True, start, start + 1, value=value)


class Queues(unittest.TestCase):
    def test_an_element_is_popped_or_left(self) -> None:
        pushes = [done(0, "a"), done(2, "b"), unanswered(4, "c")]
        self.assertEqual(kinds(check_queue(pushes, [done(0, "a")], ["b"])), set())
        self.assertEqual(kinds(check_queue(pushes, [done(0, "a")], [])), {"lost"})
        self.assertEqual(kinds(check_queue(pushes, [done(0, "a")], ["a", "b"])), {"doubled"})
        self.assertEqual(kinds(check_queue(pushes, [done(0, "a")], ["b", "d"])), {"invented"})

    def test_an_unanswered_pop_takes_at_most_one(self) -> None:
        self.assertEqual(kinds(check_queue([done(0, "a")], [unanswered(0)], [])), set())
        self.assertEqual(kinds(check_queue([done(0, "a"), done(2, "b")], [unanswered(0)], [])), {"lost"})

    def test_a_pop_does_not_time_out_beside_an_element(self) -> None:
        self.assertEqual(kinds(check_queue([done(0, "a")], [done(0.5, None)], ["a"])), set())
        self.assertEqual(kinds(check_queue([done(0, "a")], [done(2, None)], ["a"])), {"overlooked"})

    def test_an_unanswered_pop_may_hold_one_element_for_a_while(self) -> None:
        one, two, pops = [done(0, "a")], [done(0, "a"), done(0, "b")], [unanswered(1), done(2, None)]
        self.assertEqual(kinds(check_queue(one, pops, ["a"])), set())
        self.assertEqual(kinds(check_queue(two, pops, ["a", "b"])), {"overlooked"})
        self.assertEqual(kinds(check_queue(two, pops, ["a"])), {"overlooked"})
        self.assertEqual(kinds(check_queue(one, [done(2, None), unanswered(4)], ["a"])), {"overlooked"})


def verdict(*received: str, start: float = -1, complete_until: float = 0) -> set[str]:
    """a, b and c are published in turn, and x at any time."""
    published = {"a": done(0, "a"), "b": done(2, "b"), "c": done(4, "c"), "x": unanswered(0, "x")}
    return kinds(check_channel([Subscription("s", start, list(each), complete_until) for each in received], published))


class Channels(unittest.TestCase):
    def test_each_message_arrives_once_and_in_order(self) -> None:
        self.assertEqual(verdict("abc", "axb"), set())
        self.assertEqual(verdict("ac"), {"missed"})
        self.assertEqual(verdict("abbc"), {"doubled"})
        self.assertEqual(verdict("acb"), {"late"})
        self.assertEqual(verdict("abcd"), {"invented"})

    def test_only_messages_after_the_subscription_are_due(self) -> None:
        self.assertEqual(verdict("bc", start=0.5), set())
        self.assertEqual(verdict("bc"), {"missed"})

    def test_a_subscription_does_not_end_silently(self) -> None:
        self.assertEqual(verdict("a", complete_until=3.5), {"missed"})

    def test_all_subscribers_see_one_order(self) -> None:
        self.assertEqual(verdict("axb", "abx"), {"disorder"})
