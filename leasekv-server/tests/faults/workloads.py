"""Clients that work at a limited rate, and record what they see."""

from __future__ import annotations

import itertools
import random
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from contextlib import closing
from typing import Any

from history import Operation, Violation, check_bank, check_counter, check_list
from network import Host
from periods import now
from resp import Connection, Error, Request
from servers import Cluster
from standalone_checks import Subscription

# These errors promise that the request was not run.
REFUSALS = {"MOVED", "CLUSTERDOWN", "LOADING", "EXECABORT"}
COUNTERS = ["counter", "once-counter"]
JOURNAL, VERSIONS = "{bank}journal", "{large}versions"
LISTS = ["list", "once-list", JOURNAL, VERSIONS]
ACCOUNTS = [f"{{bank}}{number}" for number in range(5)]
OPENING = [100] * len(ACCOUNTS)
LARGE = [f"{{large}}{number}" for number in range(12)]

TRANSFER = """
if tonumber(redis.call('GET', KEYS[1])) < tonumber(ARGV[1]) then return false end
redis.call('DECRBY', KEYS[1], ARGV[1])
redis.call('INCRBY', KEYS[2], ARGV[1])
return redis.call('RPUSH', KEYS[3], ARGV[2])
"""
# Writes 3 MiB, which take several entries of the log.
WRITE_LARGE = """
local value = string.rep(string.format('%-64s', ARGV[1]), 4096)
for i = 2, #KEYS do redis.call('SET', KEYS[i], value) end
return redis.call('RPUSH', KEYS[1], ARGV[1])
"""


class Records:
    """What all clients have seen. Threads only append to its lists."""

    def __init__(self) -> None:
        self.operations: dict[str, list[Operation]] = {key: [] for key in COUNTERS + LISTS}
        self.pushes: list[tuple[str, Operation]] = []
        # Each with the queues that it may have taken from.
        self.pops: list[tuple[list[str], Operation]] = []
        self.published: dict[str, Operation] = {}
        self.subscriptions: list[Subscription] = []
        self.violations: list[str] = []
        self.is_over = threading.Event()


class Refused(Exception):
    pass


class Client(threading.Thread):
    """Repeats one step. With a `home`, it stays at that host, and so notices a deposed leader that still answers."""

    def __init__(
        self, name: str, cluster: Cluster, records: Records, step: Step, pause: float, home: Host | None = None
    ) -> None:
        super().__init__(name=name, daemon=True)
        self.cluster, self.records, self.step, self.pause, self.home = cluster, records, step, pause, home
        self.rng = random.Random(name)
        self.host = home or cluster.servers[0].host
        self.redirection: Host | None = None
        self.connection: Connection | None = None
        self.numbers = itertools.count()
        self.successes = {step.__name__: 0}

    def run(self) -> None:
        try:
            while not self.records.is_over.is_set():
                if self.attempt(step := self.next_step()):
                    self.successes[step.__name__] += 1
                    self.records.is_over.wait(self.rng.uniform(0, 2 * self.pause))
        except Exception as error:  # noqa: BLE001
            self.records.violations.append(f"client {self.name} at host {self.host.number}: {error!r}")

    def next_step(self) -> Step:
        return self.step

    def attempt(self, step: Step) -> bool:
        try:
            if not self.connection:
                self.host = self.home or self.redirection or self.rng.choice(list(self.cluster.servers)).host
                self.redirection = None
                # Impatient clients find the next leader early. Patient ones get the late replies.
                self.connection = self.cluster.connect(self.host, self.rng.choice([0.7, 2, 6]))
            step(self)
            return True
        except (OSError, Refused) as error:
            if self.connection and not (self.home and isinstance(error, Refused)):
                self.connection.close()
                self.connection = None
            time.sleep(0.05 if self.connection or self.redirection else 0.15)
            return False

    def unique(self) -> str:
        return f"{self.name}-{next(self.numbers)}"

    def begin(self, key: str, value: str | None = None) -> Operation:
        operation = Operation(True, now(), value=value, host=self.host.number)
        self.records.operations[key].append(operation)
        return operation

    def end(self, operation: Operation, position: int) -> None:
        operation.end, operation.position, operation.host = now(), position, self.host.number

    def is_refusal(self, reply: object) -> bool:
        if not isinstance(reply, Error):
            return False
        if reply.code not in REFUSALS:
            raise Violation(f"unexpected reply: {reply.text}")
        if reply.code == "MOVED":
            hosts = self.cluster.network.hosts
            self.redirection = next((host for host in hosts if reply.text.endswith(host.address)), None)
        return True

    def ask(self, *requests: Request) -> Any:
        """Returns the last reply, unless a request is refused."""
        assert self.connection
        replies = self.connection.pipeline(requests)
        if sum(map(self.is_refusal, replies)):
            raise Refused
        return replies[-1]

    def write(self, key: str, value: str | None, *requests: Request) -> None:
        """The last reply must be the new position, an array that ends with it, or nil if nothing was written."""
        assert self.connection
        operation = self.begin(key, value)
        *queued, reply = self.connection.pipeline(requests)
        operation.is_refused = reply is None or self.is_refusal(reply)
        if not operation.is_refused:
            self.end(operation, int(reply[-1] if isinstance(reply, list) else reply))
        if sum(map(self.is_refusal, [*queued, reply])):
            raise Refused

    def saw(self, key: str, start: float, position: int, value: str | None = None) -> None:
        seen = Operation(False, start, now(), position, value, host=self.host.number)
        self.records.operations[key].append(seen)


