"""Records the values that a statement names when it runs, and the outcome of a condition.

The outcome is told by the line that runs next. Which operand of an `and` or `or` has decided it is worked out from the
recorded numbers and strings. Nothing of the program is evaluated again. A value is left out if the statement may not
have seen it: in an operand that may have been skipped, or after a call that may have changed it.
"""

from __future__ import annotations

import ast
import enum
import operator
from collections.abc import Callable, Iterator
from itertools import islice
from types import FrameType
from typing import Any, NamedTuple

from leasekv_places import Places, bases_of, encode, members_of
from leasekv_statements import Statement, span_of
from leasekv_terms import MAX_WIDTH, SIZED, Term, Terms, outdated, show
from leasekv_values import MISSING, is_own_class

# The most values of one statement, and the most statements that are told with it, such as the assignment of a local.
MAX_VALUES, MAX_BEHIND = 5, 2
# Such a statement is told only if it ran this recently.
RECENT_NS = 1_000_000
# The values of a statement that raises an exception may be this long.
RAISED_WIDTH = 150
# As the last column: the end of the line.
END = 1 << 20

_SIMPLE = {id(it) for it in (int, float, bool, str, type(None))}
_OPERATORS: dict[type, Callable[..., Any]] = {
    ast.Eq: operator.eq,
    ast.NotEq: operator.ne,
    ast.Lt: operator.lt,
    ast.LtE: operator.le,
    ast.Gt: operator.gt,
    ast.GtE: operator.ge,
    ast.In: lambda item, items: item in items,
    ast.NotIn: lambda item, items: item not in items,
    ast.Add: operator.add,
    ast.Sub: operator.sub,
    ast.Div: operator.truediv,
    ast.FloorDiv: operator.floordiv,
}


class _Copy(NamedTuple):
    """Stands for a value that may change later, or whose comparison would run the program's code."""

    name: str
    text: str | None
    # `None` if it is not known.
    truth: bool | None


def _record(term: Term, local: Any, names: Any, width: int) -> Any:
    value = term.read(local, names)
    kind = type(value)
    if id(kind) in _SIMPLE or issubclass(kind, enum.Enum) and _is_plain_enum(kind):
        return value
    if value is not MISSING:
        return _Copy(term.text, show(value, width), bool(value) if id(kind) in SIZED else None)
    # The container may show why it lacks an item.
    while term.whole and value is MISSING:
        term = term.whole
        value = term.read(local, names)
    return _Copy(term.text, None if value is MISSING else show(value, width), None)


# By the address of the class, which each entry keeps alive.
_plain_enums: dict[int, tuple[bool, type]] = {}


def _is_plain_enum(kind: type) -> bool:
    if id(kind) not in _plain_enums:
        special = [
            "eq",
            "ne",
            "lt",
            "le",
            "gt",
            "ge",
            "bool",
            "len",
            "contains",
            "iter",
            "getitem",
            "add",
            "radd",
            "sub",
            "rsub",
            "getattribute",
        ]
        special += ["truediv", "rtruediv", "floordiv", "rfloordiv"]
        own = [members_of(it) for it in bases_of(kind) if is_own_class(it)]
        _plain_enums[id(kind)] = not any(f"__{name}__" in it for it in own for name in special), kind
    return _plain_enums[id(kind)][0]


def _is_fork(node: Any) -> bool:
    """Whether an expression may skip some of its operands."""
    return isinstance(node, (ast.BoolOp, ast.IfExp)) or isinstance(node, ast.Compare) and len(node.ops) > 1


