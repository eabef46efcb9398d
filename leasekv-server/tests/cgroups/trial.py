"""One run of a scenario: its cluster and clients, and the checks with which every run ends."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path

from confined import Confined, advised_max_memory
from crowd import Crowd
from groups import MIB, Group
from writer import SteadyWriter

# From this limit on, the manual promises that no member is killed.
LIMIT = 512 * MIB


@dataclass
class Trial:
    program: Path
    seed: int
    directory: Path
    # The parent of the members' groups.
    group: Group
    cleanup: ExitStack
    is_verbose: bool
    cluster: Confined = field(init=False)
    crowd: Crowd = field(init=False)
    writer: SteadyWriter = field(init=False)
    notes: list[str] = field(default_factory=list)
    began: float = field(default_factory=time.monotonic)

    def note(self, text: str) -> None:
        """Records what happens next. A failure shows the last notes."""
        self.notes.append(f"{time.strftime('%T', time.gmtime())} {time.monotonic() - self.began:5.1f} s  {text}")
        with (self.directory / "steps.txt").open("a") as file:
            print(self.notes[-1], file=file)
        if self.is_verbose:
            print(self.notes[-1], flush=True)

    def start(
        self,
        limits: Sequence[int | None] = (LIMIT,) * 3,
        *,
        is_advised: bool = False,
        has_tls: bool = False,
        options: Sequence[str] = (),
    ) -> tuple[Confined, Crowd]:
        groups = [self.group.child(f"member-{number}", limit) for number, limit in enumerate(limits, 1)]
        # Swap would hide that a member exceeds its limit.
        for group in groups:
            group.forbid_swap()
        advised = ["--max-memory", str(advised_max_memory(limits[0] or LIMIT))] if is_advised else []
        self.cluster = Confined(self.program, self.directory / "members", groups, [*advised, *options], has_tls)
        self.cleanup.callback(self.cluster.close)
        self.cluster.found(len(groups))
        self.crowd, self.writer = Crowd(self.cluster), SteadyWriter(self.cluster)
        self.cleanup.callback(self.writer.stop)
        return self.cluster, self.crowd

    def settle(self) -> None:
        """Ends all loads and faults. All members must then serve."""
        self.crowd.remove(self.crowd.clients)
        for command in self.cluster.commands:
            command.kill()
        self.cluster.network.heal()
        self.cluster.revive()
        self.cluster.await_service()

    def check(self) -> None:
        """Checks that service returns, and that all members have the acknowledged writes."""
        self.note("all members must serve, and have the acknowledged writes")
        self.settle()
        self.writer.check()
        self.cluster.check_alive()
