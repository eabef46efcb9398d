#!/usr/bin/env python3
"""Tests what docs/server/layouts.md says about a standby, and about two clusters behind twemproxy.

Usage, as root: run.py SERVER NUTCRACKER. Needs `haproxy`, `ip`, and redis-py in PYTHONPATH.

Everything runs in a network namespace of its own, so the manual's configurations keep their addresses.
"""

from __future__ import annotations

import ctypes
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from threading import Event
from typing import Any, TypeVar

import redis

T = TypeVar("T")
MANUAL = Path(__file__).resolve().parents[3] / "docs/server"
# The word that stands for the password in the manual.
PASSWORD = "PASSWORD"
PORT, STANDALONE_PORT = 7001, 6379
CLONE_NEWNET = 0x40000000
# Requests that twemproxy does not pass on.
UNSUPPORTED = [
    *("MULTI", "WATCH k", "BLPOP k 1", "XADD k * f v", "PUBLISH c m", "SUBSCRIBE c", "SCAN 0", "KEYS *", "SELECT 1"),
    *("ONCE token INCR k", "DELIFEQ k v", "HEXPIRE k 1 FIELDS 1 f", "FCALL f 1 k", "SCRIPT LOAD return", "RENAME k l"),
    *("HELLO 3", "CLIENT TRACKING ON", "CLIENT SETINFO LIB-NAME n", "INFO", "EVAL return 0"),
]


def block(page: str, language: str, word: str = "") -> str:
    """Returns the page's first block of code in this language that contains the word."""
    blocks: list[str] = re.findall(rf"```{language}\n(.*?)```", (MANUAL / page).read_text(), re.DOTALL)
    return next(it for it in blocks if word in it)


def expect(condition: bool, promise: str) -> None:
    if not condition:
        raise AssertionError(f"not true: {promise}")
    print(f"ok: {promise}", flush=True)


def wait_for(what: str, attempt: Callable[[], T | None]) -> T:
    deadline = time.monotonic() + 90
    while time.monotonic() < deadline:
        with suppress(redis.RedisError):
            if result := attempt():
                return result
        time.sleep(0.1)
    raise AssertionError(f"waited in vain for {what}")


def connect() -> Any:
    """Returns the page's client of twemproxy."""
    names: dict[str, Any] = {}
    exec(block("layouts.md", "python"), names)  # noqa: S102
    return names["client"]


def ask(ip: str, *request: object, port: int = STANDALONE_PORT) -> Any:
    """Sends one request on a new connection, and never repeats it."""
    client = redis.Redis(ip, port, password=PASSWORD, protocol=2, driver_info=None, retry=None, socket_timeout=30)
    with closing(client):
        return client.execute_command(*request)


def fails(ip: str, *request: object) -> bool:
    try:
        ask(ip, *request)
    except redis.RedisError:
        return True
    return False


@contextmanager
def running(command: list[str], log: Path) -> Iterator[subprocess.Popen[bytes]]:
    with log.open("ab") as file:
        process = subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *command], stdout=file, stderr=file)
    try:
        yield process
    finally:
        process.kill()
        process.wait()


class Member:
    def __init__(self, stack: ExitStack, program: str, directory: Path, ip: str, options: list[str]) -> None:
        self.stack, self.ip, self.data = stack, ip, directory / ip
        self.command = [program, *options, "--data", str(self.data)]
        subprocess.run(["ip", "address", "add", ip, "dev", "lo"], check=True)
        self.start()

    def start(self) -> None:
        self.process = self.stack.enter_context(running(self.command, Path(f"{self.data}.log")))

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def wait_until_it_serves(self) -> None:
        wait_for(f"a write at {self.ip}", lambda: ask(self.ip, "SET", "probe", 1))

    def operate(self, *words: str) -> None:
        subprocess.run([self.command[0], "member", *words], check=True, stdout=subprocess.DEVNULL)

    def lead(self) -> None:
        """Makes this member the leader. IDs count from 1 in the order of the addresses."""
        self.operate("transfer", self.ip.rsplit(".", 1)[1], "--at", f"{self.ip}:{PORT}")

    def serves_the_proxy(self) -> bool:
        return any(client["cmd"] == "incrby" for client in ask(self.ip, "CLIENT LIST"))