class Site:
    """The terms of a statement."""

    def __init__(self, statement: Statement, frame: FrameType, nodes: list[Any]) -> None:
        self.code, self.line = frame.f_code, statement.line
        finder = Terms(nodes, self.code, statement.mangled)
        is_split = len(nodes) == 1 and isinstance(nodes[0], ast.BoolOp)
        self.operands = nodes[0].values if is_split else nodes
        # The outcome that one operand suffices for.
        self.short_cut = isinstance(nodes[0].op, ast.Or) if is_split else None
        self.by_operand = [list(finder.inside(it)) for it in self.operands]
        self.terms = list({it.text: it for terms in self.by_operand for it in terms}.values())
        self.by_node = {it.node: it.text for terms in self.by_operand for it in terms}
        self.locals = [it.text for it in self.terms if it.is_local and isinstance(it.node, ast.Name)]
        self.stack = 0
        self.parts: dict[tuple[Any, ...], tuple[tuple[int, ...], list[Term]]] = {}
        self.root = nodes[0] if len(nodes) == 1 else None
        self.forked = {it for root in nodes for it in ast.walk(root) if any(map(_is_fork, ast.walk(it)))}
        self.outdated = outdated(self.root, [it for terms in self.by_operand for it in terms]) if self.root else set()

    def forget_outdated(self, values: dict[str, Any]) -> None:
        for text in self.outdated:
            # No call can change a number or a string in a local that no other function shares.
            if type(values[text]) is _Copy or text not in self.code.co_varnames or text in self.code.co_cellvars:
                values[text] = _Copy(text, None, None)

    def part(self, operands: slice, skipped: tuple[Any, ...]) -> tuple[tuple[int, ...], list[Term]]:
        """The span of some operands, and their terms outside the `skipped` expressions."""
        key = operands.start, operands.stop, skipped
        if key not in self.parts:
            nodes, terms = self.operands[operands], [it for terms in self.by_operand[operands] for it in terms]
            unseen = {it for node in skipped for it in ast.walk(node)}
            self.parts[key] = span_of(nodes[0], nodes[-1]), _in_order([it for it in terms if it.node not in unseen])
        return self.parts[key]

    def evaluate(self, node: Any, values: dict[str, Any]) -> Any:
        """The value of an expression of recorded values. Raises an exception for any other."""
        if isinstance(node, ast.Constant):
            return node.value
        if node in self.by_node:
            return values[self.by_node[node]]
        if isinstance(node, ast.UnaryOp) and isinstance(node.op, ast.Not):
            return not self.truth(node.operand, values)
        if isinstance(node, (ast.Tuple, ast.List)):
            items = [self.simple(it, values) for it in node.elts]
            return items if isinstance(node, ast.List) else tuple(items)
        if isinstance(node, ast.BinOp):
            return _OPERATORS[type(node.op)](self.simple(node.left, values), self.simple(node.right, values))
        (test,), (right,) = node.ops, node.comparators
        if isinstance(test, (ast.Is, ast.IsNot)) and isinstance(right, ast.Constant) and right.value is None:
            left = self.evaluate(node.left, values)
            if type(left) is not _Copy or left.truth is not None:
                return (left is None) == isinstance(test, ast.Is)
        if isinstance(test, (ast.Is, ast.IsNot)):
            left, other = self.simple(node.left, values), self.simple(right, values)
            if not issubclass(type(other), (enum.Enum, bool)):
                raise TypeError
            return (left is other) == isinstance(test, ast.Is)
        return _OPERATORS[type(test)](self.simple(node.left, values), self.simple(right, values))

    def simple(self, node: Any, values: dict[str, Any]) -> Any:
        value = self.evaluate(node, values)
        if type(value) is _Copy:
            raise TypeError
        return value

    def truth(self, node: Any, values: dict[str, Any]) -> bool:
        if isinstance(node, ast.BoolOp):
            return (all if isinstance(node.op, ast.And) else any)(self.truth(it, values) for it in node.values)
        value = self.evaluate(node, values)
        if type(value) is _Copy and value.truth is None:
            raise TypeError
        return bool(value.truth if type(value) is _Copy else value)

    def known(self, node: Any, values: dict[str, Any]) -> bool | None:
        try:
            return self.truth(node, values)
        except (ArithmeticError, AttributeError, KeyError, TypeError, ValueError):
            return None

    def skipped(self, node: Any, values: dict[str, Any], outcome: bool | None) -> Iterator[Any]:
        """The operands in an expression with this outcome that are not known to have run."""
        if node not in self.forked:
            return
        if isinstance(node, ast.BoolOp):
            goes_on = isinstance(node.op, ast.And)
            for at, operand in enumerate(node.values, 1):
                truth = outcome if outcome is goes_on or at == len(node.values) else self.known(operand, values)
                yield from self.skipped(operand, values, truth)
                if truth is not goes_on:
                    yield from node.values[at:]
                    break
        elif isinstance(node, ast.IfExp):
            truth = self.known(node.test, values)
            yield from self.skipped(node.test, values, truth)
            for side, taken in (node.body, True), (node.orelse, False):
                yield from self.skipped(side, values, outcome) if truth is taken else [side]
        elif isinstance(node, ast.UnaryOp) and isinstance(node.op, ast.Not):
            yield from self.skipped(node.operand, values, None if outcome is None else not outcome)
        else:
            if _is_fork(node) and not outcome:
                first = ast.Compare(node.left, node.ops[:1], node.comparators[:1])
                yield from node.comparators[2 if self.known(first, values) else 1 :]
            for child in ast.iter_child_nodes(node):
                yield from self.skipped(child, values, None)

    def deciding(self, values: dict[str, Any], outcome: bool | None) -> slice:
        """The operands that had this outcome. Those before them had the other one."""
        if outcome is not None and outcome is self.short_cut:
            for at, operand in enumerate(self.operands):
                truth = self.known(operand, values)
                if truth is None or truth is outcome:
                    return slice(at, None if truth is None else at + 1)
        return slice(None)


def _in_order(terms: list[Term]) -> list[Term]:
    """Each term once: the locals first, and constants last."""
    return sorted({it.text: it for it in terms}.values(), key=lambda it: (not it.is_local, it.text.isupper()))


def _shown(terms: list[Term], values: dict[str, Any], width: int) -> list[tuple[str, str]]:
    found: dict[str, str] = {}
    for term in terms:
        value = values[term.text]
        name, text = value[:2] if type(value) is _Copy else (term.text, show(value, width))
        # A member of an enum is its own name.
        if text is not None and not (issubclass(type(value), enum.Enum) and name.endswith(text)):
            found[name] = text
    return list(found.items())[:MAX_VALUES]


