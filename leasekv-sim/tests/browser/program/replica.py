#!/usr/bin/env python3
"""A replica of two files. 0000 always leads, and answers a put when one other replica has a copy."""

from __future__ import annotations

import json
import socket
import sys
import time

from store import Store

LEADER = "0000"


class Replica:
    def __init__(self, port: int, own: str) -> None:
        self.port, self.id = port, own
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.store = Store()
        self.last_put = 0.0
        self.clients: dict[str, str] = {}

    def send(self, dst: str, kind: str, **fields: str) -> None:
        message = {"src": self.id, "dst": dst, "leader": LEADER, "type": kind, **fields}
        self.socket.sendto(json.dumps(message).encode(), ("localhost", self.port))

    def answer(self, request: dict[str, str]) -> None:
        if self.id != LEADER:
            self.send(request["src"], "redirect", MID=request["MID"])
        elif request["type"] == "put":
            self.store.put(request["key"], request["value"])
            self.last_put = time.time()
            self.clients[request["MID"]] = request["src"]
            self.send("FFFF", "copy", MID=request["MID"], key=request["key"], value=request["value"])
        else:
            self.send(request["src"], "ok", MID=request["MID"], value=self.store.get(request["key"]))

    def run(self) -> None:
        self.send("FFFF", "hello")
        while True:
            message = json.loads(self.socket.recv(65535))
            if message["type"] in ("get", "put"):
                self.answer(message)
            elif message["type"] == "copy":
                self.store.put(message["key"], message["value"])
                self.send(LEADER, "copied", MID=message["MID"])
            elif message["type"] == "copied" and message["MID"] in self.clients:
                self.send(self.clients.pop(message["MID"]), "ok", MID=message["MID"])


if __name__ == "__main__":
    Replica(int(sys.argv[1]), sys.argv[2]).run()
