"""Copies the program's values, and finds what has changed since the last copy.

No code of the program ever runs here. Containers are read with the methods of their built-in base class, objects
through their `__dict__` and slots, and parts are compared by identity.

A copy's `data` is ready for JSON: a string, `(text,)` for what Python writes without quotes, or `(shape, name, parts)`.
The shape is `list`, `dict` or `object`. In the last two, keys and values alternate.
"""

from __future__ import annotations

import collections
import datetime
import enum
import sys
import types
from collections.abc import Callable
from itertools import chain, compress, count, islice
from operator import is_not, ne
from typing import Any, NamedTuple

from leasekv_places import bases_of, is_program, members_of, name_of

# Longer strings, larger containers and deeper ones are cut, and end with `...`.
MAX_TEXT, MAX_ITEMS, MAX_DEPTH = 500, 20_000, 6
# The most containers that one comparison copies anew. Shared and cyclic ones would otherwise multiply.
MAX_NEW = 50_000
CUT = ("...",)
# As the `changed` of a comparison: any container in the value may have changed.
ANY = object()
# In place of a value that does not exist, or cannot be read.
MISSING = object()

_DateTime = datetime.datetime
# The library's containers that keep their items in an attribute.
_WRAPPERS = {
    ("queue", "Queue"): "queue",
    ("queue", "_PySimpleQueue"): "_queue",
    ("asyncio.queues", "Queue"): "_queue",
    ("collections", "UserList"): "data",
    ("collections", "UserDict"): "data",
}
_RECORDS = (("types", "SimpleNamespace"), ("argparse", "Namespace"))


class Kind(NamedTuple):
    """How the instances of a class are read."""

    # `plain`, `list`, `dict`, `object`, or `tuple` for a named tuple.
    shape: str
    name: str
    # Gives the data of a plain value, the attributes of an object, and the parts of anything else.
    read: Callable[[Any], Any]


class Copy:
    """A value as it was. It never changes. `parts` are the program's own values in it, and `children` their copies."""

    __slots__ = ("children", "data", "is_flat", "parts", "value")

    def __init__(self, value: object, data: Any, parts: Any = None, children: Any = None, is_flat: bool = True) -> None:
        self.value, self.data = value, data
        self.parts: list[Any] | None = parts
        self.children: list[Copy] = children
        # Whether none of its parts has parts.
        self.is_flat = is_flat


def _text(value: str) -> str:
    text = str.__getitem__(value, slice(MAX_TEXT + 1))
    return text if len(text) <= MAX_TEXT else text[:MAX_TEXT] + "..."


def _whole_number(value: int) -> tuple[str]:
    return (int.__repr__(value),) if int.bit_length(value) < 1_000 else CUT


def dict_reader(kind: type) -> Callable[[Any], Any] | None:
    """What gives the `__dict__` of the instances of a class. `None` if they have none."""
    built_in = (types.GetSetDescriptorType, types.MemberDescriptorType)
    found = (members_of(base).get("__dict__") for base in bases_of(kind))
    return next((it.__get__ for it in found if any(type(it) is each for each in built_in)), None)


def _attributes_reader(kind: type) -> Callable[[Any], dict[str, Any]]:
    members = [item for base in bases_of(kind) for item in members_of(base).items()]
    own = dict_reader(kind)
    slots = [(name, it) for name, it in members if type(it) is types.MemberDescriptorType and name[:2] != "__"]

    def read(value: Any) -> dict[str, Any]:
        found = {name: it for name, it in dict.items(own(value)) if type(name) is str} if own else {}
        for name, slot in slots:
            try:
                found[name] = slot.__get__(value)
            except AttributeError:  # not set yet
                pass
        return found

    return read


def _origin(kind: type) -> tuple[str, str]:
    module = members_of(kind).get("__module__")
    return module if type(module) is str else "types", name_of(kind)


def is_own_class(kind: type) -> bool:
    module = sys.modules.get(_origin(kind)[0])
    path = vars(module).get("__file__") if type(module) is types.ModuleType else None
    return type(path) is str and is_program(path)


def inheriting_reader(kind: type, own: Callable[[Any], dict[str, Any]]) -> Callable[[Any], dict[str, Any]]:
    """Adds to the attributes of an object the variables of its classes, which `self.name` finds as well."""
    owners = {name: base for base in bases_of(kind)[::-1] for name in members_of(base) if type(name) is str}
    shared = {
        name: members_of(base)
        for name, base in owners.items()
        if name[:1] != "_" and not name.isupper() and is_own_class(base) and not _is_code(members_of(base)[name])
    }
    if not shared:
        return own
    return lambda value: {**{name: it[name] for name, it in shared.items() if name in it}, **own(value)}


