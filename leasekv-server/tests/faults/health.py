"""Lasting faults after which one member must step aside, and a rolling update in which none may."""

from __future__ import annotations

import random
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from functools import partial
from http.client import HTTPConnection

from history import Violation
from nemesis import Round, ips
from network import HTTP_PORT, PORT, STANDALONE_PORT, between, one_way
from periods import now
from resp import Connection
from servers import Cluster, Server
from visitors import PATIENCE, Visitors, start_haproxy

DEGRADATIONS = ["mtu-in", "mtu-out", "narrow-follower", "lossy-follower"]
DEGRADATIONS += ["blocked-leader", "narrow-leader", "one-large-write"]
# Seconds: until all new clients are served, until the repair, for `member transfer`, and for the old leader after it.
NOTICE_TIME, FAULT_TIME, TRANSFER_TIME, CATCH_UP_TIME = 30, 45, 15, 15
# With values of up to this size, the clients write 200 kB a second.
MAX_BYTES = 40_000


def is_open(server: Server) -> bool:
    try:
        socket.create_connection((server.host.ip, STANDALONE_PORT), PATIENCE).close()
    except ConnectionError:
        return False
    return True


def is_ready(server: Server) -> bool:
    with closing(HTTPConnection(server.host.ip, HTTP_PORT, timeout=PATIENCE)) as connection:
        connection.request("GET", "/ready")
        return connection.getresponse().status == 200


def count_alarms(server: Server) -> int:
    """How often its log says that its link is poor."""
    return server.log.read_text(errors="replace").count("is too poor")


def check_kept(residents: dict[Server, Connection]) -> None:
    for server, connection in residents.items():
        try:
            connection.call("PING")
        except OSError as error:
            raise Violation(f"{server} is healthy, but has not kept its client: {error}") from None


