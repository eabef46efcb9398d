"""Checks the promises of limiters and locks while 50 connections compete.

The arguments are the members' standalone ports, and REDIS_URL names one of them for `members.py`. Each example in
`libraries` that has a function `contend` gets the connections, which are spread over the members.
"""

import faulthandler
import runpy
import sys
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from pathlib import Path
from threading import Barrier
from typing import Any, TypeVar
from uuid import uuid4

from redis import Redis

CONNECTIONS = 50
REQUESTS_PER_CONNECTION = 10
# A library hangs if no client finishes its work for this long.
PATIENCE_S = 300
# The length of windows and TTLs. None ends during a test, however slow the machine is.
HOUR_S = 3600

Item = TypeVar("Item")
Result = TypeVar("Result")


def restart_watchdog() -> None:
    faulthandler.dump_traceback_later(PATIENCE_S, exit=True)


def together(items: Sequence[Item], work: Callable[[Item], Result]) -> list[Result]:
    """Calls `work` for all items at once, each in a thread."""
    start = Barrier(len(items))

    def run(item: Item) -> Result:
        start.wait()
        result = work(item)
        restart_watchdog()
        return result

    with ThreadPoolExecutor(len(items)) as threads:
        return list(threads.map(run, items))


def assert_admits(limit: int, requests: Sequence[Callable[[], bool]]) -> None:
    """Repeats each connection's request, which returns whether it was admitted. Exactly `limit` must be."""
    admitted = sum(together(requests, lambda request: sum(request() for _ in range(REQUESTS_PER_CONNECTION))))
    assert admitted == limit, f"{admitted} of {len(requests) * REQUESTS_PER_CONNECTION} admitted, not {limit}"


def assert_excludes(clients: Sequence[Redis], lock: Callable[[Redis], AbstractContextManager[Any]]) -> None:
    """Lets each client take a lock once. Its holder must be alone, and must read what the previous holder wrote."""
    counter = uuid4().hex
    holders = []

    def increment(client: Redis) -> None:
        with lock(client):
            holders.append(client)
            assert len(holders) == 1, "the lock has several holders"
            client.set(counter, int(client.get(counter) or 0) + 1)
            holders.pop()

    together(clients, increment)
    count = int(clients[0].get(counter))
    assert count == len(clients), f"the counter is {count} after {len(clients)} increments"


def main() -> None:
    restart_watchdog()
    ports = sys.argv[1:]
    urls = [f"redis://127.0.0.1:{ports[number % len(ports)]}" for number in range(CONNECTIONS)]
    clients = [Redis.from_url(url, socket_timeout=None, socket_connect_timeout=None) for url in urls]
    assert all(client.ping() for client in clients)
    examples = sorted(Path(__file__).with_name("libraries").glob("*.py"))
    examples = [path for path in examples if "def contend(" in path.read_text()]
    assert examples
    for path in examples:
        print(path.name, end=": ", file=sys.stderr, flush=True)
        start = time.monotonic()
        runpy.run_path(str(path))["contend"](clients)
        print(f"{time.monotonic() - start:.1f} s", file=sys.stderr)


if __name__ == "__main__":
    main()
