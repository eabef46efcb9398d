"""Plain clients at the standalone ports. They stay at one host, repeat nothing, and expect no error."""

from __future__ import annotations

import itertools
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import suppress

from history import Operation, Violation
from network import Host
from periods import now
from resp import Error, Request
from servers import Cluster, Server
from standalone_checks import Life, Loss, Subscription, check_channel, check_queue, excuse
from workloads import (
    Client,
    Records,
    Refused,
    Step,
    Workload,
    append,
    audit,
    increment,
    pipeline,
    read,
    transaction,
    transfer_by_script,
    transfer_by_watch,
)

CHANNEL = "channel"
# The queues are replaced this often, so that an unanswered pop can explain only a loss at about its own time.
QUEUE_SECONDS = 3


class PlainClient(Client):
    """Takes its steps in turn, and records each connection that it loses."""

    def __init__(
        self, name: str, cluster: Cluster, records: Records, steps: list[Step], pause: float, home: Host
    ) -> None:
        super().__init__(name, cluster, records, steps[0], pause, home)
        self.steps = itertools.cycle(steps)
        self.only_reads = set(steps) <= {read, audit}
        self.successes = dict.fromkeys((step.__name__ for step in steps), 0)
        self.server: Server | None = None
        # The connection was still open at this time.
        self.open_at = 0.0
        self.writes = 0
        self.losses: list[tuple[Server, Loss]] = []
        self.subscription: Subscription | None = None

    @property
    def life(self) -> Life:
        assert self.server
        return self.server.life

    def connect(self) -> bool:
        self.server = next((server for server in list(self.cluster.servers) if server.host is self.host), None)
        self.open_at, self.subscription = now(), None
        if self.server:
            with suppress(OSError):
                self.connection = self.cluster.connect(self.host, self.cluster.patience, standalone=True)
        return self.connection is not None

    def attempt(self, step: Step) -> bool:
        if not self.connection and not self.connect():
            self.records.is_over.wait(0.15)
            return False
        start = now()
        try:
            step(self)
        except Violation as violation:
            self.records.violations.append(f"client {self.name} at {self.server}, {now():.3f} s: {violation}")
        except OSError as error:
            if isinstance(error, TimeoutError) and error.errno is None:
                # What happened early in the wait does not explain why the connection is still silent.
                self.open_at = now() - self.cluster.patience / 3
            self.lose(f"its connection in {step.__name__} ({error})")
        else:
            self.open_at = start
            return True
        assert self.connection
        self.connection.close()
        self.connection = None
        return False

    def next_step(self) -> Step:
        return next(self.steps)

    def lose(self, what: str) -> None:
        assert self.server
        loss = Loss(f"client {self.name} at {self.server} has lost {what}", self.open_at, now(), self.only_reads)
        self.losses.append((self.server, loss))

    def end(self, operation: Operation, position: int) -> None:
        super().end(operation, position)
        self.writes += 1
        self.life.writes.append((operation.start, operation.end))

    def is_refusal(self, reply: object) -> bool:
        if isinstance(reply, Error):
            raise Violation(f"error reply: {reply.text}")
        return False


def mixed_pipeline(client: Client) -> None:
    """Reads, writes, scripts and transactions must take effect in the order in which they were sent."""
    assert client.connection
    start = now()
    parts: list[tuple[str, Operation | None, list[Request]]] = []
    for _ in range(client.rng.randint(2, 12)):
        key, is_write = client.rng.choice(["counter", "list"]), client.rng.random() < 0.5
        value = client.unique() if key == "list" else None
        if is_write:
            command, arguments = ("RPUSH", [value]) if value else ("INCR", [])
        else:
            command, arguments = ("LLEN" if value else "GET"), []
        form = client.rng.choice([plainly, plainly, in_transaction, in_script])
        parts.append((key, client.begin(key, value) if is_write else None, form(command, key, *arguments)))
    client.connection.send([request for _, _, requests in parts for request in requests])
    last = {"counter": 0, "list": 0}
    for key, write, requests in parts:
        for _ in requests:
            client.is_refusal(reply := client.connection.receive())
        position = int((reply[0] if isinstance(reply, list) else reply) or 0)
        if write:
            client.end(write, position)
        else:
            client.saw(key, start, position)
        if position < last[key] + bool(write):
            raise Violation(f"in a pipeline, {requests} got {position} after an earlier request got {last[key]}")
        last[key] = position


def plainly(*request: object) -> list[Request]:
    return [request]


def in_transaction(*request: object) -> list[Request]:
    return transaction(request)


def in_script(*request: object) -> list[Request]:
    command, *arguments = request
    return [["EVAL", f"return redis.call('{command}', KEYS[1], unpack(ARGV))", 1, *arguments]]


def keep_watch(client: Client) -> None:
    """Nobody writes the watched key, so the transaction must run, also after a failover."""
    assert isinstance(client, PlainClient)
    client.ask(["WATCH", "untouched"])
    client.records.is_over.wait(client.rng.uniform(0, 0.5))
    operation = client.begin("counter")
    if reply := client.ask(*transaction(["INCR", "counter"])):
        client.end(operation, reply[0])
    else:
        operation.is_refused = True
        client.lose("its watch")


def queues(host: Host) -> list[str]:
    """Returns the present queue of all consumers, and the one that only the consumer at `host` takes from."""
    shared = f"queue:{now() // QUEUE_SECONDS:.0f}"
    return [shared, f"{shared}:{host.number}"]


