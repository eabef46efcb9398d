#!/usr/bin/env python3
"""Measures server programs side by side: after a long cut, on slow links, when many keys expire, and in a failover.

It needs root, nftables and iproute2. All traffic and all rules stay in network namespaces that it makes.
"""

from __future__ import annotations

import argparse
import random
import signal
import statistics
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from functools import partial
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tests" / "faults"))

from history import Violation
from network import CannotRun, Network, between, check_machine
from resp import Connection, Request
from servers import Cluster, Server

MEGABYTE = 1_000_000
# Each figure's name, and its value for one program.
Figures = Iterator[tuple[str, str]]


def first_write(cluster: Cluster, servers: list[Server], event: Callable[[], object]) -> float:
    """Returns the seconds from `event` until one of `servers` acknowledges a write. Each is asked every 2 ms."""
    times: list[float] = []
    begin, done = threading.Event(), threading.Event()

    def probe(server: Server) -> None:
        while not done.is_set():
            with suppress(OSError), closing(cluster.connect(server.host, 5)) as connection:
                begin.wait()
                while not done.wait(0.002):
                    if connection.call("SET", "probe", 1) == "OK":
                        times.append(time.monotonic())
                        done.set()
            time.sleep(0.002)

    for server in servers:
        threading.Thread(target=probe, args=[server], daemon=True).start()
    time.sleep(0.2)
    event()
    start = time.monotonic()
    begin.set()
    done.wait(cluster.patience)
    done.set()
    if not times:
        raise Violation(f"no write within {cluster.patience:g} s")
    return min(times) - start


def healing(cluster: Cluster, options: argparse.Namespace) -> Figures:
    cluster.found(3)
    a, b, c = (server.host.ip for server in cluster.servers)
    cluster.network.drop(between([a], [b, c]) + between([b], [c]))
    time.sleep(options.cut)
    seconds = first_write(cluster, cluster.servers, cluster.network.heal)
    yield f"first write after a cut of {options.cut:g} s has healed, s", f"{seconds:.2f}"


def write_megabytes(cluster: Cluster, megabytes: int, *, per_pipeline: int, per_second: float | None = None) -> int:
    """Writes values of 100 KB, `per_pipeline` at a time. Returns the bytes written, including repeated ones."""
    requests: list[Request] = [["SET", f"key:{number}", "v" * 100_000] for number in range(per_pipeline)]
    size, written, acknowledged = 100_000 * per_pipeline, 0, 0
    start = time.monotonic()
    while acknowledged < megabytes * MEGABYTE and time.monotonic() < start + cluster.patience:
        with suppress(OSError), closing(cluster.connect(cluster.wait_for_write().host, 30)) as connection:
            while acknowledged < megabytes * MEGABYTE:
                if per_second:
                    time.sleep(max(0, start + acknowledged / MEGABYTE / per_second - time.monotonic()))
                written += size
                if set(connection.pipeline(requests)) != {"OK"}:
                    break
                acknowledged += size
    return written


def on_slow_links(cluster: Cluster, name: str, write: Callable[[Server], int]) -> Figures:
    """Each member sends at most 100 Mbit/s. `write` is given the follower whose incoming bytes are counted."""
    cluster.found(3)
    leader = cluster.wait_until_healthy()
    follower = next(server for server in cluster.servers if server is not leader)
    for server in cluster.servers:
        cluster.network.throttle(server.host, 100)
    term, before = int(cluster.info(leader)["term"]), cluster.network.bytes_sent_to(follower.host)
    written = write(follower)
    end = time.monotonic()
    leader = cluster.wait_until_healthy()
    lag = time.monotonic() - end
    # Copies that are still queued count, too.
    time.sleep(2)
    sent = cluster.network.bytes_sent_to(follower.host) - before
    yield f"{name}: bytes sent to a follower over bytes written", f"{sent / written:.2f}"
    yield f"{name}: elections", str(int(cluster.info(leader)["term"]) - term)
    yield f"{name}: followers have caught up after, s", f"{lag:.1f}"


def catching_up(cluster: Cluster, _: argparse.Namespace) -> Figures:
    """A follower misses 14 MB, and returns while 2 MB/s are written for 20 s."""

    def write(follower: Server) -> int:
        follower.kill()
        missed = write_megabytes(cluster, 14, per_pipeline=1, per_second=4)
        cluster.start(follower)
        return missed + write_megabytes(cluster, 40, per_pipeline=1, per_second=2)

    return on_slow_links(cluster, "100 Mbit/s, 14 MB missed", write)


def burst(cluster: Cluster, _: argparse.Namespace) -> Figures:
    name = "100 Mbit/s, a pipeline of 30 MB"
    return on_slow_links(cluster, name, lambda _: write_megabytes(cluster, 30, per_pipeline=300))


