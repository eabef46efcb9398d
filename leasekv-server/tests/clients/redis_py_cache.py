"""Tests that the client-side cache of redis-py sees a change after a failover. It needs a server of version 7.4.

Usage: as for caches.py.
"""

import sys
import time

from redis import Redis
from redis.cache import CacheConfig

URL = f"redis://127.0.0.1:{sys.argv[1]}"
reader = Redis.from_url(URL, protocol=3, cache_config=CacheConfig(), socket_timeout=30)
writer = Redis.from_url(URL, socket_timeout=30)
connection = reader.client_id()


def change(value: bytes) -> None:
    writer.set("a", value)
    while reader.get("a") != value:
        time.sleep(0.01)
    before = writer.info("stats")["keyspace_hits"]
    assert reader.get("a") == value
    assert writer.info("stats")["keyspace_hits"] == before, "the value comes from the cache"


change(b"one")
change(b"two")
print("ready", flush=True)
sys.stdin.read()
change(b"three")
change(b"four")
assert reader.client_id() == connection
