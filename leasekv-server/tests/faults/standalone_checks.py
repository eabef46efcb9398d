"""Checks of what docs/server/guarantees.md promises beyond linearizability: for connections, pops and subscribers."""

from __future__ import annotations

import itertools
import math
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field

from history import Operation
from periods import Periods, Span

# A member closes its connections after five seconds without a leader. The rest is a margin for its coarser clock.
SILENCE_SECONDS = 3.5
# A shorter freeze is only a pause.
FREEZE_SECONDS = 4
# The time in which a member closes its port after a freeze, on a busy machine.
RESUME_SECONDS = 1


@dataclass
class Life:
    """What has happened to a member, and what its clients have seen of it."""

    # Killed or stopped.
    down: Periods = field(default_factory=Periods)
    frozen: Periods = field(default_factory=Periods)
    # Its clients' packets may be lost.
    unreachable: Periods = field(default_factory=Periods)
    leaving: Periods = field(default_factory=Periods)
    # Around each snapshot that it has installed.
    snapshots: Periods = field(default_factory=Periods)
    # From the request to the reply, for each write that it has acknowledged at the standalone port.
    writes: list[Span] = field(default_factory=list)
    # From PUBLISH, at any member, until one of its subscribers has got the message.
    deliveries: list[Span] = field(default_factory=list)


@dataclass
class Loss:
    """A client has lost its connection, or its watch, at some time from `start` to `end`."""

    what: str
    start: float
    end: float
    only_reads: bool = False

    def __str__(self) -> str:
        return f"{self.what}, between {self.start:.3f} s and {self.end:.3f} s"


def excuse(loss: Loss, life: Life, network_faults: Periods) -> str | None:
    """Returns the exception that allows `loss`, if there is one."""
    causes = {"down": life.down, "unreachable": life.unreachable, "removed": life.leaving}
    freeze_ends = [end for start, end in life.frozen.spans if end - start >= FREEZE_SECONDS]
    causes["frozen"] = Periods([(end, end + RESUME_SECONDS) for end in freeze_ends])
    causes |= {} if loss.only_reads else {"snapshot": life.snapshots}
    for name, periods in causes.items():
        if periods.touch(loss.start, loss.end):
            return name
    return "no leader" if longest_silence(loss, life, network_faults) >= SILENCE_SECONDS else None


def longest_silence(loss: Loss, life: Life, network_faults: Periods) -> float:
    """Returns the longest time for which the member can have been without a working leader at the moment of the loss.

    This rests on what the member did, not on the faults, so an overloaded machine only makes it longer. A write proves
    a leader and a link to it. A delivery proves a leader, and on a sound network there must be a link, too.
    """
    proofs = life.writes + [span for span in life.deliveries if not network_faults.touch(*span)]
    proofs = sorted((span for span in proofs if span[1] < loss.end), key=lambda span: span[1])
    longest, proven = 0.0, -math.inf
    for start, end in [*proofs, (loss.end, loss.end)]:
        if end >= loss.start:
            longest = max(longest, end - proven - life.frozen.seconds_within(proven, end))
        proven = max(proven, start)
    return longest


def check_queue(pushes: list[Operation], pops: list[Operation], final: list[str]) -> Iterator[str]:
    """Yields the violations. A pop with a reply and without a value has timed out. `final` is what nobody has popped."""
    found = Counter([*final, *(pop.value for pop in pops if pop.value is not None)])
    pushed = {push.value for push in pushes if not push.is_refused}
    for value, count in found.items():
        if count > 1:
            yield f"doubled: {value!r} was popped or left {count} times"
        if value not in pushed:
            yield f"invented: nobody has pushed {value!r}"

    missing = [push for push in pushes if push.end < math.inf and push.value not in found]
    unanswered = sum(pop.end == math.inf for pop in pops)
    if len(missing) > unanswered:
        yield f"lost: {len(missing)} elements, with {unanswered} unanswered pops; the first is {missing[0]}"

    timeouts = [pop for pop in pops if pop.value is None and pop.end < math.inf]
    if timeouts:
        last = max(timeouts, key=lambda pop: pop.start)
        overlooked = [push for push in pushes if push.end < last.start and push.value in final]
        # An earlier pop without a reply may have taken one element, and returned it later, unless it has lost one.
        earlier = sum(pop.end == math.inf and pop.start < last.end for pop in pops)
        if len(overlooked) > min(earlier, max(unanswered - len(missing), 0)):
            yield f"overlooked: a pop sent at {last.start:.3f} s has timed out after {overlooked[0]}"


@dataclass
class Subscription:
    """The messages of one connection."""

    name: str
    # When it was confirmed.
    start: float
    messages: list[str] = field(default_factory=list)
    # What was acknowledged before this time must have arrived, even if no later message has.
    complete_until: float = -math.inf


def check_subscription(subscription: Subscription, published: dict[str, Operation]) -> Iterator[str]:
    counts = Counter(subscription.messages)
    for message, count in counts.items():
        if count > 1:
            yield f"doubled: {subscription.name} got {message!r} {count} times"
    latest = -math.inf
    for message in counts:
        if message not in published or published[message].is_refused:
            yield f"invented: {subscription.name} got {message!r}, which nobody has published"
            continue
        if published[message].end < latest:
            yield f"late: {subscription.name} got {published[message]} after one that was sent at {latest:.3f} s"
        latest = max(latest, published[message].start)
    until = max(latest, subscription.complete_until)
    for message, each in published.items():
        if subscription.start < each.start and each.end < until and message not in counts:
            yield f"missed: {subscription.name} did not get {each}"


def check_channel(subscriptions: list[Subscription], published: dict[str, Operation]) -> Iterator[str]:
    """Yields the violations. Each subscriber must get each message once, and all in the same order."""
    for subscription in subscriptions:
        yield from check_subscription(subscription, published)
    for one, other in itertools.combinations(subscriptions, 2):
        if both := set(one.messages).intersection(other.messages):
            first, second = ([m for m in dict.fromkeys(each.messages) if m in both] for each in (one, other))
            if first != second:
                yield f"disorder: {one.name} and {other.name} got their messages in different orders"
