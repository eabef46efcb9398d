"""The scenarios for what cgroup v2 does besides counting a server's pages: it charges sockets, throttles, and swaps.

Most have a single server, because they are usually emulated.
"""

from __future__ import annotations

from confined import Confined
from crowd import Client, errors_of, pipeline, require_served
from groups import MIB
from scenarios import fill_until_refused, require, scenario
from trial import LIMIT, Trial

# The scenarios that need cgroup v2, and a machine with swap.
ONLY_FOR_V2 = {"members-have-a-throttling-limit", "keys-fit-only-with-swap"}


def add_keys(cluster: Confined, mebibytes: int) -> None:
    """Sending and logging the values would take minutes to emulate."""
    for number in range(mebibytes):
        require(cluster.call("SETRANGE", f"zeros:{number}", MIB - 10_000, "x") == MIB - 9_999, "SETRANGE has failed")


def upload_at_once(trial: Trial, count: int, size: int, options: list[str]) -> None:
    """Only cgroup v2 charges the receive buffers. The kernel has enlarged them, because each connection has been fast."""
    cluster, crowd = trial.start([LIMIT], options=options)
    add_keys(cluster, 230)
    server = cluster.await_leader()
    pool: list[Client] = []
    for _ in range(count):
        pool.append(crowd.add(server, pipeline(["EXISTS", "k" * MIB])))
        crowd.finish(pool[-1:], "EXISTS")
    trial.note(f"{count} connections each set {size} B")
    request = pipeline(["SET", "long", "w" * size])
    for client in pool:
        crowd.send(client, request)
    crowd.finish(pool, "SET")
    closed = sum(it.is_closed for it in pool)
    trial.note(f"{errors_of(pool).total()} have got an error, and {closed} were closed")
    require(errors_of(pool, "OOM") == errors_of(pool), f"the pool got {errors_of(pool)}")
    # The memory beside the keys holds at least this much.
    require((count - closed) * size >= 100 * MIB, f"{closed} of {count} connections were closed")


@scenario
def pool_uploads_at_once(trial: Trial) -> None:
    upload_at_once(trial, 300, MIB, ["--max-memory", str(LIMIT // 2)])


@scenario
def pool_uploads_long_values_at_once(trial: Trial) -> None:
    upload_at_once(trial, 150, 4 * MIB, [])


@scenario
def members_have_a_throttling_limit(trial: Trial) -> None:
    """systemd's `MemoryHigh=` sets `memory.high`, which only cgroup v2 has."""
    limit = 120 * MIB
    cluster, crowd = trial.start([None] * 3)
    for group in cluster.groups:
        (group.path / "memory.high").write_text(str(limit))
    cluster.sleep(2)
    require(cluster.memory("maxmemory") == limit // 2, f"the keys may take {cluster.memory('maxmemory') // MIB} MiB")
    filling = fill_until_refused(crowd, at_most=limit)
    require_served([crowd.run(cluster.await_leader(), pipeline(["DEL", filling.sample().name]))], "DEL")


@scenario
def keys_fit_only_with_swap(trial: Trial) -> None:
    """The server names its limit if its cgroup has too little of the machine's swap, and starts if it has enough."""
    cluster, _ = trial.start([LIMIT])
    add_keys(cluster, 150)
    [server] = cluster.may_exit = cluster.servers
    cluster.stop(server)
    cluster.group(server).set_limit(100 * MIB)
    for swap in (0, 20 * MIB):
        trial.note(f"it starts with {swap // MIB} MiB of swap")
        cluster.group(server).allow_swap(swap)
        cluster.exits.clear()
        cluster.start(server)
        last_lines = cluster.wait_for("it to exit", lambda: cluster.exits)[0].last_lines
        cluster.stop(server)
        require("cannot hold the keys" in last_lines, f"it has not named its limit:\n{last_lines}")
    trial.note("it starts with enough swap")
    cluster.may_exit = []
    cluster.group(server).allow_swap(LIMIT)
    cluster.start(server)
