"""Clients that arrive at fixed times behind the manual's HAProxy, however slow the cluster is."""

from __future__ import annotations

import random
import shutil
import subprocess
import threading
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path

from history import Violation
from network import CLIENTS, STANDALONE_PORT, CannotRun
from periods import now
from resp import Connection
from servers import TIED, Cluster, Server

MANUAL = Path(__file__).resolve().parents[3] / "docs/server/production.md"
# Seconds: between two writers, that a client waits for a reply, and that a `READONLY` reply may be old.
INTERVAL, PATIENCE, MAX_AGE = 0.1, 5, 5


def start_haproxy(cluster: Cluster, *, checks_with_ping: bool) -> None:
    """It ends with the cluster. The manual's checks with `PING` are for members of the earlier release."""
    if not shutil.which("haproxy"):
        raise CannotRun("install haproxy")
    usual, ping = (rest.split("```")[0] for rest in MANUAL.read_text().split("```haproxy\n")[1:])
    config = usual.split("    server ")[0].replace("127.0.0.1", CLIENTS)
    if checks_with_ping:
        config = config.split("    option tcp-check")[0] + ping
    tls = f"check-ssl ca-file {cluster.directory}/ca.pem" if cluster.tls and checks_with_ping else ""
    config += "".join(
        f"    server {server.id} {server.host.ip}:{STANDALONE_PORT} {tls}\n" for server in cluster.servers
    )
    file = cluster.directory / "haproxy.cfg"
    file.write_text(config)
    with (cluster.directory / "haproxy.log").open("w") as log:
        command = [*TIED, "haproxy", "-db", "-n", "1000", "-f", str(file)]
        cluster.commands.append(subprocess.Popen(command, stdout=log, stderr=log, text=True))
    cluster.wait_for("HAProxy", lambda: Connection(CLIENTS, cluster.tls, PATIENCE, standalone=True)).close()


class Visitors:
    """Each writes a value of up to `max_bytes`. Others read with `READONLY` at any member."""

    def __init__(self, cluster: Cluster, rng: random.Random, max_bytes: int) -> None:
        self.cluster, self.rng, self.max_bytes = cluster, rng, max_bytes
        # When the writers arrived that were not served.
        self.failures: list[float] = []
        # The values of a counter, with the time of the acknowledgement or of the question.
        self.written: list[tuple[float, int]] = []
        self.reads: list[tuple[float, int, Server]] = []
        self.is_over = threading.Event()
        self.pool = ThreadPoolExecutor(200)
        self.arrivals = self.pool.submit(self.arrive)

    def close(self) -> None:
        """Waits for those that have arrived."""
        self.is_over.set()
        for visit in self.arrivals.result():
            visit.result()
        self.pool.shutdown()

    def arrive(self) -> list[Future[None]]:
        visits = []
        while not self.is_over.wait(INTERVAL - now() % INTERVAL):
            visits.append(self.pool.submit(self.write, self.rng.randint(1, self.max_bytes)))
            visits.append(self.pool.submit(self.read, self.rng.choice(self.cluster.servers)))
        return visits

    def write(self, size: int) -> None:
        arrival, count = now(), None
        with suppress(OSError), closing(Connection(CLIENTS, self.cluster.tls, PATIENCE, standalone=True)) as connection:
            count = connection.pipeline([["SET", "value", "v" * size], ["INCR", "count"]])[1]
        if isinstance(count, int):
            self.written.append((now(), count))
        else:
            self.failures.append(arrival)

    def read(self, server: Server) -> None:
        with suppress(OSError), closing(self.cluster.connect(server.host, PATIENCE)) as connection:
            asked, count = now(), connection.pipeline([["READONLY"], ["GET", "count"]])[1]
            if isinstance(count, str):
                self.reads.append((asked, int(count), server))

    def check_reads(self) -> None:
        for asked, count, server in self.reads:
            age = max((asked - at for at, written in self.written if written > count), default=0)
            if age > MAX_AGE:
                raise Violation(f"at {asked:.1f} s, READONLY at {server} misses a write of {age:.1f} s before")

    def check_served(self, since: float) -> None:
        if late := [arrival for arrival in self.failures if arrival >= since]:
            raise Violation(f"{len(late)} clients that arrived after {since:.1f} s were not served")
