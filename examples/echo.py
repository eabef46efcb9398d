#!/usr/bin/env python3
"""A minimal replica in Python. It answers clients from its own memory and replicates nothing, so every test fails.

It shows what the bench expects of a program: the command line, one UDP socket, and JSON messages with `src`, `dst`,
`leader` and `type`. docs/bench/protocol.md describes them.
"""

import json
import socket
import sys

port, own = int(sys.argv[1]), sys.argv[2]  # the IDs of the other replicas follow
bench = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
bench.connect(("127.0.0.1", port))


def send(to, kind, **more):
    message = {"src": own, "dst": to, "leader": "FFFF", "type": kind, **more}
    bench.send(json.dumps(message).encode())


send("FFFF", "hello")
store = {}
while True:
    try:
        message = json.loads(bench.recv(65536))
    except ConnectionRefusedError:
        break  # the run is over
    client, mid = message["src"], message["MID"]
    if message["type"] == "put":
        store[message["key"]] = message["value"]
        send(client, "ok", MID=mid)
    elif message["type"] == "get":
        send(client, "ok", MID=mid, value=store.get(message["key"], ""))
