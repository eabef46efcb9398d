"""The scenarios. Each also fails if a member dies, an acknowledged write is lost, or service does not return."""

from __future__ import annotations

import math
import re
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from random import Random

from confined import Confined
from crowd import Crowd, errors_of, pipeline, require_served
from generators import CLIENT, PATTERNS, Draw, Scale
from groups import KIB, MIB
from history import Violation
from network import STANDALONE_PORT
from random_load import DISRUPTIVE, RandomLoad, add_working_set, command_names
from servers import TIED, Server
from shapes import LONG_STRINGS, Filling, Shape, fill
from trial import LIMIT, Trial

SCENARIOS: dict[str, Callable[[Trial], None]] = {}
STRINGS = Shape("string", 1100)
SIZE = re.compile(r"(\d+(?:\.\d+)?) ?(MiB|GiB|mb|gb)\b")


def scenario(play: Callable[[Trial], None]) -> Callable[[Trial], None]:
    SCENARIOS[play.__name__.replace("_", "-")] = play
    return play


def require(condition: object, otherwise: str) -> None:
    if not condition:
        raise Violation(otherwise)


def names_size_above(text: str, size: int) -> bool:
    units = {"m": MIB, "g": 1024 * MIB}
    return any(float(number) * units[unit[0].lower()] > size for number, unit in SIZE.findall(text))


def log_of(server: Server) -> str:
    return server.log.read_text(errors="replace")


def fill_until_refused(crowd: Crowd, shape: Shape = LONG_STRINGS, at_most: int = 2 * LIMIT) -> Filling:
    """A passing `OOM`, as during a snapshot, does not count."""
    filling = Filling(shape).grow(crowd, at_most, retry_seconds=3)
    require(filling.is_refused, f"no write got OOM, though the keys take {crowd.cluster.memory() // MIB} MiB")
    return filling


def leave_behind(trial: Trial, follower: Server, *, is_paused: bool = False) -> None:
    """Stops or pauses a follower until it needs a snapshot."""
    trial.cluster.wait_until_healthy()
    trial.note(f"{follower} is {'paused' if is_paused else 'down'}")
    if is_paused:
        follower.pause()
    else:
        trial.cluster.stop(follower)
    trial.cluster.grow_log(48)


def await_own_snapshot(cluster: Confined, server: Server) -> None:
    """After a start, a member has only the keys of its snapshot, until a leader tells it what is committed."""
    index = int(cluster.wait_for("a reply", lambda: cluster.info(cluster.await_leader()))["commit_index"])

    def has_snapshot() -> bool:
        cluster.grow_log(8)
        names = (it.name for it in (cluster.directory / server.id).iterdir())
        return any(int(found[1]) >= index for it in names if (found := re.fullmatch(r"snapshot-(\d+)", it)))

    cluster.wait_for(f"a snapshot of {server}", has_snapshot)


def catch_up(cluster: Confined, follower: Server) -> None:
    cluster.revive()
    cluster.await_service()
    require("has replaced the log" in log_of(follower), "the follower has needed no snapshot")
    cluster.command("verify")


def make_leader(cluster: Confined, server: Server) -> None:
    if cluster.await_leader() is not server:
        cluster.command("transfer", server.id)


@scenario
def random_load(trial: Trial) -> None:
    RandomLoad(trial).play()


@scenario
def every_generator(trial: Trial) -> None:
    """The server must understand what the generators make, or the random load would test only its errors."""
    cluster, crowd = trial.start()
    leader, random, problems = cluster.await_leader(), Random(trial.seed), []
    for name in sorted(set(command_names(cluster)) - DISRUPTIVE):
        keys = add_working_set(cluster, "small", 4, 10)
        for pattern in PATTERNS[name]:
            draw = Draw(random, Scale(200, 3, 1, KIB), keys, name, pattern)
            client = crowd.run(leader, draw.encoded.replace(CLIENT, b"00000"), standalone=False)
            malformed = "syntax|wrong number|unknown|not an integer|not a valid|invalid|WRONGTYPE|NOGROUP|script:"
            problems += [f"{draw} {it}" for it in client.errors if re.search(malformed, it, re.IGNORECASE)]
    require(not problems, "\n  ".join(problems))


