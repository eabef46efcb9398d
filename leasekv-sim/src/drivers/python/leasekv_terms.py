"""Reads the values that an expression names, such as `index`, `len(self.log)` or `message['term']`.

Names are resolved as Python resolves them, but no code of the program runs. What would take such code, like a property,
is `MISSING`.
"""

from __future__ import annotations

import ast
import collections
import enum
import re
import sys
import types
from collections.abc import Callable, Iterator
from itertools import islice
from typing import Any, NamedTuple

from leasekv_places import bases_of, members_of, name_of
from leasekv_values import MISSING, dict_reader, kind_of

# A longer value is told by its size.
MAX_WIDTH = 60

_DICTS = {id(it) for it in (dict, collections.defaultdict, collections.OrderedDict, collections.Counter)}
_SEQUENCES = {id(it) for it in (list, tuple, collections.deque)}
SIZED = _DICTS | _SEQUENCES | {id(it) for it in (set, frozenset, str, bytes)}
_BRACKETS = {"list": "[]", "tuple": "()", "set": "{}", "dict": "{}"}
# Functions, methods and modules whose calls change no variable of the program.
_HARMLESS = re.compile(
    r"abs|all|any|bool|dict|enumerate|float|int|isinstance|len|list|max|min|range|reversed|round|set|sorted|str|sum"
    r"|tuple|type|zip|time|monotonic|.*\.(copy|count|decode|encode|endswith|index|items|keys|lower|startswith|values)"
    r"|(datetime|json|math|time)\..*|random\.(randint|random|uniform)"
)
# Their parts do not run once each, from left to right.
_UNORDERED = (ast.IfExp, ast.ListComp, ast.SetComp, ast.DictComp, ast.GeneratorExp, ast.Lambda)


class Term(NamedTuple):
    text: str
    node: Any
    # Takes the locals and the globals.
    read: Callable[[Any, Any], Any]
    is_local: bool
    # The container of which this is an item.
    whole: Term | None = None


def _find(kind: type, name: str) -> object:
    return next((members_of(it)[name] for it in bases_of(kind) if name in members_of(it)), MISSING)


def _unbound(value: object) -> object:
    return value if _find(type(value), "__get__") is MISSING else MISSING


def _attribute_reader(kind: type, name: str) -> Callable[[Any], Any]:
    shared = _find(kind, name)
    if type(_find(kind, "__getattribute__")) is not types.WrapperDescriptorType:
        return lambda _: MISSING
    if type(shared) is types.MemberDescriptorType or name_of(type(shared)) == "_tuplegetter":
        slot: Any = shared
        return lambda value: _read_slot(slot, value)
    if _unbound(shared) is not shared:
        return lambda _: MISSING
    if issubclass(kind, enum.EnumMeta):
        return lambda value: members_of(value).get("_member_map_", {}).get(name, MISSING)
    if issubclass(kind, type):
        return lambda value: _unbound(_find(value, name))
    own = dict_reader(kind)

    def read(value: Any) -> Any:
        found = dict.get(own(value), name, MISSING) if own else MISSING
        return _unbound(_find(kind, name)) if found is MISSING else found

    return read


def _read_slot(slot: Any, value: object) -> object:
    try:
        return slot.__get__(value)
    except AttributeError:  # not set yet
        return MISSING


def _attribute(base: Callable[[Any, Any], Any], name: str) -> Callable[[Any, Any], Any]:
    last: Any = None
    reader: Any = None

    def read(local: Any, names: Any) -> Any:
        nonlocal last, reader
        value = base(local, names)
        if type(value) is not last:
            last, reader = type(value), _attribute_reader(type(value), name)
        return reader(value)

    return read


def _item(whole: Any, key: Any, default: object = MISSING) -> Any:
    if type(key) is not str and type(key) is not int:
        return MISSING
    if id(type(whole)) in _DICTS:
        return dict.get(whole, key, default)
    is_inside = id(type(whole)) in _SEQUENCES and type(key) is int and -len(whole) <= key < len(whole)
    return whole[key] if is_inside else MISSING


