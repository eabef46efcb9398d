#!/usr/bin/env python3
"""The application of test-pods. Usage: application.py write|check URL IP

`write` sets new keys until the file `stop` appears, and appends each acknowledged one to the file `acknowledged`. Each
write has a new connection, so it also tests the Service, the certificate and the password. Any failure ends the program,
except for a failed or lost connection while the file `crashing` exists. `check` reads all acknowledged keys.

IP is the address of the URL's host. With TLS, the authority is in `ca.crt`.
"""

from __future__ import annotations

import socket
import ssl
import sys
import time
import uuid
from pathlib import Path
from urllib.parse import urlsplit

ACKNOWLEDGED = Path("acknowledged")
# A connection that the Service has sent to a pod that is gone never gets an answer.
CONNECT_SECONDS = 5
REPLY_SECONDS = 60


def expect(url: str, ip: str, request: str, expected: str) -> None:
    """Sends a request on a new connection, and exits unless the reply is `expected`."""
    target = urlsplit(url)
    try:
        connection = socket.create_connection((ip, target.port or 6379), CONNECT_SECONDS)
    except TimeoutError as error:
        raise ConnectionError from error
    connection.settimeout(REPLY_SECONDS)
    if target.scheme == "rediss":
        context = ssl.create_default_context(cafile="ca.crt")
        # The default from Python 3.13 on.
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        connection = context.wrap_socket(connection, server_hostname=target.hostname)
    with connection, connection.makefile() as replies:
        for line, wanted in [(f"AUTH {target.username} {target.password}", "+OK"), (request, expected)]:
            connection.sendall(f"{line}\r\n".encode())
            reply = replies.readline().strip()
            if not reply:
                raise ConnectionResetError
            if reply != wanted:
                sys.exit(f"{line[:40]}: expected {wanted}, but got {reply}")


def write(url: str, ip: str) -> None:
    count, longest_pause, last = 0, 0.0, time.monotonic()
    while not Path("stop").exists():
        time.sleep(0.1)
        key = uuid.uuid4().hex
        try:
            expect(url, ip, f"SET {key} written", "+OK")
        except OSError as error:
            if isinstance(error, (ssl.SSLCertVerificationError, TimeoutError)) or not Path("crashing").exists():
                raise
            continue
        with ACKNOWLEDGED.open("a") as file:
            print(key, file=file)
        now = time.monotonic()
        count, longest_pause, last = count + 1, max(longest_pause, now - last), now
    print(f"result: {count} writes, with at most {longest_pause:.1f} s between two")


def check(url: str, ip: str) -> None:
    keys = ACKNOWLEDGED.read_text().split()
    assert keys
    for start in range(0, len(keys), 500):
        batch = keys[start : start + 500]
        expect(url, ip, "EXISTS " + " ".join(batch), f":{len(batch)}")


if __name__ == "__main__":
    {"write": write, "check": check}[sys.argv[1]](*sys.argv[2:])
