"""Tests that the client-side cache of cashews sees a change after a failover.

Usage: caches.py PORT. That is the standalone port of a follower. Prints a line when it is ready. The test then kills
the leader, and closes stdin.
"""

import asyncio
import sys

from cashews import Cache
from redis.asyncio import Redis

URL = f"redis://127.0.0.1:{sys.argv[1]}"


async def main() -> None:
    writer, reader, observer = Cache(), Cache(), Redis.from_url(URL)
    for cache in (writer, reader):
        # In RESP3, which is redis-py's default, cashews misses all invalidations, also those of Redis.
        cache.setup(URL, client_side=True, protocol=2, socket_timeout=30, suppress=False)
        await cache.init()

    async def change(value: str) -> None:
        await writer.set("a", value)
        while await reader.get("a") != value:
            await asyncio.sleep(0.01)

    await change("one")
    await change("two")
    before = (await observer.info("stats"))["keyspace_hits"]
    assert await reader.get("a") == "two"
    assert (await observer.info("stats"))["keyspace_hits"] == before, "the value comes from the cache"
    print("ready", flush=True)
    await asyncio.to_thread(sys.stdin.read)
    await change("three")
    await change("four")


asyncio.run(asyncio.wait_for(main(), 120))
