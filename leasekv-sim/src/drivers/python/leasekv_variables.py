"""Keeps the program's variables under their names, and notes their changes.

A namespace is a module, a class, a running function or an object. A variable that refers to an object of the program
opens that object's namespace: `self.state` gives `self.state.votes`. An object has only one such name.
"""

from __future__ import annotations

import enum
import re
import types
import weakref
from collections.abc import Callable, Mapping
from typing import Any, Protocol

from leasekv_places import Places, encode, members_of, name_of
from leasekv_queues import Queues
from leasekv_values import (
    ANY,
    MAX_DEPTH,
    MISSING,
    Copier,
    Copy,
    edit,
    inheriting_reader,
    is_own_class,
    kind_of,
    new_items,
)

MAX_VARIABLES = 2_000
# Objects are named down to this depth, as in `self.state.log.entries`. Deeper ones are values.
MAX_NESTING = 3
# The most keys of a dict whose entries are named, as in `state['log']`.
MAX_RECORD = 60
# After this many changes without a send or read, only the last change of a number is noted. A clock is such a number.
RESTLESS = 4
# Once the notes on a variable that keeps being replaced have this many characters, containers in it are left out.
BULKY = 200_000
# An object gets its name from the root of the lowest rank that leads to it.
SELF, GLOBAL, LOCAL = range(3)
# A name that a person has chosen, unlike the clients' random keys and MIDs.
_NAME = re.compile(r"[a-z_]+([A-Z][a-z]+)*|[A-Z_]+")


class Blame(Protocol):
    def __call__(self) -> int:
        """The number of the stack that made a change, or 0."""


def nobody() -> int:
    return 0


class Namespace:
    def __init__(self, prefix: str, scope: str, rank: int, read: Callable[[], Mapping[str, Any]]) -> None:
        self.prefix, self.scope, self.rank, self.read = prefix, scope, rank, read
        self.variables: dict[str, Variable] = {}
        # For an object or a class: itself, the variable that names it, and the number of objects that lead to it.
        self.value: object = None
        self.parent: Variable | None = None
        self.nesting = 0
        # While an object is being named: the stacks that set its attributes before.
        self.early: dict[str, int] = {}


class Variable:
    def __init__(self, space: Namespace, key: str, name: str, number: int) -> None:
        self.space, self.key, self.name, self.number = space, key, name, number
        self.copy: Copy | None = None
        self.inner: Namespace | None = None
        # The stack of its last change.
        self.stack = 0
        # Its changes since the last send or read, and the number of that send or read.
        self.changes = self.changes_since = 0
        # The characters in the notes on values that replaced its value.
        self.replaced_size = 0


def _is_definition(key: str, value: object) -> bool:
    return issubclass(type(value), type) and name_of(value) == key


def _is_state(space: Namespace, key: str, value: Any) -> bool:
    """Whether a name is a variable, and not a method, a library's object or one of Python's own."""
    if key[:2] == "__" == key[-2:] or key == "self" and space.scope == "local":
        return False
    if _is_definition(key, value):
        return space.scope == "global" and is_own_class(value) and not issubclass(value, enum.Enum)
    is_in_class = issubclass(type(space.value), type)
    if space.scope == "attribute" and not is_in_class:
        return True
    if is_in_class and (type(value) is types.FunctionType or key.startswith(("_abc_", "_field"))):
        return False
    kind = kind_of(value)
    return kind.shape != "plain" or kind.read(value) != (f"<{kind.name}>",)


def _is_record(value: Any) -> bool:
    """Whether a value is a dict that serves as an object, such as `{"term": 0, "log": []}`, and is no message."""
    if type(value) is not dict or not 1 < len(value) <= MAX_RECORD:
        return False
    has_names = all(type(key) is str and _NAME.fullmatch(key) and key not in ("src", "dst", "type") for key in value)
    return has_names and any(kind_of(it).shape in ("list", "dict") for it in value.values())


