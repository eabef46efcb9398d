"""Tests redis-py's methods for the stream commands of Redis 8, in RESP2 and RESP3, across a failover.

Usage: as for caches.py.
"""

from __future__ import annotations

import sys
from typing import Any

from redis import Redis

PORT = int(sys.argv[1])
clients: dict[str, Any] = {
    f"jobs{number}": Redis(host="127.0.0.1", port=PORT, protocol=number, decode_responses=True, socket_timeout=30)
    for number in (2, 3)
}


def claim(client: Any, key: str, min_idle_ms: int) -> list[tuple[str, int]]:
    """Waits for entries, and returns their IDs with the numbers of their earlier deliveries."""
    reply = client.xreadgroup("g", "bob", {key: ">"}, block=0, claim_min_idle_time=min_idle_ms)
    entries = reply[key] if isinstance(reply, dict) else reply[0][1]
    entries = entries[0] if isinstance(entries[0], list) and not isinstance(entries[0][0], str) else entries
    return [(entry[0], entry[3]) for entry in entries]


for key, client in clients.items():
    client.xgroup_create(key, "g", mkstream=True)
    for number in range(1, 7):
        client.xadd(key, {"job": number}, id=number, maxlen=1, ref_policy="ACKED")
    client.xreadgroup("g", "ann", {key: ">"})
    assert client.xackdel(key, "g", "1", "9", ref_policy="ACKED") == [1, -1]
    assert client.xdelex(key, "2", ref_policy="ACKED") == [2]
    assert client.xdelex(key, "2", ref_policy="DELREF") == [1]
    assert client.xtrim(key, maxlen=3, ref_policy="DELREF") == 1
    assert client.xnack(key, "g", "FAIL", "6") == 1
    assert client.xnack(key, "g", "SILENT", "5", retrycount=7, force=True) == 1
print("ready", flush=True)
sys.stdin.read()

for key, client in clients.items():
    assert [it["consumer"] for it in client.xpending_range(key, "g", "-", "+", 9)] == ["ann", "", ""]
    assert client.xinfo_stream(key, full=True)["groups"][0]["nacked-count"] == 2
    assert claim(client, key, 3_600_000) == [("6-0", 1), ("5-0", 7)]
    assert client.xackdel(key, "g", "5", "6") == [1, 1]
    assert claim(client, key, 100) == [("4-0", 1)]
    assert claim(client, key, 100) == [("4-0", 2)]
