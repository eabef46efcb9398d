"""Writes with redis-py in cluster mode until stdin ends.

Usage: writers.py CLIENTS KEYS PORT... For each line on stdin, prints a line of JSON about the writes since the previous
line. The longest latency includes writes that are still pending.
"""

import json
import sys
import threading
import time
from collections import Counter

from redis.cluster import ClusterNode, RedisCluster

CLIENTS, KEYS, *PORTS = map(int, sys.argv[1:])
VALUE = "v" * 100


class Writers:
    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.starts = [time.monotonic()] * CLIENTS
        self.writes, self.longest = 0, 0.0
        self.errors: Counter[str] = Counter()

    def write(self, client: int) -> None:
        redis = RedisCluster(startup_nodes=[ClusterNode("127.0.0.1", port) for port in PORTS])
        for number in range(client, sys.maxsize, CLIENTS):
            self.starts[client], problem = time.monotonic(), None
            try:
                redis.set(f"key:{number % KEYS}", VALUE)
            except Exception as error:  # noqa: BLE001
                problem = f"{type(error).__name__}: {error}"
            seconds = time.monotonic() - self.starts[client]
            with self.lock:
                self.longest = max(self.longest, seconds)
                if problem:
                    self.errors[problem] += 1
                else:
                    self.writes += 1

    def report(self) -> None:
        with self.lock:
            longest = max(self.longest, time.monotonic() - min(self.starts))
            print(json.dumps({"writes": self.writes, "longest_ms": longest * 1000, "errors": self.errors}), flush=True)
            self.writes, self.longest, self.errors = 0, 0.0, Counter()


writers = Writers()
for index in range(CLIENTS):
    threading.Thread(target=writers.write, args=[index], daemon=True).start()
for _ in sys.stdin:
    writers.report()