Step = Callable[[Client], None]


def transaction(*requests: Request) -> list[Request]:
    return [["MULTI"], *requests, ["EXEC"]]


def increment(client: Client) -> None:
    client.write("counter", None, ["INCR", "counter"])


def append(client: Client) -> None:
    value = client.unique()
    client.write("list", value, ["RPUSH", "list", value])


def once(client: Client) -> None:
    """Repeats a write until it is acknowledged, and then once more."""
    token = client.unique()
    if client.rng.random() < 0.5:
        operation, request = client.begin("once-counter"), ["ONCE", token, "INCR", "once-counter"]
    else:
        operation, request = client.begin("once-list", token), ["ONCE", token, "RPUSH", "once-list", token]
    replies: list[int] = []
    while len(replies) < 2 and not client.records.is_over.is_set():
        if client.attempt(lambda _: replies.append(client.ask(request))) and len(replies) == 1:
            client.end(operation, replies[0])
    if len(set(replies)) > 1:
        raise Violation(f"{request} got the replies {replies}")


def pipeline(client: Client) -> None:
    assert client.connection
    operations = [client.begin("list", client.unique()) for _ in range(client.rng.randint(2, 40))]
    client.connection.send([["RPUSH", "list", operation.value] for operation in operations])
    last = 0
    for operation in operations:
        reply = client.connection.receive()
        operation.is_refused = client.is_refusal(reply)
        if not operation.is_refused:
            client.end(operation, reply)
            if reply <= last:
                raise Violation(f"{operation} has overtaken an earlier one of its pipeline")
            last = reply
    if operations[-1].is_refused:
        raise Refused


def choose_transfer(client: Client) -> tuple[str, str, int, str]:
    source, target = client.rng.sample(range(len(ACCOUNTS)), 2)
    amount = client.rng.randint(1, 60)
    return ACCOUNTS[source], ACCOUNTS[target], amount, f"{client.unique()} {source} {target} {amount}"


def transfer_by_script(client: Client) -> None:
    source, target, amount, entry = choose_transfer(client)
    client.write(JOURNAL, entry, ["EVAL", TRANSFER, 3, source, target, JOURNAL, amount, entry])


def transfer_by_watch(client: Client) -> None:
    source, target, amount, entry = choose_transfer(client)
    has, other_has = map(int, client.ask(["WATCH", source, target], ["MGET", source, target]))
    if has < amount:
        client.ask(["UNWATCH"])
        return
    time.sleep(client.rng.uniform(0, 0.05))
    sets = [["SET", source, has - amount], ["SET", target, other_has + amount]]
    client.write(JOURNAL, entry, *transaction(*sets, ["RPUSH", JOURNAL, entry]))


def write_large(client: Client) -> None:
    value = client.unique()
    client.write(VERSIONS, value, ["EVAL", WRITE_LARGE, 1 + len(LARGE), VERSIONS, *LARGE, value])


