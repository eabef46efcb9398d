#!/usr/bin/env python3
"""Runs the test suite of Redis 7.0.15 against a single leasekv-server. See docs/code/long-checks.md."""

from __future__ import annotations

import argparse
import contextlib
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import known

TYPES = ["string", "incr", "list", "list-2", "list-3", "hash", "set", "zset", "stream", "stream-cgroups"]
VALUES = ["bitops", "bitfield", "hyperloglog", "sort"]
KEYS = ["keyspace", "expire", "scan", "multi", "pubsub", "pubsubshard", "scripting", "functions", "tracking"]
SERVER = ["protocol", "quit", "other", "lazyfree", "info-command", "introspection", "introspection-2"]
MONITORING = ["slowlog", "latency-monitor"]
UNITS = [f"type/{name}" for name in TYPES] + VALUES + KEYS + SERVER + MONITORING
# This unit is only in the suite of Redis 8.0, and runs on request.
FIELD_UNIT = "type/hash-field-expire"
OPTIONS = ["--singledb", "--ignore-encoding", "--ignore-digest", "--durable", "--tags", "-needs:debug -needs:repl"]
# Tests that are skipped, with what they need. Their failure would break the connections of the following tests.
SKIPPED = {
    "Tracking invalidation message of eviction keys should be before response": "eviction",
}
# These expect an expired field to stay visible while the cleanup is paused.
SKIPPED |= {
    f"{test} ({encoding})": "DEBUG"
    for test in [
        "Lazy Expire - fields are lazy deleted",
        "Lazy Expire - HLEN does count expired fields",
        "Lazy Expire - verify various HASH commands handling expired fields",
        "Test HSCAN with mostly expired fields return empty result",
        "Test RENAME hash with fields to be expired",
    ]
    for encoding in ["listpackex", "hashtable"]
} | {"Test listpack converts to ht and active expiry works": "DEBUG"}
# Redis 7.4 allows these commands in scripts, and so does this server.
SKIPPED |= {
    f"EVAL - Scripts can't run {what}": "Redis 7.0's refusal of blocking commands in scripts"
    for what in [
        *(f"{name} command" for name in ["blpop", "brpop", "brpoplpush", "blmove", "bzpopmin", "bzpopmax"]),
        "XREAD and XREADGROUP with BLOCK option",
    ]
}
HOST = "127.0.0.1"
KNOWN = Path(__file__).with_name("known.txt")
# The timeout in seconds for starting the server, and for each test.
PATIENCE = 600


@dataclass
class Results:
    """The results of one or more units (test files of the Redis suite)."""

    passed: int = 0
    # The name and message of each failed test.
    failed: list[tuple[str, str]] = field(default_factory=list)
    # Tests excluded because the server lacks a command, as (command, test name).
    excluded: list[tuple[str, str]] = field(default_factory=list)
    # Errors outside of tests. Each one skips an unknown number of tests.
    aborts: list[str] = field(default_factory=list)

    def add(self, other: Results) -> None:
        self.passed += other.passed
        self.failed += other.failed
        self.excluded += other.excluded
        self.aborts += other.aborts

    def as_unit(self) -> known.Unit:
        not_passed = [(name, known.FAILED) for name, _ in self.failed]
        not_passed += [(name, known.excluded_without(command)) for command, name in self.excluded]
        return known.Unit(self.passed + len(not_passed), not_passed)

    def row(self, name: str) -> str:
        return f"{name:20}{self.passed:9}{len(self.failed):9}{len(self.excluded):9}"


def missing_command(refusal: str) -> str | None:
    """Returns the command or setting that the server lacks, according to its error reply."""
    if match := re.search(r"unknown command '(\w+)'", refusal):
        return match[1].upper()
    if match := re.search(r"unknown subcommand '(.*?)'.* Try (\w+) HELP", refusal):
        return f"{match[2]} {match[1].upper()}"
    if match := re.search(r"CONFIG SET - '(.*?)'", refusal):
        return f"CONFIG SET {match[1]}"
    return None


def parse(unit: str, lines: list[str]) -> Results:
    """Counts the results that hooks.tcl has recorded."""
    results = Results()
    running: list[str] = []  # Tests may be nested.
    for line in lines:
        status, text, refusal = line.split("\t")
        if status == "testing":
            running.append(text.strip())
        elif status == "ok":
            running.pop()
            results.passed += 1
        elif status == "skip" and text in SKIPPED:
            results.excluded.append((SKIPPED[text], text))
        elif status == "err" and running:
            name = running.pop()
            if command := missing_command(refusal):
                results.excluded.append((command, name))
            else:
                results.failed.append((name, text))
        elif status in ("err", "exception"):
            results.aborts.append(f"{unit}: {text}")
        elif status == "done":
            return results
    results.aborts.append(f"{unit} has not finished; running tests: {running}")
    return results


