"""The processes of a cluster, each on its own host of a private network."""

from __future__ import annotations

import os
import re
import shutil
import signal
import ssl
import subprocess
import time
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass, field
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import TypeVar

from history import Violation
from network import CLIENTS, HTTP_PORT, STANDALONE_PORT, Host, Network, run
from periods import Periods, now
from resp import PASSWORD, Connection
from standalone_checks import Life

T = TypeVar("T")
# Ends a child even if this process is killed. It works only for children of the main thread.
TIED = ["setpriv", "--pdeathsig", "KILL"]


@dataclass(eq=False)
class Server:
    id: str
    host: Host
    options: list[str]
    log: Path
    # `None` while the test keeps the server down.
    process: subprocess.Popen[bytes] | None = None
    is_paused: bool = False
    life: Life = field(default_factory=Life)

    def __str__(self) -> str:
        return f"member {self.id} (host {self.host.number})"

    @property
    def is_running(self) -> bool:
        return self.process is not None and not self.is_paused

    @property
    def is_leaving(self) -> bool:
        """Whether its removal was requested, so that it may end by itself."""
        return self.life.leaving.is_open

    def pause(self) -> None:
        if self.process:
            self.process.send_signal(signal.SIGSTOP)
            self.is_paused = True
            self.life.frozen.begin()

    def resume(self) -> None:
        self.life.frozen.end()
        if self.process:
            self.process.send_signal(signal.SIGCONT)
        self.is_paused = False

    def kill(self) -> None:
        self.life.down.begin()
        self.life.frozen.end()
        if self.process:
            self.process.kill()
            self.process.wait()
        self.process, self.is_paused = None, False

    def read_snapshots(self) -> Periods:
        """Returns a few seconds around each snapshot that the log says it has installed."""
        stamps = re.findall(
            r"^\[?(\S+)Z .*a snapshot through .* has replaced the log",
            self.log.read_text(errors="replace"),
            re.MULTILINE,
        )
        times = [datetime.fromisoformat(f"{stamp}+00:00").timestamp() - time.time() + now() for stamp in stamps]
        return Periods([(each - 1, each + 4) for each in times])

    def check_alive(self) -> None:
        status = self.process.poll() if self.process else None
        if status is not None and not (self.is_leaving and status == 0):
            last_lines = "\n".join(self.log.read_text(errors="replace").splitlines()[-4:])
            raise Violation(f"{self} has ended with status {status}:\n{last_lines}")


def make_certificates(directory: Path, hosts: list[Host]) -> None:
    """Writes ca.pem, and server.pem and server.key for all hosts and a balancer."""

    def make(name: str, *options: str) -> None:
        request = f"req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30 -subj /CN={name}"
        files = ["-keyout", f"{directory}/{name}.key", "-out", f"{directory}/{name}.pem"]
        run("openssl", *request.split(), *files, *options)

    make("ca", "-addext", "keyUsage=keyCertSign")
    names = f"subjectAltName=IP:{CLIENTS}," + ",".join(f"IP:{host.ip}" for host in hosts)
    issuer = ["-CA", f"{directory}/ca.pem", "-CAkey", f"{directory}/ca.key"]
    make("server", *issuer, "-addext", names, "-addext", "basicConstraints=CA:FALSE")


