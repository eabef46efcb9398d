#!/usr/bin/env python3
"""Plays two correct replicas and their patches, alone and in pairs, and checks what `Why:` says about them."""

from __future__ import annotations

import argparse
import functools
import itertools
import math
import os
import re
import subprocess
import sys
import tempfile
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from mistakes import CLASS, FUNCTIONS, HARMLESS, MISTAKES, Harmless, Mistake

HERE = Path(__file__).resolve().parent
# The percentage of the mistakes that must be named, alone and in pairs.
MUST_BE_NAMED = 80


@functools.cache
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


def patched(replica: str, edits: list[tuple[str, str]]) -> str:
    source = (HERE / replica).read_text()
    for old, new in edits:
        if source.count(old) != 1:
            sys.exit(f"this text must occur exactly once in {replica}: {old!r}")
        source = source.replace(old, new)
    return source


def judge(bench: Path, mistake: Mistake, harmless: Harmless | None) -> tuple[str, str]:
    """Returns the verdict and its reason."""
    others = [*mistake.style, *([(harmless.old, harmless.new)] if harmless else [])]
    # Only the mistake may make its run fail.
    status, why = play(bench, patched(mistake.replica, others), mistake.test, mistake.seed)
    if status != 0:
        return "BROKEN", f"the run fails without {mistake.name}: {why}"
    source = patched(mistake.replica, [*others, (mistake.old, mistake.new)])
    status, why = play(bench, source, mistake.test, mistake.seed)
    if status != 1:
        return "BROKEN", f"the run must fail, but its status is {status}: {why}"
    # What a guess assumes names no mistake.
    why = re.sub(r"Guess, assuming that .*?: ", "Guess: ", why)
    is_named = re.search(mistake.names, why, re.IGNORECASE)
    # A claim about the harmless mistake is true, but must not stand alone.
    never = [it for it in mistake.never if not harmless or it != harmless.names]
    for pattern in [*never, *([harmless.names] if harmless and not is_named else [])]:
        if claim := re.search(pattern, why, re.IGNORECASE):
            return "FALSE", f"Why: {why}\n  The false claim: {claim[0]}"
    return "named" if is_named else "missed", f"Why: {why}"


def check(bench: Path, title: str, cases: list[tuple[Mistake, Harmless | None]], percentage: int) -> bool:
    """Plays the cases, and returns whether their verdicts suffice."""
    verdicts: Counter[str] = Counter()
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        for (mistake, harmless), (verdict, reason) in zip(cases, pool.map(lambda it: judge(bench, *it), cases)):
            verdicts[verdict] += 1
            parts: list[Mistake | Harmless] = [mistake, harmless] if harmless else [mistake]
            name, description = " + ".join(it.name for it in parts), " Harmless: ".join(it.description for it in parts)
            print(f"{verdict} {name} ({mistake.test}, seed {mistake.seed}): {description}\n  {reason}", flush=True)
    needed = math.ceil(len(cases) * percentage / 100)
    print(f"{title}: {verdicts['named']} of {len(cases)} named, {needed} needed", end="; ")
    print(f"{verdicts['FALSE']} false claims; {verdicts['BROKEN']} broken", flush=True)
    return verdicts["named"] >= needed and verdicts["FALSE"] == verdicts["BROKEN"] == 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("bench", type=Path, help="the program leasekv-sim")
    parser.add_argument(
        "names", nargs="*", metavar="name", help="play only these patches and their pairs, which must all be named"
    )
    options = parser.parse_args()
    by_name = {mistake.name: mistake for mistake in MISTAKES}
    if unknown := set(options.names) - set(by_name):
        parser.error(f"no such patch: {', '.join(sorted(unknown))}")
    bench = options.bench.resolve()
    chosen = options.names or list(by_name)
    percentage = 100 if options.names else MUST_BE_NAMED

    results = []
    for replica, test in [] if options.names else itertools.product((CLASS, FUNCTIONS), ("crash-1", "partition-1")):
        status, why = play(bench, patched(replica, []), test, 1)
        results.append(status == 0)
        if status:
            print(f"BROKEN {replica} fails {test} without a patch: {why}")
    results.append(check(bench, "Alone", [(by_name[name], None) for name in chosen], percentage))
    pairs: list[tuple[Mistake, Harmless | None]]
    pairs = [(by_name[name], harmless) for harmless in HARMLESS for name in harmless.partners if name in chosen]
    results.append(check(bench, "In pairs", pairs, percentage))
    return int(not all(results))


if __name__ == "__main__":
    sys.exit(main())