@contextlib.contextmanager
def started(command: list[str], directory: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Starts a program, and kills it and its children at the end."""
    environment = {**os.environ, "RUST_LOG": "error"}
    environment.pop("LEASEKV_PASSWORD", None)
    with subprocess.Popen(
        command, cwd=directory, env=environment, stdout=subprocess.DEVNULL, start_new_session=True
    ) as process:
        try:
            yield process
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


@contextlib.contextmanager
def reserved_port() -> Iterator[int]:
    """Reserves a port in the same way as tests/server/support/addresses.rs."""
    for port in range(10_000, 32_000, 100):
        with socket.socket(type=socket.SOCK_DGRAM) as lock:
            try:
                lock.bind((HOST, port))
                socket.create_server((HOST, port)).close()
            except OSError:
                continue
            yield port
            return
    sys.exit("no port is free")


def wait_until_listening(server: subprocess.Popen[bytes], port: int) -> None:
    deadline = time.monotonic() + PATIENCE
    while server.poll() is None and time.monotonic() < deadline:
        with contextlib.suppress(ConnectionError), socket.create_connection((HOST, port)):
            return
        time.sleep(0.05)
    sys.exit("the server has not started")


def lift_field_tests(path: Path) -> None:
    """Lets the tests of fields' TTLs run against an external server, without those of Redis' files and replication."""
    parts = path.read_text().split('\nstart_server {tags {"external:skip needs:debug"}} {')
    text = "\nstart_server {} {".join(parts[:-1])
    # Redis pauses its cleanup to test the lazy kind. Here the cleanup just goes on.
    path.write_text(re.sub(r"r debug set-active-expire \d", "", text))


def run_unit(source: Path, program: Path, unit: str) -> Results:
    """Runs one unit in a copy of the suite, against a new server."""
    with tempfile.TemporaryDirectory() as name, reserved_port() as port:
        directory = Path(name)
        shutil.copytree(source / "tests", directory / "tests")
        # The suite loads this file after its other support files.
        with (directory / "tests/support/util.tcl").open("a") as support:
            support.write(Path(__file__).with_name("hooks.tcl").read_text())
        # The suite skips this unit for an external server, although only its second part needs a Redis of its own.
        sharded = directory / "tests/unit/pubsubshard.tcl"
        sharded.write_text(sharded.read_text().replace(" external:skip", "", 1))
        if unit == FIELD_UNIT:
            lift_field_tests(directory / f"tests/unit/{unit}.tcl")
        recorded = directory / "results"
        recorded.touch()
        command = ["tclsh", "tests/test_helper.tcl", "--host", HOST, "--port", str(port), *OPTIONS]
        command += ["--timeout", str(PATIENCE), "--single", f"unit/{unit}"]
        command += [word for test in SKIPPED for word in ("--skiptest", test)]
        with started([str(program), "--data", "data", "--listen", f"{HOST}:{port}"], directory) as server:
            wait_until_listening(server, port)
            with started(command, directory) as suite:
                suite.wait()
            results = parse(unit, recorded.read_text().splitlines())
            if server.poll() is not None:
                results.aborts.append(f"{unit}: the server has ended with status {server.returncode}")
            return results


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("source", type=Path, help="the directory with Redis' source")
    parser.add_argument("server", type=Path, help="the program leasekv-server")
    parser.add_argument("units", nargs="*", default=UNITS, help="units such as type/hash or expire (default: all)")
    arguments = parser.parse_args()
    for path in [arguments.server, *(arguments.source / f"tests/unit/{unit}.tcl" for unit in arguments.units)]:
        if not path.is_file():
            parser.error(f"{path}: no such file")
    if not shutil.which("tclsh"):
        parser.error("tclsh is not installed")

    expected = known.parse(KNOWN.read_text())
    total, differences = Results(), []
    print(f"{'unit':20}{'passed':>9}{'failed':>9}{'excluded':>9}")
    for unit in arguments.units:
        results = run_unit(arguments.source, arguments.server.resolve(), unit)
        print(results.row(unit), flush=True)
        total.add(results)
        differences += [
            f"{unit}: {line}" for line in known.differences(expected.get(unit, known.Unit()), results.as_unit())
        ]
    print(total.row("total"), end="\n\n")
    for command, count in Counter(command for command, _ in total.excluded).most_common():
        print(f"excluded: {count} without {command}")
    for _, text in total.failed:
        print(f"failed: {text}")
    for text in total.aborts:
        print(f"aborted: {text}")
    print(f"\n{len(differences)} differences from {KNOWN.name}" + ("; the run is incomplete" if total.aborts else ""))
    for text in differences:
        print(text)
    return 1 if differences or total.aborts else 0


if __name__ == "__main__":
    sys.exit(main())
