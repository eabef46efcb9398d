"""Runs a replica in the bench's virtual time.

Importing this module replaces everything that depends on the real world: clocks, randomness, UDP sockets, and blocking
calls. Program and bench take turns: the program runs until it waits for something, then it tells the bench what it has
sent and how long it waits. The bench answers with the new time and the datagrams that have arrived.

LEASEKV_VIRTUAL_TIME holds the settings: the port passed to the program, the replica's index, a seed, the start time,
the clock drift in parts per billion, and the mean time by which a wait ends late. LEASEKV_LOOK is the time at which to
stop in the debugger, or `watch` and the time of the first probe. Standard input is the connection to the bench.
"""

from __future__ import annotations

import _thread
import atexit
import builtins
import collections
import datetime
import errno
import fcntl
import functools
import os
import queue
import random
import select
import selectors
import signal
import socket
import struct
import sys
import threading
import time
import types
import uuid
from collections.abc import Callable, Iterable
from typing import Any, NoReturn

from leasekv_places import Places, is_program, is_too_deep

# The terminal sends Ctrl-C to the replicas too, but only the bench should handle it.
signal.signal(signal.SIGINT, signal.SIG_IGN)

PORT, INDEX, SEED, START_NS, RATE_PPB, LATE_NS = map(int, os.environ.pop("LEASEKV_VIRTUAL_TIME").split())
PID, PARENT_PID = 1_000 + INDEX, 999
# The time of day and the monotonic clock at the start of a run.
EPOCH_NS = 1_767_225_600 * 10**9
BOOT_NS = 1_000 * 10**9
# Each clock read advances virtual time by this much, so that a busy-wait on the clock ends.
LOOK_NS = 1_000
# A non-blocking poll that finds nothing advances virtual time. The step doubles each time, within these limits.
FIRST_POLL_NS = 10_000
LONGEST_POLL_NS = 1_000_000
# An idle program's clock may lag behind the bench's by this share of its idle time, and at most by this much.
LAG_SHARE, LONGEST_LAG_NS = 8, 2_000_000
FOREVER = 2**64 - 1
MAX_DATAGRAM = 65_507
# Longer lines of output are truncated to this length.
MAX_LINE = 4_096
# The kinds of report that this process sends to the bench.
WAITS, ENDS, REFUSES, DEBUGS, HANGS, BINDS, NOTES, PROMPTS, QUITS = range(9)
# In place of a number of datagrams: the bench is about to end the process, and asks for its last notes, with or
# without the syntax of its files.
STOP_WITH_SYNTAX, STOP = 2**32 - 2, 2**32 - 1
REPORT, RESUMPTION = struct.Struct("<BQQII"), struct.Struct("<QI")
# A program hangs if it does not wait for this many seconds of real time. Starting may take longer on a busy machine.
HANG_SECONDS, STARTUP_SECONDS = 10, 25
# The number of executed lines that are traced to find the loop in which a program hangs.
TRACED_LINES = 50_000
# The number of datagrams, and of printed lines, that are kept from the turn in which a program hangs.
KEPT_OF_HANG = 100
# A port this close to the bench's is taken to be computed from it. In real time it differs between the replicas.
NEAR_PORTS = 1_000
DIRECTORY = os.path.dirname(__file__)


