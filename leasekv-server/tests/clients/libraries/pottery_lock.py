"""pottery: its Redlock and its NextId."""

from members import connect
from pottery import NextID, Redlock

client = connect()


def use() -> None:
    lock = Redlock(key="printer", masters={client}, auto_release_time=5)
    with lock:
        assert lock.locked()
        lock.extend()
    assert not lock.locked()
    ids = NextID(key="tweet-ids", masters={client})
    assert next(ids) < next(ids)