class Variables:
    def __init__(self, places: Places, before_change: Callable[[], None]) -> None:
        self.places, self.before_change = places, before_change
        self.queues = Queues()
        self.roots: list[Namespace] = []
        # The namespaces of objects and classes, by their address.
        self.named: dict[int, Namespace] = {}
        # The variables in which each container was seen, by its address. Entries may be out of date.
        self.owners: dict[int, dict[Variable, None]] = {}
        self.numbers: dict[tuple[str, str], int] = {}
        self.living: set[tuple[str, str]] = set()
        # Objects without a name, by their address, and the stacks that set their attributes since the last turn.
        self.early: dict[int, tuple[Callable[[], object], dict[str, int]]] = {}
        # The number of sends and reads so far, and the notes that wait for the next one.
        self.events = 0
        self.deferred: dict[Variable, str] = {}

    def add_root(self, space: Namespace, blame: Callable[[str], int] = lambda _: 0) -> Namespace:
        self.roots.append(space)
        for key, value in list(space.read().items()):
            self.compare(space, key, value, None, lambda: blame(key))  # noqa: B023
        return space

    def add_self(self, value: object) -> Namespace:
        """Names an object `self`, even if it has another name."""
        space = Namespace("self.", "attribute", SELF, dict)
        self.roots.append(space)
        self.bind(space, value, nobody)
        return space

    def remove_root(self, space: Namespace) -> None:
        self.roots.remove(space)
        self.close(space, nobody)

    def bind(self, space: Namespace, value: Any, blame: Blame) -> None:
        """Makes `space` the namespace of an object or class, which loses any other."""
        other = self.named.get(id(value))
        if other and other.parent:
            other.parent.inner = None
            self.close(other, nobody)
        self.named.pop(id(space.value), None)
        self.named[id(value)] = space
        space.value = value
        read = members_of if issubclass(type(value), type) else inheriting_reader(type(value), kind_of(value).read)
        space.read = (lambda: value) if type(value) is dict else lambda: read(value)
        space.early = self.early_stacks(value)
        self.compare_space(space, None, blame)
        space.early = {}
        self.early.pop(id(value), None)

    def early_stacks(self, value: object) -> dict[str, int]:
        entry = self.early.get(id(value))
        if not entry or entry[0]() is not value:
            # The program frees its objects when it would, unless their class has no weak references.
            try:
                entry = weakref.ref(value), {}
            except TypeError:
                entry = lambda: value, {}
            self.early[id(value)] = entry
        return entry[1]

    def close(self, space: Namespace, blame: Blame) -> None:
        if space.value is not None:
            # If the object gets another name, its attributes keep their lines.
            self.early_stacks(space.value).update((key, it.stack) for key, it in space.variables.items())
        for variable in list(space.variables.values()):
            self.remove(variable, blame)
        self.named.pop(id(space.value), None)

    def remove(self, variable: Variable, blame: Blame) -> None:
        if variable.inner:
            self.close(variable.inner, blame)
        del variable.space.variables[variable.key]
        self.living.discard((variable.name, variable.space.scope))
        self.deferred.pop(variable, None)
        if variable.copy:
            self.places.notes.append(self.change(variable, "gone", blame()))
        variable.copy = None

    def create(self, space: Namespace, key: str) -> Variable:
        name = f"{space.prefix[:-1]}[{key!r}]" if type(space.value) is dict else space.prefix + key
        # Two running functions may have locals of the same name.
        while (name, space.scope) in self.living:
            name += "'"
        if (name, space.scope) not in self.numbers:
            if len(self.numbers) >= MAX_VARIABLES:
                raise OverflowError
            self.numbers[name, space.scope] = len(self.numbers)
            self.places.note("variable", name, space.scope)
        self.living.add((name, space.scope))
        space.variables[key] = Variable(space, key, name, self.numbers[name, space.scope])
        return space.variables[key]

    def compare_all(self, changed: object = None) -> None:
        for space in list(self.roots):
            self.compare_space(space, changed, nobody)

    def compare_space(self, space: Namespace, changed: object, blame: Blame) -> None:
        values = space.read()
        for gone in [it for key, it in space.variables.items() if key not in values]:
            self.remove(gone, blame)
        for key, value in list(values.items()):
            self.compare(space, key, value, changed, blame)
            variable = space.variables.get(key) if type(key) is str else None
            if variable and variable.inner:
                self.compare_space(variable.inner, changed, blame)

    def compare_key(self, space: Namespace, key: str, blame: Blame) -> None:
        self.compare(space, key, space.read().get(key, MISSING), None, blame)

    def touch(self, value: object, is_inside: bool, attribute: str | None, blame: Blame) -> None:
        """Compares the variables that show an object which a statement may have changed."""
        address = id(value)
        space = self.named.get(address)
        if space and attribute:
            self.compare_key(space, attribute, blame)
            # The objects of a class find its variable, too.
            for other in list(self.named.values()) if issubclass(type(value), type) else ():
                if attribute in other.variables:
                    self.compare_key(other, attribute, blame)
        elif space:
            self.compare_space(space, ANY if is_inside else None, blame)
        elif attribute and kind_of(value).shape == "object" and len(self.early) < MAX_VARIABLES:
            self.early_stacks(value)[attribute] = blame()
        owners = self.owners.get(address)
        for variable in list(owners) if owners else ():
            if not variable.copy:
                del self.owners[address][variable]
                continue
            own = variable.copy.value
            changed = value if own is not value else ANY if is_inside else None
            self.compare(variable.space, variable.key, own, changed, blame)

    def note_appended(self, items: object, blame: Blame) -> None:
        """Looks for a message at the end of a list that is no variable, such as one that a handler returns."""
        is_shown = any(it.copy and it.copy.value is items for it in self.owners.get(id(items), ()))
        if type(items) is list and items and not is_shown:
            self.queues.add(None, [Copier(self.is_self).copy(items[-1], None, None, 2)], blame())

    def compare(self, space: Namespace, key: str, value: object, changed: object, blame: Blame) -> None:
        if type(key) is not str:
            return
        variable = space.variables.get(key)
        if value is MISSING:
            if variable:
                self.remove(variable, blame)
            return
        if not variable:
            if not _is_state(space, key, value):
                return
            variable = self.create(space, key)
        old = variable.copy
        kind = kind_of(value)
        is_new = not (old and old.value is value)
        is_definition = space.scope == "global" and _is_definition(key, value)
        # What a dict is when a variable gets it, it stays.
        is_record = _is_record(value) if is_new else type(value) is dict and old is not None and old.parts is None
        if is_definition or (is_record or kind.shape == "object") and space.nesting < MAX_NESTING:
            if is_new and not is_definition:
                self.update(variable, Copy(value, (kind.name,)), blame)
            self.open(variable, value, blame)
            return
        if variable.inner:
            self.close(variable.inner, blame)
            variable.inner = None
        if old and old.value is value and old.parts is None:
            return
        copier = Copier(self.is_self)
        new = copier.copy(value, old, changed, 1 if variable.replaced_size > BULKY else MAX_DEPTH)
        for container in copier.new:
            self.owners.setdefault(id(container), {})[variable] = None
        if new is not old:
            self.update(variable, new, blame)

    def is_self(self, value: object) -> bool:
        """Whether an object is the program's main one, to which the entries of a list may refer back."""
        space = self.named.get(id(value))
        return space is not None and space.rank == SELF and not space.parent

    def open(self, variable: Variable, value: object, blame: Blame) -> None:
        """Shows the attributes of a variable's object, unless it has a better name."""
        space, inner = variable.space, variable.inner
        if inner and inner.value is value:
            return
        if inner and (type(value) is dict) != (type(inner.value) is dict):
            self.close(inner, blame)
            inner = None
        other = self.named.get(id(value))
        if other and other.rank <= space.rank:
            if inner:
                self.close(inner, blame)
            variable.inner = None
            return
        if not inner:
            inner = variable.inner = Namespace(variable.name + ".", "attribute", space.rank, dict)
            inner.parent, inner.nesting = variable, space.nesting + 1
        self.bind(inner, value, blame)

    def update(self, variable: Variable, new: Copy, blame: Blame) -> None:
        old, variable.copy = variable.copy, new
        if old and old.data == new.data:
            return
        early = variable.space.early
        variable.stack = early[variable.key] if variable.key in early else blame()
        if variable.changes_since != self.events:
            variable.changes, variable.changes_since = 0, self.events
        variable.changes += 1
        how = edit(old.data if old else None, new.data)
        note = self.change(variable, how, variable.stack)
        if variable.changes > RESTLESS and (type(new.value) is float or type(new.value) is int):
            self.deferred[variable] = note
            return
        self.before_change()
        if variable in self.deferred:
            self.places.notes.append(self.deferred.pop(variable))
        self.places.notes.append(note)
        if variable.space.rank != SELF and old and old.value is not new.value and new.parts and new.data[0] != "list":
            variable.replaced_size += len(note)
        if old and old.value is new.value:
            self.queues.add(variable, new_items(old, new), variable.stack)

    def change(self, variable: Variable, how: object, stack: int) -> str:
        return f'{{"change":[{self.places.now()},{variable.number},{stack},{encode(how)}]}}'

    def before_event(self) -> None:
        """Runs before each send and read, at which all values must be known."""
        self.events += 1
        self.places.notes += self.deferred.values()
        self.deferred.clear()
