"""pottery: its Redlock and its NextId."""

from contention import HOUR_S, assert_excludes, together
from members import connect
from pottery import NextID, Redlock
from redis import Redis

client = connect()


def use() -> None:
    lock = Redlock(key="printer", masters={client}, auto_release_time=5)
    with lock:
        assert lock.locked()
        lock.extend()
    assert not lock.locked()
    ids = NextID(key="tweet-ids", masters={client})
    assert next(ids) < next(ids)


def contend(clients: list[Redis]) -> None:
    assert_excludes(clients, lambda client: Redlock(key="printer", masters={client}, auto_release_time=HOUR_S))
    # A try fails only if another client has got an ID meanwhile.
    ids = together(clients, lambda client: next(NextID(key="tweet-ids", masters={client}, num_tries=len(clients))))
    assert len(set(ids)) == len(clients), ids
