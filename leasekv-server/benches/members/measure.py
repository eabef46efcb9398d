"""Measures what clients notice while three members are upgraded, and a lost member and the leader are replaced.

Half of the clients use redis-py and half ioredis, in cluster mode with default settings. PYTHONPATH and NODE_PATH must
lead to these libraries. The exit status is 1 if an error has reached a client, or a write has taken more than 500 ms.
"""

import argparse
import json
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

CLIENTS = 32
LONGEST_MS = 500
# How long to keep measuring after each upgrade or replacement of a member, to catch delayed effects.
SETTLING_SECONDS = 3
FOUNDERS = (1, 2, 3)


def wait_until(what: str, is_so: Callable[[], object]) -> None:
    until = time.monotonic() + 300
    while time.monotonic() < until:
        with suppress(redis.RedisError):
            if is_so():
                return
        time.sleep(0.05)
    sys.exit(f"waited in vain until {what}")


def is_free(port: int) -> bool:
    with suppress(OSError), socket.create_server(("127.0.0.1", port)):
        return True
    return False


class Cluster:
    """The servers, by their IDs."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        # These ports are below the ephemeral range, so outgoing connections cannot take them.
        self.ports = dict(zip(range(1, 6), filter(is_free, range(9_100, 10_000))))
        self.running: dict[int, subprocess.Popen[bytes]] = {}

    def address(self, member: int) -> str:
        return f"127.0.0.1:{self.ports[member]}"

    def addresses(self) -> str:
        return ",".join(map(self.address, self.running))

    def client(self, member: int) -> Any:
        return redis.Redis("127.0.0.1", self.ports[member], socket_timeout=60, retry=Retry(NoBackoff(), 0))

    def info(self, member: int) -> Any:
        return self.client(member).info("replication")

    def leader(self) -> int:
        leaders: list[int] = []

        def find() -> list[int]:
            leaders.extend(member for member in self.running if self.info(member)["raft_role"] == "leader")
            return leaders

        wait_until("there is a leader", find)
        return leaders[0]

    def start(self, program: str, member: int) -> None:
        founders = ",".join(map(self.address, FOUNDERS))
        command = [program, "--listen", self.address(member), "--data", str(self.directory / str(member))]
        command += ["--members", founders] if member in FOUNDERS else ["--join", self.addresses()]
        with open(self.directory / f"{member}.log", "ab") as log:
            self.running[member] = subprocess.Popen(command, stderr=log)

    def fill(self, keys: int) -> None:
        client = self.client(self.leader())
        for first in range(0, keys, 1_000):
            client.mset({f"key:{number}": "v" * 100 for number in range(first, min(keys, first + 1_000))})

    def upgrade(self, program: str, member: int) -> None:
        self.running[member].terminate()
        self.running[member].wait()
        self.start(program, member)
        index = self.info(self.leader())["last_index"]
        wait_until(f"member {member} has caught up", lambda: self.info(member)["applied_index"] >= index)

    def replace(self, program: str, old: int, new: int) -> None:
        self.start(program, new)
        command = [program, "member", "replace", str(old), self.address(new), "--at", self.addresses()]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode != 0:
            sys.exit(done.stderr)
        if old in self.running:
            self.running[old].wait(60)
            del self.running[old]

    def replace_lost(self, program: str, new: int) -> None:
        lost = min(set(self.running) - {self.leader()})
        self.kill(lost)
        self.replace(program, lost, new)

    def kill(self, member: int) -> None:
        self.running[member].kill()
        self.running.pop(member).wait()

    def close(self) -> None:
        for member in list(self.running):
            self.kill(member)


def tally(writers: "subprocess.Popen[bytes]") -> Any:
    """Returns a writer process's statistics since the last call."""
    assert writers.stdin and writers.stdout
    writers.stdin.write(b"\n")
    writers.stdin.flush()
    return json.loads(writers.stdout.readline())


def measure(cluster: Cluster, program: str, libraries: "dict[str, subprocess.Popen[bytes]]") -> bool:
    """Prints the figures of each phase, and returns whether all meet the target."""
    first = cluster.leader()
    phases: dict[str, Callable[[], None]] = {"no change": lambda: None}
    for member in sorted(FOUNDERS, key=lambda member: member == first):
        name = "upgrade the leader" if member == first else f"upgrade follower {member}"
        phases[name] = partial(cluster.upgrade, program, member)
    phases["replace a lost member"] = lambda: cluster.replace_lost(program, 4)
    phases["replace the leader"] = lambda: cluster.replace(program, cluster.leader(), 5)
    time.sleep(SETTLING_SECONDS)
    for writers in libraries.values():
        tally(writers)
    is_met = True
    print(f"{'phase':22} seconds  library    writes  errors  longest write, ms")
    for name, procedure in phases.items():
        start = time.monotonic()
        procedure()
        seconds = time.monotonic() - start
        time.sleep(SETTLING_SECONDS)
        for library, writers in libraries.items():
            figures = tally(writers)
            writes, errors, longest = figures["writes"], figures["errors"], figures["longest_ms"]
            print(f"{name:22} {seconds:7.1f}  {library:8} {writes:8} {sum(errors.values()):7} {longest:18.0f}")
            for error, count in errors.items():
                print(f"  {count} times {error}")
            is_met &= not errors and longest <= LONGEST_MS
    return is_met


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("old", help="the leasekv-server of the last release")
    parser.add_argument("new", help="the leasekv-server to upgrade to")
    parser.add_argument("--keys", type=int, default=1_000_000, help="the number of keys (default: %(default)s)")
    parser.add_argument("--under", default="target", help="a directory on the disk to use (default: %(default)s)")
    options = parser.parse_args()
    directory = Path(tempfile.mkdtemp(prefix="members-", dir=options.under))
    cluster = Cluster(directory)
    with ExitStack() as stack:
        stack.callback(print, f"The servers' logs are in {directory}.")
        for member in cluster.ports:
            stack.callback(shutil.rmtree, directory / str(member), ignore_errors=True)
        stack.callback(cluster.close)
        for member in FOUNDERS:
            cluster.start(options.old, member)
        cluster.fill(options.keys)
        numbers = [CLIENTS // 2, options.keys, *(cluster.ports[member] for member in FOUNDERS)]
        libraries = {}
        for name, program, script in [("redis-py", sys.executable, "writers.py"), ("ioredis", "node", "writers.js")]:
            command = [program, str(Path(__file__).with_name(script)), *map(str, numbers)]
            libraries[name] = stack.enter_context(
                subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            )
        is_met = measure(cluster, options.new, libraries)
        keys = cluster.client(cluster.leader()).dbsize()
        print(f"{keys} of {options.keys} keys are there.")
    return 0 if is_met and keys == options.keys else 1


if __name__ == "__main__":
    sys.exit(main())
