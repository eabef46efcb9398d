#!/usr/bin/env python3
"""Plays replicas that cause storms of retries, with and without throttling, and compares the verdicts.

Throttling changes the timing, so a single seed may differ. But a replica that fails on every seed without throttling
must fail on every seed with it, and likewise for one that passes.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from mistakes import CLASS
from run import HERE, patched

# Until the election, the followers redirect to the dead leader. That takes long enough for throttling to begin.
SLOW_ELECTION = ("uniform(0.5, 0.9)", "uniform(1.2, 1.5)")
CONFIG = {
    **json.loads((HERE.parents[2] / "configs/crash-3.json").read_text()),
    "start_wait": 2,
    "lifetime": 5,
    "end_wait": 1,
    "requests": 150,
    "events": [{"type": "kill_leader", "time": 1}],
}
# When a replica crashes on a request.
CRASHES = {
    "leaderless": "self.leader == BROADCAST",
    "candidate": "self.role == 'candidate'",
    "candidate-get": "self.role == 'candidate' and request['type'] == 'get'",
    "voter": "self.role == 'follower' and self.leader == BROADCAST",
    "third-in-queue": "len(self.queued) == 2",
    "new-leader": "self.role == 'leader' and self.applied_term < self.term",
    "new-follower": "self.leader not in (self.id, BROADCAST) and self.applied_term < self.term",
}


def replicas() -> dict[str, str]:
    """Returns the source of each replica by its name."""
    handler = "        if self.leader == BROADCAST:\n"
    edits = {f"crash-{name}": [(handler, f"        assert not ({when})\n{handler}")] for name, when in CRASHES.items()}
    edits["correct"] = []
    edits["correct-with-fail"] = [
        ("self.queued.append(request)", "self.send(request['src'], 'fail', MID=request['MID'])")
    ]
    edits["timer-needs-silence"] = [
        ("max(0, self.deadline - time.time())", "0.005"),
        ("if time.time() >= self.deadline", "elif time.time() >= self.deadline"),
    ]
    edits["commit-needs-all"] = [("[-self.majority]", "[0]")]
    sources = {name: patched(CLASS, [SLOW_ELECTION, *changes]) for name, changes in edits.items()}
    for path in ["python_virtual/redirecting.py", "stand_ins/redirect_in_circle.py", "stand_ins/redirect_to_dead.py"]:
        sources[Path(path).stem] = f"#!/bin/sh\nexec python3 '{HERE.parent / path}' \"$@\"\n"
    return sources


def play(bench: Path, source: str, seeds: str, variables: dict[str, str]) -> tuple[list[bool], int]:
    """Returns whether each seed has passed, and the number of all retries."""
    with tempfile.TemporaryDirectory() as directory:
        replica = Path(directory, "3700kvstore")
        replica.write_text(source)
        replica.chmod(0o755)
        Path(directory, "storm.json").write_text(json.dumps(CONFIG))
        command = [str(bench), "storm.json", "--virtual", "--silence", "--seeds", seeds, "--json", "-"]
        run = subprocess.run(
            command, cwd=directory, env={**os.environ, **variables}, capture_output=True, text=True, check=False
        )
    if run.returncode not in (0, 1):
        sys.exit(run.stderr)
    results = [json.loads(line) for line in run.stdout.splitlines()]
    retries = sum(result[key] for result in results for key in ("redirects", "get_failures", "put_failures"))
    return [result["passed"] for result in results], retries


def agree(unthrottled: list[bool], throttled: list[bool]) -> bool:
    return set(throttled) <= set(unthrottled)


def main() -> int:
    sources = replicas()
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("bench", type=Path, help="the program leasekv-sim")
    parser.add_argument("names", nargs="*", metavar="name", help=f"play only these: {', '.join(sources)}")
    parser.add_argument("--seeds", default="1,2,3")
    options = parser.parse_args()
    if unknown := set(options.names) - set(sources):
        parser.error(f"no such replica: {', '.join(sorted(unknown))}")
    verdicts = set()
    for name in options.names or sources:
        run = (options.bench.resolve(), sources[name], options.seeds)
        unthrottled, all_retries = play(*run, {"LEASEKV_TEST_UNTHROTTLED": "1"})
        throttled, retries = play(*run, {})
        verdict = "DIFFERENT" if not agree(unthrottled, throttled) else "ok" if retries < all_retries else "NO STORM"
        verdicts.add(verdict)
        print(f"{verdict} {name}: {sum(unthrottled)} of {len(unthrottled)} pass with {all_retries} retries", end="; ")
        print(f"throttled, {sum(throttled)} with {retries}", flush=True)
    return int(verdicts != {"ok"})


if __name__ == "__main__":
    sys.exit(main())
