"""Watches the program's variables, conditions and exceptions while a failed run is replayed.

`sys.settrace` reports each line. After a statement, only the variables that it may have changed are compared, and it
gets the blame. All variables are compared when the program waits; a change that is found then has no line.
"""

from __future__ import annotations

import opcode
import sys
import time
from collections.abc import Callable
from itertools import islice
from types import CodeType, FrameType, ModuleType
from typing import Any

from leasekv_places import Places, describe, is_idle, is_program, members_of, name_of, read_source
from leasekv_probes import Probe, Probes
from leasekv_statements import ASSIGNMENT, LOOP, RETURN, STORE, TEST, Outline, Statement, Target
from leasekv_values import ANY, MISSING, kind_of
from leasekv_variables import GLOBAL, LOCAL, Blame, Namespace, Variables

# Tracing stops this many calls before the recursion limit, so that the program reaches the limit where it would.
HEADROOM = 120
# The most functions whose locals are watched at one time.
MAX_WATCHED_CALLS = 16
# The oldest coroutines, in which state is looked for.
MAX_SUSPENDED = 64
MAX_EXCEPTIONS = 200
# The most notes in one turn.
MAX_NOTES = 100_000
# A program that neither sends nor reads is looked at once in this time, however often it polls.
IDLE_NS = 25_000_000
# So is one whose last so many datagrams have all refused a client.
STORM_REFUSALS = 100
# The containers inside all variables are compared in one of so many looks.
DEEP_EVERY = 64
# The processor time is reported in steps of so many seconds.
TIME_STEP = 0.1

_FUNCTION, _GENERATOR, _COROUTINE = 0x1, 0x20, 0x280  # flags of code
_LEAVES = {code for name, code in opcode.opmap.items() if name.startswith(("RETURN", "RERAISE", "END_FINALLY"))}
# These steer generators and tasks, and are no errors.
_SIGNALS = ("StopIteration", "StopAsyncIteration", "GeneratorExit", "CancelledError")
_process_time = time.process_time


