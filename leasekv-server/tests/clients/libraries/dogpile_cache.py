"""dogpile.cache: a cached function, with a lock so that only one process computes it at a time."""

import time
from uuid import uuid4

from contention import HOUR_S, together
from dogpile.cache import make_region
from members import MEMBERS, URL
from redis import Redis

connection = {"url": URL} if URL else {"sentinels": MEMBERS, "service_name": "mymaster"}
region = make_region().configure(
    "dogpile.cache.redis" if URL else "dogpile.cache.redis_sentinel",
    expiration_time=3600,
    arguments={**connection, "distributed_lock": True, "lock_timeout": 5, "thread_local_lock": False},
)


@region.cache_on_arguments()
def load_user(number: int) -> list[float]:
    return [time.monotonic(), number]


def use() -> None:
    before = load_user(5)
    assert load_user(5) == before
    load_user.invalidate(5)
    assert load_user(5) != before


def contend(clients: list[Redis]) -> None:
    def load(client: Redis) -> object:
        arguments = {"connection_pool": client.connection_pool, "distributed_lock": True, "lock_timeout": HOUR_S}
        region = make_region().configure("dogpile.cache.redis", arguments={**arguments, "thread_local_lock": False})
        return region.get_or_create("contended", uuid4)

    values = set(together(clients, load))
    assert len(values) == 1, f"the value was computed {len(values)} times"
