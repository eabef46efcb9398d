"""Tests that FastStream's `claim_min_idle_time` takes over the jobs of a dead worker, across a failover.

Usage: as for caches.py.
"""

import asyncio
import sys

from faststream.redis import RedisBroker, StreamSub
from redis.asyncio import Redis

URL = f"redis://127.0.0.1:{sys.argv[1]}"
MIN_IDLE_MS = 3_600_000
broker = RedisBroker(URL, logger=None)
ran: list[int] = []


@broker.subscriber(stream=StreamSub("jobs", group="workers", consumer="alive", claim_min_idle_time=MIN_IDLE_MS))
async def work(number: int) -> None:
    ran.append(number)


async def main() -> None:
    client = Redis.from_url(URL)
    await client.xgroup_create("jobs", "workers", mkstream=True)
    await broker.connect()
    first, second = [await broker.publish(number, stream="jobs") for number in (1, 2)]
    await client.xreadgroup("workers", "dead", {"jobs": ">"})

    async def run_when_idle(entry: bytes, still_pending: int) -> None:
        await client.xclaim("jobs", "workers", "dead", 0, [entry], idle=MIN_IDLE_MS - 300)
        while (await client.xpending("jobs", "workers"))["pending"] > still_pending:
            await asyncio.sleep(0.02)

    await broker.start()
    await run_when_idle(first, 1)
    print("ready", flush=True)
    await asyncio.to_thread(sys.stdin.read)

    await run_when_idle(second, 0)
    await broker.publish(3, stream="jobs")
    while len(ran) < 3:
        await asyncio.sleep(0.02)
    assert ran == [1, 2, 3], ran
    await broker.stop()
    await client.aclose()


asyncio.run(main())
