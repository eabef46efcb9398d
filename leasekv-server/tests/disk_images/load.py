"""A fixed set of keys, a client that overwrites them, and the check that no acknowledged write is lost."""

from __future__ import annotations

import itertools
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from threading import Event, Thread

from disk import KIB, MIB
from history import Violation
from resp import Connection, Error, Request
from supervised import Supervised

# The sizes of the keys. A nearly full disk accepts small writes for longer than large ones.
LARGE, SMALL = 64 * KIB, 3 * KIB
SMALL_KEYS = 64
# The part of a key's size that is left for its name and the server's overhead.
OVERHEAD = 144
OVERWRITE = "return redis.call('SET', KEYS[1], ARGV[1])"
BYTES_A_SECOND = 12 * MIB


@dataclass(frozen=True)
class Writes:
    size: int = LARGE
    # A nearly full disk refuses every `SET`, but not a script that adds no data.
    by_script: bool = True
    standalone: bool = False


def is_refusal(reply: object) -> bool:
    return isinstance(reply, Error) and reply.code == "MISCONF"


def value_of(key: str, version: int) -> str:
    return f"{version} {key} ".ljust((LARGE if key.startswith("large") else SMALL) - OVERHEAD, "x")


class Load:
    def __init__(self, cluster: Supervised, key_bytes: int) -> None:
        self.cluster, self.key_bytes = cluster, key_bytes
        self.keys = {
            LARGE: [f"large{number}" for number in range((key_bytes - SMALL_KEYS * SMALL) // LARGE)],
            SMALL: [f"small{number}" for number in range(SMALL_KEYS)],
        }
        self.versions = itertools.count()
        self.acknowledged: dict[str, int] = {}
        # The versions that got no clear reply. They may take effect at any time.
        self.uncertain: defaultdict[str, set[int]] = defaultdict(set)
        self.accepted_bytes = self.refusals = 0
        # What the client sends next.
        self.writes = Writes()

    def send(self, connection: Connection, keys: list[str], writes: Writes) -> None:
        """Writes `keys` in one pipeline. Raises `OSError` if another member should be tried."""
        versions = {key: next(self.versions) for key in keys}
        command: Request = ["EVAL", OVERWRITE, 1] if writes.by_script else ["SET"]
        for key, version in versions.items():
            self.uncertain[key].add(version)
        connection.send([[*command, key, value_of(key, version)] for key, version in versions.items()])
        for key, version in versions.items():
            if (reply := connection.receive()) == "OK":
                self.acknowledged[key] = version
                self.accepted_bytes += writes.size
            elif is_refusal(reply):
                self.refusals += 1
            else:
                raise ConnectionError(reply)
            self.uncertain[key].remove(version)

    def create_keys(self) -> None:
        def attempt() -> bool:
            refusals = self.refusals
            if leader := self.cluster.leader():
                with closing(self.cluster.connect(leader.host, 5)) as connection:
                    for size, keys in self.keys.items():
                        missing = [key for key in keys if key not in self.acknowledged]
                        for start in range(0, len(missing), 4):
                            self.send(connection, missing[start : start + 4], Writes(size, by_script=False))
                            if self.refusals > refusals:
                                return False
            return leader is not None

        self.cluster.wait_for("room for the keys", attempt)
        used = self.cluster.number("memory", "used_memory")
        assert self.key_bytes * 0.98 < used <= self.key_bytes, used

    def overwrite(self, stopped: Event) -> None:
        cycles = {size: itertools.cycle(keys) for size, keys in self.keys.items()}
        servers = itertools.cycle(self.cluster.servers)
        while not stopped.wait(0.03):
            writes = self.writes
            server = next(servers) if writes.standalone else self.cluster.leader()
            if not server:
                stopped.wait(0.1)
                continue
            with suppress(OSError), closing(self.cluster.connect(server.host, 2, standalone=writes.standalone)) as link:
                while not stopped.is_set() and self.writes == writes:
                    start, refusals, count = time.monotonic(), self.refusals, SMALL_KEYS * SMALL // writes.size
                    self.send(link, list(itertools.islice(cycles[writes.size], count)), writes)
                    seconds = 0.05 if self.refusals > refusals else count * writes.size / BYTES_A_SECOND
                    stopped.wait(start + seconds - time.monotonic())

    @contextmanager
    def running(self) -> Iterator[None]:
        stopped = Event()
        thread = Thread(target=self.overwrite, args=[stopped])
        thread.start()
        try:
            yield
        finally:
            stopped.set()
            thread.join()

    def offer(self, size: int, writes: Writes) -> None:
        """Waits until the running client has written `size` more bytes, or nothing for two seconds."""
        self.writes = writes
        goal, seen, since = self.accepted_bytes + size, self.accepted_bytes, time.monotonic()
        while self.accepted_bytes < goal and time.monotonic() < since + 2:
            self.cluster.sleep(0.05)
            if self.accepted_bytes > seen:
                seen, since = self.accepted_bytes, time.monotonic()

    def write(self, size: int, writes: Writes) -> None:
        """Like `offer`, but the cluster must accept the bytes."""
        self.writes, goal = writes, self.accepted_bytes + size
        while (seen := self.accepted_bytes) < goal:
            self.cluster.wait_for("an overwrite", lambda: self.accepted_bytes > seen)

    def check(self) -> None:
        def read() -> dict[str, object] | None:
            if not (leader := self.cluster.leader()):
                return None
            with closing(self.cluster.connect(leader.host, 5)) as connection:
                values = connection.pipeline([["GET", key] for key in self.acknowledged])
            return None if any(isinstance(it, Error) for it in values) else dict(zip(self.acknowledged, values))

        for key, value in self.cluster.wait_for("the keys", read).items():
            if all(value != value_of(key, it) for it in {self.acknowledged[key], *self.uncertain[key]}):
                raise Violation(f"version {self.acknowledged[key]} of {key} was acknowledged, but it is {value!s:.30}")
        if len(self.cluster.servers) > 1:
            self.cluster.command("verify")
