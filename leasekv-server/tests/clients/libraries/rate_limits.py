"""limits: the rate limits of Flask-Limiter and slowapi."""

from uuid import uuid4

from limits import parse, storage, strategies
from members import MEMBERS, URL

addresses = ",".join(f"{host}:{port}" for host, port in MEMBERS)
urls = [URL] if URL else [f"redis+sentinel://{addresses}/mymaster", f"redis+cluster://{addresses}"]
stores = [storage.storage_from_string(url) for url in urls]


def use() -> None:
    for store in stores:
        for strategy in [
            strategies.FixedWindowRateLimiter,
            strategies.MovingWindowRateLimiter,
            strategies.SlidingWindowCounterRateLimiter,
        ]:
            limiter, user = strategy(store), uuid4().hex
            limit = parse("2/minute")
            assert limiter.hit(limit, "test_namespace", user) and limiter.hit(limit, "test_namespace", user)
            assert not limiter.hit(limit, "test_namespace", user)
            assert limiter.get_window_stats(limit, "test_namespace", user).remaining == 0
