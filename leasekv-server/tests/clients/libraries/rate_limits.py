"""limits: the rate limits of Flask-Limiter and slowapi."""

from functools import partial
from uuid import uuid4

from contention import assert_admits
from limits import parse, storage, strategies
from members import MEMBERS, URL
from redis import Redis

STRATEGIES = [
    strategies.FixedWindowRateLimiter,
    strategies.MovingWindowRateLimiter,
    strategies.SlidingWindowCounterRateLimiter,
]

addresses = ",".join(f"{host}:{port}" for host, port in MEMBERS)
urls = [URL] if URL else [f"redis+sentinel://{addresses}/mymaster", f"redis+cluster://{addresses}"]
stores = [storage.storage_from_string(url) for url in urls]


def use() -> None:
    for store in stores:
        for strategy in STRATEGIES:
            limiter, user = strategy(store), uuid4().hex
            limit = parse("2/minute")
            assert limiter.hit(limit, "test_namespace", user) and limiter.hit(limit, "test_namespace", user)
            assert not limiter.hit(limit, "test_namespace", user)
            assert limiter.get_window_stats(limit, "test_namespace", user).remaining == 0


def contend(clients: list[Redis]) -> None:
    stores = [storage.RedisStorage(URL, connection_pool=client.connection_pool) for client in clients]
    for strategy in STRATEGIES:
        limit, user = parse("10/hour"), uuid4().hex
        assert_admits(10, [partial(strategy(store).hit, limit, user) for store in stores])
