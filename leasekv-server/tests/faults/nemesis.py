"""The faults. A round makes one or more of them, heals all, and waits until the cluster works again."""

from __future__ import annotations

import random
import time
from collections.abc import Callable, Iterator
from contextlib import closing

from network import CLIENTS, between, one_way
from servers import Cluster, Server

FEWEST_VOTERS, MOST_VOTERS = 3, 5


def ips(servers: list[Server]) -> list[str]:
    return [server.host.ip for server in servers]


def names(servers: list[Server]) -> str:
    return " ".join(server.id for server in servers)


class Round:
    def __init__(self, cluster: Cluster, rng: random.Random, say: Callable[[str], None]) -> None:
        self.cluster, self.network, self.rng, self.say = cluster, cluster.network, rng, say

    def lineup(self) -> list[Server]:
        """Returns the leader, if there is one, and then the others in a random order."""
        leader = self.cluster.leader()
        servers = self.rng.sample(self.cluster.servers, len(self.cluster.servers))
        return sorted(servers, key=lambda server: server is not leader)

    def victim(self) -> Server:
        """Returns the leader in two of three cases."""
        return self.lineup()[self.rng.choice([0, 0, 1])]

    def others(self, *servers: Server) -> list[Server]:
        return [server for server in self.cluster.servers if server not in servers]

    def hold(self) -> None:
        """Waits for less than an election takes, or for longer, or until the servers' other timeouts have passed."""
        shortest, longest = self.rng.choices([(0.05, 0.7), (1, 3), (4, 7), (11, 20)], [6, 20, 4, 1])[0]
        time.sleep(self.rng.uniform(shortest, longest))
        self.cluster.check_alive()

    def cut(self, some: list[Server], others: list[Server], *, replace: bool = False) -> None:
        self.say(f"cut {names(some)} from {names(others)}")
        self.network.drop(between(ips(some), ips(others)), replace=replace)

    def heal(self) -> None:
        self.say("heal")
        self.network.heal()
        self.cluster.revive()
        self.cluster.wait_until_healthy()
        self.cluster.wait_for_standalone_ports()
        self.network.faults.end()
        for server in self.cluster.servers:
            server.life.unreachable.end()

    # Faults that last until the healing, and can be combined.

    def isolate_leader(self) -> None:
        """Clients still reach it."""
        leader, *others = self.lineup()
        self.cut([leader], others)

    def isolate_follower(self) -> None:
        *others, follower = self.lineup()
        self.cut([follower], others)

    def unplug(self) -> None:
        victim = self.victim()
        self.say(f"cut {victim.id} from members and clients")
        victim.life.unreachable.begin()
        self.network.drop(between([victim.host.ip], [CLIENTS, *ips(self.others(victim))]))

    def halves(self) -> None:
        servers = self.lineup()
        size = (len(servers) + self.rng.randint(0, 1)) // 2
        self.cut(servers[:size], servers[size:])

    def bridge(self) -> None:
        """Only one member reaches both halves."""
        servers = self.lineup()
        servers.pop(self.rng.randrange(len(servers)))
        self.cut(servers[: len(servers) // 2], servers[len(servers) // 2 :])

    def one_way(self) -> None:
        victim = self.victim()
        senders, receivers = self.rng.sample([[victim], self.others(victim)], 2)
        self.say(f"drop packets from {names(senders)} to {names(receivers)}")
        self.network.drop(one_way(ips(senders), ips(receivers)))

    def random_cuts(self) -> None:
        pairs = [(a, b) for a in self.cluster.servers for b in self.others(a) if self.rng.random() < 0.3]
        self.say("drop packets " + ", ".join(f"from {a.id} to {b.id}" for a, b in pairs))
        self.network.drop(match for a, b in pairs for match in one_way([a.host.ip], [b.host.ip]))

    def lose_packets(self) -> None:
        percent, members = self.rng.choice([2, 10, 30]), ips(self.cluster.servers)
        self.say(f"drop {percent} % of the packets between members")
        self.network.drop(f"{match} numgen random mod 100 < {percent}" for match in one_way(members, members))

    def throttle(self) -> None:
        victim, megabits = self.victim(), self.rng.choice([2, 10, 100])
        self.say(f"throttle {victim.id} to {megabits} Mbit/s")
        victim.life.unreachable.begin()
        self.network.throttle(victim.host, megabits)

    def reset(self) -> None:
        victim = self.victim()
        self.say(f"reset the connections of {victim.id}")
        victim.life.unreachable.begin()
        self.network.reset(victim.host, self.rng.uniform(0.02, 0.3))

    def pause(self) -> None:
        victim = self.victim()
        self.say(f"SIGSTOP {victim.id}")
        victim.pause()

    def kill(self) -> None:
        victim = self.victim()
        self.say(f"kill -9 {victim.id}")
        victim.kill()

    def kill_all(self) -> None:
        self.say("kill -9 all")
        for server in self.cluster.servers:
            server.pause()
        for server in self.cluster.servers:
            server.kill()

    def terminate(self) -> None:
        victim = self.victim()
        self.say(f"SIGTERM {victim.id}")
        self.cluster.terminate(victim)

    # Faults with several steps, which begin with a healthy cluster.

    def black_hole(self) -> None:
        """The cluster must recover while the old connections stay dead."""
        victims = self.rng.choice([[self.victim()], self.cluster.servers])
        self.say(f"drop all packets of the present links of {names(victims)}")
        self.network.black_hole(server.host for server in victims)
        self.cluster.wait_until_healthy()

    def restart_cut_off(self) -> None:
        """A deposed leader restarts before it has heard of its successor."""
        leader, *others = self.lineup()
        self.cut([leader], others)
        time.sleep(self.rng.uniform(1.5, 3))
        self.say(f"kill -9 {leader.id}, and start it")
        leader.kill()
        self.cluster.start(leader)

    def stale_majority(self) -> None:
        """The members that have missed writes come back just as the leader goes."""
        leader, *others = self.lineup()
        behind = others[: len(others) // 2]
        self.cut(behind, self.others(*behind))
        self.hold()
        self.cut([leader], others, replace=True)

    def transfer(self) -> None:
        if not self.cluster.offers("transfer"):
            self.say("skipped: this program has no `member transfer`")
        elif self.rng.random() < 0.5:
            self.change("transfer", self.lineup()[1].id)
        else:
            self.sentinel_failover()

    def sentinel_failover(self) -> None:
        leader, asked = self.cluster.wait_for_write(), self.victim()
        self.say(f"SENTINEL FAILOVER at {asked.id}")

        def ask() -> bool:
            with closing(self.cluster.connect(asked.host, 3)) as connection:
                return bool(connection.call("SENTINEL", "FAILOVER", "mymaster") == "OK")

        self.cluster.wait_for("SENTINEL FAILOVER to be accepted", ask)
        self.cluster.wait_for(f"a successor of {leader}", lambda: self.cluster.leader() not in (None, leader))

    def add(self) -> None:
        if len(self.cluster.servers) >= MOST_VOTERS:
            self.remove()
        self.change("add", self.join().host.address)

    def remove(self) -> None:
        if len(self.cluster.servers) <= FEWEST_VOTERS:
            self.add()
        old = self.victim()
        old.life.leaving.begin()
        self.change("remove", old.id)
        self.cluster.discard(old)

    def replace(self) -> None:
        old = self.victim()
        old.life.leaving.begin()
        if self.rng.random() < 0.5:
            self.say(f"lose {old.id} with its directory")
            self.cluster.discard(old)
        self.change("replace", old.id, self.join().host.address)
        if old in self.cluster.servers:
            self.cluster.discard(old)

    def learner(self) -> None:
        """The leader is cut off with a minority that a learner would turn into a majority."""
        leader, *others = self.lineup()
        learner = self.join()
        minority = [leader, learner, *others[: (len(others) + 1) // 2 - 1]]
        self.cut(minority, self.others(*minority))
        time.sleep(self.rng.uniform(2, 4))
        self.heal()
        learner.life.leaving.begin()
        self.change("remove", learner.id)
        self.cluster.discard(learner)

    def join(self) -> Server:
        server = self.cluster.join()
        self.say(f"start {server} as a learner")
        self.cluster.wait_until_healthy()
        return server

    def change(self, *words: str) -> None:
        """Runs `member WORDS`. In half of the cases, a fault interrupts a first attempt."""
        if self.rng.random() < 0.5:
            self.say(f"begin member {' '.join(words)}")
            attempt = self.cluster.begin_command(*words)
            time.sleep(self.rng.uniform(0, 0.15))
            self.make(self.rng.choice(SIMPLE))
            self.hold()
            attempt.kill()
            attempt.communicate()
            self.heal()
        self.say(f"member {' '.join(words)}")
        self.cluster.command(*words)

    def make(self, fault: str) -> None:
        # A kill must not hide that a server has ended by itself.
        self.cluster.check_alive()
        getattr(self, fault.replace("-", "_"))()

    def play(self, fault: str, allowed: list[str]) -> None:
        self.make(fault)
        self.hold()
        further = [each for each in SIMPLE if each in allowed]
        while further and self.rng.random() < 0.3:
            self.make(self.rng.choice(further))
            self.hold()
        self.heal()
        time.sleep(self.rng.uniform(0.2, 1))


SIMPLE = ["isolate-leader", "isolate-follower", "unplug", "halves", "bridge", "one-way", "random-cuts", "lose-packets"]
SIMPLE += ["throttle", "reset", "pause", "kill", "kill-all", "terminate"]
FAULTS = [*SIMPLE, "black-hole", "restart-cut-off", "stale-majority", "transfer", "add", "remove", "replace", "learner"]


def schedule(seed: int, faults: list[str]) -> Iterator[tuple[str, random.Random]]:
    """Yields every fault once before any is repeated. Each round has its own generator, so timing shifts no other."""
    rng = random.Random(seed)
    while True:
        for fault in rng.sample(faults, len(faults)):
            yield fault, random.Random(rng.getrandbits(64))
