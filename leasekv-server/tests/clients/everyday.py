"""Tests typical calls of redis-py, in plain and cluster mode. Usage: everyday.py LEADER_PORT FOLLOWER_PORT."""

import sys

import redis
from redis.cluster import ClusterNode, RedisCluster

ports = [int(port) for port in sys.argv[1:]]


def fails(call, word):
    try:
        result = call()
    except redis.RedisError as error:
        assert word in str(error), error
    else:
        raise AssertionError(f"expected an error with '{word}', not {result}")


def watch(client, key):
    """Transactions that depend on the present value of a key."""
    calls = []

    def count_up(pipeline):
        count = int(pipeline.get(key) or 0)
        if not calls:
            client.set(key, 10)  # Simulates a competing write, so redis-py calls this function again.
        calls.append(count)
        pipeline.multi()
        pipeline.set(key, count + 1)

    assert client.transaction(count_up, key)
    assert calls == [0, 10] and client.get(key) == "11"
    with client.pipeline(transaction=True) as pipeline:
        pipeline.watch(key)
        client.delete(key)
        pipeline.multi()
        pipeline.incr(key)
        fails(pipeline.execute, "Watched variable changed")
    with client.pipeline(transaction=True) as pipeline:
        pipeline.watch(key)
        client.incr(key)
        pipeline.unwatch()
        assert pipeline.incr(key).execute() == [2]


def use(client, name):
    """Calls that every kind of client supports."""
    key = f"{{{name}}}"
    assert client.set(f"{key}a", "1", ex=100) and client.get(f"{key}a") == "1"
    assert 0 < client.ttl(f"{key}a") <= 100
    assert client.incr(f"{key}n") == 1 and client.delete(f"{key}n") == 1
    assert client.getex(f"{key}a", ex=50) == "1" and 0 < client.ttl(f"{key}a") <= 50
    assert client.incrbyfloat(f"{key}f", 0.1) == 0.1 and client.incrbyfloat(f"{key}f", 0.2) == 0.3
    assert client.rename(f"{key}f", f"{key}g") and client.getrange(f"{key}g", 0, 1) == "0."
    assert client.setrange(f"{key}g", 2, "75") == 4 and client.get(f"{key}g") == "0.75"
    assert client.touch(f"{key}g") == 1 and client.randomkey() and client.time()
    assert client.mget(f"{key}a", f"{key}none") == ["1", None]
    assert f"{key}a" in client.keys() and f"{key}a" in list(client.scan_iter(f"{key}*"))
    # The default pipeline is a transaction.
    assert client.pipeline(transaction=True).incr(f"{key}m").get(f"{key}m").execute() == [1, "1"]
    fails(lambda: client.pipeline().incr(f"{key}m").geopos(f"{key}h", "a").execute(), "command")
    fails(client.pipeline(transaction=True).incr(f"{key}m").llen(f"{key}m").execute, "wrong kind of value")
    assert client.get(f"{key}m") == "2", "only the last transaction was run"
    watch(client, f"{key}w")
    pipeline = client.pipeline(transaction=False)
    for _ in range(3000):
        pipeline.incr(f"{key}n").set(f"{key}long", "x" * 10_000, get=True)
    assert len(pipeline.execute()) == 6000 and client.get(f"{key}n") == "3000"
    fails(lambda: client.geopos(f"{key}h", "a"), "command")


plain = redis.Redis(port=ports[0], decode_responses=True)
use(plain, "plain")
assert plain.info()["role"] == "master" and plain.info("keyspace")["db0"]["keys"] > 0
assert [it["name"] for it in plain.client_list()] and plain.client_list(_type="master") == []
follower = redis.Redis(port=ports[1], decode_responses=True)
fails(lambda: follower.get("a"), str(ports[0]))

nodes = [ClusterNode("127.0.0.1", port) for port in ports]
for options in [{}, {"read_from_replicas": True}]:
    cluster = RedisCluster(startup_nodes=nodes, decode_responses=True, **options)
    assert len(cluster.get_nodes()) == 2, "the third server is dead"
    assert cluster.ping(target_nodes=RedisCluster.ALL_NODES)
    if not options:
        use(cluster, "cluster")
