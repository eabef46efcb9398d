"""Sets and gets keys with redis-py until stdin ends, and then reads all of them once more.

Usage: redis_py.py cluster|sentinel PORT... The first argument selects RedisCluster or Sentinel. The history of
operations is printed on stdout. `embedded.rs` runs the same workload.
"""

import json
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from redis.cluster import ClusterNode, RedisCluster
from redis.exceptions import ConnectionError
from redis.sentinel import Sentinel

WORKERS, KEYS = 4, 3
is_over = threading.Event()
lock = threading.Lock()


def note(event):
    with lock:
        print(json.dumps({"time_ns": time.monotonic_ns(), **event}), flush=True)


def work(worker, redis):
    number = 0

    def ask(key, value=None):
        nonlocal number
        about = {"client": f"{worker:04x}", "mid": f"{worker}.{number}", "request": number, "key": key}
        number += 1
        if value is None:
            note({"event": "invoke", "op": "get", **about})
            note({"event": "ok", "op": "get", "value": redis.get(key), **about})
        else:
            note({"event": "invoke", "op": "put", "value": value, **about})
            assert redis.set(key, value)
            note({"event": "ok", "op": "put", **about})

    turn = 0
    while not is_over.is_set():
        ask(f"{worker}.{turn % KEYS}", f"{worker}.{turn}")
        ask(f"{turn % WORKERS}.{turn % KEYS}")
        turn += 1
    for key in range(WORKERS * KEYS):
        ask(f"{key % WORKERS}.{key // WORKERS}")


class Repeating:
    """Repeats requests after lost connections. With Sentinel, redis-py leaves this to its users."""

    def __init__(self, redis):
        self.redis = redis

    def repeat(self, ask, *words):
        while True:
            try:
                return ask(*words)
            except ConnectionError:
                time.sleep(0.01)

    def get(self, key):
        return self.repeat(self.redis.get, key)

    def set(self, key, value):
        return self.repeat(self.redis.set, key, value)


kind, *ports = sys.argv[1:]
if kind == "cluster":
    nodes = [ClusterNode("127.0.0.1", int(port)) for port in ports]
    redis = RedisCluster(startup_nodes=nodes, decode_responses=True)
else:
    members = [("127.0.0.1", int(port)) for port in ports]
    redis = Repeating(Sentinel(members).master_for("mymaster", decode_responses=True))
with ThreadPoolExecutor() as pool:
    workers = [pool.submit(work, worker, redis) for worker in range(WORKERS)]
    sys.stdin.read()
    is_over.set()
    for worker in workers:
        worker.result()
