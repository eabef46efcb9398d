"""Runs a replica in the bench's virtual time.

Python imports `sitecustomize` at startup, so the replica's program needs no change. This module replaces everything
that depends on the real world: clocks, randomness, UDP sockets, and blocking calls. Program and bench take turns:
the program runs until it waits for something, then it tells the bench what it has sent and how long it waits. The bench
answers with the new time and the datagrams that have arrived.

LEASEKV_VIRTUAL_TIME holds the settings: the port passed to the program, the replica's index, a seed, the start time,
and the clock drift in parts per billion. Standard input is the connection to the bench.
"""

from __future__ import annotations

import os

_SETTINGS = os.environ.pop("LEASEKV_VIRTUAL_TIME", None)

if _SETTINGS:
    import _thread
    import atexit
    import collections
    import datetime
    import errno
    import random
    import select
    import selectors
    import signal
    import socket
    import struct
    import sys
    import threading
    import time
    import uuid
    from collections.abc import Callable, Iterable
    from typing import Any, NoReturn

    # The terminal sends Ctrl-C to the replicas too, but only the bench should handle it.
    signal.signal(signal.SIGINT, signal.SIG_IGN)

    PORT, INDEX, SEED, START_NS, RATE_PPB = (int(word) for word in _SETTINGS.split())
    # The time of day and the monotonic clock at the start of a run.
    EPOCH_NS = 1_767_225_600 * 10**9
    BOOT_NS = 1_000 * 10**9
    # Each clock read advances virtual time by this much, so that a busy-wait on the clock ends.
    LOOK_NS = 1_000
    # A non-blocking poll that finds nothing advances virtual time. The step doubles each time, within these limits.
    FIRST_POLL_NS = 10_000
    LONGEST_POLL_NS = 1_000_000
    FOREVER = 2**64 - 1
    MAX_DATAGRAM = 65_507
    # Longer lines of output are truncated to this length.
    MAX_LINE = 4_096
    # The kinds of report that this process sends to the bench.
    WAITS, ENDS, REFUSES, DEBUGS = range(4)

    class _Bench:
        """The connection to the bench. The bench decides how far virtual time advances during a wait."""

        def __init__(self) -> None:
            self.stream = _RealSocket(fileno=os.dup(0))
            nothing = os.open(os.devnull, os.O_RDONLY)
            os.dup2(nothing, 0)
            os.close(nothing)
            self.now = START_NS
            self.sent: list[bytes] = []
            self.printed: list[bytes] = []
            self.received: collections.deque[bytes] = collections.deque()
            self.home: int | None = None
            self.poll_ns = FIRST_POLL_NS

        def look(self) -> int:
            """The time since the start of the run as the program's clock shows it, in nanoseconds."""
            self.now += LOOK_NS
            return self.now + self.now * RATE_PPB // 10**9

        def post(self, datagram: bytes) -> None:
            self.now += LOOK_NS
            self.sent.append(struct.pack("<QI", self.now, len(datagram)) + datagram)

        def print(self, stream: int, text: str) -> None:
            data = text.encode("utf-8", "replace")
            self.printed.append(struct.pack("<QBI", self.now, stream, len(data)) + data)

        def tell(self, kind: int, until: int) -> None:
            head = struct.pack("<BQQII", kind, self.now, until, len(self.sent), len(self.printed))
            try:
                self.stream.sendall(head + b"".join(self.sent) + b"".join(self.printed))
            except OSError:
                os._exit(0)  # the run is over
            self.sent.clear()
            self.printed.clear()

        def read(self, size: int) -> bytes:
            data = self.stream.recv(size, socket.MSG_WAITALL) if size else b""
            if len(data) < size:
                os._exit(0)  # the run is over
            return data

        def wait(self, until: int) -> None:
            """Lets time pass until a datagram arrives, but not beyond `until`."""
            self.tell(WAITS, max(until, self.now))
            self.now, count = struct.unpack("<QI", self.read(12))
            for _ in range(count):
                (size,) = struct.unpack("<I", self.read(4))
                self.received.append(self.read(size))
                self.poll_ns = FIRST_POLL_NS

        def wait_for(self, is_ready: Callable[[], bool], timeout: float | None) -> bool:
            """Waits until something is ready, at most for `timeout` seconds of the program's clock."""
            if timeout is not None and timeout <= 0:
                if not is_ready():
                    self.wait(self.now + self.poll_ns)
                    self.poll_ns = min(2 * self.poll_ns, LONGEST_POLL_NS)
                return is_ready()
            until = FOREVER
            if timeout is not None:
                wait_ns = int(min(timeout, 10**6) * 1e9)
                until = self.now + wait_ns * 10**9 // (10**9 + RATE_PPB)
            while not is_ready() and self.now < until:
                self.wait(until)
            return is_ready()

        def has(self, file: Any) -> bool:
            """Whether a socket has a datagram to read. `file` is the socket object or its file descriptor."""
            number = file if isinstance(file, int) else file.fileno()
            return number == self.home and bool(self.received)

        def refuse(self, why: str) -> NoReturn:
            text = why.encode()
            self.printed.append(struct.pack("<QBI", self.now, 2, len(text)) + text)
            self.tell(REFUSES, 0)
            os._exit(3)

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

        def bind(self, address: Any) -> None:
            self._own_port = address[1] or 40_000 + INDEX

        def connect(self, address: Any) -> None:
            self._partner = address[1]

        def connect_ex(self, address: Any) -> int:
            self.connect(address)
            return 0

        def getsockname(self) -> Any:
            return ("127.0.0.1", self._own_port)

        def getpeername(self) -> Any:
            if self._partner is None:
                raise OSError(errno.ENOTCONN, os.strerror(errno.ENOTCONN))
            return ("127.0.0.1", self._partner)

        def _post(self, data: Any, port: int | None) -> int:
            datagram = bytes(data)
            if port is None:
                raise OSError(errno.EDESTADDRREQ, os.strerror(errno.EDESTADDRREQ))
            if len(datagram) > MAX_DATAGRAM:
                raise OSError(errno.EMSGSIZE, os.strerror(errno.EMSGSIZE))
            self._own_port = self._own_port or 40_000 + INDEX
            if port == PORT:
                # A replica may open several sockets. The first one that sends to the bench becomes `home`: the socket
                # that receives all datagrams from the bench.
                bench.home = self.fileno() if bench.home is None else bench.home
                bench.post(datagram)
            return len(datagram)

        def send(self, data: Any, flags: int = 0) -> int:
            return self._post(data, self._partner)

        def sendall(self, data: Any, flags: int = 0) -> None:
            self._post(data, self._partner)

        def sendto(self, data: Any, *rest: Any) -> int:
            return self._post(data, rest[-1][1])

        def sendmsg(self, buffers: Any, *rest: Any) -> int:
            port = rest[2][1] if len(rest) > 2 and rest[2] else self._partner
            return self._post(b"".join(bytes(part) for part in buffers), port)

        def _take(self, size: int, flags: int) -> bytes:
            timeout = 0.0 if flags & socket.MSG_DONTWAIT else self.gettimeout()
            if not bench.wait_for(lambda: bench.has(self), timeout):
                if timeout == 0:
                    raise BlockingIOError(errno.EAGAIN, os.strerror(errno.EAGAIN))
                raise socket.timeout("timed out")
            if flags & socket.MSG_PEEK:
                return bench.received[0][:size]
            return bench.received.popleft()[:size]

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

    def _select(readers: Iterable[Any], writers: Iterable[Any], others: Iterable[Any], timeout: Any = None) -> Any:
        readers, writers = list(readers), list(writers)
        if not writers:
            bench.wait_for(lambda: any(map(bench.has, readers)), timeout)
        return [file for file in readers if bench.has(file)], writers, []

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
            bench.wait_for(lambda: bool(self._events()), seconds)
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

        def __init__(self, stream: int) -> None:
            self.stream = stream
            self.buffer = self
            self.part = ""

        def write(self, text: Any) -> int:
            new = text if isinstance(text, str) else bytes(text).decode("utf-8", "replace")
            if keyboard.terminal:
                keyboard.terminal.write(new)
                keyboard.terminal.flush()
                return len(text)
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
                # Copy the buffered output to the terminal: it includes the debugger's report of where it stopped.
                for entry in bench.printed:
                    self.terminal.write(entry[13:].decode() + "\n")
                self.terminal.write(outputs[0].part)
                self.terminal.flush()
                outputs[0].part = ""
                bench.printed.clear()
            bench.stream.sendall(struct.pack("<BQQII", DEBUGS, bench.now, 0, 0, 0))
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

    class _DateTime(datetime.datetime):
        @classmethod
        def now(cls, tz: Any = None) -> Any:
            return cls.fromtimestamp(time.time(), tz)

        @classmethod
        def utcnow(cls) -> Any:
            return cls.fromtimestamp(time.time(), datetime.timezone.utc).replace(tzinfo=None)

        @classmethod
        def today(cls) -> Any:
            return cls.now()

    class _DateType(type):
        """A metaclass that keeps `isinstance(x, datetime.date)` working after that class is replaced."""

        def __instancecheck__(cls, instance: Any) -> bool:
            return isinstance(instance, _RealDate)

    class _Date(datetime.date, metaclass=_DateType):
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

    def _too_long(_: int, frame: Any) -> None:
        while frame and frame.f_code.co_filename == __file__:
            frame = frame.f_back
        place = f"{frame.f_code.co_filename}:{frame.f_lineno}" if frame else "an unknown line"
        bench.refuse(f"it computes without waiting or reading the clock, at {place}")

    def _end() -> None:
        outputs[0].finish()
        outputs[1].finish()
        bench.tell(ENDS, 0)

    def _replace(module: Any, **values: Any) -> None:
        """Replaces attributes of a module or class. Skips those that this version of Python lacks."""
        for name, value in values.items():
            if hasattr(module, name):
                setattr(module, name, value)

    _RealSocket, _RealDate = socket.socket, datetime.date
    bench = _Bench()
    outputs = _Output(1), _Output(2)
    keyboard = _Keyboard()
    signal.signal(signal.SIGUSR1, _too_long)
    atexit.register(_end)
    _replace(sys, stdin=keyboard, stdout=outputs[0], stderr=outputs[1])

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
        time=lambda: time.time_ns() / 1e9,
        monotonic=lambda: time.monotonic_ns() / 1e9,
        perf_counter=lambda: time.monotonic_ns() / 1e9,
        clock_gettime_ns=lambda clock: time.time_ns() if clock == 0 else time.monotonic_ns(),
        clock_gettime=lambda clock: time.clock_gettime_ns(clock) / 1e9,
        sleep=_sleep,
        localtime=_of_now(time.localtime),
        gmtime=_of_now(time.gmtime),
        ctime=_of_now(time.ctime),
    )
    _strftime = time.strftime
    _replace(time, strftime=lambda form, when=None: _strftime(form, when or time.localtime()))
    _replace(datetime, datetime=_DateTime, date=_Date)

    _chance = random.Random(SEED)
    _replace(os, urandom=_chance.randbytes, getrandom=lambda size, flags=0: _chance.randbytes(size))
    _replace(random, _urandom=_chance.randbytes)
    _seed = random.Random.seed

    def _seeded(self: random.Random, a: Any = None, version: int = 2) -> None:
        _seed(self, _chance.getrandbits(128) if a is None else a, version)

    _replace(random.Random, seed=_seeded)
    # The function `random.seed` is the original `Random.seed`, bound to a hidden global generator. Bind it again, so
    # that it calls `_seeded` too.
    _shared = random.random.__self__  # type: ignore[attr-defined]
    _replace(random, seed=_shared.seed)
    random.seed()
    _replace(uuid, _generate_time_safe=None, _UuidCreate=None, getnode=lambda: 0x020000000000 + INDEX)
    _replace(os, getpid=lambda: 1_000 + INDEX, getppid=lambda: 999)

    _thread_refused = _refused("it uses threads")
    _replace(
        _thread, start_new_thread=_thread_refused, start_new=_thread_refused, start_joinable_thread=_thread_refused
    )
    _replace(threading, _start_new_thread=_thread_refused, _start_joinable_thread=_thread_refused)
    _timer_refused = _refused("it uses timers of the operating system")
    _replace(signal, alarm=_timer_refused, setitimer=_timer_refused)
    sys.addaudithook(_audit)
