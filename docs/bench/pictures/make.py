#!/usr/bin/env python3
"""Makes the pictures of the report in this folder again. Needs `chromium`.

Usage: make.py [BENCH]. BENCH is a `leasekv-sim` that is already built; by default, `./run` builds one.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
PARTITIONS = "advanced-4 --seed 7"
SHOW_KILL = "[...document.querySelectorAll('.event')].find((it) => it.textContent.includes('Kills')).click()"
# For each picture: the run, and the JavaScript that does on its page what a reader would do.
PICTURES = {
    "clean": ("simple-1 --seed 1", ""),
    "partition": (PARTITIONS, ""),
    "kill": (PARTITIONS, SHOW_KILL),
    # Only the diagram of that picture, for the README.
    "election": (
        PARTITIONS,
        f"""{SHOW_KILL};
        setTimeout(() => Object.assign(document.body.style, {{
            clipPath: 'inset(318px 350px calc(100% - 801px) 0)',
            transform: 'scale(1.38) translate(-5px, -270px)',
            transformOrigin: '0 0',
        }}), 500)""",
    ),
    "request": (
        PARTITIONS,
        "document.querySelector('#search').value = '#190'; document.querySelector('#follow').click()",
    ),
    "violation": ("extra/beyond-bound --seed 0", ""),
    "sweep": ("crash-3 --seeds 12", "document.querySelector('figure summary').click()"),
    "source": (
        "-r REPLICA crash-3 --seed 1",
        """const { kinds } = leasekv.data, { order, messages } = leasekv.model;
        leasekv.showMessage(order.filter((n) => kinds[messages.kind[n]] === 'ok')[20], true);
        const code = document.querySelector('#code');
        document.body.style.marginTop = `${innerHeight - code.getBoundingClientRect().bottom - 10}px`""",
    ),
}
# REPLICA is this program with a mistake: a candidate needs all votes.
PROGRAM = ROOT / "leasekv-sim/tests/patches/with_class.py"
MISTAKE = ("len(self.votes) >= self.majority", "len(self.votes) > len(self.peers)")


def draw(bench: str, run: str, page: Path) -> None:
    """Writes the report of a run, which may have failed."""
    replica = page.with_name("3700kvstore")
    replica.write_text(PROGRAM.read_text().replace(*MISTAKE))
    replica.chmod(0o755)
    arguments = [replica if word == "REPLICA" else word for word in run.split()]
    built_in = [] if replica in arguments else ["-r", "leasekv"]
    command: list[str | Path] = [bench, *built_in, *arguments, "--virtual", "--report", page]
    environment = {**os.environ, "LEASEKV_COMMAND": "./run"}
    environment.pop("LEASEKV_OPTIONS", None)
    environment.pop("RUST_LOG", None)
    status = subprocess.run(command, cwd=ROOT, env=environment, stdout=subprocess.DEVNULL, check=False).returncode
    if status not in (0, 1):
        sys.exit(f"make.py: the bench ended with status {status} for {run}")


def photograph(page: Path, action: str, picture: Path) -> None:
    with page.open("a", encoding="utf-8") as file:
        file.write(f"<script>addEventListener('load', () => setTimeout(() => {{ {action} }}, 500))</script>")
    options = [
        "--headless",
        "--no-sandbox",
        "--disable-gpu",
        "--disable-background-networking",
        "--disable-component-update",
        "--hide-scrollbars",
        "--window-size=1280,800",
        "--virtual-time-budget=3000",
        f"--user-data-dir={page.parent / 'profile'}",
        f"--screenshot={picture}",
    ]
    subprocess.run(["chromium", *options, page.as_uri()], capture_output=True, check=True, timeout=120)


def main() -> None:
    bench = os.path.abspath(sys.argv[1]) if len(sys.argv) > 1 else "./run"
    with tempfile.TemporaryDirectory() as directory:
        for name, (run, action) in PICTURES.items():
            page, picture = Path(directory, f"{name}.html"), HERE / f"report-{name}.png"
            draw(bench, run, page)
            photograph(page, action, picture)
            print(picture.relative_to(ROOT))


if __name__ == "__main__":
    main()