class Cluster:
    """`patience` is the number of seconds after which waiting for the servers counts as a violation."""

    def __init__(self, program: Path, network: Network, directory: Path, *, tls: bool, patience: float) -> None:
        self.program, self.network, self.directory, self.patience = str(program), network, directory, patience
        self.servers: list[Server] = []
        self.commands: list[subprocess.Popen[str]] = []
        self.free_hosts = list(network.hosts)
        self.last_id = 0
        self.environment = os.environ | {"LEASEKV_PASSWORD": PASSWORD}
        self.usage = run(self.program, "member", "--help")
        # Whether the members get a standalone port. It is set before they are created.
        self.has_standalone_ports = False
        self.tls: ssl.SSLContext | None = None
        self.tls_options: list[str] = []
        # Further options of every server.
        self.common_options: list[str] = []
        directory.mkdir()
        if tls:
            make_certificates(directory, network.hosts)
            self.tls = ssl.create_default_context(cafile=directory / "ca.pem")
            for option, file in (("ca", "ca.pem"), ("cert", "server.pem"), ("key", "server.key")):
                self.tls_options += [f"--tls-{option}", str(directory / file)]

    def close(self) -> None:
        for server in self.servers:
            server.kill()
        for command in self.commands:
            command.kill()
            command.wait()

    def found(self, members: int) -> None:
        addresses = ",".join(host.address for host in self.free_hosts[:members])
        for _ in range(members):
            self.create(["--members", addresses] if members > 1 else [])
        self.wait_until_healthy()
        self.wait_for_standalone_ports()

    def join(self) -> Server:
        """Starts a learner."""
        return self.create(["--join", self.addresses()])

    def create(self, options: list[str]) -> Server:
        self.last_id += 1
        name, host = f"{self.last_id:04x}", self.free_hosts.pop(0)
        # A founder's ID is its position in the sorted list, which is also the order of the hosts.
        identity = [] if "--members" in options else ["--id", name]
        options = [*options, *identity, "--listen", host.address, "--data", str(self.directory / name)]
        options += ["--listen-standalone", f"{host.ip}:{STANDALONE_PORT}"] if self.has_standalone_ports else []
        options += ["--http", f"{host.ip}:{HTTP_PORT}", *self.common_options]
        server = Server(name, host, options + self.tls_options, self.directory / f"{name}.log")
        self.servers.append(server)
        self.start(server)
        return server

    def discard(self, server: Server) -> None:
        """Ends a server for good. A later one gets its address."""
        server.kill()
        self.servers.remove(server)
        self.free_hosts.append(server.host)
        shutil.rmtree(self.directory / server.id)

    def start(self, server: Server) -> None:
        command = server.host.inside(*TIED, self.program, *server.options)
        server.life.down.end()
        with server.log.open("ab") as log:
            server.process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=self.environment, start_new_session=True
            )

    def terminate(self, server: Server) -> None:
        if process := server.process:
            server.resume()
            # A process that has just begun has no signal handler yet.
            expected = [0] if self.info(server) else [0, -signal.SIGTERM]
            server.process = None
            server.life.down.begin()
            process.terminate()
            try:
                status = process.wait(self.patience)
            except subprocess.TimeoutExpired:
                raise Violation(f"{server} still runs {self.patience:g} s after SIGTERM") from None
            finally:
                process.kill()
            if status not in expected:
                raise Violation(f"{server} has ended with status {status} after SIGTERM")

    def revive(self) -> None:
        for server in self.servers:
            server.resume()
            if not server.process:
                self.start(server)

    def addresses(self) -> str:
        return ",".join(server.host.address for server in self.servers)

    def connect(self, host: Host, timeout: float, *, standalone: bool = False) -> Connection:
        return Connection(host.ip, self.tls, timeout, standalone=standalone)

    def info(self, server: Server, section: str = "replication") -> dict[str, str]:
        """Returns nothing if the server does not answer."""
        if server.is_running:
            with suppress(OSError), closing(self.connect(server.host, 1)) as connection:
                lines = str(connection.call("INFO", section)).splitlines()
                return dict(line.split(":", 1) for line in lines if ":" in line)
        return {}

    def describe(self, server: Server) -> str:
        info, fields = self.info(server), ["raft_role", "term", "leader", "last_index", "applied_index"]
        return ", ".join(f"{name} {info.get(name)}" for name in fields) if info else "no reply"

    def leader(self) -> Server | None:
        """Returns the server that claims to lead the highest term."""
        infos = [(self.info(server), server) for server in self.servers]
        terms = {server: int(info["term"]) for info, server in infos if info.get("raft_role") == "leader"}
        return max(terms, key=lambda server: terms[server], default=None)

    def wait_for(self, what: str, attempt: Callable[[], T | None]) -> T:
        deadline = time.monotonic() + self.patience
        while time.monotonic() < deadline:
            self.check_alive()
            with suppress(OSError):
                if result := attempt():
                    return result
            time.sleep(0.1)
        states = "".join(f"\n  {server}: {self.describe(server)}" for server in self.servers)
        raise Violation(f"waited {self.patience:g} s in vain for {what}{states}")

    def wait_for_write(self) -> Server:
        """Returns the server that has acknowledged a write."""

        def write() -> Server | None:
            if leader := self.leader():
                with closing(self.connect(leader.host, 3)) as connection:
                    return leader if connection.call("SET", "probe", 1) == "OK" else None
            return None

        return self.wait_for("a write", write)

    def wait_until_healthy(self) -> Server:
        """Waits until a write is acknowledged, and all members that stay have applied it. Returns the leader."""
        leader = self.wait_for_write()
        index = int(self.wait_for(f"a reply of {leader}", lambda: self.info(leader))["commit_index"])
        for server in self.servers:
            if not server.is_leaving:
                self.wait_until_applied(server, index)
        return leader

    def wait_until_applied(self, server: Server, index: int) -> None:
        self.wait_for(f"{server} to catch up", lambda: int(self.info(server).get("applied_index", -1)) >= index)

    def wait_for_standalone_ports(self) -> None:
        """Waits until each member that stays has acknowledged a write there."""

        def write(server: Server) -> bool:
            with closing(self.connect(server.host, 3, standalone=True)) as connection:
                if (reply := connection.call("SET", "probe", 1)) != "OK":
                    raise Violation(f"the standalone port of {server} has replied {reply}")
            return True

        for server in self.servers:
            if self.has_standalone_ports and not server.is_leaving:
                self.wait_for(f"a write at the standalone port of {server}", partial(write, server))

    def offers_standalone_port(self) -> bool:
        return "--listen-standalone" in run(self.program, "--help")

    def offers(self, command: str) -> bool:
        """Whether the program has `member COMMAND`. Earlier releases lack some."""
        return f"\n  {command} " in self.usage

    def begin_command(self, *words: str) -> subprocess.Popen[str]:
        options = ["--at", self.addresses(), "--timeout", f"{self.patience:.0f}", *self.tls_options]
        command = subprocess.Popen(
            [*TIED, self.program, "member", *words, *options],
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            env=self.environment,
        )
        self.commands = [*(each for each in self.commands if each.poll() is None), command]
        return command

    def command(self, *words: str) -> None:
        """Runs `member WORDS`, which must succeed."""
        command = self.begin_command(*words)
        try:
            output = command.communicate(timeout=2 * self.patience)[0]
        except subprocess.TimeoutExpired:
            raise Violation(f"`member {' '.join(words)}` ignores its --timeout") from None
        if command.returncode != 0:
            raise Violation(f"`member {' '.join(words)}` has ended with status {command.returncode}:\n{output}")

    def check_alive(self) -> None:
        for server in self.servers:
            server.check_alive()

    def panics(self) -> list[str]:
        logs = {log.name: log.read_text(errors="replace") for log in sorted(self.directory.glob("*.log"))}
        return [f"{name}: {text[text.index('panicked') :][:300]}" for name, text in logs.items() if "panicked" in text]