class _Call:
    """A call of one of the program's functions, or the code of one of its modules."""

    def __init__(self, watch: Watch, frame: FrameType, statements: dict[int, Statement], flags: int) -> None:
        self.watch, self.statements, self.flags = watch, statements, flags
        self.frame: Any = frame
        self.statement: Statement | None = None
        # Its locals, once they are watched. Until then, the line that last bound each of them.
        self.space: Namespace | None = None
        self.bound: dict[str, int] = {}
        self.is_unwinding = False
        # The probe of the present statement, the last finished one, and those of the assignments of its locals.
        self.probe: Probe | None = None
        self.last_probe: Probe | None = None
        self.origins: dict[str, Probe] = {}
        # The probe of the statement that has called this function.
        self.asker: Probe | None = None

    def trace(self, frame: FrameType, event: str, argument: Any) -> Any:
        try:
            if event == "line":
                self.is_unwinding = False
                statement, last = self.statements.get(frame.f_lineno), self.statement
                # In a loop of one statement, only the offset shows that it begins again.
                if statement is not last or self.probe and frame.f_lasti <= self.probe.offset:
                    if last and last.may_change:
                        self.settle()
                        for name in last.locals if self.origins else ():
                            self.origins.pop(name, None)
                    if last and self.probe:
                        self.end_probe(self.probe, last, statement, frame.f_lineno)
                    self.statement = statement
                    if statement:
                        statement.last_run = now = self.watch.bench.now
                        if statement.role and now >= self.watch.probes_from and self.is_probed(statement, last):
                            self.probe = self.watch.probes.take(statement, frame, self.origins)
                            if statement.role is STORE:
                                self.watch.probes.add(self.probe)
            elif event == "return":
                self.settle()
                if (self.probe or self.asker) and not self.is_unwinding and not self.is_suspended():
                    self.returns(argument)
                self.leave()
            elif event == "exception":
                self.is_unwinding = name_of(argument[0]) != "StopIteration"
                if self.is_unwinding or not self.flags & (_GENERATOR | _COROUTINE):
                    self.probe = None
                self.watch.raises(self, argument[1], argument[2])
        except Exception as error:  # noqa: BLE001
            self.watch.give_up(error)
        return frame.f_trace

    def is_probed(self, statement: Statement, last: Statement | None) -> bool:
        if statement.role is LOOP:
            return not (last and statement.block and last.line in statement.block)
        return statement.role is not RETURN or self.asker is not None

    def end_probe(self, probe: Probe, statement: Statement, following: Statement | None, line: int) -> None:
        """Ends the probe of a statement, after which `line` runs."""
        self.probe, self.last_probe = None, probe
        if statement.role is ASSIGNMENT:
            if len(statement.locals) == 1:
                self.origins[statement.locals[0]] = probe.shortened()
        elif statement.role in (TEST, LOOP):
            # Before Python 3.10, the jump at the end of a block may have the line of its `pass`.
            is_unclear = following and following.is_silent and line in (statement.block or ())
            if statement.role is TEST and statement.block and not is_unclear:
                probe.outcome = line in statement.block
            self.watch.probes.add(probe)

    def returns(self, value: object) -> None:
        statement, probe = self.statement, self.probe
        if statement and probe:
            self.end_probe(probe, statement, None, 0)
            if statement.role is RETURN and type(value) is bool:
                probe.outcome = value
        if self.asker:
            self.asker.returned = self.last_probe and self.last_probe.shortened()

    def is_suspended(self) -> bool:
        frame = self.frame
        return bool(self.flags & (_GENERATOR | _COROUTINE)) and frame.f_code.co_code[frame.f_lasti] not in _LEAVES

    def settle(self) -> None:
        """Compares what the present statement may have changed so far."""
        statement, frame, watch = self.statement, self.frame, self.watch
        if not statement or not statement.may_change:
            return
        variables = watch.variables

        def blame() -> int:
            return watch.stack(frame, statement.line)

        for name in statement.locals:
            if self.space:
                variables.compare_key(self.space, name, blame)
            else:
                self.bound[name] = statement.line
        for name in statement.nonlocals:
            for call in watch.watched:
                if call.space and name in call.frame.f_code.co_cellvars:
                    variables.compare_key(call.space, name, blame)
        for name in statement.globals:
            watch.compare_global(frame.f_globals, name, blame)
        for target in statement.targets:
            self.settle_target(target, blame)

    def settle_target(self, target: Target, blame: Blame) -> None:
        watch, name = self.watch, target.path[0]
        value = self.frame.f_locals.get(name, MISSING) if self.flags & _FUNCTION else MISSING
        if value is MISSING:
            value = self.frame.f_globals.get(name, MISSING)
        for attribute in target.path[1:]:
            inner = _attribute(value, attribute)
            if inner is MISSING:
                # A method or a property leads somewhere into the object.
                watch.variables.touch(value, True, None, blame)
                return
            value = inner
        if type(value) is ModuleType:
            watch.compare_global(vars(value), target.attribute or "", blame)
        elif value is not MISSING:
            watch.variables.touch(value, target.is_inside, target.attribute, blame)
            if target.is_appended and not target.is_inside:
                watch.variables.note_appended(value, blame)

    def leave(self) -> None:
        if (self.space or self.flags & _COROUTINE) and not self.is_unwinding and self.is_suspended():
            self.watch.suspended[self] = None
            return
        self.watch.suspended.pop(self, None)
        if self.space:
            self.watch.watched.remove(self)
            self.watch.variables.remove_root(self.space)
        # Without this cycle, the frame's locals are freed when they would be.
        self.frame.f_trace = None
        self.frame = self.space = None

    def own_object(self) -> object:
        """The `self` of a method of the program's own class, or `None`."""
        value = self.frame.f_locals.get("self") if self.flags & _FUNCTION else None
        return value if kind_of(value).shape == "object" else None


def _attribute(value: object, name: str) -> object:
    """An attribute that is stored in an object, a class or a module, the entry of a dict, or `MISSING`."""
    if type(value) is dict:
        return value.get(name, MISSING)
    if type(value) is ModuleType:
        return vars(value).get(name, MISSING)
    if issubclass(type(value), type):
        return members_of(value).get(name, MISSING)
    kind = kind_of(value)
    found = kind.read(value).get(name, MISSING) if kind.shape == "object" else MISSING
    if found is MISSING:
        shared = members_of(type(value)).get(name)
        return MISSING if kind_of(shared).shape == "plain" else shared
    return found


def _call_of(frame: FrameType | None) -> _Call | None:
    call = getattr(frame.f_trace, "__self__", None) if frame else None
    return call if type(call) is _Call else None


