"""Tests numbered databases with redis-py against a single server. Usage: databases.py PORT."""

import sys

import redis

port = int(sys.argv[1])
zero = redis.Redis(port=port, decode_responses=True)
by_number = redis.Redis(port=port, db=1, decode_responses=True)
by_url = redis.from_url(f"redis://127.0.0.1:{port}/1", decode_responses=True, protocol=3)

assert by_number.set("a", "1") and by_url.get("a") == "1" and zero.get("a") is None
assert zero.set("a", "0") and by_url.get("a") == "1"
for transaction in [True, False]:
    pipeline = by_url.pipeline(transaction=transaction)
    assert pipeline.set("n", 0).incr("n").expire("n", 100).mget("a", "n").execute() == [True, 1, True, ["1", "1"]]
assert sorted(by_number.scan_iter()) == ["a", "n"] and zero.keys() == ["a"]
keyspace = zero.info("keyspace")
assert keyspace["db0"]["keys"] == 1 and keyspace["db1"]["keys"] == 2 and keyspace["db1"]["expires"] == 1
assert {client["db"] for client in zero.client_list()} == {"0", "1"}
assert by_url.flushdb() and by_number.dbsize() == 0 and zero.dbsize() == 1
try:
    redis.Redis(port=port, db=16).ping()
except redis.ResponseError as error:
    assert "out of range" in str(error), error
else:
    raise AssertionError("there is a database 16")
