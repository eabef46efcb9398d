#!/usr/bin/env python3
"""Plays ordinary patterns at 1, 10 and 100 times a usual size, at a follower of three members and on Valkey.

Usage: run.py SERVER VALKEY [PATTERN...]. Needs Linux, and redis-py in PYTHONPATH.

Fails at a wrong reply or an election. All sizes are within the manual's limits, so a refusal is wrong too. Prints the
processor time of all members together, and the largest growth of a member's peak memory.
"""

from __future__ import annotations

import re
import resource
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import redis

TIMEOUT_S = 120


class Client:
    def __init__(self, stack: ExitStack, port: int) -> None:
        self.connection: Any = redis.Connection(host="127.0.0.1", port=port, protocol=2, socket_timeout=TIMEOUT_S)
        stack.callback(self.connection.disconnect)

    def send(self, requests: Sequence[Sequence[object]]) -> None:
        self.connection.send_packed_command(self.connection.pack_commands(requests))

    def read(self) -> Any:
        return self.connection.read_response()

    def pipeline(self, requests: Sequence[Sequence[object]]) -> list[Any]:
        self.send(requests)
        return [self.read() for _ in requests]

    def ask(self, *words: object) -> Any:
        return self.pipeline([words])[0]

    def info(self, name: str) -> str | None:
        found = re.search(rf"^{name}:(\S+)", self.ask("INFO").decode(), re.MULTILINE)
        return found[1] if found else None


Connect = Callable[[], Client]
Pattern = Callable[[Connect, int], None]


def expect(found: object, wanted: object) -> None:
    if found != wanted:
        raise AssertionError(f"expected {wanted!r:.200}, but found {found!r:.200}")


