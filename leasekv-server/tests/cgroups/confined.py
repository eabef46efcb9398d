"""Three members, each in a cgroup, with a supervisor that restarts them as systemd does."""

from __future__ import annotations

import signal
import subprocess
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from threading import Event, RLock, Thread

from groups import KIB, MIB, Group
from history import Violation
from network import Network
from resp import Error
from servers import TIED, Cluster, Server

# As in leasekv.service.
RESTART_SECONDS, NO_RESTART_STATUS = 2, 2
PATIENCE_SECONDS = 120


@dataclass(frozen=True)
class Exit:
    server: Server
    status: int
    last_lines: str

    def __str__(self) -> str:
        return f"{self.server} has exited with status {self.status}:\n{self.last_lines}"


def advised_max_memory(limit: int) -> int:
    """The manual advises a limit of 3.5 times `--max-memory`, plus 100 MiB."""
    return int((limit - 100 * MIB) / 3.5)


class Confined(Cluster):
    """A thread supervises the members. `check_alive` raises what it has found."""

    def __init__(self, program: Path, directory: Path, groups: Sequence[Group], options: list[str], tls: bool) -> None:
        super().__init__(program, Network(len(groups)), directory, tls=tls, patience=PATIENCE_SECONDS)
        self.groups, self.common_options, self.has_standalone_ports = groups, options, True
        # The most memory of each member that the kernel could not reclaim, without its sockets.
        self.peaks: Counter[Server] = Counter()
        self.exits: list[Exit] = []
        # The members that may exit by themselves.
        self.may_exit: list[Server] = []
        self.deaths: list[str] = []
        self.restarts: dict[Server, float] = {}
        self.lock, self.is_closed = RLock(), Event()
        self.supervisor = Thread(target=self.supervise)
        self.supervisor.start()

    def close(self) -> None:
        self.is_closed.set()
        self.supervisor.join()
        super().close()

    def group(self, server: Server) -> Group:
        return self.groups[self.servers.index(server)]

    def start(self, server: Server) -> None:
        command = self.group(server).inside(*server.host.inside(*TIED, self.program, *server.options))
        with self.lock, server.log.open("ab") as log:
            self.restarts.pop(server, None)
            server.process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=self.environment, start_new_session=True
            )

    def stop(self, server: Server) -> None:
        """Kills a member, and keeps it down."""
        with self.lock:
            self.inspect(server)
            self.restarts.pop(server, None)
            server.kill()

    def supervise(self) -> None:
        while not self.is_closed.wait(0.05):
            with self.lock:
                for server in self.servers:
                    self.inspect(server)
                    if server in self.restarts and time.monotonic() >= self.restarts[server]:
                        self.start(server)

    def inspect(self, server: Server) -> None:
        if not (process := server.process):
            return
        if (status := process.poll()) is None:
            with suppress(OSError, KeyError):
                lines = [line.split() for line in Path(f"/proc/{process.pid}/status").read_text().splitlines()]
                sizes = {line[0]: int(line[1]) * KIB for line in lines if line[-1] == "kB"}
                self.peaks[server] = max(self.peaks[server], sizes["VmHWM:"] - sizes["RssFile:"] + sizes["VmPTE:"])
            return
        server.process, server.is_paused = None, False
        last_lines = "\n".join(f"    {line}" for line in server.log.read_text(errors="replace").splitlines()[-3:])
        if status == -signal.SIGKILL and self.group(server).kills():
            self.deaths.append(f"the kernel has killed {server}:\n{last_lines}")
        elif status != 0:
            self.exits.append(Exit(server, status, last_lines))
            if status < 0 or server not in self.may_exit:
                self.deaths.append(str(self.exits[-1]))
        if status not in (0, NO_RESTART_STATUS):
            self.restarts[server] = time.monotonic() + RESTART_SECONDS

    def check_alive(self) -> None:
        if self.deaths:
            raise Violation(self.deaths[0])

    def sleep(self, seconds: float) -> None:
        end = time.monotonic() + seconds
        while (left := end - time.monotonic()) > 0:
            time.sleep(min(left, 0.05))
            self.check_alive()

    def await_leader(self) -> Server:
        return self.wait_for("a leader", self.leader)

    def followers(self) -> list[Server]:
        leader = self.await_leader()
        return [server for server in self.servers if server is not leader]

    def call(self, *request: object) -> object:
        """Returns the leader's reply, which may be `OOM`. The request may run several times."""

        def attempt() -> list[object] | None:
            if not (leader := self.leader()):
                return None
            with closing(self.connect(leader.host, 30)) as connection:
                reply = connection.call(*request)
            return None if isinstance(reply, Error) and reply.code not in ("OOM", "ERR") else [reply]

        return self.wait_for(f"a reply to {request[0]}", attempt)[0]

    def memory(self, name: str = "used_memory") -> int:
        """Returns a field of the leader's `INFO memory`."""
        return int(str(self.call("INFO", "memory")).split(f"\n{name}:")[1].split()[0])

    def revive(self) -> None:
        with self.lock:
            super().revive()

    def grow_log(self, mebibytes: int) -> None:
        """This works in a full store too."""
        for _ in range(mebibytes):
            self.call("PUBLISH", "nobody", "p" * MIB)

    def wait_for_write(self) -> Server:
        """Deletes a key, because a full store refuses `SET`."""
        self.wait_for("a deletion", lambda: self.call("DEL", "probe") in (0, 1))
        return self.await_leader()

    def wait_for_standalone_ports(self) -> None:
        def serves(server: Server) -> bool:
            with closing(self.connect(server.host, 30, standalone=True)) as connection:
                return connection.call("DEL", "probe") in (0, 1)

        for server in self.servers:
            self.wait_for(f"a deletion at the standalone port of {server}", partial(serves, server))

    def await_service(self) -> None:
        self.wait_until_healthy()
        self.wait_for_standalone_ports()

    def status(self) -> str:
        command = [self.program, "status", "--at", self.addresses(), "--timeout", "1"]
        done = subprocess.run(command, capture_output=True, text=True, env=self.environment, check=False)
        return done.stdout + done.stderr

    def begin_backup(self, *, is_stalled: bool) -> subprocess.Popen[str]:
        """A stalled backup writes into a pipe that nobody reads."""
        output = subprocess.PIPE if is_stalled else subprocess.DEVNULL
        command = [*TIED, self.program, "--dump", "--at", self.addresses()]
        backup = subprocess.Popen(command, stdout=output, stderr=subprocess.PIPE, text=True, env=self.environment)
        self.commands.append(backup)
        return backup
