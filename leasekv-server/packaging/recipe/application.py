#!/usr/bin/env python3
"""The application of test-setup. It writes keys until the file `stop` appears, and then reads them at every member.

Its directory has `hosts`, `ca.pem` and `app.password`, which it reads again for each write. It prints a line for each
acknowledged write. A member may be down, but a refused certificate or password, or an error reply, is a failure.
"""

from __future__ import annotations

import itertools
import socket
import ssl
import sys
import time
from pathlib import Path


def ask(host: str, request: str, timeout_seconds: float) -> str:
    """Returns the first line of the reply, from a new connection."""
    context = ssl.create_default_context(cafile="ca.pem")
    # The default from Python 3.13 on.
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    password = Path("app.password").read_text().strip()
    plain = socket.create_connection((host, 6379), timeout_seconds)
    with context.wrap_socket(plain, server_hostname=host) as connection, connection.makefile() as replies:
        for line in [f"AUTH app {password}", request]:
            connection.sendall(f"{line}\r\n".encode())
            reply = replies.readline().strip()
            if not reply:
                raise ConnectionResetError
            if reply.startswith("-"):
                sys.exit(f"{host} replies {reply}")
    return reply


def main() -> None:
    acknowledged = []
    for number in itertools.count():
        hosts = Path("hosts").read_text().split()
        if Path("stop").exists():
            break
        host, key = hosts[number % len(hosts)], f"app:{number}"
        time.sleep(0.05)
        try:
            ask(host, f"SET {key} 1", 2)
        except ssl.SSLCertVerificationError:
            raise
        except OSError:
            continue
        acknowledged.append(key)
        print(host, flush=True)
    for host, start in itertools.product(hosts, range(0, len(acknowledged), 1000)):
        keys = acknowledged[start : start + 1000]
        if ask(host, f"EXISTS {' '.join(keys)}", 60) != f":{len(keys)}":
            sys.exit(f"{host} lacks acknowledged writes between {keys[0]} and {keys[-1]}")


if __name__ == "__main__":
    main()