def expire_together(connection: Connection, keys: int) -> None:
    """Stores keys with the same expiry time, and returns at that time."""

    def store(*expiry: object) -> None:
        for first in range(0, keys, 1000):
            numbers = range(first, min(first + 1000, keys))
            if set(connection.pipeline([["SET", f"key:{number}", "value", *expiry] for number in numbers])) != {"OK"}:
                raise Violation("a key was not stored")

    # The first pass shows how long the second will take.
    start = time.time()
    store()
    due = time.time() + 2 * (time.time() - start) + 2
    store("PXAT", int(due * 1000))
    if time.time() > due:
        raise Violation("the keys have expired before all were stored")
    time.sleep(max(0, due - time.time()))


def expiry(cluster: Cluster, options: argparse.Namespace) -> Figures:
    """A single server. Writes may speed up the removal of keys, so the two figures come from separate passes."""
    cluster.found(1)
    server, name, limit = cluster.servers[0], f"{options.keys:,} keys expire", 20

    def expiring() -> int:
        fields = cluster.info(server, "keyspace")
        # No reply in time says nothing about the keys.
        return int(fields["db0"].split(",")[1].removeprefix("expires=")) if fields else options.keys

    with closing(cluster.connect(server.host, cluster.patience)) as connection:
        expire_together(connection, options.keys)
        start = time.monotonic()
        while (left := expiring()) and time.monotonic() < start + limit:
            time.sleep(0.05)
        seconds = time.monotonic() - start
        yield f"{name}, no client works: gone after, s", f"{left:,} left at {limit}" if left else f"{seconds:.2f}"

        expire_together(connection, options.keys)
        start, longest = time.monotonic(), 0.0
        while expiring() and time.monotonic() < start + limit:
            for request in [["GET", "probe"], ["SET", "probe", "1"]] * 20:
                sent = time.monotonic()
                connection.call(*request)
                longest = max(longest, time.monotonic() - sent)
        yield f"{name}, a client reads and writes: longest wait, ms", f"{longest * 1000:.0f}"


def outage(cluster: Cluster, options: argparse.Namespace) -> Figures:
    cluster.found(3)
    rng = random.Random(0)
    for name, number in (("kill -9", signal.SIGKILL), ("a freeze", signal.SIGSTOP)):
        outages = []
        for _ in range(options.repeats):
            time.sleep(1)
            leader = cluster.wait_until_healthy()
            others = [server for server in cluster.servers if server is not leader]
            fail = partial(fail_while_writing, cluster, leader, number, rng.uniform(0.3, 0.5))
            outages.append(1000 * first_write(cluster, others, fail))
            leader.kill()
            cluster.revive()
            cluster.wait_until_healthy()
        yield f"outage after {name}, median / longest, ms", f"{statistics.median(outages):.0f} / {max(outages):.0f}"


def fail_while_writing(cluster: Cluster, leader: Server, number: signal.Signals, seconds: float) -> None:
    """Writes for a while first, so that the leader fails with a fresh lease."""
    end = time.monotonic() + seconds
    with closing(cluster.connect(leader.host, 5)) as connection:
        while time.monotonic() < end:
            connection.call("SET", "probe", 1)
        assert leader.process
        leader.process.send_signal(number)


ROWS = {"healing": healing, "catching-up": catching_up, "burst": burst, "expiry": expiry, "outage": outage}


def measure(options: argparse.Namespace) -> None:
    check_machine()
    if missing := [program for program in options.programs if not program.is_file()]:
        raise CannotRun(f"{missing[0]} is not a file")
    network = Network(3)
    print("| |", " | ".join(map(str, options.programs)), "|\n| --- |" + " --- |" * len(options.programs), flush=True)
    for row in options.row or ROWS:
        table: dict[str, list[str]] = {}
        for column, program in enumerate(options.programs):
            with tempfile.TemporaryDirectory(prefix="leasekv-faults-") as directory:
                cluster = Cluster(program.resolve(), network, Path(directory, "run"), tls=options.tls, patience=120)
                try:
                    for name, value in ROWS[row](cluster, options):
                        table.setdefault(name, ["failed"] * len(options.programs))[column] = value
                except (Violation, OSError) as error:
                    print(f"{row} has failed with {program}: {error}", file=sys.stderr)
                finally:
                    cluster.close()
            network.heal()
        for name, values in table.items():
            print(f"| {name} | {' | '.join(values)} |", flush=True)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, nargs="+", metavar="PROGRAM")
    parser.add_argument("--row", action="append", choices=ROWS, help="measure only this; may be repeated")
    parser.add_argument("--cut", type=float, default=60, metavar="SECONDS", help="for healing (default: 60)")
    parser.add_argument("--keys", type=int, default=230_000, help="for expiry (default: 230000)")
    parser.add_argument("--repeats", type=int, default=15, help="for outage (default: 15)")
    parser.add_argument("--tls", action="store_true", help="for clients and members")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        measure(parser.parse_args())
    except CannotRun as reason:
        print(f"The benchmark cannot run: {reason}", file=sys.stderr)
        return 2
    except KeyboardInterrupt:
        return 130
    return 0


if __name__ == "__main__":
    sys.exit(main())
