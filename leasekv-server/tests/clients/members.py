"""Tells the examples in `libraries` and `queues` how to reach the test's cluster.

They use the plain URL in the variable REDIS_URL. Without it, they ask the members on the command line as Sentinels.
"""

import os
import sys
from typing import Any

from redis import Redis
from redis.sentinel import Sentinel

URL = os.environ.get("REDIS_URL")
MEMBERS = [("127.0.0.1", int(port)) for port in sys.argv[1:]]
sentinel = Sentinel(MEMBERS)


def connect(**options: Any) -> Any:
    """Returns a client of redis-py."""
    return Redis.from_url(URL, **options) if URL else sentinel.master_for("mymaster", **options)