class LongRound(Round):
    # The faults. Each returns the member that may refuse clients.

    def mtu_in(self) -> Server:
        *others, follower = self.lineup()
        self.drop_large(others, [follower])
        return follower

    def mtu_out(self) -> Server:
        *others, follower = self.lineup()
        self.drop_large([follower], others)
        return follower

    def narrow_follower(self) -> Server:
        follower = self.lineup()[-1]
        self.network.narrow(follower.host, 50_000)
        return follower

    def lossy_follower(self) -> Server:
        *others, follower = self.lineup()
        self.network.drop(f"{match} numgen random mod 100 < 30" for match in between([follower.host.ip], ips(others)))
        return follower

    def blocked_leader(self) -> Server:
        leader, *others = self.lineup()
        self.network.drop(f"{match} tcp dport {PORT}" for match in one_way(ips(others), [leader.host.ip]))
        self.cluster.wait_for(f"{leader} to close its port", lambda: not is_open(leader))
        return leader

    def narrow_leader(self) -> Server:
        leader, *others = self.lineup()
        self.network.narrow(leader.host, 140_000 * len(others))
        time.sleep(20)
        asked = now()
        if self.cluster.leader() is leader:
            self.cluster.command("transfer")
            self.say(f"`member transfer` took {now() - asked:.1f} s")
        if now() > asked + TRANSFER_TIME or self.cluster.leader() is leader:
            raise Violation(f"`member transfer` has not replaced {leader} within {TRANSFER_TIME} s")
        self.cluster.wait_for("open ports", lambda: all(map(is_open, others)))
        return leader

    def one_large_write(self) -> Server:
        leader, *others = self.lineup()
        self.drop_large(others, [leader])
        with closing(self.cluster.connect(others[0].host, PATIENCE, standalone=True)) as connection:
            connection.send([["SET", "large", "v" * 3000]])
            time.sleep(1)
        return others[0]

    def drop_large(self, senders: list[Server], receivers: list[Server]) -> None:
        self.network.drop(f"{match} meta length > 1400" for match in one_way(ips(senders), ips(receivers)))

    def settle(self, stack: ExitStack, servers: list[Server]) -> dict[Server, Connection]:
        """Opens a connection that each of the `servers` must keep."""
        connect = partial(self.cluster.connect, timeout=self.cluster.patience, standalone=True)
        return {server: stack.enter_context(closing(connect(server.host))) for server in servers}

    def wait_until_ready(self) -> None:
        self.cluster.wait_for("all members to be ready", lambda: all(map(is_ready, self.cluster.servers)))

    def play_degradation(self, name: str) -> None:
        visitors = Visitors(self.cluster, self.rng, 20 if name == "one-large-write" else MAX_BYTES)
        with closing(visitors), ExitStack() as stack:
            time.sleep(2)
            began = now()
            victim = getattr(self, name.replace("-", "_"))()
            # For a narrow leader, the promise begins with the operator's cure.
            began = now() if name == "narrow-leader" else began
            residents = self.settle(stack, self.others(victim))
            promised_from = self.watch(victim, began, name)
            check_kept(residents)
        last = max(visitors.failures, default=began) - began
        self.say(f"{len(visitors.written)} clients served, {len(visitors.failures)} not, the last after {last:.1f} s")
        visitors.check_reads()
        visitors.check_served(promised_from)

    def watch(self, victim: Server, began: float, name: str) -> float:
        """Returns the time from which all new clients must be served. A port that may flap promises none while open."""
        has_closed, promised_from = False, began + NOTICE_TIME
        may_flap, earlier_alarms = name == "lossy-follower", count_alarms(victim)
        while (lasted := now() - began) < FAULT_TIME:
            if is_open(victim) == has_closed:
                # The former leader's link suffices for a follower, but it may close its port until it has caught up.
                was_behind = name == "narrow-leader" and lasted < CATCH_UP_TIME
                if has_closed and not may_flap and not (was_behind and count_alarms(victim) == earlier_alarms):
                    raise Violation(f"{victim} opens its port again, {lasted:.1f} s after its fault")
                has_closed = not has_closed
                self.say(f"{victim} {'refuses' if has_closed else 'accepts'} clients after {lasted:.1f} s")
            if lasted >= NOTICE_TIME and has_closed and is_ready(victim) and not is_open(victim):
                raise Violation(f"{victim} is ready, but refuses clients")
            if lasted >= NOTICE_TIME and not all(map(is_ready, self.others(victim))):
                raise Violation("a healthy member is not ready")
            time.sleep(0.2)
            if may_flap and not has_closed:
                promised_from = max(promised_from, now() + PATIENCE)
        return promised_from

    def play_update(self, program: str) -> None:
        """Each member gets `program`, follows for a while, and then leads for a while.

        The last one causes the format upgrade, which must not disturb the clients of the others.
        """
        self.cluster.program = program
        for server in reversed(self.lineup()):
            self.say(f"update {server}")
            with ExitStack() as stack:
                residents = self.settle(stack, self.others(server))
                self.cluster.terminate(server)
                self.cluster.start(server)
                self.cluster.wait_for_standalone_ports()
                residents |= self.settle(stack, [server])
                self.check_calm()
                self.cluster.command("transfer", server.id)
                self.check_calm()
                check_kept(residents)
        info = self.cluster.info(self.cluster.wait_until_healthy())
        if info.get("log_version") != info.get("latest_log_version"):
            raise Violation("all members run the new program, but the format was not upgraded")

    def check_calm(self) -> None:
        self.wait_until_ready()
        leader, began = self.cluster.wait_until_healthy(), now()
        term = self.cluster.info(leader).get("term")
        with closing(Visitors(self.cluster, self.rng, MAX_BYTES)) as visitors:
            while now() < began + NOTICE_TIME / 2:
                if not all(map(is_ready, self.cluster.servers)):
                    raise Violation("a member is not ready, without a fault")
                time.sleep(0.2)
        visitors.check_served(began)
        if self.cluster.info(leader).get("term") != term:
            raise Violation("there was an election without a fault")


def play_long_rounds(
    cluster: Cluster, seed: int, update: str | None, degradations: list[str], say: Callable[[str], None]
) -> Iterator[str]:
    """Updates the members to the program `update`, if there is one, and then plays the faults. Yields violations."""
    play = LongRound(cluster, random.Random(seed), say)
    rounds = {"update": partial(play.play_update, update)} if update else {}
    rounds |= {name: partial(play.play_degradation, name) for name in degradations}
    try:
        start_haproxy(cluster, checks_with_ping=update is not None)
        for name, play_round in rounds.items():
            say(f"-- {name}")
            try:
                play_round()
            except (Violation, OSError) as violation:
                say(f"failed: {violation}")
                yield f"{name}: {violation}"
            play.heal()
            play.wait_until_ready()
        cluster.command("verify")
    except Violation as violation:
        yield str(violation)
