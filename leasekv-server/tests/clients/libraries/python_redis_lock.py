"""python-redis-lock, which waits for a lock with BLPOP."""

from threading import Timer
from uuid import uuid4

from contention import assert_excludes
from members import connect
from redis import Redis
from redis_lock import Lock

client = connect()


def use() -> None:
    name = uuid4().hex
    first, second = Lock(client, name), Lock(client, name)
    assert first.acquire()
    assert not second.acquire(blocking=False)
    Timer(0.05, first.release).start()
    assert second.acquire(timeout=20)
    second.release()


def contend(clients: list[Redis]) -> None:
    # The waiters have no timeout, so a lost wake-up fails the test.
    assert_excludes(clients, lambda client: Lock(client, "contended"))
