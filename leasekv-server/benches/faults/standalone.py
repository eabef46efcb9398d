#!/usr/bin/env python3
"""Measures the standalone port: failures of the leader, latency, throughput, and the shares of blocked consumers.

It needs root, nftables, iproute2 and redis-benchmark. All traffic and all rules stay in network namespaces that it
makes. Exit status: 0 measured, 1 a promise was broken, 2 it cannot run.
"""

from __future__ import annotations

import argparse
import itertools
import math
import multiprocessing
import random
import re
import select
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tests" / "faults"))

from history import Operation, Violation
from nemesis import Round
from network import STANDALONE_PORT, CannotRun, Network, check_machine
from periods import now
from plain import BothPorts, in_script, in_transaction, pop, push
from resp import PASSWORD
from servers import TIED, Cluster, Server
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


def benchmark(server: Server, command: str, connections: int, requests: int, output: str) -> list[str]:
    words = f"-h {server.host.ip} -p {STANDALONE_PORT} -a {PASSWORD} -t {command} -c {connections} -n {requests}"
    return [*TIED, "redis-benchmark", *words.split(), "-d", "256", "-r", "10000", output]


def spread(values: list[float], form: str) -> str:
    return f"{statistics.median(values):{form}} ({min(values):{form}} to {max(values):{form}})"


def compare(name: str, at_leader: list[float], elsewhere: list[float], form: str) -> None:
    ratios = [other / leader for leader, other in zip(at_leader, elsewhere)]
    row(name, spread(at_leader, form), spread(elsewhere, form), spread(ratios, ".2f"))


def latency(options: argparse.Namespace) -> None:
    def median_ms(server: Server, command: str) -> float:
        lines = subprocess.check_output(benchmark(server, command, 1, 1000, "--csv"), text=True).splitlines()
        names, values = (line.replace('"', "").split(",") for line in lines[-2:])
        return float(values[names.index("p50_latency_ms")])

    heading("one connection", "at the leader", "at a follower", "ratio")
    with three_members(options) as cluster:
        for command in ("set", "get"):
            at_leader, at_follower = [], []
            for turn in range(options.repeats):
                leader, *followers = lineup(cluster)
                at_leader.append(median_ms(leader, command))
                at_follower.append(median_ms(followers[turn % 2], command))
            compare(f"median latency of `{command.upper()}`, ms", at_leader, at_follower, ".3f")


def rate(servers: list[Server], command: str) -> float:
    """Three clients share 64 connections. They run for the same time, so that none has the machine to itself."""
    commands = [benchmark(server, command, count, 10**9, "-q") for server, count in zip(servers, (21, 21, 22))]
    clients = [subprocess.Popen(each, stdout=subprocess.PIPE, text=True) for each in commands]
    time.sleep(2)
    has_failed = any(client.poll() is not None for client in clients)
    for client in clients:
        client.kill()
    rates = [re.findall(r"rps=\S+ \(overall: ([\d.]+)\)", client.communicate()[0]) for client in clients]
    if has_failed or not all(rates):
        raise Violation("redis-benchmark has failed")
    return sum(float(each[-1]) for each in rates)


def throughput(options: argparse.Namespace) -> None:
    heading("64 connections", "at the leader", "spread over all members", "ratio")
    with three_members(options) as cluster:
        for command in ("set", "get"):
            at_leader, at_all = [], []
            for _ in range(options.repeats):
                servers = lineup(cluster)
                at_leader.append(rate(servers[:1] * 3, command))
                at_all.append(rate(servers, command))
            compare(f"`{command.upper()}`s a second", at_leader, at_all, ",.0f")


def shares(cluster: Cluster, consumers: list[Server], producer: Server, key: str, elements: int) -> Counter[Server]:
    """Pushes each element when the one before has arrived, and its consumer waits again."""
    with ExitStack() as stack:
        pusher, *connections = (
            stack.enter_context(closing(cluster.connect(server.host, cluster.patience, standalone=True)))
            for server in [producer, *consumers]
        )
        waiting = {each.socket: (each, server) for each, server in zip(connections, consumers)}
        for connection in connections:
            connection.send([["BLPOP", key, 0]])
        counts: Counter[Server] = Counter()
        for element in range(elements):
            time.sleep(0.005)
            pusher.call("RPUSH", key, element)
            ready = select.select(list(waiting), [], [], cluster.patience)[0]
            if len(ready) != 1 or waiting[ready[0]][0].receive() != [key, str(element)]:
                raise Violation(f"element {element} has not reached exactly one consumer")
            connection, server = waiting[ready[0]]
            counts[server] += 1
            connection.send([["BLPOP", key, 0]])
        return counts


def fairness(options: argparse.Namespace) -> None:
    heading("consumers at the leader and the followers", "pushes at", "their shares of 600 elements, %")
    with three_members(options) as cluster:
        for number, (layout, at) in enumerate(itertools.product([(1, 1, 1), (4, 1, 1), (1, 4, 1)], (0, 1))):
            servers = lineup(cluster)
            consumers = [server for server, count in zip(servers, layout) for _ in range(count)]
            counts = shares(cluster, consumers, servers[at], f"queue:{number}", 600)
            percents = " / ".join(f"{counts[server] / 6:.0f}" for server in servers)
            row(" / ".join(map(str, layout)), ["the leader", "the first follower"][at], percents)


ROWS = {"failures": failures, "latency": latency, "throughput": throughput, "fairness": fairness}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("program", type=Path, metavar="PROGRAM")
    add("--row", action="append", choices=ROWS, help="measure only this; may be repeated")
    add("--failures", type=int, default=1000, help="of the leader, of all kinds together (default: 1000)")
    add("--clusters", type=int, default=4, help="that share the failures, side by side (default: 4)")
    add("--repeats", type=int, default=9, help="for latency and throughput (default: 9)")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        check_machine()
        if not options.program.is_file():
            raise CannotRun(f"{options.program} is not a file")
        if not shutil.which("redis-benchmark"):
            raise CannotRun("install redis-tools")
        for name in options.row or ROWS:
            ROWS[name](options)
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
