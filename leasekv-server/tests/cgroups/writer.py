"""A client that writes all the time, and the check that none of its acknowledged writes is lost."""

from __future__ import annotations

import itertools
from contextlib import closing, suppress
from functools import partial
from threading import Event, Thread

from confined import Confined
from history import Violation
from resp import Connection, Error
from servers import Server

# No other client selects it.
DATABASE = 15
NUMBERS = range(5000)


class SteadyWriter:
    """It adds numbers to one set. It also removes them from another, because that works in a full store too."""

    def __init__(self, cluster: Confined) -> None:
        self.cluster, self.numbers = cluster, iter(NUMBERS)
        self.added: set[str] = set()
        self.removed: set[str] = set()
        self.refusals: list[str] = []
        with closing(cluster.connect(cluster.servers[0].host, cluster.patience, standalone=True)) as connection:
            replies = connection.pipeline([["SELECT", DATABASE], ["SADD", "remaining", "last", *NUMBERS]])
        assert replies == ["OK", len(NUMBERS) + 1], replies
        self.is_stopped = Event()
        self.thread = Thread(target=self.write)
        self.thread.start()

    def write(self) -> None:
        for server in itertools.cycle(self.cluster.servers):
            if self.is_stopped.wait(0.05):
                return
            with suppress(OSError), closing(self.cluster.connect(server.host, 5, standalone=True)) as connection:
                if connection.call("SELECT", DATABASE) == "OK":
                    self.write_some(connection)

    def write_some(self, connection: Connection) -> None:
        for number in map(str, itertools.islice(self.numbers, 5)):
            added, removed = connection.pipeline([["SADD", "added", number], ["SREM", "remaining", number]])
            if added == 1:
                self.added.add(number)
            if removed == 1:
                self.removed.add(number)
            elif isinstance(removed, Error) and removed.code == "OOM":
                self.refusals.append(removed.text)
            if self.is_stopped.wait(0.1):
                return

    def stop(self) -> None:
        self.is_stopped.set()
        self.thread.join()

    def read(self, server: Server) -> list[list[str]] | None:
        with closing(self.cluster.connect(server.host, 30, standalone=True)) as connection:
            replies = connection.pipeline([["SELECT", DATABASE], ["SMEMBERS", "added"], ["SMEMBERS", "remaining"]])
        return None if any(isinstance(it, Error) for it in replies) else replies[1:]

    def check(self) -> None:
        self.stop()
        for server in self.cluster.servers:
            added, remaining = self.cluster.wait_for(f"the writer's keys at {server}", partial(self.read, server))
            lost = self.added.difference(added) | self.removed.intersection(remaining) | {"last"}.difference(remaining)
            if lost:
                raise Violation(f"{server} lacks {len(lost)} acknowledged writes, such as that of {min(lost)}")
        if self.refusals:
            raise Violation(f"SREM of one member was refused: {self.refusals[0]}")