@scenario
def follower_returns_to_full_store(trial: Trial) -> None:
    cluster, crowd = trial.start()
    filling, follower = fill(crowd, STRINGS, 0.95), cluster.followers()[0]
    await_own_snapshot(cluster, follower)
    leave_behind(trial, follower)
    filling.rewrite(crowd, 0.2)
    catch_up(cluster, follower)


@scenario
def follower_resumes_in_full_store(trial: Trial) -> None:
    cluster, crowd = trial.start()
    fill(crowd, STRINGS, 0.95)
    follower = cluster.followers()[0]
    leave_behind(trial, follower, is_paused=True)
    catch_up(cluster, follower)


@scenario
def members_start_after_values_have_grown(trial: Trial) -> None:
    """The replay frees the short values and allocates the long ones, without the pauses in which a server defragments."""
    cluster, crowd = trial.start()
    filling = fill(crowd, Shape("string", 600), 0.55)
    for server in cluster.servers:
        await_own_snapshot(cluster, server)
    filling.rewrite(crowd, size=1100)
    trial.note(f"all members restart with {cluster.memory() // MIB} MiB of keys")
    for server in cluster.servers:
        cluster.stop(server)
    cluster.revive()
    cluster.await_service()
    cluster.command("verify")


@scenario
def member_starts_with_too_little_memory(trial: Trial) -> None:
    """It learns that from the leader's snapshot, and later from its own directory. Both times, the named limit works."""
    cluster, crowd = trial.start()
    follower, limit = cluster.followers()[0], 160 * MIB
    cluster.may_exit = [follower]
    leave_behind(trial, follower)
    fill(crowd, Shape("string", 8 * KIB), 0.9)
    for source in ("the leader's snapshot", "its directory"):
        trial.note(f"{follower} cannot hold the keys of {source}")
        cluster.exits.clear()
        cluster.group(follower).set_limit(limit)
        cluster.start(follower)
        last_lines = cluster.wait_for(f"{follower} to exit", lambda: cluster.exits)[0].last_lines
        cluster.stop(follower)
        named = re.search(r"cannot hold the keys.* at least (\d+) MiB", last_lines)
        if not named or not limit < int(named[1]) * MIB < 1.25 * LIMIT:
            raise Violation(f"no fitting size is named:\n{last_lines}")
        trial.note(f"it starts with the {named[1]} MiB that it has named")
        cluster.group(follower).set_limit(int(named[1]) * MIB)
        cluster.may_exit = []
        catch_up(cluster, follower)
        cluster.stop(follower)
        cluster.may_exit = [follower]


@scenario
def worker_reads_full_queue(trial: Trial) -> None:
    cluster, crowd = trial.start()
    queue = Shape("stream", 200, None)
    cluster.call("XGROUP", "CREATE", queue.key(), "g", 0, "MKSTREAM")
    cluster.call("SET", "other", 1)
    fill_until_refused(crowd, queue)

    trial.note("a worker reads, and acknowledges nothing")
    read = pipeline(["XREADGROUP", "GROUP", "g", "idle", "COUNT", 1000, "STREAMS", queue.key(), ">"])
    while not (worker := crowd.run(cluster.await_leader(), read * 20)).errors and worker.received_bytes > KIB:
        pass
    require(errors_of([worker], "OOM") == worker.errors, f"the worker got {worker.errors}")
    require(cluster.call("DEL", "other") == 1, "DEL does not work")

    trial.note("it acknowledges and deletes its entries, and then reads, acknowledges and deletes the others")
    for position in ("0", ">"):
        while True:
            read = pipeline(["XREADGROUP", "GROUP", "g", "idle", "COUNT", 3000, "STREAMS", queue.key(), position])
            worker = crowd.run(cluster.await_leader(), read, keeps_replies=True)
            require_served([worker], "the worker that empties the queue")
            if not (ids := [it.decode() for it in re.findall(rb"\n(\d+-\d+)\r", b"".join(worker.replies or []))]):
                break
            done = pipeline(["XACK", queue.key(), "g", *ids], ["XDEL", queue.key(), *ids])
            require_served([crowd.run(cluster.await_leader(), done)], "acknowledging and deleting")
    require(cluster.call("XLEN", queue.key()) == 0, "the queue is not empty")


