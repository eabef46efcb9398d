"""Tests which steps `long` chooses. No step is run."""

from __future__ import annotations

import contextlib
import io
import runpy
import subprocess
import tempfile
import unittest
from fnmatch import filter as matching
from pathlib import Path

SCRIPT = Path(__file__).resolve().with_name("long")
LONG = runpy.run_path(str(SCRIPT))
ALL = list(LONG["STEPS"])


def choose(paths: list[str] | None, *named: str) -> tuple[list[str], str]:
    """Returns the steps, and what was printed."""
    with contextlib.redirect_stdout(io.StringIO()) as output:
        return LONG["choose_steps"](list(named), paths), output.getvalue()


def steps_for(*paths: str) -> set[str]:
    return set(choose(list(paths))[0])


class Choice(unittest.TestCase):
    def test_without_a_commit_all_steps_or_the_named_ones_run_in_the_scripts_order(self) -> None:
        self.assertEqual(choose(None), (ALL, ""))
        self.assertEqual(choose(None, "simulation", "wheel")[0], ["wheel", "simulation"])

    def test_no_change_needs_no_step(self) -> None:
        self.assertEqual(steps_for(), set())

    def test_a_narrow_change_needs_only_its_steps_and_slow(self) -> None:
        for path, steps in [
            ("README.md", ""),
            ("src/kv/service.rs", "models simulation sweeps tables mistakes"),
            ("leasekv-sim/src/verdict/mod.rs", "tables patches excerpts browser wheel mistakes"),
            ("leasekv-sim/src/app/cli.rs", "tables patches excerpts browser wheel platforms"),
            ("leasekv-sim/src/page/mod.rs", "browser"),
            ("leasekv-server/src/main.rs", "simulation memory"),
            ("leasekv-server/src/simulation/limits.rs", "simulation mistakes server-patches"),
            ("tests/patches/mistakes.patch", "mistakes"),
            ("tests/protocol/model/disks.rs", "models mistakes"),
            ("Cargo.lock", "platforms redis-suite updates sanitizers faults"),
            ("Cargo.toml", "platforms"),
            ("leasekv-server/packaging/build-deb", "updates"),
            ("docs/server/kubernetes.md", "kubernetes"),
            ("docs/server/layouts.md", "layouts"),
        ]:
            with self.subTest(path):
                self.assertEqual(steps_for(path), {"slow", *steps.split()})

    def test_the_rules_for_a_path_add_up(self) -> None:
        for path, steps in [
            ("src/consensus/message.rs", "models simulation sweeps tables memory disk updates faults"),
            ("src/storage/disk/writer.rs", "simulation memory disk updates platforms mistakes"),
            ("src/checking/promises/mod.rs", "models simulation mistakes"),
            ("leasekv-server/redis/lua/meter.c", "simulation memory benches sanitizers platforms"),
            ("leasekv-server/redis/src/table.rs", "simulation memory benches redis-suite"),
            ("leasekv-server/src/server/session/client_budget.rs", "benches scale cgroups"),
            ("leasekv-server/src/server/process/tls.rs", "simulation faults"),
            ("leasekv-server/src/tools/members/recovery.rs", "layouts faults updates"),
            ("leasekv-sim/src/drivers/python/leasekv_virtual_time.py", "storms patches excerpts"),
        ]:
            with self.subTest(path):
                self.assertLessEqual(set(steps.split()), steps_for(path))

    def test_several_paths_need_each_step_once(self) -> None:
        paths = ["docs/server/layouts.md", "leasekv-server/Cargo.toml", "Cargo.toml"]
        self.assertEqual(choose(paths)[0], ["layouts", "platforms", "slow"])

    def test_an_unknown_path_is_named_and_needs_all_steps(self) -> None:
        steps, output = choose(["README.md", "new-crate/src/lib.rs"])
        self.assertEqual(steps, ALL)
        self.assertIn("No rule in .ci/long knows 'new-crate/src/lib.rs'", output)

    def test_a_piece_names_the_needed_steps_that_it_leaves_out(self) -> None:
        steps, output = choose(["Cargo.lock"], "platforms", "models")
        self.assertEqual(steps, ["platforms"])
        self.assertRegex(output, "slow +not run, but needed for 'Cargo.lock'")
        self.assertRegex(output, "models +not needed")


class Rules(unittest.TestCase):
    def setUp(self) -> None:
        listed = subprocess.check_output(["git", "ls-files", "-z"], cwd=LONG["ROOT"], text=True)
        self.files = listed.split("\0")[:-1]

    def test_they_name_exactly_the_steps(self) -> None:
        self.assertEqual({step for rule in LONG["RULES"] for step in rule.steps.split()}, set(ALL))

    def test_they_know_every_file(self) -> None:
        self.assertEqual(LONG["needed_steps"](self.files)[1], [])

    def test_each_pattern_matches_a_file(self) -> None:
        patterns = [pattern for rule in LONG["RULES"] for pattern, _ in rule.patterns()]
        self.assertEqual([pattern for pattern in patterns if not matching(self.files, pattern)], [])


class Changes(unittest.TestCase):
    def test_committed_renamed_edited_and_new_files_count(self) -> None:
        with tempfile.TemporaryDirectory() as directory:
            script = """
                git init --quiet
                commit() { git add --all; git -c user.name=a -c user.email=a@b commit --quiet --no-gpg-sign -m a; }
                for name in same old edited removed; do echo $name >$name; done
                echo ignored >.gitignore
                commit
                mv old renamed
                commit
                rm removed
                echo more | tee edited 'new é' ignored
            """
            subprocess.check_output(["sh", "-ec", script], cwd=directory)
            changed = LONG["changed_paths"]("HEAD~", Path(directory))
        self.assertCountEqual(changed, ["old", "renamed", "edited", "removed", "new é"])

    def test_an_unknown_commit_is_an_error(self) -> None:
        ended = subprocess.run([SCRIPT, "--since", "no-such-commit"], capture_output=True, text=True, check=False)
        self.assertEqual((ended.returncode, ended.stdout), (1, ""))
        self.assertIn("no-such-commit", ended.stderr)
