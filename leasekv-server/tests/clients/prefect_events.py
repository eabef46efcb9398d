"""Tests that Prefect's consumers get all events after a quiet time and a failover.

Prefect trims a stream past the groups whose consumers look idle. So empty polls must count as signs of life.

Usage: as for caches.py.
"""

import asyncio
import os
import sys
from datetime import timedelta
from typing import Any

from prefect_redis.messaging import Cache, Consumer, Publisher

IDLE_SECONDS = 20
os.environ["PREFECT_REDIS_MESSAGING_URL"] = f"redis://127.0.0.1:{sys.argv[1]}"
os.environ["PREFECT_REDIS_MESSAGING_CONSUMER_TRIM_IDLE_THRESHOLD"] = str(IDLE_SECONDS)
received: dict[str, list[int]] = {"steady": [], "away": []}


def consume(group: str) -> asyncio.Task[None]:
    async def handle(message: Any) -> None:
        received[group].append(int(message.data))

    consumer = Consumer("events", group=group, block=timedelta(seconds=0.1), trim_every=timedelta(0))
    return asyncio.create_task(consumer.run(handle))


async def publish(numbers: range) -> None:
    async with Publisher("events", Cache(), batch_size=1) as publisher:
        for number in numbers:
            await publisher.publish_data(str(number).encode(), {})


async def await_event(group: str, number: int) -> None:
    while number not in received[group]:
        await asyncio.sleep(0.01)


async def main() -> None:
    steady, away = consume("steady"), consume("away")
    await publish(range(1))
    await await_event("away", 0)
    await asyncio.sleep(IDLE_SECONDS + 1)
    print("ready", flush=True)
    await asyncio.to_thread(sys.stdin.read)

    away.cancel()
    await asyncio.wait([away])
    await publish(range(1, 11))
    await await_event("steady", 10)
    away = consume("away")
    for group in received:
        for number in range(11):
            await await_event(group, number)
    assert received["steady"] == list(range(11)), received
    steady.cancel()
    away.cancel()


asyncio.run(asyncio.wait_for(main(), 120))
