#!/usr/bin/env python3
"""Checks the tables of results in virtual time in measurements.md. With UPDATE_GOLDENFILES=1, writes them again.

Usage: tables.py [BENCH]. BENCH is a `leasekv-sim` that is already built; by default, `./run` builds one.
"""

from __future__ import annotations

import difflib
import functools
import itertools
import json
import math
import os
import re
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

PAGE = Path(__file__).resolve().with_name("measurements.md")
ROOT = PAGE.parents[2]
BENCH = os.path.abspath(sys.argv[1]) if len(sys.argv) > 1 else str(ROOT / "run")
FIRST_SEED = 7_000_000

# A line of `--json`, and the cells of a table's rows.
Run = dict[str, Any]
Rows = Iterable[list[str]]


def run_bench(arguments: list[str], options: str) -> None:
    command = [BENCH, "-r", "leasekv", "--virtual", *arguments]
    environment = {**os.environ, "LEASEKV_OPTIONS": options}
    ended = subprocess.run(command, cwd=ROOT, env=environment, stdout=subprocess.DEVNULL, check=False)
    # Status 1 only says that a run has failed.
    if ended.returncode != 1:
        ended.check_returncode()


@functools.cache
def play(test: str, seeds: int, options: str) -> list[Run]:
    with tempfile.NamedTemporaryFile("r") as results:
        run_bench([test, "--seeds", f"{FIRST_SEED}..{FIRST_SEED + seeds}", "--json", results.name], options)
        return [json.loads(line) for line in Path(results.name).read_text().splitlines()]


def of_config(runs: list[Run], config: str) -> list[Run]:
    return [run for run in runs if run["config"] == config]


def quantile(values: Iterable[float], share: float = 0.5) -> float:
    ordered = sorted(values)
    return ordered[math.ceil(share * len(ordered)) - 1]


def percent(runs: list[Run], applies: Callable[[Run], object], digits: int = 1) -> str:
    return f"{100 * sum(bool(applies(run)) for run in runs) / len(runs):.{digits}f}"


def messages(runs: list[Run]) -> list[int]:
    return [run["metrics"]["total_msgs"] for run in runs]


def outages(runs: list[Run]) -> list[float]:
    return [outage for run in runs for outage in run["outages_ms"]]


def request_p99(runs: list[Run]) -> float:
    return quantile(run["request_latency_ms"]["p99"] for run in runs)


def faulty_answers(runs: list[Run], digits: int = 1) -> list[str]:
    """The shares of runs with an unanswered request, and with a duplicate answer."""
    return [
        percent(runs, lambda run: run["unanswered"] > run["doomed"], digits),
        percent(runs, lambda run: run["metrics"]["duplicates"], digits),
    ]


def lost_tiers(runs: list[Run]) -> float:
    """The sum of the configs' averages."""
    metrics = ["total_msgs", "failures", "duplicates"]
    lost = sum(max(0, run["tiers"][it] - run["reachable"][it]) for run in runs for it in metrics)
    return float(lost * len({run["config"] for run in runs}) / len(runs))


def course(rows: Rows) -> Iterator[list[str]]:
    every_run = play("all", 1_000, "")
    if any(run["violation"] for run in every_run):
        sys.exit("a run of the course's tests has a violation")
    for config, *_ in rows:
        if config == "sum":
            yield [config, *[""] * 9, f"{lost_tiers(every_run):.3f}"]
            continue
        runs = of_config(every_run, config)
        failed, excused = percent(runs, lambda run: not run["passed"]), percent(runs, lambda run: run["excused"])
        yield [
            config,
            "0" if failed == "0.0" else f"{failed} ({excused})",
            *(str(quantile(messages(runs), share)) for share in [0.5, 0.99]),
            percent(runs, lambda run: run["tiers"]["total_msgs"] == 0),
            *faulty_answers(runs),
            " / ".join(
                f"{quantile(outages(runs), share):.0f}" if outages(runs) else "\N{EN DASH}" for share in [0.5, 0.99]
            ),
            f"{request_p99(runs):.2f}",
            f"{1000 * quantile(run['metrics']['median_latency'] for run in runs):.3f}",
            f"{lost_tiers(runs):.3f}",
        ]


def failures(rows: Rows) -> Iterator[list[str]]:
    shares: list[tuple[Callable[[Run], object], int]] = [
        (lambda run: not run["passed"], 2),
        (lambda run: run["excused"], 2),
        (lambda run: run["failed_to_generate_get"] > run["generated_get"] / 10 and not run["excused"], 2),
        (lambda run: run["metrics"]["median_latency"] >= run["thresholds"]["median_latency"][1], 2),
        (lambda run: run["metrics"]["total_msgs"] < run["thresholds"]["total_msgs"][0], 1),
    ]
    for (what, *_), share in zip(rows, shares):
        yield [what, *(percent(play(config, 10_000, ""), *share) for config in ["advanced-3", "advanced-4"])]