class _Bench:
    """The connection to the bench. The bench decides how far virtual time advances during a wait.

    A turn costs more real time than a very short wait lasts. So an idle program asks the bench for several such waits
    at once, and then catches up: it goes through each of them with the right time on its clock, and gets its datagrams
    when that clock reaches their arrival. Only a datagram that it sends while catching up leaves late.
    """

    def __init__(self) -> None:
        self.stream = _RealSocket(fileno=os.dup(0))
        nothing = os.open(os.devnull, os.O_RDONLY)
        os.dup2(nothing, 0)
        os.close(nothing)
        self.now = START_NS
        # The time at which the bench resumed the program, and the datagrams that arrive then.
        self.resumed = START_NS
        self.arriving: list[bytes] = []
        # Waits that end before this time need no turn.
        self.granted = 0
        # Since this time the program is idle: it has made only very short waits, and has neither sent nor received.
        self.active = START_NS
        self.sent: list[bytes] = []
        self.printed: list[bytes] = []
        self.notes: list[str] = []
        # The present or last wait: its beginning, the test for its end, and its timeout.
        self.waiting: tuple[int, Callable[[], bool], float | None] = START_NS, bool, None
        self.stopped_at = 0
        self.received: collections.deque[bytes] = collections.deque()
        self.home: int | None = None
        self.poll_ns = FIRST_POLL_NS
        self.input = open(self.stream.fileno(), "rb", closefd=False)  # noqa: SIM115
        self.has_waited = False
        # The virtual time that has passed in blocking calls.
        self.blocked = 0
        # The seconds of real time for which the program has been running; `None` while it waits for the bench.
        self.busy_seconds: int | None = 0

    def look(self) -> int:
        """The time since the start of the run as the program's clock shows it, in nanoseconds."""
        self.now += LOOK_NS
        return self.now + self.now * RATE_PPB // 10**9

    def processor_time(self) -> int:
        """The nanoseconds for which the program has not been blocked. For one that polls, that is all the time."""
        self.look()
        return self.now - START_NS - self.blocked

    def post(self, datagram: bytes) -> None:
        self.now += LOOK_NS
        self.active = max(self.now, self.resumed)
        self.sent.append(struct.pack("<QI", self.active, len(datagram)) + datagram)

    def print(self, stream: int, text: str) -> None:
        data = text.encode("utf-8", "replace")
        self.printed.append(struct.pack("<QBI", self.now, stream, len(data)) + data)

    def tell(self, kind: int, until: int) -> None:
        self.write(self.report(kind, until))

    def report(self, kind: int, until: int) -> bytes:
        self.busy_seconds = None
        head = REPORT.pack(kind, max(self.now, self.resumed), until, len(self.sent), len(self.printed))
        report = b"".join([head, *self.sent, *self.printed])
        self.sent.clear()
        self.printed.clear()
        return report

    def write(self, report: bytes) -> None:
        """Sends the notes, and then a report."""
        if self.notes:
            notes = "\n".join(self.notes).encode("utf-8", "replace")
            report = b"".join([bytes([NOTES]), struct.pack("<I", len(notes)), notes, report])
            self.notes.clear()
        try:
            self.stream.sendall(report)
        except OSError:
            _real_exit(0)  # the run is over

    def prompt(self, text: str | None) -> str:
        """Shows the debugger's text, and returns the line that the user types. `None` ends the run."""
        self.busy_seconds = None
        data = (text or "").encode("utf-8", "replace")
        self.write(struct.pack("<BI", QUITS if text is None else PROMPTS, len(data)) + data)
        line = self.read(*struct.unpack("<I", self.read(4)))
        self.busy_seconds = 0
        return line.decode("utf-8", "replace")

    def stop(self, now: int, wants_syntax: bool) -> NoReturn:
        """Reports where the program waits, and waits for the end of the process."""
        self.stopped_at = now
        since, is_ready, timeout = self.waiting
        self.received.append(b"")
        places.is_stopped(sys._getframe(), since, is_ready(), timeout is not None)
        if wants_syntax:
            places.note_syntax()
        self.tell(WAITS, FOREVER)
        self.read(1)
        _real_exit(0)

    def read(self, size: int) -> bytes:
        try:
            data = self.input.read(size)
        except OSError:
            data = b""
        if len(data) < size:
            _real_exit(0)  # the run is over
        return data

    def wait(self, until: int) -> None:
        """Lets time pass towards `until`. Returns earlier if a datagram arrives, and may do so without one."""
        if self.now >= self.resumed and not self.arriving:
            self.take_turn(max(until, self.now))
        if until + LATE_NS < self.granted:
            self.now = until + LATE_NS
            return
        self.now = max(self.now, self.resumed)
        if self.arriving:
            self.received.extend(self.arriving)
            self.arriving.clear()
            self.active, self.poll_ns = self.now, FIRST_POLL_NS

    def take_turn(self, until: int) -> None:
        """Asks the bench for the wait that ends at `until`, and for as many more like it as the program may lag."""
        stride = until - self.now + LATE_NS
        more = min((self.now - self.active) // LAG_SHARE, LONGEST_LAG_NS) // stride
        until += more * stride if more > 1 else 0
        if places.follows_turns:
            places.before_turn(sys._getframe())
        # Not `tell`: with one more call on the stack, a program would reach the recursion limit earlier.
        self.write(self.report(WAITS, until))
        resumed, count = RESUMPTION.unpack(self.read(RESUMPTION.size))
        if count >= STOP_WITH_SYNTAX:
            self.stop(resumed, count != STOP)
        self.resumed = resumed
        # The bench resumes a paused program later than it has asked for. That time is not caught up.
        self.granted = min(self.resumed, until) if more > 1 else 0
        if 2 * stride > LONGEST_LAG_NS:
            self.active = self.resumed
        for _ in range(count):
            (size,) = struct.unpack("<I", self.read(4))
            self.arriving.append(self.read(size))
        self.busy_seconds, self.has_waited = 0, True

    def wait_for_earlier_replicas(self) -> None:
        """Waits, without virtual time passing, until no other replica can get ahead. Replicas start in parallel."""
        seconds, self.busy_seconds = self.busy_seconds, None
        self.stream.sendall(REPORT.pack(BINDS, 0, 0, 0, 0))
        self.read(1)
        self.busy_seconds = seconds

    def wait_for(self, is_ready: Callable[[], bool], timeout: float | None) -> bool:
        """Waits until something is ready, at most for `timeout` seconds of the program's clock."""
        self.waiting = self.now, is_ready, timeout
        if timeout is not None and timeout <= 0:
            if not is_ready():
                self.wait(self.now + self.poll_ns)
                self.poll_ns = min(2 * self.poll_ns, LONGEST_POLL_NS)
            return is_ready()
        until = FOREVER
        if timeout is not None:
            wait_ns = int(min(timeout, 10**6) * 1e9)
            until = self.now + wait_ns * 10**9 // (10**9 + RATE_PPB)
        began = self.now
        while not is_ready() and self.now < until:
            self.wait(until)
        self.blocked += self.now - began
        return is_ready()

    def has(self, file: Any) -> bool:
        """Whether a socket has a datagram to read. `file` is the socket object or its file descriptor."""
        return bool(self.received) and (file if isinstance(file, int) else file.fileno()) == self.home

    def refuse(self, why: str) -> NoReturn:
        """Tells the bench that the program cannot run in virtual time, and which of its lines is the reason."""
        frames = _program_frames(sys._getframe())
        self.print(2, f"{why}, at {_place(frames[0], frames[0].f_lineno)}" if frames else why)
        self.tell(REFUSES, 0)
        _real_exit(3)

    def hang(self, how: str) -> NoReturn:
        """Tells the bench that the program will never wait again. `how` continues the words "0000 hangs"."""
        del self.sent[KEPT_OF_HANG:], self.printed[KEPT_OF_HANG:]
        self.print(2, how)
        self.tell(HANGS, 0)
        _real_exit(3)


def _program_frames(frame: Any) -> list[Any]:
    """The frames on the stack that run the program's own code, the innermost first."""
    frames = []
    while frame:
        if is_program(frame.f_code.co_filename):
            frames.append(frame)
        frame = frame.f_back
    return frames


def _place(frame: Any, line: int | None) -> str:
    return f"line {line} of {os.path.basename(frame.f_code.co_filename)}"


class _HangWatch:
    """Notices that the program no longer waits, and finds the line at which it is stuck.

    The line that runs at a given moment is a matter of chance. So the program is traced for a while, and the result is
    the first line that runs in the outermost function that still moves: the head of the loop.
    """

    def __init__(self) -> None:
        self.frames: list[Any] = []
        # Pairs of a depth in the stack and a line number.
        self.lines: list[tuple[int, int]] = []
        self.is_tracing = False

    def tick(self, _: int, frame: Any) -> None:
        """Runs once in each second of real time."""
        if bench.busy_seconds is None:
            return
        if self.is_tracing:
            self.report()
        bench.busy_seconds += 1
        is_starting = not bench.has_waited and _real_process_time() < HANG_SECONDS
        if bench.busy_seconds > (STARTUP_SECONDS if is_starting else HANG_SECONDS):
            self.frames, self.is_tracing = _program_frames(frame)[::-1], True
            for each in self.frames:
                each.f_trace = self.trace
            sys.settrace(lambda *_: None)

    def trace(self, frame: Any, event: str, _: Any) -> Any:
        if event == "line" and frame.f_lineno:
            self.lines.append((self.frames.index(frame), frame.f_lineno))
            if len(self.lines) >= TRACED_LINES:
                self.report()
        return self.trace

    def report(self) -> NoReturn:
        place = ""
        if self.frames:
            depth, line = min(self.lines, default=(-1, self.frames[-1].f_lineno))
            place = f" at {_place(self.frames[depth], line)}"
            places.hangs(self.frames[depth], line)
        bench.hang(f"{place}: it has not waited for a message or a timeout in {HANG_SECONDS} s of real time")


class _Lock:
    """A lock. No other thread can release it, so waiting for it either times out or never ends."""

    def __init__(self) -> None:
        self.is_held = False

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        if not self.is_held:
            self.is_held = True
            return True
        if blocking and timeout < 0:
            frames = _program_frames(sys._getframe())
            place = f" at {_place(frames[0], frames[0].f_lineno)}" if frames else ""
            places.hangs(sys._getframe(), 0)
            bench.hang(f"{place}: it waits without a timeout for another thread, and there is none")
        if blocking and timeout > 0:
            _sleep(timeout)
        return False

    __enter__ = acquire

    def release(self) -> None:
        if not self.is_held:
            raise RuntimeError("release unlocked lock")
        self.is_held = False

    def __exit__(self, *_: object) -> None:
        self.release()

    def locked(self) -> bool:
        return self.is_held

    def _at_fork_reinit(self) -> None:
        self.is_held = False


def _os_error(number: int) -> OSError:
    return OSError(number, os.strerror(number))


class _Socket(socket.socket):
    """A UDP socket whose only partner is the bench."""

    def __init__(self, family: int = -1, type: int = -1, proto: int = -1, fileno: Any = None) -> None:
        super().__init__(family, type, proto, fileno)
        # Allow Unix socket pairs: an event loop creates one so that other threads can wake it.
        is_pair = fileno is not None and self.family == getattr(socket, "AF_UNIX", None)
        if self.type != socket.SOCK_DGRAM and not is_pair:
            bench.refuse("it uses a socket that is not UDP")
        self._own_port = 0
        self._partner: int | None = None
        self._partner_is_local = True
        self._port_lock: Any = None
        self._resolved: dict[Any, bool] = {}

    def _is_local(self, address: Any, call: str) -> bool:
        """Whether an address names the bench's host. Raises what the real method `call` raises for a bad address."""
        try:
            return self._resolved[address]
        except (KeyError, TypeError):
            pass
        # Connecting a UDP socket checks and resolves the address, and sends nothing.
        with _RealSocket(self.family, socket.SOCK_DGRAM) as probe:
            option = socket.SOL_SOCKET, socket.SO_BROADCAST
            probe.setsockopt(*option, self.getsockopt(*option))
            try:
                probe.connect(address)
            except (TypeError, OverflowError) as error:
                raise type(error)(str(error).replace("connect()", f"{call}()")) from None
            is_ip = self.family in (socket.AF_INET, socket.AF_INET6)
            is_local = not is_ip or not address[1] or probe.getpeername()[0] in ("127.0.0.1", "::ffff:127.0.0.1")
        self._resolved[address] = is_local
        return is_local

    def bind(self, address: Any) -> None:
        # Let a real socket check the address, but never with a real port that could be in use.
        is_pair = isinstance(address, tuple) and len(address) > 1
        has_port = is_pair and isinstance(address[1], int) and 0 <= address[1] < 2**16
        with _RealSocket(self.family, socket.SOCK_DGRAM) as probe:
            probe.bind((address[0], 0, *address[2:]) if has_port else address)
            host = probe.getsockname()[0]
        if self._own_port:
            raise _os_error(errno.EINVAL)
        port = address[1]
        if host in ("127.0.0.1", "0.0.0.0"):
            if port == PORT:
                raise _os_error(errno.EADDRINUSE)
            if port and abs(port - PORT) > NEAR_PORTS:
                self._reserve(port)
        self._own_port = port or 40_000 + INDEX

    def _reserve(self, port: int) -> None:
        """Keeps the run's other replicas from binding a port, with a lock on a file."""
        bench.wait_for_earlier_replicas()
        options = socket.SO_REUSEADDR, socket.SO_REUSEPORT
        is_shared = any(self.getsockopt(socket.SOL_SOCKET, option) for option in options)
        file = open(os.path.join(DIRECTORY, f"port-{port}"), "wb")  # noqa: SIM115
        try:
            fcntl.flock(file, fcntl.LOCK_NB | (fcntl.LOCK_SH if is_shared else fcntl.LOCK_EX))
        except BlockingIOError:
            file.close()
            raise _os_error(errno.EADDRINUSE) from None
        self._port_lock = file

    def close(self) -> None:
        if self._port_lock:
            self._port_lock.close()
        super().close()

    def connect(self, address: Any) -> None:
        self._partner_is_local = self._is_local(address, "connect")
        self._partner = address[1]

    def connect_ex(self, address: Any) -> int:
        self.connect(address)
        return 0

    def getsockname(self) -> Any:
        return ("127.0.0.1", self._own_port)

    def getpeername(self) -> Any:
        if self._partner is None:
            raise _os_error(errno.ENOTCONN)
        return ("127.0.0.1", self._partner)

    def _post(self, data: Any, address: Any = None) -> int:
        try:
            datagram = bytes(memoryview(data))
        except TypeError:
            raise TypeError(f"a bytes-like object is required, not {type(data).__name__!r}") from None
        if self.fileno() < 0:
            raise _os_error(errno.EBADF)
        is_local = self._partner_is_local if address is None else self._is_local(address, "sendto")
        port = self._partner if address is None else address[1]
        if not port:
            raise _os_error(errno.EDESTADDRREQ if port is None else errno.EINVAL)
        if len(datagram) > MAX_DATAGRAM:
            raise _os_error(errno.EMSGSIZE)
        self._own_port = self._own_port or 40_000 + INDEX
        if is_local and port == PORT:
            # A replica may open several sockets. The first one that sends to the bench becomes `home`: the socket
            # that receives all datagrams from the bench.
            bench.home = self.fileno() if bench.home is None else bench.home
            bench.post(datagram)
            try:
                if not is_too_deep():
                    places.sent(sys._getframe(1), datagram)
            except RecursionError:  # the program must reach that limit by itself
                pass
        return len(datagram)

    def send(self, data: Any, flags: int = 0) -> int:
        return self._post(data)

    def sendall(self, data: Any, flags: int = 0) -> None:
        self._post(data)

    def sendto(self, data: Any, *rest: Any) -> int:
        if not rest:
            raise TypeError("sendto() takes 2 or 3 arguments (1 given)")
        return self._post(data, rest[-1])

    def sendmsg(self, buffers: Any, *rest: Any) -> int:
        address = rest[2] if len(rest) > 2 else None
        return self._post(b"".join(bytes(part) for part in buffers), address)

    def _take(self, size: int, flags: int) -> bytes:
        if self.fileno() < 0:
            raise _os_error(errno.EBADF)
        timeout = 0.0 if flags & socket.MSG_DONTWAIT else self.gettimeout()
        if not bench.wait_for(lambda: bench.has(self), timeout):
            if timeout == 0:
                raise BlockingIOError(errno.EAGAIN, os.strerror(errno.EAGAIN))
            raise socket.timeout("timed out")
        if flags & socket.MSG_PEEK:
            return bench.received[0][:size]
        datagram = bench.received.popleft()
        places.read(sys._getframe(1), datagram, size if type(size) is int else len(datagram))
        return datagram[:size]

    def recv(self, bufsize: int, flags: int = 0) -> bytes:
        return self._take(bufsize, flags)

    def recvfrom(self, bufsize: int, flags: int = 0) -> Any:
        return self._take(bufsize, flags), ("127.0.0.1", PORT)

    def recv_into(self, buffer: Any, nbytes: int = 0, flags: int = 0) -> int:
        data = self._take(nbytes or len(buffer), flags)
        buffer[: len(data)] = data
        return len(data)

    def recvfrom_into(self, buffer: Any, nbytes: int = 0, flags: int = 0) -> Any:
        return self.recv_into(buffer, nbytes, flags), ("127.0.0.1", PORT)

    def recvmsg(self, bufsize: int, ancbufsize: int = 0, flags: int = 0) -> Any:
        return self._take(bufsize, flags), [], 0, ("127.0.0.1", PORT)


def _wait_for_sockets(readers: list[Any], writers: list[Any], timeout: float | None) -> None:
    # Most waits end without a datagram. Looking at `received` first keeps them cheap.
    received = bench.received
    if readers or not writers:
        # A socket is always writable, so asking for that too makes the call a poll.
        bench.wait_for(lambda: bool(received) and any(map(bench.has, readers)), 0 if writers else timeout)


def _select(readers: Iterable[Any], writers: Iterable[Any], others: Iterable[Any], timeout: Any = None) -> Any:
    if timeout is not None and timeout < 0:
        raise ValueError("timeout must be non-negative")
    readers, writers = list(readers), list(writers)
    for file in readers:
        if not isinstance(file, int) and (not hasattr(file, "fileno") or file.fileno() < 0):
            _real_select([file], [], [], 0)  # raises the error for a closed socket, or for what is no file
    _wait_for_sockets(readers, writers, timeout)
    return [file for file in readers if bench.has(file)] if bench.received else [], writers, []


class _Poll:
    """`select.poll`, whose timeout is in milliseconds."""

    SECOND = 1_000.0
    IN, OUT = 1, 4  # POLLIN and POLLOUT, EPOLLIN and EPOLLOUT

    def __init__(self, *_: Any, **__: Any) -> None:
        self.masks: dict[int, int] = {}
        if "asyncio" in sys.modules:
            # asyncio resolves host names in a thread, and threads cannot run in virtual time.
            sys.modules["asyncio"].BaseEventLoop.getaddrinfo = _getaddrinfo

    def register(self, file: Any, eventmask: int = 7) -> None:
        self.masks[file if isinstance(file, int) else file.fileno()] = eventmask

    def modify(self, file: Any, eventmask: int) -> None:
        self.register(file, eventmask)

    def unregister(self, file: Any) -> None:
        del self.masks[file if isinstance(file, int) else file.fileno()]

    def _events(self) -> list[tuple[int, int]]:
        found = []
        for number, mask in self.masks.items():
            event = mask & self.OUT | (self.IN if mask & self.IN and bench.has(number) else 0)
            if event:
                found.append((number, event))
        return found

    def poll(self, timeout: float | None = None, maxevents: int = -1) -> list[tuple[int, int]]:
        seconds = None if timeout is None or timeout < 0 else timeout / self.SECOND
        readers = [number for number, mask in self.masks.items() if mask & self.IN]
        writers = [number for number, mask in self.masks.items() if mask & self.OUT]
        _wait_for_sockets(readers, writers, seconds)
        return self._events()


class _Epoll(_Poll):
    """`select.epoll`, whose timeout is in seconds."""

    SECOND = 1.0
    closed = False

    def close(self) -> None:
        self.closed = True

    def fileno(self) -> int:
        return -1

    def __enter__(self) -> Any:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class _Output:
    """Standard output or standard error."""

    encoding, errors = "utf-8", "replace"
    mode, closed, line_buffering = "w", False, True

    def __init__(self, stream: int) -> None:
        self.stream = stream
        self.name = "<stdout>" if stream == 1 else "<stderr>"
        self.buffer = self
        self.part = ""

    def write(self, text: Any) -> int:
        new = text if isinstance(text, str) else bytes(text).decode("utf-8", "replace")
        if keyboard.terminal:
            keyboard.terminal.write(new)
            keyboard.terminal.flush()
            return len(text)
        if sys.exc_info()[0] is not None and not is_too_deep():
            try:
                places.prints(sys._getframe())
            except RecursionError:
                pass
        *lines, rest = new.split("\n")
        for line in lines:
            bench.print(self.stream, (self.part + line)[:MAX_LINE])
            self.part = ""
        self.part = (self.part + rest)[:MAX_LINE]
        return len(text)

    def finish(self) -> None:
        """Prints the last line if the program left it without a line break."""
        if self.part:
            self.write("\n")

    def writelines(self, lines: Iterable[Any]) -> None:
        for line in lines:
            self.write(line)

    def flush(self) -> None:
        """Does nothing: output is sent to the bench the next time the program waits."""

    def close(self) -> None:
        """Does nothing."""

    def detach(self) -> Any:
        return self

    def readable(self) -> bool:
        return False

    def seekable(self) -> bool:
        return False

    def writable(self) -> bool:
        return True

    def reconfigure(self, **_: Any) -> None:
        """Does nothing."""

    def isatty(self) -> bool:
        return False

    def fileno(self) -> int:
        return self.stream


class _Keyboard:
    """Replaces stdin with the terminal, so that a debugger works. Virtual time stops during a read."""

    encoding, errors = "utf-8", "replace"

    def __init__(self) -> None:
        self.input: Any = None
        self.terminal: Any = None

    def readline(self, _: int = -1) -> str:
        if not self.terminal:
            try:
                self.input, self.terminal = open("/dev/tty"), open("/dev/tty", "w")  # noqa: SIM115
            except OSError:
                return ""
            _real_setitimer(signal.ITIMER_REAL, 0)
            # Copy the buffered output to the terminal: it includes the debugger's report of where it stopped.
            for entry in bench.printed:
                self.terminal.write(entry[13:].decode() + "\n")
            self.terminal.write(outputs[0].part)
            self.terminal.flush()
            outputs[0].part = ""
            bench.printed.clear()
        bench.stream.sendall(REPORT.pack(DEBUGS, bench.now, 0, 0, 0))
        return str(self.input.readline())

    def read(self, _: int = -1) -> str:
        return ""

    def __iter__(self) -> Any:
        return iter(self.readline, "")

    def isatty(self) -> bool:
        return False

    def fileno(self) -> int:
        return 0

    def close(self) -> None:
        """Does nothing."""


class _StandIn(type):
    """The metaclass of a class that replaces its base. Instances of the base count as instances of the class."""

    def __instancecheck__(cls, instance: Any) -> bool:
        return cls.__subclasscheck__(type(instance))

    def __subclasscheck__(cls, other: type) -> bool:
        return type.__subclasscheck__(cls.__mro__[1] if cls in (_Date, _DateTime) else cls, other)


class _DateTime(datetime.datetime, metaclass=_StandIn):
    def __repr__(self) -> str:
        return ("datetime." if type(self) is _DateTime else "") + super().__repr__()

    @classmethod
    def now(cls, tz: Any = None) -> Any:
        return cls.fromtimestamp(time.time(), tz)

    @classmethod
    def utcnow(cls) -> Any:
        return cls.fromtimestamp(time.time(), datetime.timezone.utc).replace(tzinfo=None)

    @classmethod
    def today(cls) -> Any:
        return cls.now()


class _Date(datetime.date, metaclass=_StandIn):
    def __repr__(self) -> str:
        return ("datetime." if type(self) is _Date else "") + super().__repr__()

    @classmethod
    def today(cls) -> Any:
        return cls.fromtimestamp(time.time())


async def _getaddrinfo(_: Any, host: Any, port: Any, **options: Any) -> Any:
    return socket.getaddrinfo(host, port, **options)


def _sleep(seconds: float) -> None:
    if seconds < 0:
        raise ValueError("sleep length must be non-negative")
    bench.wait_for(lambda: False, max(seconds, 1e-9))


def _of_now(function: Callable[..., Any]) -> Callable[..., Any]:
    return lambda seconds=None: function(time.time() if seconds is None else seconds)


def _refused(why: str) -> Callable[..., NoReturn]:
    return lambda *_, **__: bench.refuse(why)


def _audit(event: str, _: Any) -> None:
    if event in ("subprocess.Popen", "os.system", "os.fork", "os.forkpty", "os.posix_spawn", "os.exec"):
        bench.refuse("it starts other processes")


def _write(descriptor: int, data: Any) -> int:
    """`os.write`. The bench also reads the real descriptors 1 and 2, but only at the end of a turn."""
    if descriptor in (1, 2):
        return outputs[descriptor - 1].write(bytes(memoryview(data)))
    return _real_write(descriptor, data)


def _with_real_id(function: Callable[..., Any]) -> Callable[..., Any]:
    """Translates the simulated process IDs for a function. They may be the real IDs of unrelated processes."""
    return lambda pid, *rest: function(_real_ids.get(pid, pid), *rest)


def _random_bytes(size: int, flags: int = 0) -> bytes:
    return _chance.getrandbits(8 * size).to_bytes(size, "little") if size else b""


def _end() -> None:
    # Python removes its signal handlers as it exits. A further tick would then kill the process.
    _real_setitimer(signal.ITIMER_REAL, 0)
    outputs[0].finish()
    outputs[1].finish()
    places.ends()
    bench.tell(ENDS, 0)


def _noting_exit(function: Callable[..., NoReturn]) -> Callable[..., NoReturn]:
    def exit(*arguments: Any, **options: Any) -> NoReturn:
        places.exits(sys._getframe())
        function(*arguments, **options)

    return exit


def _exit_at_once(status: int) -> NoReturn:
    """`os._exit`. The datagrams and printed lines of this turn are lost."""
    places.exits(sys._getframe())
    places.ends()
    bench.write(b"")
    _real_exit(status)


def _places(look: str) -> Places:
    if not look:
        return Places(bench)
    # `warnings` must stay, because it looks itself up in `sys.modules`. Not every Python has loaded it by now.
    loaded = {*sys.modules, "warnings", "_py_warnings"}
    kind, _, since = look.partition(" ")
    if kind == "watch":
        from leasekv_watch import Watch
    else:
        from leasekv_debugger import Debugger
    # The program must import what it would without them: its own `cmd.py`, or a `logging` with simulated clocks.
    for name in [it for it in sys.modules if it.partition(".")[0] not in loaded]:
        del sys.modules[name]
    return Watch(bench, int(since or 0)) if kind == "watch" else Debugger(bench, int(look))


def _replace(module: Any, **values: Any) -> None:
    """Replaces attributes of a module or class. Skips those that this version of Python lacks."""
    for name, value in values.items():
        if not hasattr(module, name):
            continue
        if isinstance(module, types.ModuleType) and isinstance(value, types.FunctionType):
            # Unlike a built-in function, ours would become a method when a class stores it, as `logging` does.
            value = functools.partial(value).__call__
        setattr(module, name, value)


_RealSocket, _real_select, _real_write, _real_setitimer = socket.socket, select.select, os.write, signal.setitimer
_real_process_time, _real_exit = time.process_time, os._exit
bench = _Bench()
places = _places(os.environ.pop("LEASEKV_LOOK", ""))
outputs = _Output(1), _Output(2)
keyboard = _Keyboard()
signal.signal(signal.SIGALRM, _HangWatch().tick)
signal.setitimer(signal.ITIMER_REAL, 1, 1)
# Empty notes tell the bench that Python has started, so that its timeout and that of the hang watch begin together.
bench.write(struct.pack("<BI", NOTES, 0))
atexit.register(_end)
_replace(sys, stdin=keyboard, stdout=outputs[0], stderr=outputs[1], __stdout__=outputs[0], __stderr__=outputs[1])
_replace(os, write=_write, _exit=_exit_at_once)
for _module, _name in ((sys, "exit"), (builtins, "exit"), (builtins, "quit")):
    _replace(_module, **{_name: _noting_exit(getattr(_module, _name))})

_replace(socket, socket=_Socket, SocketType=_Socket)
_replace(select, select=_select, poll=_Poll, epoll=_Epoll)
for _name in ("kqueue", "devpoll"):
    if hasattr(select, _name):
        delattr(select, _name)
# `selectors` saved references to the real `select` functions on import, so replace those too.
for _selector, _class in (("PollSelector", _Poll), ("EpollSelector", _Epoll)):
    if hasattr(selectors, _selector):
        _replace(getattr(selectors, _selector), _selector_cls=_class)
_replace(selectors.SelectSelector, _select=staticmethod(_select))
if not hasattr(select, "epoll"):
    _replace(selectors, DefaultSelector=selectors.SelectSelector)

_replace(
    time,
    time_ns=lambda: EPOCH_NS + bench.look(),
    monotonic_ns=lambda: BOOT_NS + bench.look(),
    perf_counter_ns=lambda: BOOT_NS + bench.look(),
    time=lambda: (EPOCH_NS + bench.look()) / 1e9,
    monotonic=lambda: (BOOT_NS + bench.look()) / 1e9,
    perf_counter=lambda: (BOOT_NS + bench.look()) / 1e9,
    clock_gettime_ns=lambda clock: time.time_ns() if clock == 0 else time.monotonic_ns(),
    clock_gettime=lambda clock: time.clock_gettime_ns(clock) / 1e9,
    process_time_ns=lambda: bench.processor_time(),
    thread_time_ns=lambda: bench.processor_time(),
    process_time=lambda: bench.processor_time() / 1e9,
    thread_time=lambda: bench.processor_time() / 1e9,
    sleep=_sleep,
    localtime=_of_now(time.localtime),
    gmtime=_of_now(time.gmtime),
    ctime=_of_now(time.ctime),
)
_strftime, _asctime = time.strftime, time.asctime
_replace(time, asctime=lambda when=None: _asctime(when or time.localtime()))
_replace(time, strftime=lambda form, when=None: _strftime(form, when or time.localtime()))
for _stand_in in (_Date, _DateTime):
    _base: Any = _stand_in.__mro__[1]
    _replace(_stand_in, __name__=_base.__name__, __qualname__=_base.__name__, __module__="datetime")
    _replace(_stand_in, **{end: _stand_in.fromisoformat(getattr(_base, end).isoformat()) for end in ("min", "max")})
_replace(datetime, datetime=_DateTime, date=_Date)
_replace(threading, Lock=_Lock, _allocate_lock=_Lock, _time=time.monotonic)
_replace(queue, time=time.monotonic, SimpleQueue=getattr(queue, "_PySimpleQueue", queue.SimpleQueue))

_chance = random.Random(SEED)
_replace(os, urandom=_random_bytes, getrandom=_random_bytes)
_replace(random, _urandom=_random_bytes)
_seed = random.Random.seed


def _seeded(self: random.Random, a: Any = None, version: int = 2) -> None:
    _seed(self, _chance.getrandbits(128) if a is None else a, version)


_replace(random.Random, seed=_seeded)
# The function `random.seed` is the original `Random.seed`, bound to a hidden global generator. Bind it again, so
# that it calls `_seeded` too.
_shared = random.random.__self__  # type: ignore[attr-defined]
_replace(random, seed=_shared.seed)
random.seed()
_replace(uuid, _has_uuid_generate_time_safe=False)  # keeps Python 3.8 from loading the system's generator
_replace(uuid, _generate_time_safe=None, _UuidCreate=None, getnode=lambda: 0x020000000000 + INDEX)
_real_ids = {PID: os.getpid(), PARENT_PID: os.getppid()}
_replace(os, getpid=lambda: PID, getppid=lambda: PARENT_PID)
_replace(os, **{name: _with_real_id(getattr(os, name)) for name in ("kill", "killpg", "getpgid", "getsid")})

_thread_refused = _refused("it uses threads")
_replace(_thread, start_new_thread=_thread_refused, start_new=_thread_refused, start_joinable_thread=_thread_refused)
_replace(threading, _start_new_thread=_thread_refused, _start_joinable_thread=_thread_refused)
_timer_refused = _refused("it uses timers of the operating system")
_replace(signal, alarm=_timer_refused, setitimer=_timer_refused)
sys.addaudithook(_audit)