def wake_readers(trial: Trial, *, is_advised: bool, short_entries: int = 0) -> None:
    cluster, crowd = trial.start(is_advised=is_advised)
    read = pipeline(["XREAD", "BLOCK", 0, "STREAMS", "events", 0])
    # A request behind it would be refused whenever this one thread takes a second to get round to a client.
    readers = [crowd.add(server, read, is_complete=False) for server in cluster.servers for _ in range(1000)]

    def are_blocked() -> bool:
        crowd.work(0.2)
        return all(cluster.info(it, "clients").get("blocked_clients") == "1000" for it in cluster.servers)

    cluster.wait_for("the readers to block", are_blocked)
    trial.note(f"one entry of 1 MB arrives, behind {short_entries} short ones")
    entries = (pipeline(["XADD", "events", "*", "f", "e" * size]) for size in [1] * short_entries + [10**6])
    adding = [pipeline(["MULTI"]), *entries, pipeline(["EXEC"])] if short_entries else entries
    crowd.add(cluster.await_leader(), *adding)
    crowd.await_bytes(readers, 10**6 + 1)
    require_served(readers, "XREAD")
    require(all(it.received_bytes > 10**6 for it in readers), "a reader has not got the entry")


@scenario
def one_entry_wakes_many_readers(trial: Trial) -> None:
    wake_readers(trial, is_advised=False)


@scenario
def one_entry_wakes_many_readers_as_advised(trial: Trial) -> None:
    wake_readers(trial, is_advised=True)


@scenario
def uneven_entries_wake_many_readers(trial: Trial) -> None:
    wake_readers(trial, is_advised=False, short_entries=100)


@scenario
def clients_block_on_many_keys(trial: Trial) -> None:
    cluster, crowd = trial.start()
    fill(crowd, LONG_STRINGS, 0.88)
    for server in (cluster.await_leader(), cluster.followers()[0]):
        for count, keys in [(30, 200_000), (3000, 400)]:
            trial.note(f"{count} clients of {server} each wait for {keys} keys")
            request = pipeline(["BLPOP", *(f"{CLIENT.decode()}:{it}" for it in range(keys)), 5])
            clients = [crowd.add(server, request.replace(CLIENT, b"%05d" % it)) for it in range(count)]
            crowd.finish(clients, "BLPOP")
            require(errors_of(clients, "OOM") == errors_of(clients), f"the clients got {errors_of(clients)}")
            crowd.remove(clients)


@scenario
def slow_senders_keep_nobody_waiting(trial: Trial) -> None:
    """Together they have announced more than the limit, but have sent little."""
    cluster, crowd = trial.start(is_advised=True)
    server, request = cluster.await_leader(), pipeline(["SET", "long", "v" * 10**7])
    senders = [crowd.add(server, request[: 64 * KIB], is_complete=False) for _ in range(60)]
    crowd.work(1)
    require_served([crowd.run(server, request), *senders], "SET")


@scenario
def late_readers_are_served_as_advised(trial: Trial) -> None:
    """Their replies exceed `--max-buffers`, but sockets with their usual buffers would hold them."""
    cluster, crowd = trial.start(is_advised=True)
    server = cluster.await_leader()
    cluster.call("SET", "value", "v" * 15_000)
    loads = {"GET": pipeline(["GET", "value"]) * 100, "SUBSCRIBE": pipeline(["SUBSCRIBE", "news"])}
    for name, requests in loads.items():
        readers = [crowd.add(server, requests, reads=False) for _ in range(100)]
        crowd.work(1)
        crowd.run(server, pipeline(["PUBLISH", "news", "p" * 200]) * 7000)
        crowd.work(7)
        for reader in readers:
            reader.reads = True
            crowd.register(reader)
        crowd.await_bytes(readers, 1_500_000)
        require_served(readers, name)
        crowd.remove(readers)


@scenario
def many_large_writes_at_once(trial: Trial) -> None:
    cluster, crowd = trial.start()
    fill(crowd, LONG_STRINGS, 0.8)
    for server in (cluster.await_leader(), cluster.followers()[0]):
        for count, size in [(16, 10**7), (400, MIB)]:
            trial.note(f"{count} clients of {server} each set {size} B")
            before, after = pipeline(["SET", f"new:{CLIENT.decode()}", "w" * size]).split(CLIENT)
            writers = [crowd.add(server, before, b"%05d" % number, after) for number in range(count)]
            crowd.finish(writers, "SET")
            require(any(it.is_done for it in writers), "no request was answered")
            require(errors_of(writers, "OOM") == errors_of(writers), f"the writers got {errors_of(writers)}")
            crowd.remove(writers)
            cluster.call("DEL", *(f"new:{number:05}" for number in range(count)))


