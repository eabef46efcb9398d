"""Thousands of clients in one thread, which send encoded requests and only scan the replies.

Parsing the replies would take more time than the servers need to make them. So each client ends with a `PING` whose
reply it looks for, and takes every line that begins with `-` and a code for an error.
"""

from __future__ import annotations

import re
import selectors
import socket
import ssl
import struct
import time
from collections import Counter, deque
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field

from confined import Confined
from groups import KIB, MIB
from history import Violation
from network import PORT, STANDALONE_PORT
from resp import PASSWORD, Request, encode
from servers import Server

END = b"thatWasTheLastRequest"
ERROR = re.compile(rb"\n-([A-Z]{3,} [^\r]{0,200})\r")
OVERLAP = 256


def pipeline(*requests: Request) -> bytes:
    return b"".join(map(encode, requests))


@dataclass(eq=False)
class Client:
    socket: socket.socket
    unsent: deque[memoryview]
    reads: bool
    # Whether all its requests are answered.
    is_done: bool = False
    # Whether the server has refused or closed its connection.
    is_closed: bool = False
    received_bytes: int = 0
    errors: Counter[str] = field(default_factory=Counter)
    # What it has received, if it keeps that.
    replies: list[bytes] | None = None
    tail: bytes = b""
    events: int = 0

    def scan(self, data: bytes) -> None:
        self.received_bytes += len(data)
        if self.replies is not None:
            self.replies.append(data)
        text = self.tail + data
        if b"-" in text:
            self.errors.update(it[1].decode("latin1") for it in ERROR.finditer(text) if it.end() > len(self.tail))
        self.tail = text[-OVERLAP:]
        self.is_done = self.is_done or END in text


def errors_of(clients: Iterable[Client], code: str = "") -> Counter[str]:
    return Counter(text for it in clients for text in it.errors.elements() if text.startswith(code))


def require_served(clients: Sequence[Client], what: str) -> None:
    if errors := errors_of(clients):
        raise Violation(f"{what} got {errors.total()} errors, such as: {errors.most_common(1)[0][0]}")
    if closed := sum(it.is_closed for it in clients):
        raise Violation(f"{what}: {closed} of {len(clients)} clients were disconnected")


class Crowd:
    """The clients work only while the caller waits in a method of this class."""

    def __init__(self, cluster: Confined) -> None:
        self.cluster, self.selector = cluster, selectors.DefaultSelector()
        self.clients: set[Client] = set()

    def add(
        self, server: Server, *parts: bytes, standalone: bool = True, reads: bool = True, is_complete: bool = True
    ) -> Client:
        """Clients can share `parts`. Unless they are complete requests, nothing is sent after them."""
        link = socket.socket()
        link.setblocking(self.cluster.tls is not None)
        if not reads:
            link.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16 * KIB)
        # All sockets of the machine share one budget in the kernel.
        link.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 128 * KIB)
        link.connect_ex((server.host.ip, STANDALONE_PORT if standalone else PORT))
        if self.cluster.tls:
            link = self.cluster.tls.wrap_socket(link, server_hostname=server.host.ip)
            link.setblocking(False)
        client = Client(link, deque([memoryview(encode(["AUTH", PASSWORD]))]), reads)
        self.clients.add(client)
        client.unsent.extend(map(memoryview, parts))
        if is_complete:
            client.unsent.append(memoryview(encode(["PING", END.decode()])))
        self.register(client)
        return client

    def send(self, client: Client, requests: bytes) -> None:
        """Gives a client that is done more to do."""
        client.unsent.extend([memoryview(requests), memoryview(encode(["PING", END.decode()]))])
        client.is_done, client.tail = False, b""
        self.register(client)

    def register(self, client: Client) -> None:
        events = (selectors.EVENT_READ if client.reads else 0) | (selectors.EVENT_WRITE if client.unsent else 0)
        events = 0 if client.is_closed or client not in self.clients else events
        if events != client.events:
            if client.events:
                self.selector.unregister(client.socket)
            if events:
                self.selector.register(client.socket, events, client)
            client.events = events

    def remove(self, clients: Iterable[Client]) -> None:
        """Resets the connections, so that what the kernel has not sent yet never arrives."""
        for client in self.clients.intersection(clients):
            self.clients.remove(client)
            self.register(client)
            client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            client.socket.close()

    def serve(self, client: Client, events: int) -> None:
        try:
            with suppress(BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError):
                if events & selectors.EVENT_READ:
                    data = client.socket.recv(MIB // 4)
                    client.is_closed = not data
                    client.scan(data)
                while events & selectors.EVENT_WRITE and client.unsent:
                    if rest := client.unsent[0][client.socket.send(client.unsent[0]) :]:
                        client.unsent[0] = rest
                        break
                    client.unsent.popleft()
        except OSError:
            client.is_closed = True
        self.register(client)

    def work(self, seconds: float, until: Callable[[], bool] = lambda: False) -> bool:
        """Returns whether `until` has come true in time."""
        end = time.monotonic() + seconds
        while not until():
            if time.monotonic() >= end:
                return False
            for key, events in self.selector.select(0.05):
                self.serve(key.data, events)
            self.cluster.check_alive()
        return True

    def work_for(self, clients: Sequence[Client], seconds: float) -> bool:
        """Returns whether all `clients` are done or closed in time."""
        return self.work(seconds, lambda: all(it.is_done or it.is_closed for it in clients))

    def await_bytes(self, clients: Sequence[Client], size: int) -> None:
        self.work(self.cluster.patience, lambda: all(it.is_closed or it.received_bytes >= size for it in clients))

    def finish(self, clients: Sequence[Client], what: str) -> None:
        if not self.work_for(clients, self.cluster.patience):
            waiting = sum(not (it.is_done or it.is_closed) for it in clients)
            raise Violation(f"{what}: {waiting} of {len(clients)} clients still wait after {self.cluster.patience} s")

    def run(self, server: Server, *parts: bytes, standalone: bool = True, keeps_replies: bool = False) -> Client:
        """Runs one client to its end."""
        client = self.add(server, *parts, standalone=standalone)
        client.replies = [] if keeps_replies else None
        self.finish([client], f"a client of {server}")
        self.remove([client])
        return client