def _is_code(value: object) -> bool:
    return issubclass(type(value), type) or any("__get__" in members_of(it) for it in bases_of(type(value)))


def _plain_reader(kind: type) -> Callable[[Any], Any] | None:
    name = name_of(kind)
    if issubclass(kind, enum.Enum):
        attributes = _attributes_reader(kind)

        def member(value: Any) -> tuple[str]:
            own = attributes(value).get("_name_")
            return (f"{name}.{own}" if type(own) is str else f"<{name}>",)

        return member
    readers: list[tuple[Any, Callable[[Any], Any]]] = [
        ((bool, type(None)), lambda it: (repr(it),)),
        (str, _text),
        (int, _whole_number),
        (float, lambda it: (float.__repr__(it),)),
        (bytes, lambda it: _text(bytes.__getitem__(it, slice(4 * MAX_TEXT)).decode("utf-8", "replace"))),
        (type, lambda it: (f"<class {name_of(it)}>",)),
        (types.FunctionType, lambda it: (f"<function {it.__name__}>",)),
        (types.MethodType, lambda it: kind_of(it.__func__).read(it.__func__) if _is_function(it.__func__) else CUT),
        (_DateTime, lambda it: (str(_DateTime.isoformat(_DateTime.combine(it, _DateTime.time(it)), " ")),)),
    ]
    return next((reader for base, reader in readers if issubclass(kind, base)), None)


def _is_function(value: object) -> bool:
    return type(value) is types.FunctionType


def _classify(kind: type) -> Kind:
    name = name_of(kind)
    plain = _plain_reader(kind)
    if plain:
        return Kind("plain", name, plain)
    if issubclass(kind, dict):
        return Kind("dict", name, lambda it: list(chain.from_iterable(islice(dict.items(it), MAX_ITEMS + 1))))
    fields: Any = next((members_of(it)["_fields"] for it in bases_of(kind) if "_fields" in members_of(it)), None)
    if issubclass(kind, tuple) and type(fields) is tuple and all(type(it) is str for it in fields):
        return Kind("tuple", name, lambda it: list(chain.from_iterable(zip(fields, tuple.__iter__(it)))))
    for base in (list, tuple, set, frozenset, collections.deque):
        if issubclass(kind, base):
            items: Any = base.__iter__
            return Kind("list", name, lambda it: list(islice(items(it), MAX_ITEMS + 1)))  # noqa: B023
    origins = [_origin(base) for base in bases_of(kind)]
    attributes = _attributes_reader(kind)
    inner = next((_WRAPPERS[origin] for origin in origins if origin in _WRAPPERS), None)
    if inner:
        shape = "dict" if ("collections", "UserDict") in origins else "list"

        def unwrap(value: Any) -> Any:
            content = attributes(value).get(inner)
            return kind_of(content).read(content) if kind_of(content).shape == shape else []

        return Kind(shape, name.replace("_PySimple", "Simple"), unwrap)
    if is_own_class(kind) or origins[0] in _RECORDS:
        return Kind("object", name, attributes)
    return Kind("plain", name, lambda _: ("<socket>" if name == "_Socket" else f"<{name}>",))


# By the address of the class, because a metaclass may define `__hash__`. Each entry keeps its class alive.
_kinds: dict[int, tuple[Kind, type]] = {}
_TEXT, _WHOLE, _FLOAT, _DICT, _LIST = map(_classify, (str, int, float, dict, list))


def kind_of(value: object) -> Kind:
    kind = type(value)
    if kind is str:
        return _TEXT
    if kind is int:
        return _WHOLE
    if kind is dict:
        return _DICT
    if kind is list:
        return _LIST
    if kind is float:
        return _FLOAT
    address = id(kind)
    if address not in _kinds:
        _kinds[address] = _classify(kind), kind
    return _kinds[address][0]


def _common(old: list[Any], new: list[Any], differ: Callable[[Any, Any], Any]) -> tuple[int, int]:
    """The lengths of the beginning and of the end that two lists share. They do not overlap."""
    shorter = min(len(old), len(new))
    head = next(compress(count(), map(differ, old, new)), shorter)
    tail = next(compress(range(shorter - head), map(differ, reversed(old), reversed(new))), shorter - head)
    return head, tail


