"""Random data, requests, clients and faults. The seed decides them, but not their exact timing."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing, suppress
from random import Random
from typing import Any

from confined import Confined
from crowd import Client, errors_of, pipeline, require_served
from generators import CLIENT, EXTREME, MODERATE, PATTERNS, SPECIAL, Draw, Scale, amount, log_uniform
from groups import KIB, MIB
from history import Violation
from resp import Request
from servers import Server
from shapes import KINDS, LONG_STRINGS, Filling, Key, Shape
from trial import LIMIT, Trial

STEPS = 10
# The time that a step's clients get before the next step begins. They may go on for a few more steps.
STEP_SECONDS = 1.5
# Short elements take long to add, so long strings make up the rest of the share.
MAX_BATCHES_OF_SHORT_ELEMENTS = 30
# The members and fields are those of the generators.
WORKING_SET = """
local value, name = string.rep('v', ARGV[2]), ARGV[3]
redis.call('DEL', name .. 'list', name .. 'hash', name .. 'set', name .. 'zset', name .. 'stream')
redis.call('SET', name .. 'string', string.rep(value, ARGV[1]))
for i = 0, ARGV[1] - 1 do
    local member = string.format('%06d', i)
    redis.call('RPUSH', name .. 'list', i == 0 and member or value)
    redis.call('HSET', name .. 'hash', member, value)
    redis.call('SADD', name .. 'set', i % 2 == 0 and member or member .. value)
    redis.call('ZADD', name .. 'zset', i, i % 2 == 0 and member or member .. value)
    redis.call('XADD', name .. 'stream', '1' .. member, 'f', value)
end
redis.call('XGROUP', 'CREATE', name .. 'stream', 'g', 0)
redis.call('XREADGROUP', 'GROUP', 'g', 'c', 'COUNT', math.ceil(ARGV[1] / 2), 'STREAMS', name .. 'stream', '>')
"""
# These end a connection or change the leader, so a moderate load leaves them out.
DISRUPTIVE = {"QUIT", "SENTINEL FAILOVER", "LEASEKV.DUMP"}


def command_names(cluster: Confined) -> list[str]:
    """Returns the server's commands and subcommands. Each must have a generator."""
    table: Any = cluster.call("COMMAND")
    # A command with subcommands runs without one only if its arity allows that.
    rows = [it for row in table for it in ([row] if not row[9] or row[1] == -1 else []) + row[9]]
    names = {row[0].upper().replace("|", " ") for row in rows} - SPECIAL
    if missing := names - PATTERNS.keys():
        raise Violation(f"generators.py lacks these commands: {', '.join(sorted(missing))}")
    return sorted(names)


def add_working_set(cluster: Confined, name: str, elements: int, size: int) -> list[Key]:
    """Adds a key of each type, unless the store is full."""
    cluster.call("EVAL", WORKING_SET, 0, elements, size, f"{name}:")
    return [Key(f"{name}:{kind}", kind, elements, size) for kind in KINDS]


def random_shape(random: Random) -> Shape:
    kind, has_ttl = random.choice([*KINDS, "string", "stream"]), random.random() < 0.25
    if kind == "string":
        return Shape(kind, random.choice([log_uniform(random, 8, 1000), log_uniform(random, 1000, MIB)]), 1, has_ttl)
    width = random.choice([None, 1, log_uniform(random, 2, 500)])
    return Shape(kind, log_uniform(random, 8, 4000), width, has_ttl)


