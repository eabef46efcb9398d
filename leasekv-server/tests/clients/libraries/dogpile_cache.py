"""dogpile.cache: a cached function, with a lock so that only one process computes it at a time."""

import time

from dogpile.cache import make_region
from members import MEMBERS, URL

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