def send(client: Client, operation: Operation, request: Request) -> None:
    try:
        client.end(operation, client.ask(request))
    except Refused:
        operation.is_refused = True
        raise


def push(client: Client) -> None:
    key = client.rng.choice(queues(client.rng.choice(list(client.cluster.servers)).host))
    operation = Operation(True, now(), value=client.unique(), host=client.host.number)
    client.records.pushes.append((key, operation))
    send(client, operation, ["RPUSH", key, operation.value])


def pop(client: Client) -> None:
    operation, keys = Operation(True, now(), host=client.host.number), queues(client.host)
    client.records.pops.append((keys, operation))
    reply = client.ask(["BLPOP", *keys, 0.5])
    operation.end = now()
    if reply:
        keys[:], operation.value = reply[:1], reply[1]


def publish(client: Client) -> None:
    message = client.unique()
    operation = client.records.published[message] = Operation(True, now(), value=message, host=client.host.number)
    send(client, operation, ["PUBLISH", CHANNEL, message])


def listen(client: Client) -> None:
    """Takes the messages up to the reply to a PING."""
    assert isinstance(client, PlainClient) and client.connection
    if not client.subscription:
        client.ask(["SUBSCRIBE", CHANNEL])
        client.subscription = Subscription(f"the subscriber at {client.server} since {now():.3f} s", now())
        client.records.subscriptions.append(client.subscription)
    # The member has applied all that was acknowledged before it was sent this write. It gets a second to pass that on.
    applied = next((start for start, end in reversed(client.life.writes) if end < client.open_at - 1), 0)
    client.connection.send([["PING"]])
    while not client.is_refusal(reply := client.connection.receive()) and reply[0] == "message":
        client.subscription.messages.append(reply[2])
        if operation := client.records.published.get(reply[2]):
            client.life.deliveries.append((operation.start, now()))
    if reply != ["pong", ""]:
        raise Violation(f"a subscriber got {reply}")
    client.subscription.complete_until = applied


# The clients of each host: their steps, and their mean pause in seconds.
PLAIN_STEPS: list[tuple[list[Step], float]] = [
    ([increment, push, publish, append, push, publish], 0.05),
    ([mixed_pipeline, transfer_by_script, mixed_pipeline, transfer_by_watch, pipeline], 0.15),
    ([keep_watch], 0.02),
    ([read, read, read, audit], 0.08),
    ([pop], 0.02),
    ([listen], 0.1),
]


class BothPorts(Workload):
    """Adds plain clients at every member, on the same keys."""

    def __init__(self, cluster: Cluster, seed: int) -> None:
        super().__init__(cluster, seed)
        self.clients += [Client(f"{seed}.{s.__name__}", cluster, self.records, s, 0.2) for s in (push, publish)]
        self.add_plain_clients(seed, PLAIN_STEPS)

    def add_plain_clients(self, seed: int, plans: list[tuple[list[Step], float]]) -> None:
        for number, (host, (steps, pause)) in enumerate(itertools.product(self.cluster.network.hosts, plans)):
            self.clients.append(PlainClient(f"{seed}.plain{number}", self.cluster, self.records, steps, pause, host))

    def losses(self) -> list[tuple[Server, Loss, str | None]]:
        """Returns each loss with its excuse."""
        losses = [loss for client in self.clients if isinstance(client, PlainClient) for loss in client.losses]
        for server in {server for server, _ in losses}:
            server.life.snapshots = server.read_snapshots()
        return [(server, loss, excuse(loss, server.life, self.cluster.network.faults)) for server, loss in losses]

    def check_promises(self) -> Iterator[str]:
        yield from (f"no exception applies: {loss}" for _, loss, reason in self.losses() if not reason)
        yield from check_channel(self.records.subscriptions, self.records.published)

    def check_so_far(self) -> Iterator[str]:
        yield from super().check_so_far()
        yield from self.check_promises()

    def check(self) -> Iterator[str]:
        yield from super().check()
        pushes: dict[str, list[Operation]] = defaultdict(list)
        pops: dict[str, list[Operation]] = defaultdict(list)
        for key, operation in self.records.pushes:
            pushes[key].append(operation)
        for keys, operation in self.records.pops:
            for key in keys:
                pops[key].append(operation)
        keys = sorted({*pushes, *pops})
        script = "local all = {} for i, key in ipairs(ARGV) do all[i] = redis.call('LRANGE', key, 0, -1) end return all"
        finals = self.ask_leader(["EVAL_RO", script, 0, *keys])
        for key, final in zip(keys, finals):
            yield from (f"{key}: {violation}" for violation in check_queue(pushes[key], pops[key], final))
        yield from self.check_promises()

    def summary(self) -> str:
        writes = sum(client.writes for client in self.clients if isinstance(client, PlainClient))
        popped = sum(operation.value is not None for _, operation in self.records.pops)
        messages = sum(len(subscription.messages) for subscription in self.records.subscriptions)
        reasons = Counter(reason or "no exception" for _, _, reason in self.losses())
        closed = ", ".join(f"{count} ({reason})" for reason, count in reasons.most_common()) or "none"
        plain = f"{writes:,} writes, {popped:,} pops, {messages:,} messages; lost connections: {closed}"
        return f"{super().summary()}\nAt the standalone ports: {plain}"