def departures(rows: Rows) -> Iterator[list[str]]:
    for without, option, *_ in rows:
        runs = play("all", 50, option.strip("`"))
        means = [f"{lost_tiers(runs):.2f}", f"{statistics.mean(messages(runs)):.0f}"]
        yield [without, option, *means, *faulty_answers(runs), f"{quantile(outages(runs)):.0f}"]


def prices(rows: Rows) -> Iterator[list[str]]:
    for price, lost, *_ in rows:
        every_run = play("all", 50, f"message_price={price.split()[0]}ms")
        advanced = (of_config(every_run, f"advanced-{number}") for number in range(1, 5))
        yield [
            price,
            lost if lost == "see above" else f"{lost_tiers(every_run):.2f}",
            *(f"{quantile(messages(runs))}, {request_p99(runs):.0f}" for runs in advanced),
        ]


def slow_requests(config: str, seeds: int, options: str) -> str:
    """The percentage of requests that have no `ok` within a second of their first attempt."""
    requests = quick = 0
    for seed in range(FIRST_SEED, FIRST_SEED + seeds):
        with tempfile.NamedTemporaryFile("r") as history:
            run_bench([config, "--seed", str(seed), "--history", history.name], options)
            events = [json.loads(line) for line in Path(history.name).read_text().splitlines()]
        began = {it["request"]: it["time_ns"] for it in reversed(events) if it["event"] == "invoke"}
        requests += len(began)
        answers = (it for it in events if it["event"] == "ok")
        quick += len({it["request"] for it in answers if it["time_ns"] - began[it["request"]] <= 10**9})
    return f"{100 * (1 - quick / requests):.1f}"


def waits(rows: Rows) -> Iterator[list[str]]:
    for config, options, *_ in rows:
        runs = play(config, 200, options.strip("`"))
        longest = quantile(run["request_latency_ms"]["max"] for run in runs)
        medians = [str(quantile(messages(runs))), f"{request_p99(runs):.0f}", f"{longest:.0f}"]
        yield [config, options, *medians, slow_requests(config, 200, options.strip("`"))]


def sizes(rows: Rows) -> Iterator[list[str]]:
    config = json.loads((ROOT / "configs/advanced-3.json").read_text())
    for replicas, *_ in rows:
        with tempfile.TemporaryDirectory() as directory:
            path = Path(directory, "advanced-3.json")
            path.write_text(json.dumps({**config, "replicas": int(replicas)}))
            runs = play(str(path), 1_000, "")
        latency = 1000 * quantile(run["metrics"]["median_latency"] for run in runs)
        yield [replicas, str(quantile(messages(runs))), f"{latency:.2f}", f"{request_p99(runs):.0f}"]


def harder_tests(rows: Rows) -> Iterator[list[str]]:
    for config, *_ in rows:
        runs = play(f"extra/{config}", 50, "")
        violations = sum(bool(run["violation"]) for run in runs)
        yield [
            config,
            f"{violations} (by design)" if config == "beyond-bound" else str(violations),
            str(quantile(messages(runs))),
            *faulty_answers(runs, digits=0),
            f"{request_p99(runs):.2f}",
        ]


# For the first table under each heading, what computes its rows. The present rows say what to play.
TABLES: dict[str, Callable[[Rows], Rows]] = {
    "## The replica in the course's tests": course,
    "### Why advanced-3 can fail": failures,
    "### What each departure earns": departures,
    "### More messages or longer waits": prices,
    "### Waits in partitions": waits,
    "### Larger clusters": sizes,
    "### Harder tests": harder_tests,
}


def main() -> int:
    before = PAGE.read_text().splitlines()
    lines = before.copy()
    for heading, compute in TABLES.items():
        first = 1 + next(at for at in range(lines.index(heading), len(lines)) if lines[at].startswith("| ---"))
        body = list(itertools.takewhile(lambda line: line.startswith("|"), lines[first:]))
        rows = compute([cell.strip() for cell in line.split("|")[1:-1]] for line in body)
        lines[first : first + len(body)] = [re.sub(" +", " ", f"| {' | '.join(row)} |") for row in rows]
    if os.environ.get("UPDATE_GOLDENFILES") == "1":
        PAGE.write_text("\n".join(lines) + "\n")
    elif lines != before:
        print(*difflib.unified_diff(before, lines, "the page", "the program", n=0, lineterm=""), sep="\n")
        print("UPDATE_GOLDENFILES=1 writes the tables anew. Then check the text beside them, and the README.")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
