"""aiocache: a cache for asyncio."""

from aiocache import Cache
from members import MEMBERS, URL
from redis.asyncio.sentinel import Sentinel, SentinelConnectionPool

if URL:
    cache = Cache.from_url(f"{URL}?namespace=main")
else:
    cache = Cache(
        Cache.REDIS,
        namespace="main",
        connection_pool_class=SentinelConnectionPool,
        connection_pool_kwargs={"service_name": "mymaster", "sentinel_manager": Sentinel(MEMBERS)},
    )


async def use() -> None:
    await cache.set("key", "value", ttl=50)
    assert await cache.get("key") == "value"
    await cache.multi_set([["a", 1], ["b", 2]])
    assert await cache.multi_get(["a", "b", "c"]) == [1, 2, None]
    await cache.delete("key")
    assert await cache.increment("count") >= 1
    assert not await cache.exists("key")
    await cache.clear(namespace="main")
