#!/usr/bin/env python3
"""Measures what clients of the standalone ports notice when the leader fails.

It needs root, nftables and iproute2. All traffic and all rules stay in network namespaces that it makes.
Exit status: 0 measured, 1 a promise was broken, 2 it cannot run.
"""

from __future__ import annotations

import argparse
import math
import multiprocessing
import random
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tests" / "faults"))

from history import Operation, Violation
from nemesis import Round
from network import CannotRun, Network, check_machine
from periods import now
from plain import BothPorts, in_script, in_transaction, pop, push
from servers import Cluster, Server
from workloads import Client, Step

KINDS = ["kill", "freeze", "cut"]


@contextmanager
def three_members(options: argparse.Namespace) -> Iterator[Cluster]:
    """Keeps the servers' logs after a violation."""
    directory = Path(tempfile.mkdtemp(prefix="leasekv-faults-"))
    is_kept = False
    try:
        program = Path(shutil.copy(options.program, directory))
        with closing(Cluster(program, Network(3), directory / "run", tls=False, patience=30)) as cluster:
            if not cluster.offers_standalone_port():
                raise CannotRun(f"{options.program} has no standalone port")
            cluster.has_standalone_ports = True
            cluster.found(3)
            yield cluster
    except Violation as violation:
        is_kept = True
        raise Violation(f"{violation}\nThe servers' logs are in {directory}/run") from None
    finally:
        if not is_kept:
            shutil.rmtree(directory)


def lineup(cluster: Cluster) -> list[Server]:
    """Returns the leader, and then the others."""
    leader = cluster.wait_until_healthy()
    return sorted(cluster.servers, key=lambda server: server is not leader)


def row(*cells: object) -> None:
    print("|", " | ".join(map(str, cells)), "|", flush=True)


def heading(*cells: str) -> None:
    print()
    row(*cells)
    row(*["---"] * len(cells))


def increment(client: Client) -> None:
    """Each member has its own counter, so that an unanswered write at the leader hides no doubled one elsewhere."""
    key = f"counter:{client.host.number}"
    client.write(key, None, ["INCR", key])


def append_in_transaction(client: Client) -> None:
    value = client.unique()
    client.write("list", value, *in_transaction("RPUSH", "list", value))


def append_in_script(client: Client) -> None:
    value = client.unique()
    client.write("list", value, *in_script("RPUSH", "list", value))


class PlainOnly(BothPorts):
    """A writer and a consumer at each member."""

    def __init__(self, cluster: Cluster, seed: int) -> None:
        super().__init__(cluster, seed)
        counters = [f"counter:{host.number}" for host in cluster.network.hosts]
        self.records.operations |= {key: list[Operation]() for key in counters}
        writes: list[Step] = [increment, append_in_transaction, append_in_script, push]
        self.clients = []
        self.add_plain_clients(seed, [(writes, 0.02), ([pop], 0)])


@dataclass
class Tally:
    """What the clients saw in the failures of one kind."""

    # For each failure, the longest one at the other members.
    pauses: list[float] = field(default_factory=list)
    # From the healing to the next reply at the former leader.
    returns: list[float] = field(default_factory=list)
    closed_at_others: int = 0
    closed_at_leader: int = 0


@dataclass
class Outcome:
    tallies: dict[str, Tally] = field(default_factory=lambda: {kind: Tally() for kind in KINDS})
    violations: list[str] = field(default_factory=list)
    writes: int = 0
    pops: int = 0


def wait_for_writes(cluster: Cluster, servers: list[Server], since: float) -> None:
    def have_written() -> bool:
        return all(server.life.writes and server.life.writes[-1][0] > since for server in servers)

    cluster.wait_for(f"writes at {', '.join(map(str, servers))}", have_written)


