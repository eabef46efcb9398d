"""Keeps the program's variables under their names, and notes their changes.

A namespace is a module, a class, a running function or an object. A variable that refers to an object of the program
opens that object's namespace: `self.state` gives `self.state.votes`. An object has only one such name.
"""

from __future__ import annotations

import enum
import types
from collections.abc import Callable, Mapping
from typing import Any

from leasekv_places import Places, encode, members_of, name_of
from leasekv_queues import Queues
from leasekv_values import ANY, MAX_DEPTH, Copier, Copy, edit, is_own_class, kind_of

MAX_VARIABLES = 2_000
# Objects are named down to this depth, as in `self.state.log.entries`. Deeper ones are values.
MAX_NESTING = 3
# After this many changes without a send or read, only the last change of a number is noted. A clock is such a number.
RESTLESS = 4
# Once the notes on a variable that keeps being replaced have this many characters, containers in it are left out.
BULKY = 200_000
# An object gets its name from the root of the lowest rank that leads to it.
SELF, GLOBAL, LOCAL = range(3)
MISSING = object()
# Gives the number of the stack that made a change, or 0.
Blame = Callable[[], int]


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


def _is_state(space: Namespace, key: str, value: object) -> bool:
    """Whether a name is a variable, and not an import, a definition or one of Python's own."""
    if type(key) is not str or key[:2] == "__" == key[-2:] or key == "self" and space.scope == "local":
        return False
    if space.scope == "attribute" and not issubclass(type(space.value), type):
        return True
    kind = kind_of(value)
    if issubclass(type(value), type):
        return space.scope == "global" and is_own_class(value) and not issubclass(value, enum.Enum)  # type: ignore[arg-type]
    if type(value) is types.FunctionType:
        return value.__name__ != key and space.scope != "attribute" and not space.prefix
    return key[:4] != "_abc" and (kind.shape != "plain" or kind.read(value) != (f"<{kind.name}>",))


class Variables:
    def __init__(self, places: Places) -> None:
        self.places = places
        self.queues = Queues()
        self.roots: list[Namespace] = []
        # The namespaces of objects and classes, by their address.
        self.named: dict[int, Namespace] = {}
        # The variables in which each container was seen, by its address. Entries may be out of date.
        self.owners: dict[int, dict[Variable, None]] = {}
        self.numbers: dict[tuple[str, str], int] = {}
        self.living: set[tuple[str, str]] = set()
        # The stacks that set attributes of objects without a name since the last turn, with the objects.
        self.early: dict[tuple[int, str], tuple[int, object]] = {}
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
        self.bind(space, value)
        return self.add_root(space)

    def remove_root(self, space: Namespace) -> None:
        self.roots.remove(space)
        self.close(space, nobody)

    def bind(self, space: Namespace, value: object) -> None:
        """Makes `space` the namespace of an object or class, which loses any other."""
        other = self.named.get(id(value))
        if other and other.parent:
            other.parent.inner = None
            self.close(other, nobody)
        self.named.pop(id(space.value), None)
        self.named[id(value)] = space
        space.value = value
        read = members_of if issubclass(type(value), type) else kind_of(value).read
        space.read = lambda: read(value)

    def close(self, space: Namespace, blame: Blame) -> None:
        for variable in list(space.variables.values()):
            # If the object gets another name, its attributes keep their lines.
            self.early.setdefault((id(space.value), variable.key), (variable.stack, space.value))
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
        name = space.prefix + key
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
            variable = space.variables.get(key)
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
        elif space:
            self.compare_space(space, ANY if is_inside else None, blame)
        elif attribute and kind_of(value).shape == "object" and len(self.early) < MAX_VARIABLES:
            self.early[address, attribute] = blame(), value
        owners = self.owners.get(address)
        for variable in list(owners) if owners else ():
            if not variable.copy:
                del self.owners[address][variable]
                continue
            own = variable.copy.value
            changed = value if own is not value else ANY if is_inside else None
            self.compare(variable.space, variable.key, own, changed, blame)

    def compare(self, space: Namespace, key: str, value: object, changed: object, blame: Blame) -> None:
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
        is_definition = issubclass(type(value), type) and name_of(value) == key
        if is_definition or kind.shape == "object" and space.nesting < MAX_NESTING:
            if not is_definition and not (old and old.value is value):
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
        other = self.named.get(id(value))
        if other and other.rank <= space.rank:
            if inner:
                self.close(inner, blame)
            variable.inner = None
            return
        if not inner:
            inner = variable.inner = Namespace(variable.name + ".", "attribute", space.rank, dict)
            inner.parent, inner.nesting = variable, space.nesting + 1
        self.bind(inner, value)
        self.compare_space(inner, None, blame)

    def update(self, variable: Variable, new: Copy, blame: Blame) -> None:
        old, variable.copy = variable.copy, new
        if old and old.data == new.data:
            return
        early = self.early.pop((id(variable.space.value), variable.key), None) if self.early else None
        variable.stack = early[0] if early else blame()
        if variable.changes_since != self.events:
            variable.changes, variable.changes_since = 0, self.events
        variable.changes += 1
        how = edit(old.data if old else None, new.data)
        note = self.change(variable, how, variable.stack)
        if variable.changes > RESTLESS and (type(new.value) is float or type(new.value) is int):
            self.deferred[variable] = note
            return
        if variable in self.deferred:
            self.places.notes.append(self.deferred.pop(variable))
        self.places.notes.append(note)
        if variable.space.rank != SELF and old and old.value is not new.value and new.parts and new.data[0] != "list":
            variable.replaced_size += len(note)
        if "splice" in how and old and old.value is new.value:
            at, _, inserted = how["splice"]
            self.queues.add(variable, new.children[at : at + len(inserted)], variable.stack)

    def change(self, variable: Variable, how: object, stack: int) -> str:
        return f'{{"change":[{self.places.now()},{variable.number},{stack},{encode(how)}]}}'

    def before_event(self) -> None:
        """Runs before each send and read, at which all values must be known."""
        self.events += 1
        self.places.notes += self.deferred.values()
        self.deferred.clear()
