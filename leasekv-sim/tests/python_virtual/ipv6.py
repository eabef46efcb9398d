#!/usr/bin/env python3
"""Sends from an IPv6 socket to the address in the variable HOST."""

import json
import os
import socket
from typing import Any

from base import Replica


class Ipv6(Replica):
    def hello(self) -> None:
        self.socket = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
        self.send("FFFF", "hello", leader="FFFF")

    def send(self, dst: str, kind: str, **keys: Any) -> None:
        message = {"src": self.id, "dst": dst, "leader": self.leader, "type": kind, **keys}
        self.socket.sendto(json.dumps(message).encode(), (os.environ["HOST"], self.port))


Ipv6().run()
