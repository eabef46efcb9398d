"""The clients of redis-py log in as the manual's users. `users.rs` describes the input and output."""

import functools
import sys
import time
from typing import Any

from members import MEMBERS
from redis import exceptions
from redis.cluster import ClusterNode, RedisCluster
from redis.sentinel import Sentinel


@functools.lru_cache
def connect(user: str, suffix: str) -> "list[Any]":
    """Returns two Sentinel clients, and a cluster client."""

    def options(name: str) -> "dict[str, Any]":
        return {"username": name, "password": f"{name.upper()}-{suffix}", "socket_timeout": 1}

    sentinel = Sentinel(MEMBERS, sentinel_kwargs={"retry": None, **options("sentinel")}, **options(user))
    cluster = RedisCluster(startup_nodes=[ClusterNode(*member) for member in MEMBERS], **options(user))
    return [sentinel.master_for("mymaster"), sentinel.slave_for("mymaster"), cluster]


def check(suffix: str, is_frozen: bool) -> None:
    pairs = list(zip(connect("app", suffix), connect("reader", suffix)))
    for app, reader in pairs[:2] if is_frozen else pairs:
        key = f"app:{time.monotonic_ns()}"
        app.set(key, "value")
        assert reader.get(key) == b"value"


for line in sys.stdin:
    suffix, frozen = line.split()
    while True:
        try:
            check(suffix, frozen == "true")
            break
        except (exceptions.ConnectionError, exceptions.TimeoutError, exceptions.RedisClusterException) as error:
            print(error, file=sys.stderr)
            time.sleep(0.05)
    print("ok", flush=True)
