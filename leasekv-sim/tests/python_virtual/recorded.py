#!/usr/bin/env python3
"""Deliberate bug: crashes on the first request. Each start adds to the file `starts` whether it is traced."""

import json
import socket
import sys

with open("starts", "a") as file:
    file.write("watched\n" if sys.gettrace() else "plain\n")
link = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
hello = {"src": sys.argv[2], "dst": "FFFF", "leader": "FFFF", "type": "hello"}
link.sendto(json.dumps(hello).encode(), ("localhost", int(sys.argv[1])))
while json.loads(link.recv(65535))["type"] not in ("get", "put"):
    pass
last_words = "".join(reversed("eybdoog"))
raise KeyError("no such thing")