class Probe:
    """One run of a statement."""

    __slots__ = ("behind", "offset", "outcome", "returned", "site", "time", "values")

    def __init__(self, site: Site, frame: FrameType, time: int, origins: dict[str, Probe], width: int) -> None:
        local, names = frame.f_locals if site.code.co_name != "<module>" else None, frame.f_globals
        self.site, self.time, self.offset = site, time, frame.f_lasti
        self.values = {it.text: _record(it, local, names, width) for it in site.terms}
        self.outcome: bool | None = None
        # The assignments of its locals, and the last statement of the last function that it called.
        self.behind = {it: origins[it] for it in site.locals if it in origins} if origins else {}
        self.returned: Probe | None = None

    def shortened(self) -> Probe:
        """Forgets what lies two steps behind it, so that loops and recursions build no chains."""
        for probe in (*self.behind.values(), self.returned):
            if probe:
                probe.behind, probe.returned = {}, None
        return self

    def marks(self, outcome: bool | None, newest: Probe) -> list[Any]:
        """The span that decided, with its outcome and values. Those of the statements behind it follow."""
        part = self.site.deciding(self.values, outcome)
        span, terms = self.site.part(part, tuple(self.site.skipped(self.site.root, self.values, outcome)))
        marks = [(span, outcome, _shown(terms, self.values, MAX_WIDTH))]
        if self.returned and part.stop is None:
            marks += self.returned.marks_behind(self.returned.outcome, newest)
        return marks + self.assignments(terms, newest) if self.behind else marks

    def assignments(self, terms: list[Term], newest: Probe) -> list[Any]:
        marks = []
        for name in dict.fromkeys(it.text for it in terms if it.text in self.behind):
            value = self.values[name]
            # How a message or a list with items came about seldom matters.
            if type(value) is not _Copy or value.truth is False:
                marks += self.behind[name].marks_behind(value if type(value) is bool else None, newest)
        return marks

    def marks_behind(self, outcome: bool | None, newest: Probe) -> list[Any]:
        is_near = self.site.code.co_filename == newest.site.code.co_filename and newest.time - self.time < RECENT_NS
        return [it for it in self.marks(outcome, newest) if it[2]] if is_near else []


class Probes:
    """Keeps the last probe of each condition, until the program next sends, reads or changes a variable."""

    def __init__(self, places: Places) -> None:
        self.places = places
        self.sites: dict[tuple[Statement, bool], Site] = {}
        self.waiting: dict[Site, Probe | str] = {}

    def take(self, statement: Statement, frame: FrameType, origins: dict[str, Probe], is_raised: bool = False) -> Probe:
        site = self.sites.get((statement, is_raised))
        if not site:
            nodes = statement.expressions if is_raised else [statement.probed]
            site = self.sites[statement, is_raised] = Site(statement, frame, nodes)
        probe = Probe(site, frame, self.places.now(), origins, RAISED_WIDTH if is_raised else MAX_WIDTH)
        if site.outdated and not is_raised:
            site.forget_outdated(probe.values)
        return probe

    def add(self, probe: Probe) -> None:
        self.waiting.pop(probe.site, None)
        self.waiting[probe.site] = probe

    def add_raised(self, statement: Statement, frame: FrameType, origins: dict[str, Probe]) -> None:
        """Records the values of a statement that raises an exception. Since Python 3.11, its expression is known."""
        probe = self.take(statement, frame, origins, True)
        span: Any = frame.f_lineno, 0, frame.f_lineno, END
        terms = [it for terms in probe.site.by_operand for it in terms]
        if hasattr(frame.f_code, "co_positions"):
            line, last_line, start, end = next(islice(frame.f_code.co_positions(), frame.f_lasti // 2, None))
            if start is not None and line in statement.lines and last_line in statement.lines:
                span = line, start, last_line, end
                terms = [it for it in terms if _overlap(span_of(it.node, it.node), span)] or terms
        # A local whose item is used may show which item was meant.
        for term in list(terms):
            if term.is_local and term.whole and term.whole.text not in probe.values:
                probe.values[term.whole.text] = _record(term.whole, frame.f_locals, frame.f_globals, RAISED_WIDTH)
                terms.append(term.whole)
        marks = [(span, None, _shown(_in_order(terms), probe.values, RAISED_WIDTH)), *probe.assignments(terms, probe)]
        stack = self.places.number([(frame.f_code, frame.f_lineno)])
        self.waiting.pop(probe.site, None)
        self.waiting[probe.site] = _note(probe.time, stack, True, marks)

    def flush(self) -> None:
        for site, probe in self.waiting.items():
            if isinstance(probe, Probe):
                site.stack = site.stack or self.places.number([(site.code, site.line)])
                probe = _note(probe.time, site.stack, False, probe.marks(probe.outcome, probe))
            self.places.notes.append(probe)
        self.waiting.clear()


def _note(time: int, stack: int, is_raised: bool, marks: list[Any]) -> str:
    return encode({"probe": (time, stack, is_raised, marks[: 1 + MAX_BEHIND])})


def _overlap(one: tuple[int, ...], other: tuple[int, ...]) -> bool:
    return one[:2] < other[2:] and other[:2] < one[2:]
