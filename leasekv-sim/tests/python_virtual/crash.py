#!/usr/bin/env python3
"""Deliberate bug: crashes on the first client request, with an exception chained to a socket error."""

import socket
from typing import Any

from base import Replica


class Crash(Replica):
    def request(self, message: Any) -> None:
        try:
            self.socket.recv(1, socket.MSG_DONTWAIT)
        except BlockingIOError as error:
            raise KeyError("no such thing") from error


Crash().run()
