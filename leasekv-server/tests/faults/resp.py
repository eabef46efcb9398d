"""A Redis connection that never repeats a request, so that a test knows what was sent."""

from __future__ import annotations

import socket
import ssl
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from network import PORT, STANDALONE_PORT

PASSWORD = "only-for-this-test"
Request = Sequence[object]


@dataclass(frozen=True)
class Error:
    """An error reply."""

    text: str

    @property
    def code(self) -> str:
        return self.text.split(" ")[0]


def encode(request: Request) -> bytes:
    words = [str(word).encode() for word in request]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


class Connection:
    """All methods raise `OSError` after a timeout or the loss of the connection."""

    def __init__(self, ip: str, tls: ssl.SSLContext | None, timeout: float, *, standalone: bool = False) -> None:
        self.socket = socket.create_connection((ip, STANDALONE_PORT if standalone else PORT), min(timeout, 2))
        self.socket.settimeout(timeout)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if standalone:
            # These clients wait long for a reply, so they must notice when their packets no longer arrive.
            self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            for option, value in ((socket.TCP_KEEPIDLE, 1), (socket.TCP_KEEPINTVL, 1), (socket.TCP_USER_TIMEOUT, 4000)):
                self.socket.setsockopt(socket.IPPROTO_TCP, option, value)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname=ip)
        self.input = self.socket.makefile("rb")
        if (reply := self.call("AUTH", PASSWORD)) != "OK":
            raise ConnectionError(f"AUTH: {reply}")

    def close(self) -> None:
        self.input.close()
        self.socket.close()

    def send(self, requests: Sequence[Request]) -> None:
        self.socket.sendall(b"".join(map(encode, requests)))

    def receive(self) -> Any:
        line = self.input.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionError("the server has closed the connection")
        kind, text = line[:1], line[1:-2].decode()
        if kind == b"+":
            return text
        if kind == b"-":
            return Error(text)
        number = int(text)
        if kind == b":":
            return number
        if number < 0:
            return None
        if kind == b"*":
            return [self.receive() for _ in range(number)]
        data = self.input.read(number + 2)
        if len(data) < number + 2:
            raise ConnectionError("the server has closed the connection within a reply")
        return data[:-2].decode()

    def pipeline(self, requests: Sequence[Request]) -> list[Any]:
        self.send(requests)
        return [self.receive() for _ in requests]

    def call(self, *request: object) -> Any:
        return self.pipeline([request])[0]
