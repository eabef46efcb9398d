"""redis-py: its methods for the locks, counters and sessions of Redis 8."""

from members import connect
from redis.commands.core import DataPersistOptions

client = connect(decode_responses=True)
visits = [0]


def use() -> None:
    client.delex("owner")
    assert client.set("owner", "a", ifne="a", ex=100) and not client.set("owner", "a", ifne="a")
    digest = client.digest("owner")
    assert digest == "e6c632b61e964e1f" and client.digest("missing") is None
    assert not client.set("owner", "b", ifdne=digest) and client.set("owner", "b", ifdeq=digest, keepttl=True)
    assert [client.delex("owner", ifdeq=digest), client.delex("owner", ifeq="b")] == [0, 1]

    client.delete("quota")
    limited = [client.increx("quota", byint=2, ubound=3, ex=100, enx=True) for _ in range(2)]
    assert limited == [[2, 2], [2, 0]] and client.ttl("quota") > 0
    assert [float(it) for it in client.increx("quota", byfloat=9, ubound=3.5, saturate=True)] == [3.5, 1.5]

    # The first call stores the session, and later ones find it at the next leader.
    session = {"session:user": "ada", "session:cart": "empty"}
    option = DataPersistOptions.XX if visits[-1] else DataPersistOptions.NX
    assert client.msetex(session, option, ex=3600) == 1
    assert client.mget(list(session)) == list(session.values()) and client.ttl("session:cart") > 0
    visits.append(client.increx("session:visits")[0])
    assert visits[-1] > visits[-2]