class Watch(Places):
    follows_turns = True

    def __init__(self, bench: Any, probes_from: int) -> None:
        super().__init__(bench)
        self.probes_from = probes_from
        self.probes = Probes(self)
        self.variables = Variables(self, self.probes.flush)
        self.modules: dict[int, Namespace] = {}
        self.watched: list[_Call] = []
        self.suspended: dict[_Call, None] = {}
        # The object that is named `self`, and whether there has been one.
        self.main: Namespace | None = None
        self.had_main = False
        # The object to which an event loop passes the datagrams.
        self.protocol: object = None
        # By stack: the last time, the last text, and the count.
        self.exceptions: dict[int, tuple[int, str, int]] = {}
        self.looks = self.events_at_look = self.idle_until = self.refusals = 0
        self.reported_time = 0.0
        self.is_on = True
        self.tracer = self.enter
        sys.settrace(self.tracer)

    def enter(self, frame: FrameType, _event: str, _argument: Any) -> Any:
        """Runs at each call, and returns the function that traces it."""
        try:
            code = frame.f_code
            outline = self.outlines.get(code.co_filename, MISSING)
            if outline is None:
                return None
            if not isinstance(outline, Outline):
                path = code.co_filename
                outline = self.outlines[path] = Outline(read_source(path)) if is_program(path) else None
                if outline is None:
                    return None
                self.source(path)
            try:
                sys._getframe(sys.getrecursionlimit() - HEADROOM)
            except ValueError:
                return self.begin(frame, code, outline)
            self.give_up(None)
        except Exception as error:  # noqa: BLE001
            self.give_up(error)
        return None

    def begin(self, frame: FrameType, code: CodeType, outline: Outline) -> Any:
        name = code.co_name
        if name == "<module>":
            self.add_module(frame.f_globals, outline)
        elif name[0] == "<" or not code.co_flags & _FUNCTION:
            # Comprehensions, lambdas and the bodies of classes count as part of their statement.
            return None
        caller = _call_of(frame.f_back)
        if caller:
            caller.settle()
        call = _call_of(frame) or _Call(self, frame, outline.statements, code.co_flags)
        # Only the function that a condition or an assignment calls may explain its value.
        if caller and caller.statement and caller.statement.role is not LOOP:
            call.asker = caller.probe
        if name in ("connection_made", "datagram_received"):
            self.protocol = call.own_object()
        return call.trace

    def give_up(self, error: Exception | None) -> None:
        """Ends the watch. The program goes on."""
        sys.settrace(None)
        if self.is_on:
            self.is_on = self.follows_turns = False
            self.notes.append('"full"' if type(error) is OverflowError else '"lost"')

    def add_module(self, names: dict[str, Any], outline: Outline) -> None:
        if id(names) not in self.modules:
            name = names.get("__name__")
            prefix = f"{name}." if type(name) is str and name != "__main__" else ""
            space = Namespace(
                prefix, "global", GLOBAL, lambda: {it: names[it] for it in outline.globals if it in names}
            )
            self.modules[id(names)] = self.variables.add_root(space)

    def compare_global(self, names: dict[str, Any], name: str, blame: Blame) -> None:
        if id(names) in self.modules:
            self.variables.compare_key(self.modules[id(names)], name, blame)

    def raises(self, call: _Call, error: BaseException, traceback: Any) -> None:
        frame, kind = call.frame, type(error)
        if name_of(kind) in _SIGNALS or is_idle(kind):
            return
        # An exception is reported in each frame that it passes. Only the innermost one counts.
        inner = traceback and traceback.tb_next
        while inner:
            if _is_traced(inner.tb_frame):
                return
            inner = inner.tb_next
        if issubclass(kind, SystemExit):
            self.exit = self.now(), self.stack(frame), self.progress()
            return
        self.handles(error, traceback)
        stack = self.stack_of_error(traceback)
        if stack in self.exceptions or len(self.exceptions) < MAX_EXCEPTIONS:
            self.exceptions[stack] = self.now(), describe(error), self.exceptions.get(stack, (0, "", 0))[2] + 1
            if call.statement and frame.f_lineno in call.statement.lines:
                self.probes.add_raised(call.statement, frame, call.origins)

    def calls(self, frame: FrameType | None) -> list[_Call]:
        """The calls on the stack, the outermost first."""
        found = []
        while frame:
            call = _call_of(frame)
            if call:
                found.append(call)
            frame = frame.f_back
        return found[::-1]

    def untraced(self, work: Callable[[FrameType], None], frame: FrameType) -> None:
        """Does work of the watch outside the trace function, where Python would report each of its calls."""
        if not self.is_on:
            return
        if sys.gettrace() is not self.tracer:
            self.give_up(None)
            return
        sys.settrace(None)
        try:
            work(frame)
            if len(self.notes) > MAX_NOTES:
                raise OverflowError
            sys.settrace(self.tracer)
        except Exception as error:  # noqa: BLE001
            self.give_up(error)

    def before_event(self, frame: FrameType) -> None:
        for call in self.calls(frame)[-1:]:
            call.settle()
        self.variables.before_event()
        self.probes.flush()

    def sent(self, frame: FrameType, datagram: bytes, queued: int = 0) -> None:
        self.untraced(self.before_event, frame)
        self.refusals = self.refusals + 1 if b'"redirect"' in datagram or b'"fail"' in datagram else 0
        super().sent(frame, datagram, self.variables.queues.take(datagram))

    def read(self, frame: FrameType, datagram: bytes, size: int) -> None:
        self.untraced(self.before_event, frame)
        super().read(frame, datagram, size)

    def before_turn(self, frame: FrameType) -> None:
        is_active = self.variables.events != self.events_at_look and self.refusals < STORM_REFUSALS
        if is_active or self.bench.now >= self.idle_until:
            self.idle_until = self.bench.now + IDLE_NS
            self.untraced(self.look, frame)

    def look(self, frame: FrameType) -> None:
        calls, variables = self.calls(frame), self.variables
        for call in calls[-1:]:
            call.settle()
        suspended = list(islice(self.suspended, MAX_SUSPENDED))
        self.choose_main(calls + suspended)
        self.choose_locals(calls, suspended)
        is_deep = self.looks % DEEP_EVERY == 0
        if is_deep or variables.events != self.events_at_look:
            variables.compare_all(ANY if is_deep else None)
            variables.queues.end_turn()
        variables.early.clear()
        self.looks, self.events_at_look = self.looks + 1, variables.events
        if _process_time() > self.reported_time + TIME_STEP:
            self.reported_time = _process_time()
            self.note_processor_time()

    def choose_main(self, calls: list[_Call]) -> None:
        """Gives the name `self` to the object of the outermost method that waits."""
        objects = [it for it in (*(call.own_object() for call in calls), self.protocol) if it is not None]
        main = self.main
        if main and any(it is main.value for it in objects):
            return
        if main:
            self.variables.remove_root(main)
            self.main = None
            self.variables.compare_all()
        # If objects take turns in waiting, they keep their other names.
        if objects and not (self.had_main and id(objects[0]) in self.variables.named):
            self.main, self.had_main = self.variables.add_self(objects[0]), True

    def choose_locals(self, calls: list[_Call], suspended: list[_Call]) -> None:
        """Watches the locals of the functions that wait in a loop, and of their callers."""
        for waiting in (calls, suspended):
            loops = [at for at, call in enumerate(waiting) if call.statement and call.statement.is_in_loop]
            lasting = waiting[: loops[-1] + 1] if loops else []
            # The first coroutine usually is the program's `main`.
            for call in lasting if waiting is calls else waiting[:1] + [waiting[at] for at in loops]:
                if not call.space and call.flags & _FUNCTION and len(self.watched) < MAX_WATCHED_CALLS:
                    self.watch_locals(call)

    def watch_locals(self, call: _Call) -> None:
        frame, bound = call.frame, call.bound
        call.space = Namespace("", "local", LOCAL, lambda: frame.f_locals)
        self.watched.append(call)
        self.variables.add_root(call.space, lambda name: self.stack(frame, bound[name]) if name in bound else 0)

    def last_look(self, frame: FrameType) -> None:
        self.before_event(frame)
        self.variables.compare_all(ANY)
        self.variables.before_event()

    def finish(self) -> None:
        self.untraced(self.last_look, sys._getframe())
        sys.settrace(None)
        self.is_on = False
        for stack, (when, text, count) in self.exceptions.items():
            self.note("caught", when, text, stack, count)
        for path, file in self.outlines.items():
            if file:
                runs = {it.line: it.last_run for it in file.statements.values() if it.last_run is not None}
                self.note("ran", self.source(path), list(runs.items()))
        super().finish()


def _is_traced(frame: FrameType) -> bool:
    name = frame.f_code.co_name
    return is_program(frame.f_code.co_filename) and (name[0] != "<" or name == "<module>")
