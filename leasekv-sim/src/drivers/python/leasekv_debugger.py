"""Stops the program in Python's debugger at a moment of the run. The bench passes on what the user types and sees."""

from __future__ import annotations

import pdb  # noqa: T100
import sys
from collections.abc import Callable
from types import FrameType, TracebackType
from typing import Any

from leasekv_places import Places, describe, is_program

# For this long after the moment, a poll or a shorter wait that finds nothing is passed over: a message may be near.
SHORT_NS = 5_000_000
MAX_SHOWN = 300


class _Console:
    """The debugger's input and output."""

    def __init__(self, ask: Callable[[str], str]) -> None:
        self.ask = ask
        self.text = ""

    def write(self, text: str) -> int:
        self.text += text
        return len(text)

    def flush(self) -> None:
        """Does nothing: the text is shown when a line is read."""

    def readline(self) -> str:
        text, self.text = self.text, ""
        return self.ask(text)


class _Pdb(pdb.Pdb):
    """A debugger that steps only through the program's own code."""

    # It opens at a line, and not at the call, return or exception that may come before.
    is_open = False

    def user_line(self, frame: FrameType) -> None:
        self.is_open = True
        super().user_line(frame)

    def user_opcode(self, frame: FrameType) -> None:
        """Does nothing. Since Python 3.13, the debugger would open in the middle of a line."""

    def user_call(self, frame: FrameType, argument_list: Any) -> None:
        if self.is_open:
            super().user_call(frame, argument_list)

    def user_return(self, frame: FrameType, return_value: Any) -> None:
        if self.is_open:
            super().user_return(frame, return_value)

    def user_exception(self, frame: FrameType, exc_info: Any) -> None:
        if self.is_open:
            super().user_exception(frame, exc_info)

    def stop_here(self, frame: FrameType) -> bool:
        return is_program(frame.f_code.co_filename) and super().stop_here(frame)

    def do_quit(self, arg: str) -> Any:
        """q(uit) | exit: End the run, without a verdict."""
        console: Any = self.stdout
        console.ask(None)

    do_q = do_exit = do_run = do_restart = do_quit


class Debugger(Places):
    def __init__(self, bench: Any, moment: int) -> None:
        super().__init__(bench)
        # `None` once the program has been stopped.
        self.moment: int | None = moment
        # Whether a wait has found a datagram since the moment, which the program should read next.
        self.has_found = False
        self.console: Any = _Console(bench.prompt)
        self.wait_for, bench.wait_for = bench.wait_for, self.wait_and_stop

    def is_due(self) -> bool:
        return self.moment is not None and self.now() >= self.moment

    def debugger(self, why: str) -> _Pdb:
        self.moment = None
        self.console.write(f"at {self.now() / 1e9:.6f} s, {why}\n")
        return _Pdb(stdin=self.console, stdout=self.console, nosigint=True, readrc=False)

    def stop(self, frame: FrameType, why: str) -> None:
        """Stops at the program's next line."""
        debugger = self.debugger(why)
        debugger.set_trace(_own_frame(frame))
        debugger.set_step()

    def sent(self, frame: FrameType, datagram: bytes, queued: int = 0) -> None:
        super().sent(frame, datagram)
        if self.is_due():
            self.stop(frame, f"after it sent {_excerpt(datagram)}")

    def read(self, frame: FrameType, datagram: bytes, size: int) -> None:
        super().read(frame, datagram, size)
        if self.is_due():
            self.stop(frame, f"after it read {_excerpt(datagram)}")

    def wait_and_stop(self, is_ready: Callable[[], bool], timeout: float | None) -> bool:
        began, was_ready = self.now(), is_ready()
        if self.wait_for(is_ready, timeout):
            # `recv` reads the datagram at once. After `select`, the program has one more call to do so.
            if self.is_due() and sys._getframe(1).f_code.co_name != "_take":
                if self.has_found and was_ready:
                    self.stop(sys._getframe(), "with a message that it has not read")
                self.has_found = True
            return True
        if self.moment is not None and self.is_due() and self.now() - min(began, self.moment) >= SHORT_NS:
            self.stop(sys._getframe(), "after a wait without a message")
        return False

    def is_stopped(self, frame: FrameType, since: int, is_for_socket: bool, has_timeout: bool) -> None:
        super().is_stopped(frame, since, is_for_socket, has_timeout)
        if self.moment is not None and self.bench.stopped_at >= self.moment:
            self.bench.now = self.moment
            self.inspect(f"in its last wait, which began at {since / 1e9:.6f} s", _own_frame(frame), None)

    def ends(self) -> None:
        super().ends()
        traceback = getattr(sys, "last_traceback", None)
        # The bench learns of a crash a little later, and shows that time.
        if traceback and self.moment is not None and self.now() + SHORT_NS >= self.moment:
            self.inspect(f"after it crashed with {describe(sys.last_value or Exception())}", None, traceback)

    def inspect(self, why: str, frame: FrameType | None, traceback: TracebackType | None) -> None:
        """Opens the debugger in a program that will not run again."""
        debugger = self.debugger(why)
        debugger.reset()
        debugger.interaction(frame, traceback)


def _own_frame(frame: FrameType) -> FrameType:
    while frame.f_back and not is_program(frame.f_code.co_filename):
        frame = frame.f_back
    return frame


def _excerpt(datagram: bytes) -> str:
    text = datagram.decode("utf-8", "replace").strip()
    return text if len(text) <= MAX_SHOWN else text[:MAX_SHOWN] + "..."
