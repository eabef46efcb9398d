#!/usr/bin/env python3
"""Runs real servers on small ext4, XFS and Btrfs disks that other programs fill.

It needs root, loop devices, e2fsprogs, xfsprogs, btrfs-progs, and what the fault test needs. Each run has mount and
network namespaces of its own. The disks are sparse files in TMPDIR, so the runs are faster with TMPDIR=/dev/shm.
Exit status: 0 passed, 1 failed, 2 it cannot run.
"""

from __future__ import annotations

import argparse
import multiprocessing
import shutil
import signal
import sys
import tempfile
import time
from contextlib import ExitStack
from functools import partial
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "faults"))

from disk import FILE_SYSTEMS, make_mounts_private
from history import Violation
from network import CannotRun, check_machine
from scenarios import SCENARIOS, Run


def play(program: Path, release: Path | None, case: tuple[str, str, int]) -> bool:
    """Returns whether the case has passed. It moves the calling process into new namespaces."""
    name, file_system, seed = case
    title = f"{name} --on {file_system}" + (f" --seeds {seed}..{seed + 1}" if SCENARIOS[name].has_seeds else "")
    directory = Path(tempfile.mkdtemp(prefix=f"{name}-{file_system}-{seed}-", dir=program.parent))
    directory.chmod(0o755)
    make_mounts_private()
    start, remark, violations = time.monotonic(), None, []
    with ExitStack() as cleanup:
        run = Run(program, release, file_system, seed, directory, cleanup, [])
        try:
            remark = SCENARIOS[name].play(run)
        except Violation as violation:
            violations.append(str(violation))
    violations += [panic for cluster in run.clusters for panic in cluster.panics()]
    exits = sum(cluster.exits for cluster in run.clusters)
    lines = [f"{'FAILED' if violations else 'ok':7}{time.monotonic() - start:4.0f} s {exits:3} exits  {title}"]
    lines += [*violations, f"The logs are in {directory}"] if violations else [remark] if remark else []
    print("\n  ".join(lines), flush=True)
    return not violations


def parse_options() -> argparse.Namespace:
    def seeds(text: str) -> range:
        first, end = text.split("..")
        return range(int(first), int(end))

    parser = argparse.ArgumentParser(
        description=__doc__,
        epilog="\n  ".join(["scenarios:", *SCENARIOS]),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("server", type=Path, help="the program leasekv-server")
    parser.add_argument("scenarios", nargs="*", metavar="scenario", help="default: all that can run with the options")
    parser.add_argument("--release", type=Path, help="the last release's program, for the comparisons")
    parser.add_argument("--on", choices=FILE_SYSTEMS, help="only this file system")
    parser.add_argument("--seeds", type=seeds, default="0..3", metavar="FIRST..END", help="default: %(default)s")
    parser.add_argument("--jobs", type=int, default=3, help="the number of runs at once (default: %(default)s)")
    options = parser.parse_args()
    possible = [name for name, scenario in SCENARIOS.items() if options.release or not scenario.needs_release]
    for name in set(options.scenarios) - set(possible):
        parser.error(f"{name} needs --release" if name in SCENARIOS else f"{name} is no scenario")
    options.cases = [
        (name, file_system, seed)
        for name in options.scenarios or possible
        for seed in (options.seeds if SCENARIOS[name].has_seeds else [0])
        for file_system in SCENARIOS[name].file_systems
        if options.on in (None, file_system)
    ]
    if not options.cases:
        parser.error("these options leave nothing to run")
    return options


def test(options: argparse.Namespace) -> bool:
    check_machine()
    directory = Path(tempfile.mkdtemp(prefix="leasekv-disks-"))
    # The servers' user must be able to run the programs, and a build must not change them.
    directory.chmod(0o755)
    program, release = directory / "server", directory / "release"
    failures = 0
    try:
        shutil.copy(options.server, program)
        if options.release:
            shutil.copy(options.release, release)
        as_usual = (signal.SIGTERM, signal.SIG_DFL)
        with multiprocessing.get_context("fork").Pool(options.jobs, signal.signal, as_usual, 1) as pool:
            for has_passed in pool.imap_unordered(partial(play, program, options.release and release), options.cases):
                failures += not has_passed
    finally:
        program.unlink(missing_ok=True)
        release.unlink(missing_ok=True)
        if not failures:
            shutil.rmtree(directory)
    print(f"{len(options.cases) - failures} of {len(options.cases)} runs have passed.")
    return not failures


def main() -> int:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        return 0 if test(parse_options()) else 1
    except (CannotRun, FileNotFoundError) as reason:
        print(f"The test cannot run: {reason}", file=sys.stderr)
        return 2
    except KeyboardInterrupt:
        return 130


if __name__ == "__main__":
    sys.exit(main())