class RandomLoad:
    def __init__(self, trial: Trial) -> None:
        self.trial, self.random, self.note = trial, Random(trial.seed), trial.note
        self.is_advised = self.random.random() < 0.25
        limit = self.random.choice([LIMIT] * 5 + [LIMIT + 128 * MIB])
        self.note(f"limits of {limit // MIB} MiB, with {'the advised' if self.is_advised else 'no'} --max-memory")
        self.cluster, self.crowd = trial.start([limit] * 3, is_advised=self.is_advised)
        # An exit is no failure if service returns.
        self.cluster.may_exit = self.cluster.servers
        self.names = command_names(self.cluster)
        self.small_keys = add_working_set(self.cluster, "small", 20, 50)
        self.keys = self.small_keys + add_working_set(self.cluster, "wide", 2000, 100)
        self.keys += add_working_set(self.cluster, "large", 4, 256 * KIB)
        self.fillings: list[Filling] = []

    def play(self) -> None:
        if self.is_advised:
            self.fill(self.random.uniform(0.3, 0.75))
            self.be_moderate()
        self.fill(self.random.choice([self.random.uniform(0, 1), self.random.uniform(0.8, 1), 0.97, 1.1]))
        steps: list[Callable[[], None]] = [self.commands] * 6 + [
            self.blocked_readers,
            self.subscribers,
            self.large_writes,
        ]
        steps += [self.stalled_readers, self.half_sent_requests, self.workers, self.rewrite]
        steps += [self.backup, self.restart, self.absence, self.pause]
        for _ in range(STEPS):
            if self.random.random() < 0.5:
                self.crowd.remove(self.crowd.clients)
            self.random.choice(steps)()
        self.trial.settle()
        # A start can need more memory than the running member did.
        self.restart()
        self.trial.check()
        self.note("FLUSHALL, after which new keys must be accepted")
        self.cluster.wait_for("a new key", lambda: self.cluster.call("FLUSHALL") == self.cluster.call("SET", "k", 1))

    def fill(self, share: float) -> None:
        goal = share * self.cluster.memory("maxmemory")
        for shape in [random_shape(self.random)] * (not self.fillings) + [LONG_STRINGS]:
            self.note(f"fill to {share:.0%} with {shape}")
            filling = next((it for it in self.fillings if it.shape is shape), None) or Filling(shape)
            is_short = shape.batch_elements > 4000
            filling.grow(self.crowd, goal, max_batches=MAX_BATCHES_OF_SHORT_ELEMENTS if is_short else 99_999)
            if filling not in self.fillings:
                self.fillings.append(filling)
                self.keys += [filling.sample()] * 3
            if shape.kind == "stream":
                self.cluster.call("XGROUP", "CREATE", shape.key(), "g", 0)
            if self.is_advised and share < 0.8 and filling.is_refused:
                raise Violation(f"{shape} get OOM at {self.cluster.memory() // MIB} MiB, with the advised settings")

    def be_moderate(self) -> None:
        """A few clients with small requests, while a backup runs and a follower catches up. Nothing may be refused."""
        names = [name for name in self.names if name not in DISRUPTIVE]
        follower, backup = self.random.choice(self.cluster.followers()), self.cluster.begin_backup(is_stalled=False)
        for phase in ("during a backup", "while a follower is down", "while it catches up"):
            self.note(f"a moderate load {phase}")
            servers = [it for it in self.cluster.servers if it is not follower]
            for _ in range(8):
                draw = Draw(self.random, MODERATE, self.small_keys, self.random.choice(names))
                clients = self.send(draw, MODERATE, self.random.choice(servers), standalone=True)
                self.crowd.finish(clients, str(draw))
                self.crowd.remove(clients)
                # Other errors, such as WRONGTYPE, are the command's own.
                for client in clients:
                    client.errors = errors_of([client], "OOM")
                require_served(clients, f"with the advised settings, {draw}")
            if refused := sum(it.rewrite(self.crowd, 0.3) for it in self.fillings):
                raise Violation(f"with the advised settings, {refused} batches of overwrites got OOM {phase}")
            if phase == "during a backup":
                self.cluster.wait_for("the backup", lambda: backup.poll() is not None)
                if backup.returncode != 0:
                    raise Violation(f"with the advised settings, a backup has failed: {backup.communicate()[1]}")
                self.cluster.stop(follower)
            elif not follower.process:
                self.cluster.start(follower)

    def server(self) -> Server:
        """Returns the leader in half of the cases."""
        server, wants_leader = self.random.choice(self.cluster.servers), self.random.random() < 0.25
        return wants_leader and self.cluster.leader() or server

    def send(self, draw: Draw, scale: Scale, server: Server, *, standalone: bool, reads: bool = True) -> list[Client]:
        """Starts clients that each send the requests once, in a pipeline, or in a transaction."""
        repeats = max(1, scale.work // draw.work)
        count = amount(self.random, min(scale.clients, repeats))
        depth = self.random.choice([1, amount(self.random, min(repeats // count, scale.elements // 20))])
        is_transaction = self.random.random() < 0.15 and draw.words.count(";") == 1
        before, after = ([pipeline([word])] * is_transaction for word in ("MULTI", "EXEC"))
        self.note(
            f"{count} clients {'that do not read ' * (not reads)}at the {'standalone' if standalone else 'cluster'} "
            f"port of {server}, {depth} times{' in MULTI' * is_transaction}: {draw}"
        )
        pieces, clients = draw.encoded.split(CLIENT), []
        for number in range(count):
            parts = [part for piece in pieces for part in (b"%05d" % number, piece)][1:]
            parts = [b"".join(parts) * depth] if len(draw.encoded) * depth < 256 * KIB else parts * depth
            clients.append(self.crowd.add(server, *before, *parts, *after, standalone=standalone, reads=reads))
        return clients

    def start_command(self, name: str, *, reads: bool = True) -> list[Client]:
        draws = (Draw(self.random, EXTREME, self.keys, name) for _ in range(20))
        draw = next((it for it in draws if it.work <= EXTREME.work), None)
        draw = draw or Draw(self.random, MODERATE, self.small_keys, name)
        standalone, server = self.random.random() < 0.6, self.server()
        server = server if standalone else self.cluster.leader() or server
        return self.send(draw, EXTREME, server, standalone=standalone, reads=reads)

    def commands(self) -> None:
        # Half of the table's commands have requests and replies of a fixed size, so these are drawn less often.
        weights = [1 if all(it.split() == name.split() for it in PATTERNS[name]) else 4 for name in self.names]
        for name in self.random.choices(self.names, weights, k=3):
            self.crowd.work_for(self.start_command(name), STEP_SECONDS / 2)

    def large_writes(self) -> None:
        self.crowd.work_for(self.start_command(self.random.choice(["SET", "MSET", "RPUSH", "XADD"])), STEP_SECONDS)

    def stalled_readers(self) -> None:
        names = ["GET", "MGET", "LRANGE", "HGETALL", "SMEMBERS", "XRANGE", "EVAL_RO", "ECHO", "COMMAND", "MONITOR"]
        self.start_command(self.random.choice(names), reads=False)
        self.crowd.work(STEP_SECONDS / 2)

    def half_sent_requests(self) -> None:
        size, server = amount(self.random, EXTREME.request_bytes), self.server()
        count = amount(self.random, min(EXTREME.clients, EXTREME.work // size))
        self.note(f"{count} clients of {server} stop within a request of {size} B")
        begun = self.random.choice([b"", pipeline(["MULTI"])]) + pipeline(["SET", "half", "h" * size])[:-3]
        clients = [self.crowd.add(server, begun, is_complete=False) for _ in range(count)]
        self.crowd.work(STEP_SECONDS, lambda: all(it.is_closed or not it.unsent for it in clients))

    def blocked_readers(self) -> None:
        size, key = amount(self.random, 4 * MIB), f"awaited:{self.random.randrange(10**6)}"
        count = amount(self.random, min(EXTREME.clients, EXTREME.work // size))
        wait, wake = self.random.choice(
            [
                (["XREAD", "BLOCK", 0, "STREAMS", key, 0], ["XADD", key, "*", "f", "e" * size]),
                (["BLMOVE", key, key, "LEFT", "RIGHT", 0], ["RPUSH", key, "e" * size]),
            ]
        )
        reads, servers = self.random.random() < 0.7, self.random.sample(self.cluster.servers, self.random.randint(1, 3))
        self.note(f"{count} clients {'that do not read ' * (not reads)}wait in {wait[0]} for {size} B")
        clients = [self.crowd.add(servers[it % len(servers)], pipeline(wait), reads=reads) for it in range(count)]
        self.crowd.work(0.3)
        self.crowd.add(self.server(), pipeline(wake))
        self.crowd.work_for(clients, STEP_SECONDS)

    def subscribers(self) -> None:
        count, server, reads = amount(self.random, 2500), self.server(), self.random.random() < 0.5
        channels, length = amount(self.random, 600_000 // count), log_uniform(self.random, 8, 200)
        size = amount(self.random, min(MIB, EXTREME.work // count))
        messages = amount(self.random, min(100, EXTREME.work // count // (size + 2 * KIB)))
        self.note(
            f"{count} clients of {server} {'that do not read ' * (not reads)}subscribe to {channels} channels of "
            f"{length} B, and get {messages} messages of {size} B"
        )
        names = (f"{CLIENT.decode()}:{it}".ljust(length, "c") for it in range(min(channels, 50_000)))
        request = pipeline(
            [self.random.choice(["SUBSCRIBE", "SUBSCRIBE", "SSUBSCRIBE"]), *names], ["SUBSCRIBE", "news"]
        )
        clients = [self.crowd.add(server, request.replace(CLIENT, b"%05d" % it), reads=reads) for it in range(count)]
        self.crowd.work_for(clients, STEP_SECONDS if reads else 0.5)
        self.crowd.add(self.server(), *[pipeline(["PUBLISH", "news", "p" * size])] * messages)
        self.crowd.work(STEP_SECONDS / 2)

    def workers(self) -> None:
        """They make the keys grow without adding data."""
        key = self.random.choice([it for it in self.keys if it.kind == "stream"])
        groups = amount(self.random, min(500, 1_000_000 // max(1, key.elements) + 1))
        self.note(f"{groups} new groups read {key.name}, and acknowledge nothing")
        requests: list[Request] = []
        for group in (f"g{self.random.randrange(10**9)}" for _ in range(groups)):
            read: Request = ["XREADGROUP", "GROUP", group, "c", "COUNT", 1000, "STREAMS", key.name, ">"]
            requests += [["XGROUP", "CREATE", key.name, group, 0], *[read] * (key.elements // 1000 + 1)]
        self.crowd.work_for([self.crowd.add(self.server(), pipeline(*requests))], 2 * STEP_SECONDS)

    def rewrite(self) -> None:
        filling, share = self.random.choice(self.fillings), self.random.uniform(0.3, 1)
        size = self.random.choice([filling.shape.size, filling.shape.size * 3 // 2])
        self.note(f"rewrite {share:.0%} of the {filling.shape}, with {size} B")
        filling.rewrite(self.crowd, share, size)

    def backup(self) -> None:
        is_stalled = self.random.random() < 0.5
        self.note(f"a backup {'stalls' if is_stalled else 'begins'}")
        backup = self.cluster.begin_backup(is_stalled=is_stalled)
        self.crowd.work(0.2)
        # Writes may wait for a stalled backup for 20 s, so it does not last that long.
        filling = self.random.choice(self.fillings)
        batches = (filling.shape.batch(number) for number in range(filling.batches if filling.shape.width else 0))
        self.crowd.work_for([self.crowd.add(self.server(), *batches)], 2 * STEP_SECONDS)
        if is_stalled:
            backup.kill()

    def restart(self) -> None:
        servers = self.random.choice([[self.server()], [self.server()], self.cluster.servers])
        by_command = self.random.random() < 0.3
        self.note(f"restart {', '.join(map(str, servers))} after {'SHUTDOWN' if by_command else 'SIGKILL'}")
        for server in servers:
            if by_command:
                with suppress(OSError), closing(self.cluster.connect(server.host, 5)) as connection:
                    connection.call("SHUTDOWN")
        self.crowd.work(5 * by_command, lambda: not any(it.process for it in servers))
        for server in servers:
            self.cluster.stop(server)
        for server in servers:
            self.cluster.start(server)
        self.cluster.await_leader()

    def absence(self) -> None:
        """The member needs a snapshot afterwards."""
        server = self.server()
        self.cluster.wait_until_healthy()
        is_paused = self.random.random() < 0.5
        self.note(f"{server} is {'paused' if is_paused else 'down'} while the log grows")
        if is_paused:
            server.pause()
        else:
            self.cluster.stop(server)
        self.cluster.grow_log(40)
        self.cluster.revive()

    def pause(self) -> None:
        server = self.server()
        self.note(f"{server} is paused")
        server.pause()
        self.commands()
        server.resume()
