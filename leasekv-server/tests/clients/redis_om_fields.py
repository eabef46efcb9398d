"""Tests that the TTLs which redis-om gives to fields outlast a failover.

Usage: as for caches.py.
"""

from __future__ import annotations

import sys
import time

from redis import Redis
from redis_om import Field, HashModel

connection = Redis(port=int(sys.argv[1]), host="127.0.0.1", decode_responses=True, socket_timeout=30)


class Session(HashModel, index=True):  # type: ignore[misc, call-arg]
    user: str
    token: str | None = Field(default=None, expire=3600)
    code: str | None = None

    class Meta:
        database = connection


session = Session(user="alice", token="secret", code="1234").save()
end = connection.hpexpiretime(session.key(), "token")
assert 0 < session.field_ttl("token") <= 3600 and session.field_ttl("user") == -1
assert session.expire_field("code", 2) == 1
print("ready", flush=True)
sys.stdin.read()

assert connection.hpexpiretime(session.key(), "token")[0] in range(end[0] - 60_000, end[0] + 60_000)
while Session.get(session.pk).code is not None:
    time.sleep(0.05)
found = Session.get(session.pk)
assert (found.user, found.token) == ("alice", "secret")
assert found.persist_field("token") == 1 and found.field_ttl("token") == -1
assert Session(user="bob", token="other").save().field_ttl("token") > 0
