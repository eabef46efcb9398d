"""Tests Lua scripts through redis-py: its own Lock, rate limiters, and user-written scripts.
Usage: scripts.py LEADER_PORT FOLLOWER_PORT."""

import sys

import redis
from redis.cluster import ClusterNode, RedisCluster
from redis.exceptions import LockError, LockNotOwnedError, NoScriptError, ResponseError

ports = [int(port) for port in sys.argv[1:]]


def fails(call, kind, word=""):
    try:
        result = call()
    except kind as error:
        assert word in str(error), error
    else:
        raise AssertionError(f"expected {kind.__name__}, not {result}")


def use_lock(client):
    lock, other = [client.lock("lock", timeout=10) for _ in range(2)]
    assert lock.acquire(blocking=False) and lock.owned()
    assert not other.acquire(blocking=False)
    assert lock.extend(5) and 10_000 < client.pttl("lock") <= 15_000
    assert lock.reacquire() and client.pttl("lock") <= 10_000
    lock.release()
    fails(lock.release, LockError)
    assert other.acquire(blocking=False)
    client.set("lock", "somebody else")
    fails(other.release, LockNotOwnedError)
    client.delete("lock")
    short = client.lock("lock", timeout=0.05)
    assert short.acquire()
    assert lock.acquire(blocking_timeout=10), "the other one has expired"
    fails(short.release, LockNotOwnedError)
    lock.release()


# From `limits` and `rate-limiter-flexible`.
COUNT = """
local current
local amount = tonumber(ARGV[2])
current = redis.call("incrby", KEYS[1], amount)
if tonumber(current) == amount then
    redis.call("expire", KEYS[1], ARGV[1])
end
return current
"""
CONSUME = """
redis.call('set', KEYS[1], 0, 'EX', ARGV[2], 'NX')
local consumed = redis.call('incrby', KEYS[1], ARGV[1])
local ttl = redis.call('pttl', KEYS[1])
if ttl == -1 then
  redis.call('expire', KEYS[1], ARGV[2])
  ttl = 1000 * ARGV[2]
end
return {consumed, ttl}
"""


def use_scripts(client):
    count, consume = client.register_script(COUNT), client.register_script(CONSUME)
    assert [count(keys=["{s}count"], args=[60, 2]) for _ in range(3)] == [2, 4, 6]
    consumed, ttl = consume(keys=["{s}consumed"], args=[3, 60])
    assert consumed == 3 and 59_000 < ttl <= 60_000
    assert client.eval("return {KEYS[1], ARGV[1], false}", 1, "{s}a", "b") == ["{s}a", "b", None]
    fails(lambda: client.evalsha("0" * 40, 0), NoScriptError)
    fails(lambda: client.eval("return redis.call('incrby', KEYS[1], 'x')", 1, "{s}a"), ResponseError, "not an integer")


plain = redis.Redis(port=ports[0], decode_responses=True)
use_lock(plain)
use_scripts(plain)
sha1 = plain.script_load("return ARGV[1]")
assert plain.script_exists(sha1, "0" * 40) == [True, False]
pipeline = plain.pipeline()
plain.register_script("return redis.call('incr', KEYS[1])")(keys=["n"], client=pipeline)
pipeline.evalsha(sha1, 0, "a").get("n")
assert pipeline.execute() == [1, "a", "1"]
assert plain.script_flush() and plain.script_exists(sha1) == [False]
use_lock(redis.Redis(port=ports[0], decode_responses=True, protocol=3))
nodes = [ClusterNode("127.0.0.1", port) for port in ports]
cluster = RedisCluster(startup_nodes=nodes, decode_responses=True)
use_lock(cluster)
assert cluster.eval("return redis.call('get', KEYS[1])", 1, "n") == "1"
