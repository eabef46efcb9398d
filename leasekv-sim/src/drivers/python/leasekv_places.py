"""Tells the bench at which lines the program sends, reads, waits and ends.

Each note is one line of JSON; `notes.rs` lists them. Files and call stacks are described once, and then named by
number. Nothing here reads the program's clock or runs the program's code.
"""

from __future__ import annotations

import json
import os
import sys
import time
import tokenize
from collections import deque
from collections.abc import Iterator
from types import CodeType, FrameType, TracebackType
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from leasekv_statements import Outline

# The innermost frames of the program that a stack keeps, and the frames of any kind that are searched for them.
MAX_STACK, MAX_FRAMES = 24, 100
# A larger file is named without its text.
MAX_SOURCE = 1 << 20
MAX_ERROR_TEXT = 300
# Further datagrams of one turn get no place.
MAX_SENDS_PER_TURN = 10_000
# The message of a crash is looked for among so many reads.
MAX_BATCH = 300
# An exit follows from an exception if it comes this soon, without a read or a blocking wait between them.
EXIT_AFTER_NS = 10_000_000

# Before Python 3.11, the code of the first modules keeps a `..` in the interpreter's path, unlike their `__file__`.
_LIBRARY_FILES = (__file__, os.__file__, os.walk.__code__.co_filename)
_LIBRARIES = (*(os.path.dirname(it) + os.sep for it in _LIBRARY_FILES if os.sep in it), "<")
_START_DIRECTORY = os.getcwd()
_PROGRAM = sys.argv[0]
_process_time = time.process_time
encode = json.JSONEncoder(ensure_ascii=False, check_circular=False, separators=(",", ":")).encode
# These read a class or an exception without running its own attributes, or those of its metaclass.
name_of, bases_of, members_of = (type.__dict__[name].__get__ for name in ("__name__", "__mro__", "__dict__"))
_arguments_of, _traceback_of = (BaseException.__dict__[name].__get__ for name in ("args", "__traceback__"))


def is_program(path: str) -> bool:
    """Whether a file has the program's own code, and not that of a library or of the bench."""
    return not path.startswith(_LIBRARIES) and "site-packages" not in path and "dist-packages" not in path


