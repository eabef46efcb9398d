"""The scenarios for what clients make a member hold: idle buffers, TLS, notifications, slow readers and slow uploads."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from threading import Event, Thread

from confined import Confined
from crowd import Client, errors_of, pipeline, require_served
from groups import KIB, MIB
from resp import Error, Request
from scenarios import STRINGS, fill_until_refused, log_of, require, scenario
from servers import Server
from shapes import LONG_STRINGS, Filling, Shape, fill
from trial import LIMIT, Trial

# A request that waits for other clients takes many times as long, and one on a busy machine much less.
PROMPT_SECONDS = 3
# The keys can then fill the process, which leaves the clients a small budget.
ALL_FOR_KEYS = ("--max-memory", "500mb")


@contextmanager
def served_promptly(trial: Trial, server: Server, request: Request, *, standalone: bool = True) -> Iterator[None]:
    """Repeats a request meanwhile, which must neither fail nor wait."""
    is_over, problems, durations = Event(), [], [0.0]

    def repeat() -> None:
        try:
            with closing(trial.cluster.connect(server.host, 60, standalone=standalone)) as connection:
                while not is_over.wait(0.05):
                    start = time.monotonic()
                    if isinstance(reply := connection.call(*request), Error):
                        problems.append(reply.text)
                    durations.append(time.monotonic() - start)
        except OSError as error:
            problems.append(str(error))

    thread = Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()
    trial.note(f"the slowest {request[0]} at {server} has taken {max(durations):.2f} s")
    require(not problems, f"{request[0]} has failed {len(problems)} times: {problems[:1]}")
    require(max(durations) < PROMPT_SECONDS, f"{request[0]} has waited {max(durations):.1f} s")


def connect_many(trial: Trial, server: Server, count: int, requests: bytes) -> list[Client]:
    """Connects clients in batches, each of which has got its replies before the next."""
    clients: list[Client] = []
    while len(clients) < count:
        batch = [trial.crowd.add(server, requests) for _ in range(min(50, count - len(clients)))]
        trial.crowd.finish(batch, "the pool")
        clients += batch
    require_served(clients, "the pool")
    return clients


def in_tenths(cluster: Confined, seconds: int, step: Callable[[], None]) -> None:
    """Calls `step` ten times a second."""
    for _ in range(10 * seconds):
        step()
        cluster.sleep(0.1)


def read_some(readers: list[Client], size: int) -> None:
    for reader in readers:
        with suppress(BlockingIOError):
            reader.scan(data := reader.socket.recv(size))
            reader.is_closed = not data


def free_batches(cluster: Confined, filling: Filling, count: int) -> None:
    shape = filling.shape
    for batch in range(filling.batches - count, filling.batches):
        cluster.call("DEL", *(shape.key(f"{batch:05}", it) for it in range(shape.batch_elements)))
    cluster.sleep(1)


@scenario
def pool_is_idle_after_deep_pipelines(trial: Trial) -> None:
    cluster, crowd = trial.start()
    fill(crowd, LONG_STRINGS, 0.5)
    server = cluster.await_leader()
    connect_many(trial, server, 1200, pipeline(["GET", "none"]) * 5000)
    require(cluster.call("SET", "key", "value") == "OK", "a write is refused")


@scenario
def idle_clients_fit_beside_full_keys(trial: Trial) -> None:
    cluster, crowd = trial.start()
    fill_until_refused(crowd)
    # The limit of clients is 10,000, and the test has some of its own.
    connect_many(trial, cluster.await_leader(), 9950, pipeline(["GET", LONG_STRINGS.key()], *[["GET", "none"]] * 100))
    require(cluster.call("DEL", LONG_STRINGS.key()) == 1, "DEL does not work")


@scenario
def long_message_reaches_subscribers_with_tls(trial: Trial) -> None:
    cluster, crowd = trial.start(has_tls=True)
    fill(crowd, LONG_STRINGS, 0.9)
    subscribers = connect_many(trial, cluster.await_leader(), 3500, pipeline(["SUBSCRIBE", "news"]))
    trial.note("one message of 300 kB is published")
    cluster.call("PUBLISH", "news", "p" * 300_000)
    crowd.await_bytes(subscribers, 300_000)
    require_served(subscribers, "SUBSCRIBE")


@scenario
def one_deletion_notifies_of_many_keys(trial: Trial) -> None:
    cluster, crowd = trial.start()
    shape = Shape("string", 20)
    filling = fill(crowd, shape, 0.3)
    fill(crowd, STRINGS, 0.97)
    cluster.call("CONFIG", "SET", "notify-keyspace-events", "KEA")
    for server in cluster.servers:
        connect_many(trial, server, 1, pipeline(["PSUBSCRIBE", "__key*__:*fill*", "__keyevent*:del"]))
    keys = [shape.key(f"{batch:05}", it) for batch in range(filling.batches) for it in range(shape.batch_elements)]
    trial.note(f"one DEL names 450,000 of {len(keys)} keys")
    require_served([crowd.run(cluster.await_leader(), pipeline(["DEL", *keys[-450_000:]]))], "DEL")


@scenario
def slow_readers_leave_room_for_writers(trial: Trial) -> None:
    cluster, crowd = trial.start()
    fill(crowd, LONG_STRINGS, 0.5)
    server = cluster.await_leader()
    cluster.call("SET", "value", "v" * 100_000)
    requests = pipeline(["GET", "value"]) * 30
    readers = [crowd.add(server, requests, reads=False, is_complete=False) for _ in range(200)]

    trial.note("200 clients each read 30 values at 200 kB/s")
    with served_promptly(trial, server, ["APPEND", "log", "a"]), served_promptly(trial, server, ["GET", "value"]):
        crowd.work(0.2)
        in_tenths(cluster, 12, lambda: read_some(readers, 20_000))
    require_served(readers, "GET")


@scenario
def long_reply_to_a_slow_reader_holds_up_nobody(trial: Trial) -> None:
    cluster, crowd = trial.start((LIMIT,), options=ALL_FOR_KEYS)
    free_batches(cluster, fill_until_refused(crowd), 20)
    server = cluster.await_leader()
    trial.note("a client reads 30 MiB at 160 kB/s")
    reader = crowd.add(server, pipeline(["MGET", *[LONG_STRINGS.key()] * 480]), reads=False, is_complete=False)
    crowd.work(1)
    with served_promptly(trial, server, ["GET", LONG_STRINGS.key()]):
        in_tenths(cluster, PROMPT_SECONDS + 1, lambda: read_some([reader], 16_000))
        require_served([reader], "MGET")
        crowd.remove([reader])


@scenario
def subscriber_learns_of_all_deletions_in_a_full_member(trial: Trial) -> None:
    cluster, crowd = trial.start((LIMIT,), options=ALL_FOR_KEYS)
    keys = [f"session:{number:040}" for number in range(50_000)]
    cluster.call("MSET", *(word for key in keys for word in (key, "1")))
    fill_until_refused(crowd)
    cluster.call("CONFIG", "SET", "notify-keyspace-events", "KEA")
    subscribers = connect_many(trial, cluster.await_leader(), 1, pipeline(["PSUBSCRIBE", "__key*__:*"]))
    require_served([crowd.run(cluster.await_leader(), pipeline(["DEL", *keys]))], "DEL")
    crowd.await_bytes(subscribers, 229 * len(keys))
    require_served(subscribers, "PSUBSCRIBE")


@scenario
def short_request_passes_slow_uploads(trial: Trial) -> None:
    cluster, crowd = trial.start()
    fill(crowd, LONG_STRINGS, 0.9)
    server, request = cluster.await_leader(), pipeline(["SET", "long", "v" * 8 * MIB])
    uploads = {crowd.add(server, is_complete=False): memoryview(request) for _ in range(14)}
    crowd.work(0.5)

    def send_some() -> None:
        for client, rest in uploads.items():
            with suppress(BlockingIOError):
                uploads[client] = rest[client.socket.send(rest[: 50 * KIB]) :]

    trial.note("14 clients each upload 8 MiB at 0.5 MiB/s")
    with served_promptly(trial, server, ["SET", "short", "s" * 8000]):
        in_tenths(cluster, 25, send_some)
    crowd.work(0.5)
    require(errors_of(uploads, "OOM") == errors_of(uploads), f"the uploads got {errors_of(uploads)}")


@scenario
def reads_pass_writes_that_wait_for_a_backup(trial: Trial) -> None:
    cluster, crowd = trial.start()
    # Longer values would get `OOM` instead of waiting.
    shape = Shape("string", 8 * KIB)
    filling, leader, follower = fill(crowd, shape, 0.95), cluster.await_leader(), cluster.followers()[0]
    cluster.begin_backup(is_stalled=True)
    cluster.sleep(1)
    trial.note("all keys are overwritten during a backup")
    read = ["GET", shape.key()]
    with served_promptly(trial, leader, read, standalone=False), served_promptly(trial, follower, read):
        for first in range(0, filling.batches, 4):
            batches = [shape.batch(it) for it in range(first, min(first + 4, filling.batches))]
            writers = [crowd.add(server, batch) for server, batch in zip([leader, follower] * 2, batches, strict=False)]
            crowd.finish(writers, "SET")
            # A follower closes the connections whose writes have waited for ten seconds.
            require(not any(it.is_closed for it in writers[::2]), "a writer at the leader was disconnected")
            crowd.remove(writers)
    require("aborting backups" in log_of(leader), "no write has waited for the backup")
