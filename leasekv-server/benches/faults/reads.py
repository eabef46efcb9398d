#!/usr/bin/env python3
"""Measures reads at the standalone port: occasional ones with slow disks, and short transactions with distant members.

It needs root, nftables, iproute2 and cc. All traffic stays in network namespaces that it makes.
Exit status: 0 measured, 1 a request has failed, 2 it cannot run.
"""

from __future__ import annotations

import argparse
import multiprocessing
import signal
import socket
import statistics
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import closing, suppress
from pathlib import Path
from queue import Queue
from threading import Thread

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tests" / "faults"))

from history import Violation
from network import CLIENTS, PORT, CannotRun, Host, Network, check_machine, run
from resp import Connection, Error, Request, encode
from servers import Cluster, Server
from standalone import heading, lineup, row, spread

READS, PAUSE = 100, 0.3
MISSES, LINK_DELAY = 300, 0.002
SLOW_SYNCS = """
#include <sys/syscall.h>
#include <unistd.h>
int fsync(int file) { usleep(20000); return syscall(SYS_fsync, file); }
int fdatasync(int file) { usleep(20000); return syscall(SYS_fdatasync, file); }
"""


def milliseconds(connection: Connection, requests: Sequence[Request]) -> float:
    encoded = b"".join(map(encode, requests))
    start = time.monotonic()
    connection.socket.sendall(encoded)
    replies = [connection.receive() for _ in requests]
    end = time.monotonic()
    if errors := [reply for reply in replies if isinstance(reply, Error)]:
        raise Violation(errors[0].text)
    return 1000 * (end - start)


def occasionally(cluster: Cluster, server: Server, requests: Sequence[Request], count: int) -> tuple[float, int]:
    """Returns the median latency, and the number of new log entries."""
    leader = lineup(cluster)[0]

    def last_index() -> int:
        return int(cluster.info(leader)["last_index"])

    with closing(cluster.connect(server.host, cluster.patience, standalone=True)) as connection:
        # Begin midway between two entries of the idle leader, so that runs of 30 s have equally many of those.
        time.sleep(1)
        settled = last_index()
        cluster.wait_for("an entry of the idle leader", lambda: last_index() > settled)
        time.sleep(2.5)
        first, start, latencies = last_index(), time.monotonic(), []
        for number in range(1, count + 1):
            latencies.append(milliseconds(connection, requests))
            time.sleep(max(0, start + number * PAUSE - time.monotonic()))
        return statistics.median(latencies), last_index() - first


def occasional(cluster: Cluster) -> None:
    library = str(cluster.directory / "slow.so")
    run("cc", "-shared", "-fPIC", "-o", library, "-x", "c", "-", stdin=SLOW_SYNCS)
    cluster.environment["LD_PRELOAD"] = library
    cluster.found(3)
    leader, follower, _ = lineup(cluster)
    _, idle = occasionally(cluster, leader, [], READS)
    heading("syncs of 20 ms", "`GET`, ms", "`SET`, ms", "ratio", f"entries during {READS} reads", "beyond idle")
    for name, server in [("at the leader", leader), ("at a follower", follower)]:
        write, _ = occasionally(cluster, server, [["SET", "key", "value"]], 15)
        read, entries = occasionally(cluster, server, [["GET", "key"]], READS)
        row(name, f"{read:.2f}", f"{write:.2f}", f"{read / write:.2f}", entries, entries - idle)


def delay(source: socket.socket, target: socket.socket) -> None:
    """Passes on each piece `LINK_DELAY` after its arrival. Not every kernel has netem."""
    pieces: Queue[tuple[float, bytes]] = Queue(1000)

    def receive() -> None:
        with suppress(OSError):
            while piece := source.recv(1 << 16):
                pieces.put((time.monotonic() + LINK_DELAY, piece))
        pieces.put((0, b""))

    Thread(target=receive, daemon=True).start()
    with suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for due, piece in iter(pieces.get, (0, b"")):
            time.sleep(max(0, due - time.monotonic()))
            target.sendall(piece)
        target.shutdown(socket.SHUT_WR)


def relay(host: Host) -> None:
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.SIG_DFL)
    with socket.create_server((CLIENTS, PORT + host.number)) as listener:
        while True:
            near, _ = listener.accept()
            try:
                far = socket.create_connection((host.ip, PORT))
            except OSError:
                near.close()
                continue
            for ends in [(near, far), (far, near)]:
                Thread(target=delay, args=ends, daemon=True).start()


def misses(cluster: Cluster) -> None:
    hosts = cluster.network.hosts
    members = ",".join(f"{CLIENTS}:{PORT + host.number}" for host in hosts)
    for host in hosts:
        multiprocessing.get_context("fork").Process(target=relay, args=[host], daemon=True).start()
        cluster.create(["--members", members, "--advertise", f"{CLIENTS}:{PORT + host.number}"])
    cluster.wait_for_standalone_ports()
    keys = [f"key:{number}" for number in range(MISSES)]

    def fill_cache(connection: Connection, *, in_multi: bool) -> float:
        requests: list[Request] = []
        for key in keys:
            reads = [["PTTL", key], ["GET", key]]
            requests += [["CLIENT", "CACHING", "YES"], *([["MULTI"], *reads, ["EXEC"]] if in_multi else reads)]
        time.sleep(1)
        return milliseconds(connection, requests)

    with closing(cluster.connect(lineup(cluster)[1].host, cluster.patience, standalone=True)) as connection:
        milliseconds(connection, [*(["SET", key, "value"] for key in keys), ["CLIENT", "TRACKING", "ON", "OPTIN"]])
        pairs = [(fill_cache(connection, in_multi=True), fill_cache(connection, in_multi=False)) for _ in range(7)]
    heading("links of 2 ms", "with `MULTI`, ms", "without, ms", "ratio")
    times = [spread(list(column), ",.1f") for column in zip(*pairs)]
    row(f"{MISSES} cached misses at a follower", *times, spread([inside / bare for inside, bare in pairs], ".2f"))


ROWS = {"occasional": occasional, "misses": misses}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, metavar="PROGRAM")
    parser.add_argument("--row", action="append", choices=ROWS, help="measure only this; may be repeated")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        check_machine()
        if not options.program.is_file():
            raise CannotRun(f"{options.program} is not a file")
        for name in options.row or ROWS:
            with tempfile.TemporaryDirectory(prefix="leasekv-reads-") as directory:
                cluster = Cluster(options.program.resolve(), Network(3), Path(directory, "run"), tls=False, patience=30)
                cluster.has_standalone_ports = True
                with closing(cluster):
                    ROWS[name](cluster)
    except Violation as violation:
        print(f"VIOLATION: {violation}")
        return 1
    except CannotRun as reason:
        print(f"The benchmark cannot run: {reason}", file=sys.stderr)
        return 2
    except KeyboardInterrupt:
        return 130
    return 0


if __name__ == "__main__":
    sys.exit(main())
