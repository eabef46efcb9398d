"""redlock-py: a lock by the Redlock algorithm, with the cluster as its only server."""

import random
from collections.abc import Iterator
from contextlib import contextmanager

from contention import HOUR_S, assert_excludes
from members import connect
from redis import Redis
from redlock import Redlock

manager = Redlock([connect()])


def use() -> None:
    lock = manager.lock("my_resource_name", 1000)
    assert lock and not manager.lock("my_resource_name", 1000)
    manager.unlock(lock)
    lock = manager.lock("my_resource_name", 1000)
    assert lock
    manager.unlock(lock)


@contextmanager
def locked(client: Redis) -> Iterator[None]:
    # With equal delays, all clients would retry at the same moment, and the lock would be free in between.
    manager = Redlock([client], retry_delay=random.uniform(0.05, 0.3))
    while not (lock := manager.lock("my_resource_name", HOUR_S * 1000)):
        pass
    try:
        yield
    finally:
        manager.unlock(lock)


def contend(clients: list[Redis]) -> None:
    assert_excludes(clients, locked)