def _length(value: Any) -> Any:
    return len(value) if id(type(value)) in SIZED else MISSING


def _index(node: ast.Subscript) -> Any:
    return node.slice if sys.version_info >= (3, 9) else getattr(node.slice, "value", node.slice)


def _dotted(node: Any) -> str:
    return f"{_dotted(node.value)}.{node.attr}" if isinstance(node, ast.Attribute) else getattr(node, "id", "")


def _may_change(node: Any) -> bool:
    if not isinstance(node, ast.Call):
        return isinstance(node, (ast.Await, ast.Yield, ast.YieldFrom))
    name = _dotted(node.func)
    # A dict's `get` has a key, unlike a queue's.
    return not (_HARMLESS.fullmatch(name) or name.endswith(".get") and node.args)


def outdated(root: Any, terms: list[Term]) -> set[str]:
    """The terms that an expression uses after a call that may change them."""
    nodes: list[Any] = list(ast.walk(root))
    starts = [(it.end_lineno, it.end_col_offset) for it in nodes if _may_change(it)]
    unordered = [it for it in nodes if isinstance(it, _UNORDERED) and any(map(_may_change, ast.walk(it)))]
    starts += [(it.lineno, it.col_offset) for it in unordered]
    late = [it.node for it in terms if starts and min(starts) <= (it.node.lineno, it.node.col_offset)]
    # `votes` would tell `len(votes)`.
    parts = {ast.dump(it) for node in late for it in ast.walk(node)}
    return {it.text for it in terms if ast.dump(it.node) in parts}


class Terms:
    """Finds the terms in the expressions of one statement."""

    def __init__(self, nodes: list[Any], code: types.CodeType, mangled: Callable[[str], str]) -> None:
        self.locals = {*code.co_varnames, *code.co_cellvars, *code.co_freevars} if code.co_name != "<module>" else ()
        self.mangled = mangled
        # The statement binds these itself, so what they hold before it says nothing.
        self.bound: set[str] = set()
        for node in (it for root in nodes for it in ast.walk(root)):
            if isinstance(node, (ast.comprehension, ast.NamedExpr)):
                self.bound.update(it.id for it in ast.walk(node.target) if isinstance(it, ast.Name))
            elif isinstance(node, ast.arg):
                self.bound.add(node.arg)

    def inside(self, node: Any) -> Iterator[Term]:
        """The longest terms in an expression, and the terms in their subscripts."""
        term = self.of(node)
        if term and term.text != "self":
            yield term
        while term and not isinstance(node, ast.Name):
            if isinstance(node, ast.Subscript):
                yield from self.inside(_index(node))
            elif isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute):
                yield from self.inside(node.args[0])
                node = node.func
            node = node.args[0] if isinstance(node, ast.Call) else node.value
        if not term:
            for child in ast.iter_child_nodes(node):
                if child is not getattr(node, "func", None):
                    yield from self.inside(child)
                elif isinstance(child, ast.Attribute):
                    yield from self.inside(child.value)
                elif not isinstance(child, ast.Name):
                    yield from self.inside(child)

    def key(self, node: Any) -> Term | None:
        is_negative = isinstance(node, ast.UnaryOp) and isinstance(node.op, ast.USub)
        constant = node.operand if is_negative else node
        if not isinstance(constant, ast.Constant):
            return self.of(node)
        value = -constant.value if is_negative and type(constant.value) is int else constant.value
        return Term(repr(value), node, lambda *_: value, False)

    def of(self, node: Any) -> Term | None:
        """The term that an expression is, if it is one."""
        if isinstance(getattr(node, "ctx", None), ast.Store):
            return None
        if isinstance(node, ast.Name) and node.id not in self.bound:
            name = self.mangled(node.id)
            if name in self.locals:
                return Term(node.id, node, lambda local, _: local.get(name, MISSING), name != "self")
            return Term(node.id, node, lambda _, names: names.get(name, MISSING), False)
        if isinstance(node, ast.Attribute) and (base := self.of(node.value)):
            return Term(f"{base.text}.{node.attr}", node, _attribute(base.read, self.mangled(node.attr)), base.is_local)
        if isinstance(node, ast.Subscript) and (base := self.of(node.value)) and (key := self.key(_index(node))):
            whole, part = base.read, key.read
            text = f"{base.text}[{key.text}]"
            return Term(text, node, lambda a, b: _item(whole(a, b), part(a, b)), base.is_local, base)
        if isinstance(node, ast.Call) and node.args and not node.keywords:
            return self.of_call(node, node.func, *node.args)
        return None

    def of_call(self, node: Any, function: Any, argument: Any, *more: Any) -> Term | None:
        if len(more) > 1 or not all(isinstance(it, ast.Constant) for it in more):
            return None
        if getattr(function, "id", "") == "len" and "len" not in self.locals and (base := self.of(argument)):
            sized = base.read
            text = f"len({base.text})"
            return Term(text, node, lambda a, b: MISSING if "len" in b else _length(sized(a, b)), base.is_local)
        if getattr(function, "attr", "") == "get" and (base := self.of(function.value)) and (key := self.key(argument)):
            whole, part, default = base.read, key.read, more[0].value if more else None

            def get(local: Any, names: Any) -> Any:
                value = whole(local, names)
                return _item(value, part(local, names), default) if id(type(value)) in _DICTS else MISSING

            return Term(f"{base.text}.get({key.text}{f', {default!r}' if more else ''})", node, get, base.is_local)
        return None


