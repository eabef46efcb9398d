"""redis-py: its lock, its default pipeline, and `transaction()`."""

from contention import HOUR_S, assert_excludes, together
from members import connect
from redis import Redis
from redis.client import Pipeline

client = connect(decode_responses=True)


def increment(pipe: Pipeline) -> None:
    value = int(pipe.get("sequence") or 0)
    pipe.multi()
    pipe.set("sequence", value + 1)


def use() -> None:
    client.delete("sequence")
    assert client.pipeline().set("foo", "bar").get("foo").execute() == [True, "bar"]
    for _ in range(2):
        client.transaction(increment, "sequence")
    assert client.get("sequence") == "2"
    with client.lock("my-lock", timeout=5, blocking_timeout=10) as lock:
        assert not client.lock("my-lock").acquire(blocking=False)
        assert lock.extend(5) and lock.reacquire() and lock.owned()
    assert not client.exists("my-lock")


def contend(clients: list[Redis]) -> None:
    assert_excludes(clients, lambda client: client.lock("my-lock", timeout=HOUR_S))
    together(clients, lambda client: client.transaction(increment, "sequence"))
    assert client.get("sequence") == str(len(clients)), "an increment is lost"
