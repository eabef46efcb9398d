"""Shapes of data, and the filling of a cluster with them."""

from __future__ import annotations

import time
from dataclasses import dataclass, replace
from functools import cached_property

from crowd import Crowd, errors_of, pipeline
from groups import KIB, MIB
from history import Violation
from resp import Request

KINDS = ["string", "list", "hash", "set", "zset", "stream"]
# A batch is encoded once, and this is replaced by its number.
NUMBER = "@@@@@"
BATCH_BYTES = 2 * MIB
BATCH_ELEMENTS = 10_000


@dataclass(frozen=True)
class Key:
    name: str
    kind: str
    elements: int
    size: int


@dataclass(frozen=True)
class Shape:
    kind: str
    # The bytes of a string or an element.
    size: int
    # The elements of each key. With `None`, one key has them all.
    width: int | None = 1
    has_ttl: bool = False
    prefix: str = "fill"

    def __str__(self) -> str:
        keys = f"one {self.kind} of elements" if self.width is None else f"{self.kind}s of {self.width} x"
        return f"{keys} {self.size} B{' with TTLs' * self.has_ttl}"

    @property
    def batch_elements(self) -> int:
        return max(self.width or 1, min(BATCH_ELEMENTS, BATCH_BYTES // self.size))

    def key(self, batch: object = "00000", number: int = 0) -> str:
        return f"{self.prefix}:{self.kind}" + ("" if self.width is None else f":{batch}:{number}")

    def requests(self, key: str, count: int) -> list[Request]:
        value, members = "v" * self.size, [f"{NUMBER}{it}".ljust(self.size, "m") for it in range(count)]
        if self.kind == "string":
            return [["SET", key, value, *(["EX", 86400] if self.has_ttl else [])]]
        # A list or a stream would otherwise grow when the batch is sent again.
        requests: list[Request] = [["DEL", key]] if self.width and self.kind in ("list", "stream") else []
        if self.kind == "list":
            requests += [["RPUSH", key, *[value] * count]]
        elif self.kind == "hash":
            requests += [["HSET", key, *(word for it in range(count) for word in (f"{NUMBER}{it}", value))]]
        elif self.kind == "set":
            requests += [["SADD", key, *members]]
        elif self.kind == "zset":
            requests += [["ZADD", key, *(word for pair in enumerate(members) for word in pair)]]
        else:
            requests += [["XADD", key, "*", "f", value]] * count
        return [*requests, ["EXPIRE", key, 86400]] if self.has_ttl else requests

    @cached_property
    def template(self) -> bytes:
        width = self.width or self.batch_elements
        keys = [self.key(NUMBER, number) for number in range(self.batch_elements // width)]
        return pipeline(*(request for key in keys for request in self.requests(key, width)))

    def batch(self, number: int) -> bytes:
        return self.template.replace(NUMBER.encode(), b"%05d" % number)


LONG_STRINGS = Shape("string", 64 * KIB, prefix="long")


@dataclass
class Filling:
    """The keys of one shape."""

    shape: Shape
    batches: int = 0
    # Whether the last batch got `OOM`.
    is_refused: bool = False

    def sample(self) -> Key:
        elements = self.shape.width or self.batches * self.shape.batch_elements
        return Key(self.shape.key(), self.shape.kind, elements, self.shape.size)

    def send(self, crowd: Crowd, number: int) -> bool:
        """Returns whether the batch was accepted. It is sent again if the leader changes."""

        def attempt() -> bool:
            client = crowd.run(crowd.cluster.await_leader(), self.shape.batch(number), standalone=False)
            self.is_refused = bool(errors_of([client], "OOM"))
            return self.is_refused or client.is_done and not client.errors

        crowd.cluster.wait_for(f"the replies to {self.shape}", attempt)
        return not self.is_refused

    def grow(self, crowd: Crowd, goal: float, *, max_batches: int = 99_999, retry_seconds: float = 0) -> Filling:
        """Adds keys until `used_memory` is nearest to `goal`, or `OOM` lasts for `retry_seconds`."""
        used, step, accepted = crowd.cluster.memory(), 0, time.monotonic()
        while used + step / 2 < goal and self.batches < max_batches:
            if self.send(crowd, self.batches):
                before, used, accepted = used, crowd.cluster.memory(), time.monotonic()
                self.batches, step = self.batches + 1, used - before
            elif time.monotonic() >= accepted + retry_seconds:
                break
            else:
                crowd.work(0.3)
        return self

    def rewrite(self, crowd: Crowd, share: float = 1, size: int | None = None) -> int:
        """Writes the first batches again, perhaps with values of another size. Returns how many got `OOM`."""
        again = Filling(replace(self.shape, size=size) if size else self.shape)
        if self.shape.width is None and self.shape.kind in ("list", "stream"):
            crowd.cluster.call("DEL", self.shape.key())
            share = 1
        return sum(not again.send(crowd, number) for number in range(round(self.batches * share)))


def fill(crowd: Crowd, shape: Shape, share: float) -> Filling:
    """Fills a share of `maxmemory`, which must be accepted in the end."""
    goal = share * crowd.cluster.memory("maxmemory")
    filling = Filling(shape).grow(crowd, goal, retry_seconds=crowd.cluster.patience)
    if filling.is_refused:
        raise Violation(f"{shape} get OOM at {crowd.cluster.memory() // MIB} of {goal // MIB:.0f} MiB")
    return filling
