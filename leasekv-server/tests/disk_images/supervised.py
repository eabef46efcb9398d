"""A cluster whose members each have a disk of their own, and are restarted when the disk makes them exit."""

from __future__ import annotations

import os
import socket
import subprocess
import time
from contextlib import closing, suppress
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

from disk import SERVER_USER, Disk
from history import Violation
from network import HTTP_PORT, Network
from resp import Error
from servers import TIED, Cluster, Server

# The exit statuses of a full disk: while the server runs, and at its start.
FULL_DISK_STATUSES = (1, 75)
RESTART_SECONDS = 1
PATIENCE_SECONDS = 45
UNPRIVILEGED = ["setpriv", f"--reuid={SERVER_USER}", f"--regid={SERVER_USER}", "--clear-groups"]


class Supervised(Cluster):
    """The supervisor works only while the main thread waits in a method of this class."""

    def __init__(self, program: Path, directory: Path, disks: list[Disk], options: list[str]) -> None:
        super().__init__(program, Network(len(disks)), directory, tls=False, patience=PATIENCE_SECONDS)
        self.disks, self.options, self.has_standalone_ports = disks, options, True
        self.restarts: dict[Server, float] = {}
        self.exits = 0
        for number, disk in enumerate(disks, 1):
            (directory / f"{number:04x}").symlink_to(disk.data)
        # Only under systemd does a failed start's status tell whether the cause may pass.
        self.socket_path = program.parent / f"notify-{os.getpid()}-{directory.name}"
        self.environment["NOTIFY_SOCKET"] = str(self.socket_path)
        self.notifications = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.notifications.bind(str(self.socket_path))
        self.socket_path.chmod(0o666)

    def close(self) -> None:
        super().close()
        self.notifications.close()
        self.socket_path.unlink()

    def disk(self, server: Server) -> Disk:
        return self.disks[self.servers.index(server)]

    def followers(self) -> list[Server]:
        leader = self.wait_for("a leader", self.leader)
        return [server for server in self.servers if server is not leader]

    def start(self, server: Server) -> None:
        self.restarts.pop(server, None)
        command = server.host.inside(*UNPRIVILEGED, *TIED, self.program, *server.options, *self.options)
        with server.log.open("ab") as log:
            server.process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=self.environment, start_new_session=True
            )

    def stop(self, *servers: Server) -> None:
        """Kills members, and keeps them down."""
        for server in servers:
            server.kill()
            self.restarts.pop(server, None)

    def crash(self, server: Server) -> None:
        server.kill()
        self.restarts[server] = time.monotonic() + RESTART_SECONDS

    def check_alive(self) -> None:
        with suppress(BlockingIOError):
            self.notifications.recv(1, socket.MSG_DONTWAIT)
        for server in self.servers:
            status = server.process.poll() if server.process else None
            if status in FULL_DISK_STATUSES:
                self.exits += 1
                self.crash(server)
            elif status is not None:
                server.check_alive()
            elif server in self.restarts and time.monotonic() >= self.restarts[server]:
                self.start(server)

    def sleep(self, seconds: float) -> None:
        end = time.monotonic() + seconds
        while (left := end - time.monotonic()) > 0:
            self.check_alive()
            time.sleep(min(left, 0.05))

    def begin_command(self, *words: str) -> subprocess.Popen[str]:
        """Also waits for the command, which may itself wait for a member that must be restarted."""
        command, deadline = super().begin_command(*words), time.monotonic() + self.patience
        while command.poll() is None and time.monotonic() < deadline:
            self.sleep(0.05)
        return command

    def is_ready(self, server: Server) -> bool:
        url = f"http://{server.host.ip}:{HTTP_PORT}/ready"
        with suppress(OSError), build_opener(ProxyHandler({})).open(url, timeout=2):
            return True
        return False

    def wait_until_ready(self) -> None:
        self.wait_for("all members to be ready", lambda: all(map(self.is_ready, self.servers)))

    def call(self, *request: object) -> object:
        """Returns the leader's reply, which may be `MISCONF`. The request may run several times."""

        def attempt() -> list[object] | None:
            if not (leader := self.leader()):
                return None
            with closing(self.connect(leader.host, 5)) as connection:
                reply = connection.call(*request)
            return None if isinstance(reply, Error) and reply.code != "MISCONF" else [reply]

        return self.wait_for(f"a reply to {request[0]}", attempt)[0]

    def number(self, section: str, name: str) -> int:
        """Returns a field of the leader's `INFO`."""
        return int(str(self.call("INFO", section)).split(f"\n{name}:")[1].split()[0])

    def is_low(self, server: Server) -> bool:
        return self.info(server, "persistence").get("disk_short") == "1"

    def tool(self, *words: str) -> bytes:
        """Returns the output of the program, which must succeed."""
        done = subprocess.run([self.program, *words], capture_output=True, env=self.environment, check=False)
        if done.returncode != 0:
            raise Violation(f"`{' '.join(words)}` has ended with status {done.returncode}: {done.stderr.decode()}")
        return done.stdout

    def status(self) -> str:
        command = [self.program, "status", "--at", self.addresses(), "--timeout", "1"]
        return subprocess.run(command, capture_output=True, text=True, env=self.environment, check=False).stdout

    def describe(self, server: Server) -> str:
        info = self.info(server, "persistence")
        space = "".join(f", {name} {value}" for name, value in info.items() if name.startswith("disk_"))
        return f"{super().describe(server)}{space}\n    {self.disk(server)}"
