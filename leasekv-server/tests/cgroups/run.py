#!/usr/bin/env python3
"""Runs three real members in memory cgroups, under loads that must not kill them.

It needs what the fault test needs, and the right to make cgroups: below its own in v1, and beside it in v2. guest.py
provides v2 on any machine. The members' data is in TMPDIR, which must be on a disk. Each run needs up to 3 GiB of
memory, and prints each member's peak of the memory that the kernel cannot reclaim.

Exit status: 0 passed, 1 failed, 2 could not run.
"""

from __future__ import annotations

import argparse
import multiprocessing
import os
import resource
import shutil
import signal
import sys
import tempfile
import time
from contextlib import ExitStack
from functools import partial
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "faults"))

import client_buffers  # noqa: F401 (it adds scenarios)
from groups import MIB, Group
from history import Violation
from kernel_rules import ONLY_FOR_V2
from network import CannotRun, check_machine, run
from scenarios import SCENARIOS
from trial import Trial

SEEDED = "random-load"


def play(program: Path, parent: Group, is_verbose: bool, case: tuple[str, int]) -> bool:
    """Returns whether the case has passed. It moves the calling process into a new network namespace."""
    name, seed = case
    directory = program.parent / f"{name}-{seed}"
    directory.mkdir()
    violations = []
    with ExitStack() as cleanup:
        group = parent.child(directory.name)
        cleanup.callback(group.remove)
        trial = Trial(program, seed, directory, group, cleanup, is_verbose)
        try:
            SCENARIOS[name](trial)
            if not trial.writer.is_stopped.is_set():
                trial.check()
        except Violation as violation:
            # A death explains whatever else has gone wrong.
            time.sleep(0.2)
            violations = trial.cluster.deaths[:1] or [str(violation)]
    cluster = trial.cluster
    violations += cluster.panics()
    for server in cluster.servers:
        shutil.rmtree(cluster.directory / server.id, ignore_errors=True)
    peaks = " ".join(f"{cluster.peaks[server] // MIB:4}" for server in cluster.servers)
    title = f"{name} --seed {seed}" if name == SEEDED else name
    seconds = time.monotonic() - trial.began
    lines = [
        f"{'FAILED' if violations else 'ok':7}{seconds:4.0f} s  peaks {peaks} MiB {len(cluster.exits):2} exits  {title}"
    ]
    if violations:
        lines += [*trial.notes[-4:], *violations, f"The steps and the logs are in {directory}"]
    else:
        shutil.rmtree(directory)
    print("\n  ".join(lines), flush=True)
    return not violations


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__,
        epilog="\n  ".join(["scenarios:", *SCENARIOS]),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("server", type=Path, help="the program leasekv-server")
    parser.add_argument(
        "scenarios", nargs="*", metavar="scenario", help=f"default: all, or {SEEDED} with --seed or --seeds"
    )
    parser.add_argument("--seed", type=int, metavar="N", help=f"the first seed of {SEEDED} (default: 0)")
    parser.add_argument("--seeds", type=int, metavar="K", help="the number of its seeds (default: 1)")
    parser.add_argument("--jobs", type=int, default=1, help="the number of runs at once (default: %(default)s)")
    parser.add_argument("--verbose", action="store_true", help="print each step")
    options = parser.parse_intermixed_args()
    for name in set(options.scenarios) - set(SCENARIOS):
        parser.error(f"{name} is no scenario")
    return options


def choose_cases(options: argparse.Namespace, group: Group) -> list[tuple[str, int]]:
    names = options.scenarios or (SCENARIOS if options.seed is None and options.seeds is None else [SEEDED])
    if not group.is_v2_with_swap and (unfit := ONLY_FOR_V2.intersection(names)):
        reason = f"only cgroup v2 with swap can run {' and '.join(sorted(unfit))}: use guest.py"
        if options.scenarios:
            raise CannotRun(reason)
        print(f"Left out, because {reason}")
        names = [name for name in names if name not in unfit]
    seeds = range(options.seed or 0, (options.seed or 0) + (options.seeds or 1))
    return [(name, seed) for name in dict.fromkeys(names) for seed in (seeds if name == SEEDED else [0])]


def test(options: argparse.Namespace) -> bool:
    check_machine()
    if run("stat", "--file-system", "--format=%T", tempfile.gettempdir()).strip() == "tmpfs":
        raise CannotRun("files in a tmpfs count as the members' memory: set TMPDIR to a directory on a disk")
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    parent, failures = Group.nearest(), 0
    cases = choose_cases(options, parent)
    with ExitStack() as cleanup:
        group = parent.child(f"leasekv-test-{os.getpid()}")
        cleanup.callback(group.remove)
        directory = Path(tempfile.mkdtemp(prefix="leasekv-cgroups-"))
        cleanup.callback(lambda: None if failures else shutil.rmtree(directory, ignore_errors=True))
        # A build must not change the program.
        program = Path(shutil.copy(options.server, directory / "server"))
        cleanup.callback(program.unlink)
        as_usual = (signal.SIGTERM, signal.SIG_DFL)
        with multiprocessing.get_context("fork").Pool(options.jobs, signal.signal, as_usual, 1) as pool:
            for has_passed in pool.imap_unordered(partial(play, program, group, options.verbose), cases):
                failures += not has_passed
            # A worker that is just starting can miss the signal with which the pool ends it otherwise.
            pool.close()
            pool.join()
    print(f"{len(cases) - failures} of {len(cases)} runs have passed.")
    return not failures


def main() -> int:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        return 0 if test(parse_options()) else 1
    except CannotRun as reason:
        print(f"The test cannot run: {reason}", file=sys.stderr)
        return 2
    except KeyboardInterrupt:
        return 130


if __name__ == "__main__":
    sys.exit(main())