def is_too_deep() -> bool:
    """Whether a note might reach the recursion limit, in a Python that aborts the program if it then goes on."""
    if sys.version_info >= (3, 10):
        return False
    try:
        sys._getframe(sys.getrecursionlimit() // 4)  # calls in C count towards the limit, too
    except ValueError:
        return False
    return True


def is_idle(kind: type) -> bool:
    """Whether an exception only says that a wait has found nothing."""
    return issubclass(kind, (BlockingIOError, TimeoutError)) or name_of(kind) in (
        "timeout",
        "TimeoutError",
        "Empty",
        "QueueEmpty",
    )


def read_source(path: str) -> str | None:
    try:
        # `importlib.util.decode_source` would import `tokenize` only now, when the program's modules can shadow it.
        with tokenize.open(os.path.join(_START_DIRECTORY, path)) as file:
            text = file.read(MAX_SOURCE + 1)
    except (OSError, SyntaxError, UnicodeError):
        return None
    return text if len(text.encode()) <= MAX_SOURCE else None


def _is_plain(value: object) -> bool:
    kind = type(value)
    if kind is tuple:
        return all(map(_is_plain, value))  # type: ignore[call-overload]
    return value is None or any(kind is plain for plain in (str, bytes, int, float, bool))


def describe(error: BaseException) -> str:
    """Such as `KeyError: 'term'`. Only the name of the class, if the text would take the program's own code."""
    kind = type(error)
    owner = next(base for base in bases_of(kind) if "__str__" in members_of(base))
    parts = _arguments_of(error)
    if owner is OSError:
        parts += tuple(OSError.__dict__[name].__get__(error) for name in ("strerror", "filename", "filename2"))
    is_built_in = type(members_of(owner)["__str__"]) is type(object.__str__)
    try:
        text = str(error) if is_built_in and _is_plain(parts) else ""
    except ValueError:  # a number with too many digits
        text = ""
    return f"{name_of(kind)}: {text}"[:MAX_ERROR_TEXT] if text else str(name_of(kind))


def _outwards(frame: FrameType | None) -> Iterator[tuple[CodeType, int]]:
    while frame:
        yield frame.f_code, frame.f_lineno
        frame = frame.f_back


def _fields(message: Any) -> dict[str, object]:
    """The plain fields of a message, which is a dict or its JSON. Comparing them runs no code of the program."""
    try:
        message = json.loads(message) if type(message) is bytes or type(message) is str else message
    except (ValueError, RecursionError):
        return {}
    items = message.items() if type(message) is dict else ()
    return {key: value for key, value in items if type(key) is str and _is_plain(value)}


class Places:
    """The notes of every run. The watched replay and the debugger are subclasses."""

    # Whether `before_turn` is to be called.
    follows_turns = False

    def __init__(self, bench: Any) -> None:
        self.bench = bench
        self.notes: list[str] = bench.notes
        self.sources: dict[str, int] = {}
        # The files that the watcher has parsed, and `None` for those of libraries.
        self.outlines: dict[str, Outline | None] = {}
        self.stacks: dict[tuple[tuple[str, int, str], ...], int] = {(): 0}
        # Stacks by the addresses and offsets of their code, which are quicker to get than lines. `codes` keeps the
        # addresses from being used again.
        self.known: dict[tuple[int, ...], int] = {}
        self.codes: dict[int, CodeType] = {}
        self.reads = 0
        # The last datagrams that were read, the newest first.
        self.datagrams: deque[bytes] = deque(maxlen=MAX_BATCH)
        # The last exception that was caught: its note's fields, and the program's progress at that moment.
        self.caught: tuple[int, str, int] | None = None
        self.caught_at = (0, 0)
        # The time and the stack of a call of `exit`, and the progress at that moment.
        self.exit: tuple[int, int, tuple[int, int]] | None = None

    def now(self) -> int:
        return max(self.bench.now, self.bench.resumed)  # type: ignore[no-any-return]

    def note(self, kind: str, *fields: object) -> None:
        self.notes.append(encode({kind: fields if len(fields) > 1 else fields[0]}))

    def source(self, path: str) -> int:
        if path not in self.sources:
            directory = os.path.dirname(os.path.realpath(os.path.join(_START_DIRECTORY, _PROGRAM)))
            name = os.path.relpath(os.path.realpath(os.path.join(_START_DIRECTORY, path)), directory)
            self.note("source", name, read_source(path))
            self.sources[path] = len(self.sources)
        return self.sources[path]

    def number(self, lines: list[tuple[CodeType, int]]) -> int:
        """The number of the stack with these lines, the innermost first. Those of libraries are left out."""
        own = [(code.co_filename, line or 1, code.co_name) for code, line in lines if is_program(code.co_filename)]
        stack = tuple(own[:MAX_STACK])
        if stack not in self.stacks:
            self.note("stack", [(self.source(path), line, function) for path, line, function in stack])
            self.stacks[stack] = len(self.stacks)
        return self.stacks[stack]

    def stack(self, frame: FrameType, line: int = 0) -> int:
        """The number of a frame's stack. `line` replaces the line at which the frame is."""
        try:
            if is_too_deep():
                return 0
            parts = [line]
            each: FrameType | None = frame
            while each and len(parts) < 2 * MAX_FRAMES:
                parts += id(each.f_code), each.f_lasti
                each = each.f_back
            key = tuple(parts)
            if key not in self.known:
                lines = [(frame.f_code, line or frame.f_lineno), *_outwards(frame.f_back)][:MAX_FRAMES]
                self.codes.update((id(code), code) for code, _ in lines)
                self.known[key] = self.number(lines)
            return self.known[key]
        except RecursionError:
            return 0

    def stack_of_error(self, traceback: TracebackType | None) -> int:
        lines = list(_outwards(traceback.tb_frame.f_back))[::-1] if traceback else []
        while traceback:
            lines.append((traceback.tb_frame.f_code, traceback.tb_lineno))
            traceback = traceback.tb_next
        return self.number(lines[::-1])

    def sent(self, frame: FrameType, datagram: bytes, queued: int = 0) -> None:
        """Notes the datagram that the bench's connection has just taken."""
        position = len(self.bench.sent) - 1
        if position < MAX_SENDS_PER_TURN:
            self.notes.append(f'{{"send":[{position},{self.stack(frame)},{queued}]}}')

    def read(self, frame: FrameType, datagram: bytes, size: int) -> None:
        self.reads += 1
        self.datagrams.appendleft(datagram)
        self.notes.append(f'{{"read":[{self.now()},{min(max(size, 0), 1 << 31)},{self.stack(frame)}]}}')

    def before_turn(self, frame: FrameType) -> None:
        """Runs before the process reports a wait to the bench."""

    def progress(self) -> tuple[int, int]:
        return self.reads, self.bench.blocked

    def handles(self, error: BaseException, traceback: TracebackType | None) -> None:
        """Remembers an exception that the program has caught, in case it exits next."""
        if issubclass(type(error), Exception):
            self.caught = self.now(), describe(error), self.stack_of_error(traceback)
            self.caught_at = self.progress()

    def prints(self, frame: FrameType | None) -> None:
        """Runs when the program prints or exits, which it often does while it handles an exception."""
        error = sys.exc_info()[1]
        traceback = None if error is None else _traceback_of(error)
        if error is None or not traceback:
            return
        while frame and not is_program(frame.f_code.co_filename):
            frame = frame.f_back
        # A program whose timers run in the handler of a timeout does not end because of that timeout.
        if frame is traceback.tb_frame or not is_idle(type(error)):
            self.handles(error, traceback)

    def exits(self, frame: FrameType) -> None:
        """Runs when the program calls `sys.exit`, `exit` or `os._exit`."""
        self.prints(frame)
        self.exit = self.now(), self.stack(frame), self.progress()

    def ends(self) -> None:
        """Runs when the process is about to end."""
        self.finish()
        error = getattr(sys, "last_value", None)
        if error is not None:
            stack = self.stack_of_error(getattr(sys, "last_traceback", None))
            self.note("ending", self.now(), describe(error), stack, False)
            self.note_held(getattr(sys, "last_traceback", None))
        else:
            if self.exit and self.exit[2] == self.progress():
                self.note("exit", *self.exit[:2])
            if self.caught and self.caught_at == self.progress() and self.now() - self.caught[0] < EXIT_AFTER_NS:
                self.note("ending", *self.caught, True)
        self.note_syntax()

    def note_held(self, traceback: TracebackType | None) -> None:
        """Notes the message that was being handled: the outermost one that is an argument in a traceback."""
        messages = [_fields(it) for it in self.datagrams]
        while traceback:
            frame, traceback = traceback.tb_frame, traceback.tb_next
            for name in frame.f_code.co_varnames[: frame.f_code.co_argcount]:
                fields = _fields(frame.f_locals.get(name))
                if fields and fields in messages:
                    self.note("held", messages.index(fields))
                    return

    def hangs(self, frame: FrameType, line: int) -> None:
        self.note("hang", self.stack(frame, line))
        self.note_syntax()

    def is_stopped(self, frame: FrameType, since: int, is_for_socket: bool, has_timeout: bool) -> None:
        """Runs when the bench is about to end the process, which waits in `frame`."""
        self.finish()
        self.note("wait", since, self.stack(frame), is_for_socket, has_timeout)

    def finish(self) -> None:
        """Adds the notes that are made once, at the end."""
        self.note_processor_time()

    def note_syntax(self) -> None:
        """Describes the files that the notes name. It runs last, so that the program cannot notice the imports."""
        try:
            from leasekv_statements import Outline
            from leasekv_syntax import describe

            for path, number in self.sources.items():
                text = read_source(path) or ""
                statements = (self.outlines.get(path) or Outline(text)).statements.values()
                lines = text.encode().split(b"\n")
                self.note("syntax", number, [describe(it, lines) for it in dict.fromkeys(statements)])
        except Exception:  # noqa: BLE001
            # The program may have its own `ast.py`, or an expression that is nested too deeply.
            return

    def note_processor_time(self) -> None:
        self.note("used", int(_process_time() * 1e9))
