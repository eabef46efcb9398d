#!/usr/bin/env python3
"""Plays mutants of correct replicas, and counts how often the excerpt under `Why:` has the changed line."""

from __future__ import annotations

import argparse
import json
import math
import random
import re
import statistics
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

from mutations import Mutant, mutants

HERE = Path(__file__).resolve().parent
# The limits for the median failure, from its verdict on.
MAX_LINES, MAX_WORDS = 20, 250
# The share of the failures whose excerpt has the changed line, measured with the first 77 mutants of the default seed.
SHARES = {"with_class.py": 0.92, "with_functions.py": 0.93, "with_dataclasses.py": 0.5, "with_roles.py": 0.75}
LIMITS = {
    "maximum_get_generation_fail_fraction": 0.9,
    "maximum_get_fail_fraction": 0.3,
    "maximum_put_fail_fraction": 0.3,
    "benchmarks": {name: [1, 2, 3] for name in ("total_msgs", "failures", "duplicates", "median_latency")},
}
BASE = {"lifetime": 5, "start_wait": 2, "end_wait": 1, "replicas": 3, "clients": 3, "requests": 30, "mix": 0.4}
# A mutant is judged by the first test that it fails.
TESTS: list[dict[str, Any]] = [
    {"events": [{"type": "kill_leader", "time": 2}]},
    {"drops": 0.1, "events": [{"type": "isolate_leader", "time": 1}, {"type": "part_end", "time": 2.5}]},
]
# Starts the replica. Redirects are delayed and endless loops are ended, because both would take most of the time.
LAUNCHER = f"""#!{sys.executable}
import resource, socket, time
resource.setrlimit(resource.RLIMIT_CPU, (4, 4))
def sendto(self, data, *rest, send=socket.socket.sendto, sleep=time.sleep):
    sent = send(self, data, *rest)
    if b'"redirect"' in data:
        sleep(0.01)
    return sent
socket.socket.sendto = sendto
__file__ = "replica.py"
exec(compile(open(__file__).read(), __file__, "exec"))
"""


class Failure(NamedTuple):
    # The output from the verdict on.
    text: str
    # Whether a replica crashed or hung.
    has_ended: bool

    def shown(self) -> set[int]:
        return {int(it) for it in re.findall(r"^ +(\d+) \|", self.text, re.MULTILINE)}


def play(bench: Path, source: str, test: dict[str, Any]) -> Failure | None:
    with tempfile.TemporaryDirectory() as directory:
        # In `site-packages`, the launcher counts as a library.
        launcher = Path(directory, "site-packages", "start")
        launcher.parent.mkdir()
        launcher.write_text(LAUNCHER)
        launcher.chmod(0o755)
        Path(directory, "replica.py").write_text(source)
        Path(directory, "test.json").write_text(json.dumps({**BASE, "max_packets": 1500, "tests": LIMITS, **test}))
        options = "-r site-packages/start test.json --virtual --silence --seed 1 --json run.json"
        run = subprocess.run([bench, *options.split()], cwd=directory, capture_output=True, text=True, check=False)
        if run.returncode == 0:
            return None
        if run.returncode != 1:
            sys.exit(f"the bench ended with status {run.returncode}: {run.stderr}")
        kinds = {it["kind"] for it in json.loads(Path(directory, "run.json").read_text())["causes"]}
    return Failure(run.stdout[run.stdout.index("\nFAILED") + 1 :], bool(kinds & {"crash", "crash_at_start", "hang"}))


def first_failure(bench: Path, source: str) -> Failure | None:
    return next(filter(None, (play(bench, source, test) for test in TESTS)), None)


def hits_needed(failures: int, share: float) -> int:
    """The expected number of hits, less two standard deviations, which are at most sqrt(failures) for any share."""
    return max(0, math.ceil(share * failures - math.sqrt(failures)))


def summary(cases: list[tuple[Mutant, Failure]], share: float = 0) -> tuple[str, bool]:
    """Returns the figures, and whether the median failure is short enough and the hits are near enough to `share`."""
    if not cases:
        return "no mutant failed", False
    has_line = [mutant.line in it.shown() for mutant, it in cases if not mutant.is_removal]
    has_function = [not it.shown().isdisjoint(mutant.function) for mutant, it in cases]
    lines = statistics.median(len(it.text.splitlines()) for _, it in cases)
    words = statistics.median(len(it.text.split()) for _, it in cases)
    needed = hits_needed(len(has_line), share)
    text = f"the line in {sum(has_line)} of {len(has_line)}, the function in {sum(has_function)} of {len(cases)}"
    text += f"; median {lines:g} lines and {words:g} words" + (f"; the line is needed in {needed}" if needed else "")
    return text, sum(has_line) >= needed and lines <= MAX_LINES and words <= MAX_WORDS


def judge(replica: Path, options: argparse.Namespace) -> bool:
    bench, source = options.bench.resolve(), replica.read_text()
    if failure := first_failure(bench, source):
        sys.exit(f"{replica.name} fails without a change:\n{failure.text}")
    chosen = list(mutants(source))
    random.Random(options.seed).shuffle(chosen)
    del chosen[options.mutants :]
    with ThreadPoolExecutor(options.jobs) as pool:
        failures = pool.map(lambda it: first_failure(bench, it.source), chosen)
        cases = [(mutant, it) for mutant, it in zip(chosen, failures) if it and not it.has_ended]
    for mutant, it in cases if options.verbose else []:
        print(f"== {replica.name}:{mutant.line}: {mutant.description}\n{it.text}")
    text, is_good = summary(cases, SHARES.get(replica.name, 0))
    print(f"{replica.name}, {len(chosen)} mutants: {text}", flush=True)
    if options.baseline:
        again = [(mutant, first_failure(options.baseline.resolve(), mutant.source)) for mutant, _ in cases]
        print(f"  the baseline: {summary([(mutant, it) for mutant, it in again if it])[0]}", flush=True)
    return is_good


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("bench", type=Path, help="the program leasekv-sim")
    parser.add_argument("replicas", type=Path, nargs="*", help="default: those of this folder")
    parser.add_argument("--baseline", type=Path, help="another version of the bench, which gets the same failures")
    parser.add_argument("--seed", type=int, default=1, help="chooses the mutants")
    parser.add_argument("--mutants", type=int, default=150, help="how many of each replica")
    parser.add_argument("--jobs", type=int, default=2, help="how many at a time")
    parser.add_argument("--verbose", action="store_true", help="print each failure")
    options = parser.parse_args()
    results = [judge(it, options) for it in options.replicas or sorted(HERE.glob("with_*.py"))]
    return int(not all(results))


if __name__ == "__main__":
    sys.exit(main())