def fail_once(cluster: Cluster, kind: str, rng: random.Random, tally: Tally) -> Server:
    """Returns the former leader, when all members work again."""
    leader, *others = lineup(cluster)
    firsts = [len(server.life.writes) for server in others]
    nemesis = Round(cluster, rng, lambda _: None)
    time.sleep(rng.uniform(0.1, 0.3))
    failed = now()
    if kind == "kill":
        leader.kill()
    elif kind == "freeze":
        leader.pause()
    else:
        nemesis.cut([leader], others)
        failed = now()
    wait_for_writes(cluster, others, now())
    spans = [span for server, first in zip(others, firsts) for span in server.life.writes[first:] if span[1] > failed]
    start, end = max(spans, key=lambda span: span[1] - span[0])
    tally.pauses.append(end - min(start, failed))
    first, healed = len(leader.life.writes), now()
    nemesis.heal()
    wait_for_writes(cluster, cluster.servers, healed)
    tally.returns.append(max(0, leader.life.writes[first][1] - healed))
    return leader


def fail_repeatedly(options: argparse.Namespace, number: int) -> Outcome:
    """Runs in a process of its own, which gets its own network."""
    outcome, rng = Outcome(), random.Random(number)
    try:
        with three_members(options) as cluster:
            workload = PlainOnly(cluster, number)
            rounds: list[tuple[float, str, Server]] = []
            workload.start()
            try:
                wait_for_writes(cluster, cluster.servers, 0)
                for turn in range(number, options.failures, options.clusters):
                    start, kind = now(), KINDS[(turn // options.clusters + number) % len(KINDS)]
                    rounds.append((start, kind, fail_once(cluster, kind, rng, outcome.tallies[kind])))
            finally:
                workload.stop()
            for server, loss, _ in workload.losses():
                _, kind, leader = next((each for each in reversed(rounds) if each[0] <= loss.end), rounds[0])
                outcome.tallies[kind].closed_at_leader += server is leader
                outcome.tallies[kind].closed_at_others += server is not leader
            outcome.writes = sum(len(server.life.writes) for server in cluster.servers)
            outcome.pops = sum(operation.value is not None for _, operation in workload.records.pops)
            outcome.violations = [*cluster.panics(), *workload.records.violations, *workload.check()]
            if outcome.violations:
                raise Violation(f"cluster {number} has broken a promise")
    except Violation as violation:
        outcome.violations.append(str(violation))
    return outcome


def percentiles(seconds: list[float]) -> str:
    ordered = sorted(seconds) or [math.nan]
    return " / ".join(f"{1000 * ordered[math.ceil(share * len(ordered)) - 1]:,.0f}" for share in (0.5, 0.9, 0.99, 1))


def failures(options: argparse.Namespace) -> None:
    with multiprocessing.get_context("fork").Pool(options.clusters) as pool:
        outcomes = pool.map(partial(fail_repeatedly, options), range(options.clusters), chunksize=1)
        pool.close()
        pool.join()
    columns = [[outcome.tallies[kind] for outcome in outcomes] for kind in KINDS]
    pauses = [[seconds for tally in column for seconds in tally.pauses] for column in columns]
    returns = [[seconds for tally in column for seconds in tally.returns] for column in columns]
    heading("", *KINDS)
    row("failures of the leader", *map(len, pauses))
    row("other members: pause, p50 / p90 / p99 / longest, ms", *map(percentiles, pauses))
    row("other members: closed connections", *(sum(each.closed_at_others for each in column) for column in columns))
    row("former leader: closed connections", *(sum(each.closed_at_leader for each in column) for column in columns))
    row("former leader: next reply after the healing, ms", *map(percentiles, returns))
    violations = [violation for outcome in outcomes for violation in outcome.violations]
    errors, lost, doubled = (sum(word in each for each in violations) for word in ("error reply:", "lost:", "doubled:"))
    writes, pops = sum(outcome.writes for outcome in outcomes), sum(outcome.pops for outcome in outcomes)
    print(f"\n{writes:,} writes and {pops:,} pops: {errors} errors, {lost} lost, {doubled} doubled", flush=True)
    if violations:
        raise Violation(
            "\n".join(line for each in outcomes for line in each.violations[:-1][:5] + each.violations[-1:])
        )


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("program", type=Path, metavar="PROGRAM")
    add("--failures", type=int, default=1000, help="of the leader, of all kinds together (default: 1000)")
    add("--clusters", type=int, default=4, help="that share the failures, side by side (default: 4)")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        check_machine()
        if not options.program.is_file():
            raise CannotRun(f"{options.program} is not a file")
        failures(options)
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
