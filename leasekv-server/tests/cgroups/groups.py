"""Memory cgroups near the one of this process, in version 1 or 2."""

from __future__ import annotations

import os
import signal
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from network import CannotRun

KIB, MIB = 1 << 10, 1 << 20


@dataclass(frozen=True)
class Group:
    path: Path
    is_v1: bool

    @staticmethod
    def nearest() -> Group:
        """Returns this process's group, or its parent in v2, where a group with processes cannot limit its children."""
        for line in Path("/proc/self/cgroup").read_text().splitlines():
            _, controllers, path = line.split(":", 2)
            if "memory" in controllers.split(","):
                own = Path(f"/sys/fs/cgroup/memory{path}")
                # A container may have its own group mounted as the root.
                return Group(own if own.exists() else Path("/sys/fs/cgroup/memory"), True)
            if not controllers and Path("/sys/fs/cgroup/cgroup.controllers").exists():
                return Group(Path(f"/sys/fs/cgroup{Path(path).parent}"), False)
        raise CannotRun("this process has no memory cgroup")

    def child(self, name: str, limit: int | None = None) -> Group:
        child = Group(self.path / name, self.is_v1)
        try:
            if not self.is_v1:
                (self.path / "cgroup.subtree_control").write_text("+memory")
            child.path.mkdir()
        except OSError as error:
            raise CannotRun(f"no memory cgroup can be made in {self.path}: {error.strerror}") from None
        if limit:
            child.set_limit(limit)
        return child

    @property
    def is_v2_with_swap(self) -> bool:
        return not self.is_v1 and len(Path("/proc/swaps").read_text().splitlines()) > 1

    def set_limit(self, limit: int) -> None:
        (self.path / ("memory.limit_in_bytes" if self.is_v1 else "memory.max")).write_text(str(limit))

    def forbid_swap(self) -> None:
        no_swap = self.path / ("memory.swappiness" if self.is_v1 else "memory.swap.max")
        if no_swap.exists():
            no_swap.write_text("0")

    def allow_swap(self, size: int) -> None:
        """Only in v2."""
        (self.path / "memory.swap.max").write_text(str(size))

    def inside(self, *command: str) -> list[str]:
        """Returns a command line that runs `command` in this group."""
        return ["sh", "-c", 'echo $$ >"$0" && exec "$@"', str(self.path / "cgroup.procs"), *command]

    def kills(self) -> int:
        """Returns how many of its processes the kernel has killed for lack of memory."""
        words = (self.path / ("memory.oom_control" if self.is_v1 else "memory.events")).read_text().split()
        return int(words[words.index("oom_kill") + 1])

    def remove(self) -> None:
        """Also kills its processes, and removes its children."""
        for path in filter(Path.is_dir, self.path.iterdir()):
            Group(path, self.is_v1).remove()
        for _ in range(600):
            for pid in (self.path / "cgroup.procs").read_text().split():
                with suppress(ProcessLookupError):
                    os.kill(int(pid), signal.SIGKILL)
            # A process stays in its group until it has freed its memory.
            with suppress(OSError):
                return self.path.rmdir()
            time.sleep(0.05)
        self.path.rmdir()
