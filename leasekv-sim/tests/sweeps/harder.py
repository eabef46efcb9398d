#!/usr/bin/env python3
"""Plays the advanced tests with 3, 7 and 9 replicas, and with 30 % loss, and names the worst seeds of each variant.

Usage: harder.py BENCH SEEDS, for example `harder.py ./run 0..1000`. The variants are written to target/harder, where a
seed can be repeated. The status is 1 if a run has a violation.
"""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[3]
DIRECTORY = ROOT / "target/harder"
CHANGES = [("replicas", 3), ("replicas", 7), ("replicas", 9), ("drops", 0.3)]
LONG_OUTAGE_MS = 2000
MANY_DUPLICATES = 15

Json = dict[str, Any]


def variants(name: str, config: Json) -> Iterator[tuple[str, Json]]:
    """Leaves out the kills that would leave no quorum."""
    for key, value in CHANGES:
        if config[key] != value:
            variant = {**config, key: value}
            kills = [event for event in config["events"] if event["type"].startswith("kill")]
            surplus = kills[(variant["replicas"] - 1) // 2 :]
            variant["events"] = [event for event in config["events"] if event not in surplus]
            yield f"{name}-{key}-{value}", variant


def worst(values: dict[int, float]) -> str:
    """The three seeds with the highest values above zero."""
    seeds = sorted((seed for seed in values if values[seed]), key=lambda seed: -values[seed])
    return ", ".join(f"{values[seed]:.0f} (seed {seed})" for seed in seeds[:3]) or "none"


def summary(runs: list[Json]) -> str:
    outages = {run["seed"]: max(run["outages_ms"], default=0) for run in runs}
    duplicates = {run["seed"]: run["metrics"]["duplicates"] for run in runs}
    long = sum(ms > LONG_OUTAGE_MS for ms in outages.values())
    many = sum(count >= MANY_DUPLICATES for count in duplicates.values())
    return (
        f"  {long} of {len(runs)} runs with an outage over {LONG_OUTAGE_MS} ms; the longest: {worst(outages)}\n"
        f"  {many} with {MANY_DUPLICATES} or more duplicates; the most: {worst(duplicates)}"
    )


def main(bench: str, seeds: str) -> int:
    DIRECTORY.mkdir(parents=True, exist_ok=True)
    results, status = DIRECTORY / "results.jsonl", 0
    for original in sorted(ROOT.glob("configs/advanced-*.json")):
        for name, variant in variants(original.stem, json.loads(original.read_text())):
            config = DIRECTORY / f"{name}.json"
            config.write_text(json.dumps(variant))
            options = ["--virtual", "--seeds", seeds, "--json", str(results), "--keep", str(DIRECTORY / "failed-runs")]
            played = subprocess.run(
                [bench, "-r", "leasekv", config, *options], capture_output=True, text=True, check=False
            )
            print(config.relative_to(ROOT), flush=True)
            if played.returncode:
                print(played.stdout + played.stderr)
                status = 1
            else:
                print(summary([json.loads(line) for line in results.read_text().splitlines()]))
    return status


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]) if len(sys.argv) == 3 else __doc__)