def read(client: Client) -> None:
    key, start = client.rng.choice(["counter", "counter", "list", "list", *COUNTERS, *LISTS]), now()
    client.saw(key, start, int(client.ask(["GET" if key in COUNTERS else "LLEN", key]) or 0))


def audit(client: Client) -> None:
    """Looks for halves of transfers and of large writes."""
    if sum(balances := list(map(int, client.ask(["MGET", *ACCOUNTS])))) != sum(OPENING):
        raise Violation(f"the balances {balances} do not add up to {sum(OPENING)}")
    start = now()
    ends = [["GETRANGE", key, -64, -1] for key in LARGE]
    length, version, *parts = client.ask(*transaction(["LLEN", VERSIONS], ["LINDEX", VERSIONS, -1], *ends))
    client.saw(VERSIONS, start, length, version)
    if {part.strip() for part in parts} != {version or ""}:
        raise Violation(f"the large write {version} is incomplete: {[part.strip() for part in parts]}")


# Each step, with the number of its clients and their mean pause in seconds.
STEPS: list[tuple[Step, int, float]] = [
    (increment, 2, 0.15),
    (append, 2, 0.15),
    (once, 2, 0.3),
    (pipeline, 1, 0.5),
    (transfer_by_script, 1, 0.15),
    (transfer_by_watch, 2, 0.3),
    (write_large, 1, 8),
    (audit, 1, 0.3),
    (read, 1, 0.05),
]


class Workload:
    def __init__(self, cluster: Cluster, seed: int) -> None:
        self.cluster, self.records = cluster, Records()
        plans: list[tuple[Step, float, Host | None]] = [(read, 0.03, host) for host in cluster.network.hosts]
        plans += [(step, pause, None) for step, count, pause in STEPS for _ in range(count)]
        self.clients = [Client(f"{seed}.{n}", cluster, self.records, *plan) for n, plan in enumerate(plans)]

    def ask_leader(self, *requests: Request) -> Any:
        def attempt() -> list[Any] | None:
            with closing(self.cluster.connect(self.cluster.wait_for_write().host, self.cluster.patience)) as connection:
                reply = connection.pipeline(requests)[-1]
                return None if isinstance(reply, Error) and reply.code in REFUSALS else [reply]

        return self.cluster.wait_for(f"a reply to {requests[0][0]}", attempt)[0]

    def start(self) -> None:
        self.ask_leader(["MSET", *itertools.chain(*zip(ACCOUNTS, OPENING))])
        for client in self.clients:
            client.start()

    def stop(self) -> None:
        self.records.is_over.set()
        for client in self.clients:
            if client.is_alive():
                client.join()

    def check_so_far(self) -> Iterator[str]:
        """Yields the violations that show without the final values."""
        for key, operations in self.records.operations.items():
            yield from (f"{key}: {violation}" for violation in check_counter(operations))

    def check(self) -> Iterator[str]:
        """Reads the final values, and yields all violations."""
        for key, operations in self.records.operations.items():
            if key not in LISTS:
                start = now()
                count = int(self.ask_leader(["GET", key]) or 0)
                violations = check_counter([*operations, Operation(False, start, now(), count)])
            else:
                violations = check_list(operations, self.ask_leader(["LRANGE", key, 0, -1]))
            yield from (f"{key}: {violation}" for violation in violations)
        journal, balances = self.ask_leader(*transaction(["LRANGE", JOURNAL, 0, -1], ["MGET", *ACCOUNTS]))
        yield from check_bank(OPENING, journal, list(map(int, balances)))

    def idle_steps(self) -> list[str]:
        """Returns the steps that have never succeeded, so that nothing about them was checked."""
        successes: dict[str, int] = defaultdict(int)
        for client in self.clients:
            for name, count in client.successes.items():
                successes[f"{type(client).__name__}: {name}"] += count
        return [name for name, count in successes.items() if count == 0]

    def summary(self) -> str:
        def kind(operation: Operation) -> str:
            if not operation.is_write:
                return "reads"
            if operation.position is not None:
                return "acknowledged writes"
            return "refused writes" if operation.is_refused else "unanswered writes"

        counts = Counter(map(kind, itertools.chain(*self.records.operations.values())))
        return ", ".join(f"{count:,} {name}" for name, count in counts.most_common())
