#!/usr/bin/env python3
"""Checks that the standard library behaves as it does in real time, and then runs as a plain replica."""

import datetime
import logging
import os
import pickle
import queue
import select
import signal
import socket
import threading
import time

from base import Replica


def error_of(function, *arguments) -> str:
    try:
        function(*arguments)
    except (OSError, TypeError, ValueError, OverflowError, queue.Empty) as error:
        return f"{type(error).__name__}: {error}"
    return "no error"


replica = Replica()
with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
    assert "already in use" in error_of(udp.bind, ("localhost", replica.port))
    assert error_of(udp.bind, ("localhost", "0")).startswith("TypeError")
    assert error_of(udp.bind, ("localhost", 70_000)).startswith("OverflowError")
    assert error_of(udp.sendto, b"", ("localhost", str(replica.port))).startswith("TypeError")
    assert error_of(udp.sendto, "", ("localhost", replica.port)).endswith("is required, not 'str'")
    # A name with an empty label is rejected without asking a name server.
    assert error_of(udp.sendto, b"", ("local..host", replica.port)).startswith("gaierror")
    assert error_of(select.select, [udp], [], [], -0.1).startswith("ValueError")
assert error_of(select.select, [udp], [], [], 0.1).startswith("ValueError")
assert error_of(select.select, [None], [], [], 0.1).startswith("TypeError")
assert "Bad file descriptor" in error_of(udp.recv, 1)

# The process ID is simulated, but it names this process. A process without a handler ignores this signal.
signals = []
signal.signal(signal.SIGURG, lambda number, _: signals.append(number))
os.kill(os.getpid(), signal.SIGURG)
assert signals == [signal.SIGURG]

assert isinstance(datetime.datetime.min, datetime.datetime)
assert issubclass(datetime.datetime, datetime.date)
assert not isinstance(datetime.date.min, datetime.datetime)
assert repr(datetime.date(2000, 1, 2)) == "datetime.date(2000, 1, 2)"
assert pickle.loads(pickle.dumps(datetime.date.max)) == datetime.date.max

began = time.monotonic()
assert error_of(queue.Queue().get, True, 0.1).startswith("Empty")
assert not threading.Event().wait(0.1)
assert 0.2 <= time.monotonic() - began < 0.21

logging.Formatter.converter = time.gmtime
logging.basicConfig(format="%(asctime)s %(message)s")
logging.getLogger("replica").warning("logged")
os.write(1, b"written\n")
with open(2, "w", closefd=False) as file:
    file.write("written to a descriptor\n")

# Polling uses the processor, and sleeping does not. Asking whether a socket is writable is polling, too.
began, used = time.monotonic(), time.process_time()
time.sleep(0.05)
assert time.process_time() - used < 0.01
poll = select.poll()
poll.register(replica.socket)
for ask in (poll.poll, lambda: select.select([replica.socket], [replica.socket], [])):
    began, used = time.monotonic(), time.process_time()
    for _ in range(100):
        ask()
    assert 0.01 < time.monotonic() - began < 1.1 * (time.process_time() - used)

replica.run()
