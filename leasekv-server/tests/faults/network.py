"""A private network: hosts in network namespaces, joined by a bridge, with faults made by nftables and tc.

The calling process moves into the bridge's namespace for good, so it can neither reach nor change the machine's own
network. The namespaces have no names. The kernel removes them, with all rules, when their processes have ended.
"""

from __future__ import annotations

import ctypes
import os
import shutil
import subprocess
import time
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from periods import Periods

CLONE_NEWNET = 0x40000000
SUBNET = "10.35.0"
CLIENTS = f"{SUBNET}.254"
PORT, STANDALONE_PORT, HTTP_PORT = 7001, 6379, 7080
PACKAGES = {"ip": "iproute2", "ss": "iproute2", "tc": "iproute2", "nft": "nftables", "openssl": "openssl"}
PACKAGES |= {"nsenter": "util-linux", "setpriv": "util-linux"}


class CannotRun(Exception):
    """This machine or user lacks something."""


def check_machine() -> None:
    if os.geteuid() != 0:
        raise CannotRun("only root can make network namespaces")
    if missing := {package for program, package in PACKAGES.items() if not shutil.which(program)}:
        raise CannotRun(f"install {' and '.join(sorted(missing))}")


def run(*command: str, stdin: str = "") -> str:
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=60, check=False)
    if done.returncode != 0:
        raise CannotRun(f"`{' '.join(command)}` has failed: {done.stderr.strip()}")
    return done.stdout


