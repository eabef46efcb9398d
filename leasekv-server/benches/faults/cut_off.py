#!/usr/bin/env python3
"""Counts the acknowledged writes that are lost when the leader is cut off, for leasekv and for Valkey with Sentinels.

It needs root, nftables, iproute2 and valkey-server. All traffic stays in network namespaces that it makes.
Exit status: 0 measured, 1 a system has not recovered or leasekv has lost a write, 2 it cannot run.
"""

from __future__ import annotations

import argparse
import itertools
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from threading import Thread

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tests" / "faults"))

from history import Violation
from network import PORT, STANDALONE_PORT, CannotRun, Host, Network, between, check_machine
from resp import PASSWORD, Connection, Error, Request
from servers import TIED, Cluster
from standalone import heading, row, spread

PATIENCE = 30
VALUE = "x" * 256
# The settings are those of `cargo bench --bench peers -- sentinels`.
VALKEY = f"""
port {PORT}
masterauth {PASSWORD}
save ""
appendonly yes
appendfsync always
auto-aof-rewrite-percentage 0
repl-diskless-sync-delay 0
"""
SENTINEL = f"""
port {STANDALONE_PORT}
sentinel monitor bench {{master}} {PORT} 2
sentinel auth-pass bench {PASSWORD}
sentinel down-after-milliseconds bench 500
sentinel failover-timeout bench 2000
"""
# Runs servers on all hosts, with their files in the directory.
System = Callable[[Network, Path], AbstractContextManager[None]]


def find(hosts: Sequence[Host], *parts: str, is_sentinel: bool = False) -> Host:
    """Waits for a host whose `INFO` has all of `parts`."""
    deadline = time.monotonic() + PATIENCE
    while time.monotonic() < deadline:
        for host in hosts:
            with suppress(OSError), closing(Connection(host.ip, None, 1, standalone=is_sentinel)) as connection:
                info = str(connection.call("INFO"))
                if all(part in info for part in parts):
                    return host
        time.sleep(0.01)
    raise Violation(f"waited {PATIENCE} s in vain for {' and '.join(parts)}")


@contextmanager
def leasekv(program: Path, network: Network, directory: Path) -> Iterator[None]:
    with closing(Cluster(program, network, directory / "run", tls=False, patience=PATIENCE)) as cluster:
        cluster.found(3)
        yield


@contextmanager
def valkey(network: Network, directory: Path) -> Iterator[None]:
    """Each host has a server and a Sentinel."""

    def start(host: Host, settings: str, *options: str) -> None:
        file = Path(tempfile.mkdtemp(dir=directory), "valkey.conf")
        file.write_text(f"bind {host.ip}\nrequirepass {PASSWORD}\n{settings}")
        command = host.inside(*TIED, "valkey-server", str(file), *options)
        process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL, cwd=file.parent))
        stack.callback(process.kill)

    master, *replicas = network.hosts
    with ExitStack() as stack:
        start(master, VALKEY)
        find([master], "role:master")
        for host in replicas:
            start(host, f"{VALKEY}replicaof {master.ip} {PORT}\n")
            find([host], "master_link_status:up", "aof_rewrite_in_progress:0")
        for host in network.hosts:
            start(host, SENTINEL.format(master=master.ip), "--sentinel")
        for host in network.hosts:
            find([host], "status=ok", "slaves=2,sentinels=3", is_sentinel=True)
        yield


def write(connection: Connection, waits: Sequence[Request], acknowledged: list[int]) -> None:
    """Sets one new key after the other, until the first error."""
    with suppress(OSError):
        for key in itertools.count():
            if any(isinstance(reply, Error) for reply in connection.pipeline([["SET", key, VALUE], *waits])):
                return
            acknowledged.append(key)


def cut_off(network: Network, system: System, role: str, waits: Sequence[Request], pause: float) -> list[float]:
    """Cuts the leader off from the other hosts, while a client writes to it, until another host has the `role`.

    Returns the number of acknowledged writes, of those that the new leader lacks, and the milliseconds of the cut.
    """
    network.heal()
    acknowledged: list[int] = []
    with tempfile.TemporaryDirectory(prefix="leasekv-cut-off-") as directory, system(network, Path(directory)):
        old = find(network.hosts, role)
        others = [host for host in network.hosts if host != old]
        with closing(Connection(old.ip, None, PATIENCE)) as connection:
            writer = Thread(target=write, args=[connection, waits, acknowledged], daemon=True)
            writer.start()
            time.sleep(1 + pause)
            network.drop(between([old.ip], [host.ip for host in others]))
            cut_at = time.monotonic()
            new = find(others, role)
            cut = time.monotonic() - cut_at
            connection.socket.shutdown(socket.SHUT_RDWR)
            writer.join()
        if not acknowledged:
            raise Violation("no write was acknowledged")
        with closing(Connection(new.ip, None, PATIENCE)) as connection:
            replies = [connection.call("EXISTS", key) for key in acknowledged]
    if errors := [reply for reply in replies if isinstance(reply, Error)]:
        raise Violation(errors[0].text)
    return [len(acknowledged), replies.count(0), 1000 * cut]


def measure(program: Path, cuts: int) -> None:
    network = Network(3)
    systems: list[tuple[str, System, str, list[Request]]] = [
        ("leasekv", partial(leasekv, program), "raft_role:leader", []),
        ("Valkey, no wait", valkey, "role:master", []),
        ("Valkey, `WAIT` and `WAITAOF`", valkey, "role:master", [["WAIT", 1, 0], ["WAITAOF", 1, 1, 0]]),
    ]
    heading("the leader is cut off", "acknowledged writes", "lost", "from the cut to a new leader, ms")
    for name, system, role, waits in systems:
        # The pauses differ, so that the cuts meet the Sentinels' timers in all phases.
        results = [cut_off(network, system, role, waits, number / cuts) for number in range(cuts)]
        row(name, *(spread(list(column), ",.0f") for column in zip(*results)))
        if name == "leasekv" and any(lost for _, lost, _ in results):
            raise Violation("leasekv has lost acknowledged writes")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, metavar="PROGRAM")
    parser.add_argument("--cuts", type=int, default=5, help="for each system (default: 5)")
    options = parser.parse_args()
    if options.cuts < 1:
        parser.error("--cuts must be at least 1")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        check_machine()
        if not options.program.is_file():
            raise CannotRun(f"{options.program} is not a file")
        if not shutil.which("valkey-server"):
            raise CannotRun("valkey-server is not in PATH")
        measure(options.program.resolve(), options.cuts)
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