def test_standby(stack: ExitStack, program: str, directory: Path) -> None:
    def start(word: str) -> Member:
        words = shlex.split(block("layouts.md", "sh", word).replace("\\\n", ""), comments=True)
        ip = words[words.index("--listen") + 1].split(":")[0]
        member = Member(stack, program, directory, ip, words[1 : words.index("--data")])
        member.wait_until_it_serves()
        return member

    voter, standby = start("--members"), start("--learner")
    voter.kill()
    voter.command[2] += f",{standby.ip}:{PORT}"
    voter.start()
    voter.wait_until_it_serves()
    expect("bootstrap_warning" not in ask(voter.ip, "INFO", port=PORT), "the voter's longer list is safe")
    standby.kill()
    expect(ask(voter.ip, "SET", "unseen", 1), "the voter works without the standby")
    standby.start()
    standby.wait_until_it_serves()
    with closing(redis.Redis(voter.ip, password=PASSWORD)) as client:
        replies = client.pipeline(transaction=False).set("copied", 1).wait(1, 30000).execute()
    expect(replies == [True, 1], "WAIT counts the standby")

    standby.kill()
    ask(voter.ip, "SET", "lost", 1)
    voter.kill()
    standby.operate("recover", "--data", str(standby.data))
    standby.command[1:4] = ["--members", f"{standby.ip}:{PORT}"]
    standby.start()
    standby.wait_until_it_serves()
    values = ask(standby.ip, "MGET", "unseen", "copied", "lost")
    expect(values == [b"1", b"1", None], "the recovered standby has the writes that had reached it, and no others")

    voter.data.rename(f"{voter.data}-former")
    voter.command[1:3] = ["--learner", "--join", f"{standby.ip}:{PORT}"]
    voter.start()
    voter.wait_until_it_serves()
    expect(ask(voter.ip, "GET", "copied") == b"1", "the former voter is the new standby")


def start_cluster(stack: ExitStack, program: str, directory: Path, network: str) -> list[Member]:
    ips = [f"{network}.{host}" for host in (1, 2, 3)]
    members = []
    for ip in ips:
        options = ["--members", ",".join(f"{it}:{PORT}" for it in ips), "--listen", f"{ip}:{PORT}"]
        options += ["--listen-standalone", f"{ip}:6379", "--http", f"{ip}:7080"]
        members.append(Member(stack, program, directory, ip, options))
    for member in members:
        member.wait_until_it_serves()
    return members


def haproxy_config() -> str:
    """Returns the configuration of production.md, with a section `listen` for each row of the table in layouts.md."""
    config, section = block("production.md", "haproxy").split("listen leasekv")
    rows = re.findall(
        r"^\| `(\w+)` \| `(\S+)` \| `([\d.]+)\.1:6379`", (MANUAL / "layouts.md").read_text(), re.MULTILINE
    )
    for name, address, network in rows:
        config += f"listen {name}" + section.replace("127.0.0.1:6379", address).replace("10.0.0.", f"{network}.")
    return config


@contextmanager
def twemproxy(program: str, directory: Path, config: str) -> Iterator[None]:
    file, log = directory / "nutcracker.yml", directory / "nutcracker.log"
    file.write_text(config)
    with running([program, "-c", str(file), "-o", str(log), "-p", f"{directory}/pid", "-a", "127.0.0.1"], log):
        wait_for("twemproxy", lambda: ask("127.0.0.1", "PING"))
        yield


@dataclass
class Counter:
    """A client that increments one key through twemproxy."""

    key: str
    acknowledged: int = 0
    errors: int = 0

    def run(self, stop: Event) -> None:
        with closing(connect()) as client:
            value, unknown = int(client.get(self.key) or 0), 0
            while not stop.is_set():
                try:
                    reply = client.incr(self.key)
                except redis.ResponseError as error:
                    print(f"{self.key}: {error}")
                    self.errors, unknown = self.errors + 1, unknown + 1
                    continue
                if not value < reply <= value + 1 + unknown:
                    raise AssertionError(f"{self.key} went from {value} to {reply}, with {unknown} unknown writes")
                value, unknown = reply, unknown - (reply - value - 1)
                self.acknowledged += 1
                time.sleep(0.005)


