#!/usr/bin/env python3
"""Puts real servers through partitions, pauses, kills and changes of members, and checks what their clients see.

It needs root, nftables and iproute2. All traffic and all rules stay in network namespaces that it makes.
Exit status: 0 passed, 1 a violation, 2 it cannot run.
"""

from __future__ import annotations

import argparse
import json
import random
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

from health import DEGRADATIONS, play_long_rounds
from history import Violation
from nemesis import FAULTS, FEWEST_VOTERS, MOST_VOTERS, Round, schedule
from network import CannotRun, Network, check_machine
from periods import now
from plain import BothPorts
from resp import Request
from servers import Cluster
from workloads import Workload

SHOWN_VIOLATIONS = 8


def fault_names(text: str) -> list[str]:
    if unknown := set(text.split(",")) - set(FAULTS):
        raise argparse.ArgumentTypeError(f"unknown: {', '.join(sorted(unknown))}")
    return text.split(",")


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--server", type=Path, metavar="PROGRAM", help="default: build it with cargo")
    add("--seconds", type=float, default=60, help="begin no further fault after this time (default: 60)")
    add("--seed", type=int, default=random.randrange(1_000_000), help="decides the faults (default: random)")
    add("--tls", action="store_true", help="for clients and members")
    add("--lease", action="store_true", help="run the servers with --reads lease")
    add("--members", type=int, default=3, choices=range(FEWEST_VOTERS, MOST_VOTERS + 1), help="at first (default: 3)")
    add("--faults", type=fault_names, default=FAULTS, metavar="NAME,...", help=f"some of: {', '.join(FAULTS)}")
    add("--patience", type=float, default=30, metavar="SECONDS", help="for recovery after a healing (default: 30)")
    lasting = f"instead, play lasting faults, each for a minute: all, or some of {', '.join(DEGRADATIONS)}"
    add("--sick", nargs="+", default=[], choices=["all", *DEGRADATIONS], metavar="NAME", help=lasting)
    add("--update-from", type=Path, metavar="PROGRAM", help="instead, check that an update raises no false alarm")
    return parser.parse_args()


def build() -> Path:
    command = ["cargo", "build", "--locked", "--package", "leasekv-server", "--message-format=json-render-diagnostics"]
    if not shutil.which("cargo"):
        raise CannotRun("cargo is not on the PATH; name a program with --server")
    done = subprocess.run(command, cwd=Path(__file__).parent, stdout=subprocess.PIPE, check=False)
    if done.returncode != 0:
        raise CannotRun("the server does not build")
    return next(Path(path) for line in done.stdout.splitlines() if (path := json.loads(line).get("executable")))


def check_long_pipeline(cluster: Cluster) -> None:
    """Without faults, a connection must survive sending megabytes while its replies wait."""
    values = [f"{number:01000}" for number in range(5000)]
    requests: list[Request] = [request for value in values for request in (["SET", "long", value], ["GET", "long"])]
    leader = cluster.wait_until_healthy()
    term = cluster.info(leader).get("term")
    try:
        with closing(cluster.connect(leader.host, cluster.patience)) as connection:
            problem = None if connection.pipeline(requests)[1::2] == values else "wrong replies"
    except OSError as error:
        problem = str(error)
    # On a busy machine, an election may interrupt the pipeline.
    if problem and cluster.info(cluster.wait_for_write()).get("term") == term:
        raise Violation(f"a long pipeline has failed without a fault: {problem}")


def say(text: str) -> None:
    print(f"{now():8.2f} s  {text}", flush=True)


def play(cluster: Cluster, workload: Workload, options: argparse.Namespace) -> None:
    records, end = workload.records, now() + options.seconds
    workload.start()
    try:
        # The clients begin on a healthy cluster, so that even a short run checks every kind of request.
        cluster.wait_for("a success of every kind of client", lambda: records.violations or not workload.idle_steps())
        for fault, rng in schedule(options.seed, options.faults):
            if now() >= end or records.violations:
                break
            say(f"-- {fault}")
            Round(cluster, rng, say).play(fault, options.faults)
    finally:
        records.is_over.set()


def find_violations(cluster: Cluster, options: argparse.Namespace) -> Iterator[str]:
    cluster.has_standalone_ports = cluster.offers_standalone_port()
    update = None
    if options.update_from:
        update, cluster.program = cluster.program, str(options.update_from.resolve())
    try:
        cluster.found(options.members)
    except Violation as violation:
        yield f"at the start: {violation}"
        return
    if update or options.sick:
        degradations = DEGRADATIONS if "all" in options.sick else options.sick
        yield from play_long_rounds(cluster, options.seed, update, degradations, say)
        return
    workload = (BothPorts if cluster.has_standalone_ports else Workload)(cluster, options.seed)
    try:
        play(cluster, workload, options)
        workload.stop()
        yield from workload.check()
        check_long_pipeline(cluster)
        if cluster.offers("verify"):
            cluster.command("verify")
        cluster.check_alive()
    except Violation as violation:
        workload.stop()
        yield str(violation)
        yield from workload.check_so_far()
    yield from workload.records.violations
    print(workload.summary())


def test(options: argparse.Namespace) -> bool:
    check_machine()
    program = options.server or build()
    if not program.is_file():
        raise CannotRun(f"{program} is not a file")
    network = Network(MOST_VOTERS + 2)
    print(f"seed {options.seed}, {'with' if options.tls else 'without'} TLS", flush=True)
    directory = Path(tempfile.mkdtemp(prefix="leasekv-faults-"))
    violations: list[str] = []
    try:
        # A build during the run must not change what a restarted member runs.
        copy = Path(shutil.copy(program, directory))
        with closing(Cluster(copy, network, directory / "run", tls=options.tls, patience=options.patience)) as cluster:
            cluster.common_options += ["--reads", "lease"] if options.lease else []
            violations = list(find_violations(cluster, options))
        violations = cluster.panics() + violations
        copy.unlink()
    finally:
        if not violations:
            shutil.rmtree(directory)
    for violation in violations[:SHOWN_VIOLATIONS]:
        print(f"VIOLATION: {violation}")
    if violations:
        seed = [] if any(word.startswith("--seed") for word in sys.argv) else ["--seed", str(options.seed)]
        print(f"Violations: {len(violations)}. The servers' logs and directories are in {cluster.directory}")
        print(f"To repeat the faults, though not their exact timing: {shlex.join(sys.argv + seed)}")
    else:
        print("No violation.")
    return not violations


def main() -> int:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        return 0 if test(parse_options()) else 1
    except CannotRun as reason:
        print(f"The fault test cannot run: {reason}", file=sys.stderr)
        return 2
    except KeyboardInterrupt:
        return 130


if __name__ == "__main__":
    sys.exit(main())
