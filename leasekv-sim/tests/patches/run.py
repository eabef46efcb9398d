#!/usr/bin/env python3
"""Plays two correct replicas and their patches with one mistake each, and checks what `Why:` says about them."""

from __future__ import annotations

import argparse
import os
import re
import subprocess
import sys
import tempfile
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from mistakes import CLASS, FUNCTIONS, MISTAKES, Mistake

HERE = Path(__file__).resolve().parent
MUST_BE_NAMED = 24


def play(bench: Path, source: str, test: str, seed: int) -> tuple[int, str]:
    """Returns the bench's exit status, and the text of `Why:` or else the end of the output."""
    with tempfile.TemporaryDirectory() as directory:
        replica = Path(directory, "replica.py")
        replica.write_text(source)
        replica.chmod(0o755)
        command = [str(bench), "--replica", str(replica), test, "--virtual", "--silence", "--seed", str(seed)]
        run = subprocess.run(command, cwd=HERE.parents[2], capture_output=True, text=True, check=False)
    why = re.search(r"^Why:(.*(?:\n +\S.*)*)", run.stdout, re.MULTILINE)
    return run.returncode, " ".join((why[1] if why else (run.stdout + run.stderr)[-300:]).split())


def judge(bench: Path, mistake: Mistake) -> tuple[str, str]:
    """Returns the verdict and its reason."""
    source = (HERE / mistake.replica).read_text()
    if source.count(mistake.old) != 1:
        return "BROKEN", "the old text must occur exactly once"
    status, why = play(bench, source.replace(mistake.old, mistake.new), mistake.test, mistake.seed)
    if status != 1:
        return "BROKEN", f"the run must fail, but its status is {status}: {why}"
    for pattern in mistake.never:
        if claim := re.search(pattern, why, re.IGNORECASE):
            return "FALSE", f"Why: {why}\n  The false claim: {claim[0]}"
    return "named" if re.search(mistake.names, why, re.IGNORECASE) else "missed", f"Why: {why}"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("bench", type=Path, help="the program leasekv-sim")
    parser.add_argument("names", nargs="*", metavar="name", help="play only these patches, which must all be named")
    options = parser.parse_args()
    if unknown := set(options.names) - {mistake.name for mistake in MISTAKES}:
        parser.error(f"no such patch: {', '.join(sorted(unknown))}")
    bench = options.bench.resolve()
    chosen = [mistake for mistake in MISTAKES if mistake.name in options.names or not options.names]

    def without_patch(run: tuple[str, str, int]) -> str | None:
        replica, test, seed = run
        status, why = play(bench, (HERE / replica).read_text(), test, seed)
        return f"BROKEN {replica} fails {test} with seed {seed} without a patch: {why}" if status else None

    # Only the patch may make its run fail.
    runs = {(mistake.replica, mistake.test, mistake.seed) for mistake in chosen}
    if not options.names:
        runs |= {(replica, test, 1) for replica in (CLASS, FUNCTIONS) for test in ("crash-1", "partition-1")}
    verdicts: Counter[str] = Counter()
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        for mistake, (verdict, reason) in zip(chosen, pool.map(lambda it: judge(bench, it), chosen)):
            verdicts[verdict] += 1
            print(f"{verdict} {mistake.name} ({mistake.test}, seed {mistake.seed}): {mistake.description}")
            print(f"  {reason}", flush=True)
        for failure in filter(None, pool.map(without_patch, sorted(runs))):
            verdicts["BROKEN"] += 1
            print(failure, flush=True)

    needed = len(chosen) if options.names else MUST_BE_NAMED
    print(f"{verdicts['named']} of {len(chosen)} named, {needed} needed", end="; ")
    print(f"{verdicts['FALSE']} false claims; {verdicts['BROKEN']} broken")
    return int(verdicts["named"] < needed or verdicts["FALSE"] > 0 or verdicts["BROKEN"] > 0)


if __name__ == "__main__":
    sys.exit(main())