def wait_until(what: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline:
        with suppress(redis.RedisError):
            if holds():
                return
        time.sleep(0.1)
    raise AssertionError(f"waited in vain until {what}")


def keys(connect: Connect, count: int) -> None:
    client = connect()
    for first in range(0, count, 1000):
        client.ask("MSET", *(word for n in range(first, first + 1000) for word in (f"{n % 10}:{n}", "value")))
    expect(client.ask("DEL", *client.ask("KEYS", "7:*")), count // 10)


def subscribers(connect: Connect, count: int) -> None:
    clients, text = [connect() for _ in range(count)], b"x" * 10_000
    for client in clients:
        client.ask("SUBSCRIBE", "news")
    connect().pipeline([("PUBLISH", "news", text)] * 13)
    for client in clients:
        expect([client.read()[2] for _ in range(13)], [text] * 13)


def workers(connect: Connect, count: int) -> None:
    clients, producer = [connect() for _ in range(count)], connect()
    for client in clients:
        client.send([("BLPOP", "jobs", 0)])
    wait_until("all workers are blocked", lambda: producer.info("blocked_clients") == str(count))
    producer.pipeline([("RPUSH", "jobs", n) for n in range(count)])
    expect(sorted(int(client.read()[1]) for client in clients), list(range(count)))


def watches(connect: Connect, count: int) -> None:
    requests = [("WATCH", f"account:{n:024}") for n in range(count)]
    expect(
        connect().pipeline([*requests, ["MULTI"], ["INCR", "n"], ["EXEC"]]), [b"OK"] * (count + 1) + [b"QUEUED", [1]]
    )


def trackers(connect: Connect, count: int) -> None:
    clients, names = [connect() for _ in range(count)], [b"%d" % n for n in range(10)]
    for client in clients:
        tracking = ("CLIENT", "TRACKING", "ON", "REDIRECT", client.ask("CLIENT", "ID"))
        client.pipeline([tracking, ("MGET", *names), ("SUBSCRIBE", "__redis__:invalidate")])
    connect().pipeline([("SET", name, 1) for name in names])
    for client in clients:
        told: list[bytes] = []
        while len(told) < len(names):
            told += client.read()[2]
        expect(sorted(told), names)


def pipeline(connect: Connect, count: int) -> None:
    expect(connect().pipeline([("INCR", "n"), ("GET", "n")] * (count // 2))[-1], b"%d" % (count // 2))


def transaction(connect: Connect, count: int) -> None:
    expect(connect().pipeline([["MULTI"], *(["INCR", n] for n in range(count)), ["EXEC"]])[-1], [1] * count)


def replies(connect: Connect, count: int) -> None:
    client, text = connect(), b"x" * (4 << 20)
    client.ask("HSET", "hash", "long", text, *range(20_000))
    client.send([("HGET", "hash", "long")] * count)
    for _ in range(count):
        expect(client.read(), text)


USUAL_SIZES: dict[Pattern, int] = {
    keys: 10_000,
    subscribers: 30,
    workers: 30,
    watches: 200,
    trackers: 30,
    pipeline: 2_000,
    transaction: 2_000,
    replies: 2,
}


def free_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


def start(stack: ExitStack, command: list[str]) -> int:
    directory = stack.enter_context(tempfile.TemporaryDirectory())
    command = ["env", "RUST_LOG=error", "setpriv", "--pdeathsig", "KILL", *command]
    process = stack.enter_context(subprocess.Popen(command, cwd=directory, stdout=subprocess.DEVNULL))
    stack.callback(process.kill)
    return process.pid


def processor_ms(pid: int) -> float:
    return sum(int(it.read_text().split()[0]) for it in Path(f"/proc/{pid}/task").glob("*/schedstat")) / 1e6


def peak_mib(pid: int) -> float:
    return int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0]) / 1024


def measure(stack: ExitStack, pids: list[int], port: int, pattern: Pattern, size: int) -> str:
    observer = Client(stack, port)
    wait_until("the server takes writes", lambda: observer.ask("DEL", "n") == 0)
    term, ms, peaks = observer.info("term"), sum(map(processor_ms, pids)), {pid: peak_mib(pid) for pid in pids}
    pattern(lambda: Client(stack, port), size)
    expect(("term", observer.info("term")), ("term", term))
    return f"{sum(map(processor_ms, pids)) - ms:.0f} | {max(peak_mib(pid) - peaks[pid] for pid in pids):.0f}"


def at_a_follower(program: str, pattern: Pattern, size: int) -> str:
    with ExitStack() as stack:
        ports = free_ports(6)
        at = [f"127.0.0.1:{port}" for port in ports]
        command = [program, "--data", "data", "--members", ",".join(at[:3])]
        pids = [start(stack, [*command, "--listen", at[n], "--listen-standalone", at[n + 3]]) for n in range(3)]
        members = [Client(stack, port) for port in ports[:3]]
        wait_until("the cluster has switched", lambda: all(it.info("redis_version") == "7.4.0" for it in members))
        follower = [it.info("role") for it in members].index("slave")
        return measure(stack, pids, ports[follower + 3], pattern, size)


def at_valkey(program: str, pattern: Pattern, size: int) -> str:
    with ExitStack() as stack:
        [port] = free_ports(1)
        options = f"--bind 127.0.0.1 --port {port} --appendonly yes --appendfsync always"
        return measure(stack, [start(stack, [program, *options.split()])], port, pattern, size)


def main() -> None:
    patterns = {it.__name__: it for it in USUAL_SIZES}
    if len(sys.argv) < 3 or not patterns.keys() >= set(sys.argv[3:]):
        sys.exit(f"{__doc__}\nPatterns: {', '.join(patterns)}")
    server, valkey = (str(Path(it).resolve()) for it in sys.argv[1:3])
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    print("| pattern | size | ms | MiB | Valkey, ms | Valkey, MiB |\n" + "| --- " * 6 + "|")
    for name in sys.argv[3:] or patterns:
        pattern = patterns[name]
        for size in (USUAL_SIZES[pattern] * factor for factor in (1, 10, 100)):
            costs = at_a_follower(server, pattern, size), at_valkey(valkey, pattern, size)
            print(f"| {name} | {size:,} | {' | '.join(costs)} |", flush=True)


if __name__ == "__main__":
    main()