def count_through_a_kill(keys: list[str], members: list[Member], *, at_the_leader: bool) -> list[int]:
    """Kills the leader while a client increments each key, and returns each client's number of errors."""
    counters, stop = [Counter(key) for key in keys], Event()
    with ThreadPoolExecutor(len(keys)) as pool:
        futures = [pool.submit(counter.run, stop) for counter in counters]

        def wait_for_writes() -> None:
            goals = [(it, it.acknowledged + 20) for it in counters]
            wait_for("writes", lambda: any(it.done() for it in futures) or all(it.acknowledged > n for it, n in goals))

        try:
            wait_for_writes()
            leader = next(it for it in members if it.serves_the_proxy() == at_the_leader)
            leader.lead()
            leader.kill()
            wait_for_writes()
        finally:
            stop.set()
        for future in futures:
            future.result()
    leader.start()
    leader.wait_until_it_serves()
    return [counter.errors for counter in counters]


def test_twemproxy(stack: ExitStack, program: str, nutcracker: str, directory: Path) -> None:
    a, b = (start_cluster(stack, program, directory, network) for network in ("10.0.1", "10.0.2"))
    (directory / "haproxy.cfg").write_text(haproxy_config())
    stack.enter_context(running(["haproxy", "-n", "200", "-f", f"{directory}/haproxy.cfg"], directory / "haproxy.log"))
    for port in (6381, 6382):
        wait_for("HAProxy", partial(ask, "127.0.0.1", "PING", port=port))
    config = block("layouts.md", "yaml")

    with twemproxy(nutcracker, directory, config), closing(connect()) as client:
        keys = [f"user:{number}" for number in range(200)]
        client.mset(dict.fromkeys(keys, 0))
        in_a, in_b = ([key for key, it in zip(keys, ask(c[0].ip, "MGET", *keys)) if it] for c in (a, b))
        expect(sorted(in_a + in_b) == sorted(keys) and 60 < len(in_a) < 140, "each key is in one cluster, about evenly")
        lock, tagged = f"{{{in_a[0]}}}:lock", f"{{{in_b[0]}}}:list"
        expect(client.set(lock, "holder", nx=True) and ask(a[0].ip, "EXISTS", lock), "a hash tag selects the cluster")
        script = "redis.call('RPUSH', KEYS[2], 1) return redis.call('INCR', KEYS[1])"
        expect(client.eval(script, 2, in_b[0], tagged) == 1 and client.llen(tagged) == 1, "EVAL works within a tag")
        client.eval(script, 2, in_a[0], tagged)
        expect(client.llen(tagged) == 1 == ask(a[0].ip, "LLEN", tagged), "a script misplaces another cluster's key")
        expect(client.execute_command("SET", in_b[0], 5, "IFEQ", 1) and client.get(in_b[0]) == b"5", "IFEQ works")
        for request in UNSUPPORTED:
            expect(fails("127.0.0.1", *request.split()), f"{request} fails")

        counted = [*in_a[1:4], in_b[1]]
        errors = count_through_a_kill(counted, a, at_the_leader=False)
        expect(not any(errors), "the death of the leader is only a pause if twemproxy is connected to a follower")
        errors = count_through_a_kill(counted, a, at_the_leader=True)
        expect(not errors[-1], f"if it is connected to the leader, no write is lost or doubled (errors: {errors})")

        for member in a:
            member.kill()
        rivals = [fails("127.0.0.1", "SET", lock, "rival", "NX") for _ in range(5)]
        expect(all(rivals) and client.incr(in_b[1]), "while a cluster is down, its keys fail and the others work")

    with twemproxy(nutcracker, directory, config.replace("auto_eject_hosts: false", "auto_eject_hosts: true")):
        wait_for("the lock", lambda: ask("127.0.0.1", "SET", lock, "rival", "NX"))
        expect(ask("127.0.0.1", "INCR", in_a[1]) == 1, "with ejection, a held lock is granted and a counter restarts")

    for member in a:
        member.start()
    with twemproxy(nutcracker, directory, config):
        holder = wait_for("the cluster's return", lambda: ask("127.0.0.1", "GET", lock))
        expect(holder == b"holder", "the cluster returns with its keys")


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    program, nutcracker = sys.argv[1:]
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET) != 0:
        sys.exit(f"cannot create a network namespace: {os.strerror(ctypes.get_errno())}")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    os.environ["LEASEKV_PASSWORD"] = PASSWORD
    directory = Path(tempfile.mkdtemp(prefix="leasekv-layouts-"))
    print(f"After a failure, the logs stay in {directory}", flush=True)
    with ExitStack() as stack:
        test_standby(stack, program, directory)
    with ExitStack() as stack:
        test_twemproxy(stack, program, nutcracker, directory)
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