def enter_new_namespace() -> str:
    """Returns a path to the namespace, which is valid as long as this process runs."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET) != 0:
        raise CannotRun(f"no network namespace can be made: {os.strerror(ctypes.get_errno())}")
    return f"/proc/{os.getpid()}/fd/{os.open('/proc/self/ns/net', os.O_RDONLY)}"


@dataclass(frozen=True)
class Host:
    number: int
    namespace: str

    @property
    def ip(self) -> str:
        return f"{SUBNET}.{self.number}"

    @property
    def address(self) -> str:
        return f"{self.ip}:{PORT}"

    @property
    def bridge_port(self) -> str:
        return f"host{self.number}"

    def inside(self, *command: str) -> list[str]:
        """Returns a command line that runs `command` on this host."""
        return ["nsenter", f"--net={self.namespace}", *command]

    def links(self) -> list[tuple[int, str, int]]:
        """Returns the connections with other members, as (own port, other IP address, other port)."""
        lines = run(*self.inside("ss", "-Htn4", "state", "established")).splitlines()
        ends = [":".join(line.split()[2:4]).split(":") for line in lines]
        return [(int(port), ip, int(other_port)) for _, port, ip, other_port in ends if ip != CLIENTS]


class Network:
    """Create it before any thread is started: only the calling thread and later ones change their namespace."""

    def __init__(self, hosts: int) -> None:
        self.hosts = [Host(number, enter_new_namespace()) for number in range(1, hosts + 1)]
        enter_new_namespace()
        steps = [
            "link add name hub type bridge",
            f"address add {CLIENTS}/24 dev hub",
            "link set hub up",
            "link set lo up",
        ]
        # A bridge would otherwise take its hardware address from its ports.
        steps += ["link set hub address 02:00:00:00:00:fe"]
        for host in self.hosts:
            steps += [f"link add name {host.bridge_port} type veth peer name eth0 netns {host.namespace}"]
            steps += [f"link set {host.bridge_port} master hub up"]
        run("ip", "-batch", "-", stdin="\n".join(steps))
        for host in self.hosts:
            steps = [f"address add {host.ip}/24 dev eth0", "link set eth0 up", "link set lo up"]
            run(*host.inside("ip", "-batch", "-"), stdin="\n".join(steps))
        self.throttled: set[Host] = set()
        self.narrowed: set[Host] = set()
        # Each begins with a fault. Its user ends it when the members have recovered.
        self.faults = Periods()
        self.drop([])

    def drop(self, matches: Iterable[str], *, replace: bool = False) -> None:
        """Drops packets at the bridge without notice. All rules take effect at the same moment."""
        lines = ["add table bridge faults", "add chain bridge faults drops"]
        lines += ["flush table bridge faults"] if replace else []
        for hook in ("input", "forward", "output"):
            lines += [f"add chain bridge faults {hook} {{ type filter hook {hook} priority 0; }}"]
            lines += [f"flush chain bridge faults {hook}", f"add rule bridge faults {hook} jump drops"]
        if rules := [f"add rule bridge faults drops {match} drop" for match in matches]:
            self.faults.begin()
        run("nft", "-f", "-", stdin="\n".join(lines + rules) + "\n")

    def black_hole(self, hosts: Iterable[Host]) -> None:
        """The present links of `hosts` pass no more packets, but new ones work."""
        matches = []
        for host in hosts:
            for port, ip, other_port in host.links():
                matches += [f"ip saddr {host.ip} ip daddr {ip} tcp sport {port} tcp dport {other_port}"]
                matches += [f"ip saddr {ip} ip daddr {host.ip} tcp sport {other_port} tcp dport {port}"]
        self.drop(matches)

    def reset(self, host: Host, seconds: float) -> None:
        """For a while, `host` answers all packets of members and clients with a TCP reset."""
        self.faults.begin()
        chain = "chain input { type filter hook input priority 0; meta l4proto tcp reject with tcp reset; }"
        run(*host.inside("nft", "-f", "-"), stdin=f"table ip resets {{\n{chain}\n}}\n")
        time.sleep(seconds)
        run(*host.inside("nft", "delete table ip resets"))

    def throttle(self, host: Host, megabits: int) -> None:
        """Limits all that `host` sends."""
        self.faults.begin()
        bucket = f"tbf rate {megabits}mbit burst 128kb latency 50ms"
        run(*host.inside("tc", "qdisc", "replace", "dev", "eth0", "root", *bucket.split()))
        self.throttled.add(host)

    def narrow(self, host: Host, bytes_a_second: int) -> None:
        """Limits each direction between `host` and the other members. Clients keep their speed."""
        self.faults.begin()
        for prefix, device, clients_end in [(host.inside(), "eth0", "dst"), ([], host.bridge_port, "src")]:
            steps = [
                f"qdisc replace dev {device} root handle 1: htb default 1",
                *(f"class add dev {device} parent 1: classid 1:{number} htb rate 1gbit" for number in (1, 2)),
                f"qdisc add dev {device} parent 1:1 tbf rate {bytes_a_second}bps burst 16kb latency 100ms",
                f"filter add dev {device} parent 1: protocol ip u32 match ip {clients_end} {CLIENTS} flowid 1:2",
            ]
            run(*prefix, "tc", "-batch", "-", stdin="\n".join(steps) + "\n")
        self.throttled.add(host)
        self.narrowed.add(host)

    def heal(self) -> None:
        self.drop([], replace=True)
        while self.narrowed:
            run("tc", "qdisc", "delete", "dev", self.narrowed.pop().bridge_port, "root")
        while self.throttled:
            run(*self.throttled.pop().inside("tc", "qdisc", "delete", "dev", "eth0", "root"))

    def bytes_sent_to(self, host: Host) -> int:
        """Includes the packets' headers."""
        rows = [line.replace(":", " ").split() for line in Path("/proc/self/net/dev").read_text().splitlines()]
        return next(int(row[9]) for row in rows if row[0] == host.bridge_port)


def one_way(senders: Iterable[str], receivers: Iterable[str]) -> list[str]:
    """Returns the matches for packets from some IP addresses to others."""
    receivers = list(receivers)
    return [f"ip saddr {sender} ip daddr {receiver}" for sender in senders for receiver in receivers]


def between(some: list[str], others: list[str]) -> list[str]:
    return one_way(some, others) + one_way(others, some)