@scenario
def many_subscriptions(trial: Trial) -> None:
    cluster, crowd = trial.start()
    fill(crowd, LONG_STRINGS, 0.9)
    server = cluster.await_leader()
    request = pipeline(["SUBSCRIBE", *(f"channel:{CLIENT.decode()}:{it}" for it in range(300))])
    # The limit of clients is 10,000.
    for first in range(0, 9000, 200):
        trial.note(f"{first} clients have subscribed to 300 channels each")
        clients = [crowd.add(server, request.replace(CLIENT, b"%05d" % it)) for it in range(first, first + 200)]
        crowd.finish(clients, "SUBSCRIBE")
        if errors_of(clients, "OOM"):
            break
    require(errors_of(crowd.clients, "OOM"), "no subscription got OOM")
    require(cluster.call("PUBLISH", "channel:00000:0", "m") in (0, 1), "PUBLISH does not work")


@scenario
def long_reply_about_the_server(trial: Trial) -> None:
    cluster, crowd = trial.start(is_advised=True)
    for name in ("get", "zadd", "client"):
        for words in (["COMMAND", "INFO"], ["COMMAND", "DOCS"], ["LATENCY", "HISTOGRAM"]):
            trial.note(f"{' '.join(words)} with 400,000 times {name}")
            client = crowd.run(cluster.servers[0], pipeline([*words, *[name] * 400_000]))
            trial.note(f"it has got {client.received_bytes} B{''.join(f', {it}' for it in client.errors)}")


@scenario
def members_share_a_limit(trial: Trial) -> None:
    trial.group.set_limit(900 * MIB)
    cluster, crowd = trial.start([None] * 3)
    filling = fill_until_refused(crowd)
    trial.note(f"OOM at {cluster.memory() // MIB} MiB; a follower restarts")
    require(cluster.memory() > 100 * MIB, "the keys get less than a third of each member's share")
    follower = cluster.followers()[0]
    cluster.stop(follower)
    cluster.start(follower)
    filling.rewrite(crowd, 0.5)