class Copier:
    """Makes one comparison."""

    def __init__(self, is_named: Callable[[object], bool]) -> None:
        # Whether an object is shown under a name of its own. A reference to it is then not followed.
        self.is_named = is_named
        # The containers that were copied anew.
        self.new: list[object] = []
        self.path: list[object] = []

    def copy(self, value: object, old: Copy | None, changed: object = None, depth: int = MAX_DEPTH) -> Copy:
        """Returns `old` if the value is as it was.

        A container inside the value is compared only if it is new there, or if it is `changed`.
        """
        if old and old.value is not value:
            old = None
        if old and old.parts is None:
            return old
        kind = kind_of(value)
        if kind.shape == "plain":
            return Copy(value, kind.read(value))
        if not old and kind.shape == "object" and self.is_named(value):
            return Copy(value, (f"<{kind.name}>",))
        if not old and (depth == 0 or len(self.new) >= MAX_NEW or not all(it is not value for it in self.path)):
            return Copy(value, CUT)
        parts = kind.read(value)
        if kind.shape == "object":
            parts = list(chain.from_iterable(parts.items()))
        self.path.append(value)
        children, data, is_flat = self.copy_parts(parts, old, changed, depth - 1)
        self.path.pop()
        if old and children is old.children:
            return old
        if not old:
            self.new.append(value)
        width = 1 if kind.shape == "list" else 2
        if len(parts) > MAX_ITEMS * width:
            data[-width:] = [CUT] * width
        return Copy(
            value, ("object" if kind.shape == "tuple" else kind.shape, kind.name, data), parts, children, is_flat
        )

    def copy_parts(
        self, parts: list[Any], old: Copy | None, changed: object, depth: int
    ) -> tuple[list[Copy], list[Any], bool]:
        if not old or old.parts is None:
            children = [self.copy(part, None, None, depth) for part in parts]
            return children, [it.data for it in children], all(it.parts is None for it in children)
        children, data, is_flat = old.children, old.data[2], old.is_flat
        head, tail = _common(old.parts, parts, is_not)
        if head < max(len(parts), len(old.parts)):
            end = len(old.parts) - tail
            moved = {id(it.value): it for it in children[head:end] if it.parts is not None}
            middle = [
                self.copy(part, moved.get(id(part)) if moved else None, None, depth)
                for part in parts[head : len(parts) - tail]
            ]
            children = children[:head] + middle + children[end:]
            data = data[:head] + [it.data for it in middle] + data[end:]
            is_flat = is_flat and all(it.parts is None for it in middle)
        if changed is not None and not is_flat:
            direct = [] if changed is ANY else [at for at, part in enumerate(parts) if part is changed]
            for at in direct or [at for at, child in enumerate(children) if child.parts is not None]:
                child = self.copy(parts[at], children[at], ANY, depth)
                if child is not children[at]:
                    if children is old.children:
                        children, data = children[:], data[:]
                    children[at], data[at] = child, child.data
        return children, data, is_flat


def new_items(old: Copy | None, new: Copy) -> list[Copy]:
    """The items that a list has gained, or that the lists in a dict have gained."""
    if new.parts is None:
        return []
    if new.data[0] == "list":
        head, tail = _common(old.parts if old and old.parts else [], new.parts, is_not)
        return new.children[head : len(new.parts) - tail]
    if new.is_flat or not old:
        return []
    before = {id(it.value): it for it in old.children}
    lists = [(before.get(id(it.value)), it) for it in new.children if it.parts and it.data[0] == "list"]
    return [item for was, now in lists if was is not now for item in new_items(was, now)]


def edit(old: Any, new: Any) -> dict[str, Any]:
    """A short way from the data `old` to other data."""
    if type(old) is tuple and type(new) is tuple and len(old) == len(new) == 3 and old[:2] == new[:2]:
        before, after = old[2], new[2]
        head, tail = _common(before, after, ne)
        if old[0] == "list":
            return {"splice": (head, len(before) - head - tail, after[head : len(after) - tail])}
        if old[0] == "dict":
            update = _update(before, after, head - head % 2, tail - tail % 2)
            if update:
                return {"update": update}
    return {"set": new}


def _update(before: list[Any], after: list[Any], head: int, tail: int) -> tuple[list[Any], list[Any]] | None:
    """The entries to set and the keys to remove. `None` if the copies of different keys may look the same."""
    old, new = before[head : len(before) - tail], after[head : len(after) - tail]
    if not all(map(_is_exact, old[::2] + new[::2])):
        return None
    was, now = ({repr(key): (key, value) for key, value in zip(it[::2], it[1::2])} for it in (old, new))
    changed = [part for key, entry in now.items() if was.get(key) != entry for part in entry]
    return changed, [entry[0] for key, entry in was.items() if key not in now]


def _is_exact(key: Any) -> bool:
    if type(key) is str:
        return len(key) <= MAX_TEXT
    return key != CUT and key[0][:1] != "<" if len(key) == 1 else key[0] == "list" and all(map(_is_exact, key[2]))