def show(value: Any, width: int = MAX_WIDTH) -> str | None:
    """A value as Python writes it, or its size. `None` for what says nothing, such as a socket or a function."""
    text = _written(value, width)
    if text is not None:
        return None if text[0] == "<" else text
    if type(value) is str or type(value) is bytes:
        return repr(value[:width])[:-1] + "…"
    size = _length(value)
    # Only the values of an exception get more room. The keys of a dict then show a misspelt one.
    if width > MAX_WIDTH and id(type(value)) in _DICTS and size < width:
        keys = _written(list(dict.keys(value)), 2 * width)
        if keys:
            return f"a {kind_of(value).name} with the keys {keys}"
    return None if size is MISSING else f"a {kind_of(value).name} of {size} item{'s' * (size != 1)}"


def _written(value: Any, width: int) -> str | None:
    """`None` if the text would be much longer than `width`."""
    if type(value) is str or type(value) is bytes:
        return repr(value) if len(value) <= width else None
    kind = kind_of(value)
    if kind.shape == "plain":
        data = kind.read(value)
        return None if type(data) is str or data[0] == "..." else str(data[0])
    if width <= 0 or id(type(value)) in SIZED and 3 * len(value) > width:
        return None
    parts = kind.read(value)
    if kind.shape == "object":
        parts = [part for item in islice(parts.items(), width) for part in item]
    texts = []
    for at, part in enumerate(parts):
        is_key = kind.shape != "list" and at % 2 == 0
        text = part + "=" if is_key and kind.shape != "dict" else _written(part, width - 2)
        if text is None or len(text) > width:
            return None
        width -= len(text) + 2
        texts.append(text + (": " if kind.shape == "dict" else "") if is_key else text + ", ")
    text = "".join(texts)[:-2] + "," * (kind.name == "tuple" and len(parts) == 1)
    if kind.name in _BRACKETS and (text or kind.name != "set"):
        return _BRACKETS[kind.name][0] + text + _BRACKETS[kind.name][1]
    brackets = _BRACKETS.get(kind.shape, "") if text and kind.shape != "tuple" else ""
    return f"{kind.name}({brackets[:1]}{text}{brackets[1:]})"