@scenario
def another_program_fills_the_cgroup(trial: Trial) -> None:
    cluster, crowd = trial.start()
    hold = f"import sys; data = b'x' * {300 * MIB}; print(flush=True); sys.stdin.read()"
    programs = []
    for group in cluster.groups:
        command = group.inside(*TIED, sys.executable, "-c", hold)
        programs.append(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        assert programs[-1].stdout and programs[-1].stdout.readline()
    fill_until_refused(crowd)
    require(not any(group.kills() for group in cluster.groups), "the kernel has killed the other program")
    trial.note(f"OOM at {cluster.memory() // MIB} MiB; the other programs end")
    for program in programs:
        program.communicate()
    fill(crowd, Shape("string", 64 * KIB), 0.9)


@scenario
def followers_are_smaller(trial: Trial) -> None:
    cluster, crowd = trial.start([2048 * MIB, 256 * MIB, 256 * MIB])
    make_leader(cluster, cluster.servers[0])
    fill_until_refused(crowd, at_most=400 * MIB)
    require(cluster.memory() > 64 * MIB, f"OOM already at {cluster.memory() // MIB} MiB")


@scenario
def one_follower_is_too_small(trial: Trial) -> None:
    limit = 256 * MIB
    cluster, crowd = trial.start([2048 * MIB, 2048 * MIB, limit])
    small, filling, statuses = cluster.servers[2], Filling(LONG_STRINGS), []
    cluster.may_exit = [small]
    make_leader(cluster, cluster.servers[0])
    for goal in range(100 * MIB, 320 * MIB, 20 * MIB):
        filling.grow(crowd, goal, retry_seconds=cluster.patience)
        require(not filling.is_refused, "writes get OOM, though a majority has room")
        if not cluster.exits:
            statuses.append(cluster.status())
    cluster.wait_for(f"{small} to exit", lambda: cluster.exits)
    require(names_size_above(cluster.exits[0].last_lines, limit), f"no sufficient size is named: {cluster.exits[0]}")
    warnings = [line for it in statuses for line in it.splitlines() if "memory" in line and SIZE.search(line)]
    require(warnings, f"status has not warned beforehand:\n{statuses[-1]}")
    trial.note("it is not killed at its next start either, and returns with a higher limit")
    cluster.wait_for(f"{small} to exit again", lambda: len(cluster.exits) > 1)
    cluster.group(small).set_limit(2048 * MIB)


@scenario
def follower_returns_to_tiny_streams(trial: Trial) -> None:
    cluster, crowd = trial.start(is_advised=True)
    fill(crowd, Shape("stream", 8), 0.7)
    follower = cluster.followers()[0]
    await_own_snapshot(cluster, follower)
    leave_behind(trial, follower)
    catch_up(cluster, follower)


@scenario
def slow_follower_receives_a_snapshot(trial: Trial) -> None:
    cluster, crowd = trial.start()
    filling, follower = fill(crowd, STRINGS, 0.9), cluster.followers()[0]
    leave_behind(trial, follower)
    cluster.network.narrow(follower.host, MIB)
    cluster.start(follower)
    cluster.wait_for("the transfer to begin", lambda: "receiving a snapshot" in log_of(follower))
    trial.note("all keys are overwritten twice")
    for number in [*range(filling.batches)] * 2:
        start = time.monotonic()
        require(filling.send(crowd, number), "an overwrite got OOM")
        # The leader must abort the transfer, and not make the writes wait for its end.
        require(time.monotonic() < start + 15, f"overwrites have waited {time.monotonic() - start:.0f} s")
    status = cluster.status()
    require(names_size_above(status, LIMIT), f"status names no limit that would suffice:\n{status}")


@scenario
def subscribers_stall(trial: Trial) -> None:
    """Cgroup v2 charges send buffers to the member, but v1 does not. So this measures them."""
    cluster, crowd = trial.start()
    server, peak = cluster.servers[0], 0
    subscribers = [crowd.add(server, pipeline(["SUBSCRIBE", "news"])) for _ in range(100)]
    crowd.finish(subscribers, "SUBSCRIBE")
    # The kernel enlarges the buffers of connections that have been fast.
    for sent in range(1, 5):
        crowd.run(server, pipeline(["PUBLISH", "news", "p" * MIB]))
        crowd.await_bytes(subscribers, sent * MIB)
    require_served(subscribers, "SUBSCRIBE")
    for subscriber in subscribers:
        subscriber.reads = False
        crowd.register(subscriber)
    for _ in range(24):
        crowd.run(server, pipeline(["PUBLISH", "news", "p" * 16 * KIB]) * 16)
        assert server.process
        sockets = [line.split() for line in Path(f"/proc/{server.process.pid}/net/tcp").read_text().splitlines()[1:]]
        queues = [int(it[4].split(":")[0], 16) for it in sockets if it[1].endswith(f":{STANDALONE_PORT:04X}")]
        peak = max(peak, sum(queues))
    trial.note(f"the send queues have held {peak // MIB} MiB")
    require(0 < peak < LIMIT // 8, f"the send queues of 100 subscribers have held {peak // MIB} MiB")


@scenario
def monitors_stall(trial: Trial) -> None:
    """The requests of one turn make more lines than the member can hold."""
    cluster, crowd = trial.start()
    fill(crowd, LONG_STRINGS, 0.9)
    server = cluster.await_leader()
    for _ in range(400):
        crowd.add(server, pipeline(["MONITOR"]), standalone=False, reads=False, is_complete=False)
    crowd.work(1)
    clients = [crowd.add(server, pipeline(["ECHO", "e" * 500]) * 100) for _ in range(100)]
    crowd.finish(clients, "ECHO")
    require_served(clients, "ECHO")


@scenario
def limit_is_raised(trial: Trial) -> None:
    cluster, crowd = trial.start()
    filling = fill_until_refused(crowd)
    trial.note("the limits are doubled")
    for group in cluster.groups:
        group.set_limit(2 * LIMIT)
    filling.grow(crowd, 0.75 * LIMIT, retry_seconds=30)
    require(not filling.is_refused, f"writes still get OOM at {cluster.memory() // MIB} MiB")


@scenario
def limit_is_lowered(trial: Trial) -> None:
    cluster, crowd = trial.start([4 * LIMIT] * 3)
    filling = Filling(LONG_STRINGS).grow(crowd, LIMIT / 4)
    trial.note("the limits fall to a quarter")
    for group in cluster.groups:
        group.set_limit(LIMIT)
    cluster.sleep(2)
    filling.grow(crowd, math.inf, retry_seconds=3)
    require(cluster.memory() < 0.55 * LIMIT, f"the keys have grown to {cluster.memory() // MIB} MiB")
