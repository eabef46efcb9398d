"""Reads from a source file what each statement may change, on which condition it depends, and what to probe."""

from __future__ import annotations

import ast
import re
import sys
import warnings
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

# The library's methods that change their container, and its functions that change their first argument.
_METHODS = re.compile(
    r"add|append(left)?|clear|discard|extend(left)?|(get|put)(_nowait)?|insert|move_to_end|pop(item|left)?|remove"
    r"|reverse|rotate|setdefault|sort|subtract|((symmetric_)?difference_|intersection_)?update"
)
_FUNCTIONS = re.compile(r"(del|set)attr|heap(ify|pop|push|pushpop|replace)|insort|shuffle")
_LOOPS = (ast.While, ast.For, ast.AsyncFor)
_FUNCTION_DEFINITIONS = (ast.FunctionDef, ast.AsyncFunctionDef)
_JUMPS = (ast.Return, ast.Continue, ast.Break, ast.Raise)
# Statements for which Python may report no line, although they run.
_SILENT: tuple[type, ...] = (ast.Global, ast.Nonlocal)
if sys.version_info < (3, 10):
    _SILENT += (ast.Pass, ast.Continue, ast.Break)
# Why a statement is probed: it has a condition, begins a `for`, assigns a local that is tested or stored, stores a value
# in an attribute or a global, or returns a value.
TEST, LOOP, ASSIGNMENT, STORE, RETURN = "test", "loop", "assignment", "store", "return"


class Target(NamedTuple):
    """An object that a statement may change."""

    # A name and its attributes or keys, such as `self.log`.
    path: tuple[str, ...]
    # Whether the object lies somewhere inside what the path names, as in `self.log[i]`.
    is_inside: bool
    # The attribute or key that is assigned, if it is known.
    attribute: str | None = None
    # Whether one item is added at its end.
    is_appended: bool = False


class Statement:
    """A simple statement, or the head of a compound one. It also knows when it last ran."""

    def __init__(self, node: Any, line: int, scope: _Scope) -> None:
        self.node = node
        self.line, self.function, self.is_in_loop, self.scope = line, scope.function, scope.is_in_loop, scope
        self.lines = range(line, line + 1)
        self.is_silent = False
        # Its expressions. `probed` is the one whose values are recorded whenever it runs, for the reason `role`.
        self.expressions: list[ast.AST] = []
        self.probed: ast.AST | None = None
        self.role = ""
        # The lines of its block. `None` if lines cannot tell whether that block runs.
        self.block: range | None = None
        # The names that it binds, by their scope.
        self.locals: list[str] = []
        self.nonlocals: list[str] = []
        self.globals: list[str] = []
        self.targets: list[Target] = []
        self.may_change = False
        self.last_run: int | None = None

    def mangled(self, name: str) -> str:
        return _mangled(name, self.scope)


class _Scope(NamedTuple):
    function: str = "<module>"
    # The enclosing class, whose name Python puts before private attributes.
    owner: str = ""
    globals: frozenset[str] = frozenset()
    nonlocals: frozenset[str] = frozenset()
    is_in_loop: bool = False
    # The locals on which the function's conditions and stored values depend.
    tested: frozenset[str] = frozenset()
    # The line of the function.
    line: int = 0
    # The line of the innermost condition, and the outcome that leads here.
    guard: tuple[int, bool] | None = None


def span_of(first: Any, last: Any) -> tuple[int, int, int, int]:
    return first.lineno, first.col_offset, last.end_lineno, last.end_col_offset


def _is_block(value: object) -> bool:
    return isinstance(value, list) and bool(value) and (isinstance(value[0], ast.stmt) or hasattr(value[0], "guard"))


def _head(node: ast.AST) -> Iterator[ast.AST]:
    """The nodes of a statement, without those of the blocks in it."""
    yield node
    for field, value in ast.iter_fields(node):
        if field != "handlers" and not _is_block(value):
            for child in value if isinstance(value, list) else [value]:
                if isinstance(child, ast.AST):
                    yield from _head(child)


def _is_silent(node: ast.stmt) -> bool:
    is_constant = isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)
    return is_constant or isinstance(node, _SILENT) or isinstance(node, ast.AnnAssign) and not node.value


def _mangled(name: str, scope: _Scope) -> str:
    is_private = scope.owner and name.startswith("__") and not name.endswith("__")
    return f"_{scope.owner.lstrip('_')}{name}" if is_private else name


def key_of(node: ast.Subscript) -> str | None:
    """The string in a subscript such as `state["log"]`."""
    index = node.slice if sys.version_info >= (3, 9) else getattr(node.slice, "value", None)
    return index.value if isinstance(index, ast.Constant) and isinstance(index.value, str) else None


def _targets(node: ast.AST, scope: _Scope, attribute: str | None = None) -> list[Target]:
    path: list[str] = []
    is_inside = False
    while not isinstance(node, ast.Name):
        if isinstance(node, ast.Attribute):
            path.append(_mangled(node.attr, scope))
            node = node.value
        elif isinstance(node, ast.Subscript) and key_of(node):
            path.append(key_of(node) or "")
            node = node.value
        elif isinstance(node, (ast.Subscript, ast.Call)):
            path, is_inside = [], True
            node = node.func if isinstance(node, ast.Call) else node.value
        else:
            return []
    return [Target((node.id, *path[::-1]), is_inside, None if is_inside else attribute)]


def _add_effects(statement: Statement, nodes: Iterable[ast.AST], scope: _Scope) -> None:
    for node in nodes:
        is_stored = isinstance(getattr(node, "ctx", None), (ast.Store, ast.Del))
        if isinstance(node, ast.Name) and is_stored:
            if scope.function == "<module>" or node.id in scope.globals:
                statement.globals.append(node.id)
            else:
                (statement.nonlocals if node.id in scope.nonlocals else statement.locals).append(node.id)
        elif isinstance(node, ast.Attribute) and is_stored:
            statement.targets += _targets(node.value, scope, _mangled(node.attr, scope))
        elif isinstance(node, ast.ClassDef) and scope.function == "<module>":
            statement.globals.append(node.name)
        elif isinstance(node, ast.Subscript) and is_stored:
            statement.targets += _targets(node.value, scope, key_of(node))
        elif isinstance(node, ast.AugAssign) and not isinstance(node.value, ast.Constant):
            statement.targets += _targets(node.target, scope)
        elif isinstance(node, ast.Call):
            if isinstance(node.func, ast.Attribute) and _METHODS.fullmatch(node.func.attr):
                # With arguments, `get` is that of a dict and not of a queue.
                if node.func.attr != "get" or not node.args:
                    targets = _targets(node.func.value, scope)
                    statement.targets += [it._replace(is_appended=node.func.attr == "append") for it in targets]
            elif node.args and _FUNCTIONS.fullmatch(getattr(node.func, "attr", getattr(node.func, "id", ""))):
                statement.targets += _targets(node.args[0], scope)
    statement.may_change = bool(statement.locals or statement.nonlocals or statement.globals or statement.targets)


def _assigned_name(node: ast.AST) -> str | None:
    targets = node.targets if isinstance(node, ast.Assign) else [node.target] if isinstance(node, ast.AnnAssign) else []
    return targets[0].id if len(targets) == 1 and isinstance(targets[0], ast.Name) else None


def _bare_names(node: ast.AST) -> set[str]:
    """The names in an expression that stand for themselves, unlike `message` in `message["term"]`."""
    nodes = list(ast.walk(node))
    bases = {it.value for it in nodes if isinstance(it, (ast.Attribute, ast.Subscript))}
    return {it.id for it in nodes if isinstance(it, ast.Name) and it not in bases}


def _tested(function: ast.AST) -> frozenset[str]:
    nodes: list[Any] = list(ast.walk(function))
    names = {name for it in nodes if isinstance(it, (ast.If, ast.While)) for name in _bare_names(it.test)}
    stored = [it.value for it in nodes if isinstance(it, ast.Assign) and isinstance(it.targets[0], ast.Attribute)]
    names.update(*map(_bare_names, stored))
    sources = [it.value for it in nodes if _assigned_name(it) in names and it.value]
    return frozenset(names.union(*map(_bare_names, sources)))


def _add_probe(statement: Statement, node: Any) -> None:
    value = getattr(node, "value", None)
    # A mere copy, such as `term = message["term"]`, explains nothing.
    is_computed = value and not isinstance(value, (ast.Constant, ast.Name, ast.Attribute))
    is_computed = is_computed and not (isinstance(value, ast.Subscript) and key_of(value))
    if isinstance(node, (ast.If, ast.While)) and not isinstance(node.test, ast.Constant):
        statement.probed, statement.role = node.test, TEST
    elif hasattr(node, "pattern"):
        # A `case` is marked at its pattern and guard, and has the values of the subject. The guard's are known
        # beforehand only if the pattern binds no name.
        binds = any(getattr(part, "name", None) or getattr(part, "rest", None) for part in ast.walk(node.pattern))
        parts = [node.subject, node.guard] if node.guard and not binds else [node.subject]
        test = ast.copy_location(ast.Tuple(parts, ast.Load()), node.guard or node.pattern)
        test.lineno, test.col_offset = node.pattern.lineno, node.pattern.col_offset
        statement.probed, statement.role = test, TEST
    elif isinstance(node, (ast.For, ast.AsyncFor)):
        statement.probed, statement.role = node.iter, LOOP
    elif is_computed and _assigned_name(node) in statement.scope.tested:
        statement.probed, statement.role = value, ASSIGNMENT
    elif isinstance(node, ast.Assign) and not statement.locals and isinstance(value, (ast.BinOp, ast.Call, ast.Name)):
        statement.probed, statement.role = value, STORE
    elif is_computed and isinstance(node, ast.Return):
        statement.probed, statement.role = value, RETURN
    if statement.role in (TEST, LOOP) and node.body[0].lineno not in statement.lines:
        first = min(it.lineno for it in [node.body[0], *getattr(node.body[0], "decorator_list", [])])
        statement.block = None if all(map(_is_silent, node.body)) else range(first, node.body[-1].end_lineno + 1)


class Outline:
    """The statements of a file by line. Statements on one line count as one."""

    def __init__(self, text: str | None) -> None:
        self.statements: dict[int, Statement] = {}
        try:
            # Python has printed its warnings on this file already.
            with warnings.catch_warnings():
                warnings.simplefilter("ignore")
                self.add_block(ast.parse(text or "").body, _Scope())
        except (SyntaxError, ValueError, RecursionError):
            self.statements = {}
        # The globals that the file assigns, in its order. Imports and functions are not among them.
        self.globals = dict.fromkeys(name for it in self.statements.values() for name in it.globals)

    def add_block(self, block: list[Any], scope: _Scope) -> None:
        for node in block:
            self.add(node, scope)
            if isinstance(node, ast.If) and not node.orelse and isinstance(node.body[-1], _JUMPS):
                scope = scope._replace(guard=(node.lineno, False))

    def add_head(self, node: ast.AST, line: int, scope: _Scope) -> None:
        is_first = line not in self.statements
        statement = Statement(node, line, scope) if is_first else self.statements[line]
        nodes = list(_head(node))
        own = nodes[1:] if _has_blocks(node) else nodes
        last = max((getattr(it, "end_lineno", None) or line for it in own), default=line)
        for each in range(line, last + 1):
            self.statements.setdefault(each, statement)
        _add_effects(statement, nodes, scope)
        if is_first:
            statement.lines = range(line, last + 1)
            statement.is_silent = isinstance(node, ast.stmt) and _is_silent(node)
            _add_probe(statement, node)
        if not isinstance(node, (*_FUNCTION_DEFINITIONS, ast.ClassDef)):
            parts = [getattr(it, "context_expr", it) for it in ast.iter_child_nodes(node)]
            statement.expressions += [it for it in parts if isinstance(it, ast.expr)]

    def add(self, node: Any, scope: _Scope) -> None:
        self.add_head(node, node.lineno, scope._replace(is_in_loop=scope.is_in_loop or isinstance(node, _LOOPS)))
        inner = scope
        if isinstance(node, _FUNCTION_DEFINITIONS):
            declared = _declared(node, ast.Global), _declared(node, ast.Nonlocal)
            inner = _Scope(
                node.name, scope.owner, *declared, tested=_tested(node).difference(*declared), line=node.lineno
            )
        elif isinstance(node, ast.ClassDef):
            inner = _Scope(node.name, node.name, line=node.lineno)
        elif isinstance(node, _LOOPS):
            inner = scope._replace(is_in_loop=True)
        for field in ("body", "orelse", "finalbody"):
            if isinstance(node, (ast.If, *_LOOPS)):
                inner = inner._replace(guard=(node.lineno, field == "body"))
            self.add_block(getattr(node, field, []), inner)
        for handler in getattr(node, "handlers", []):
            self.add_head(handler, handler.lineno, scope)
            self.add_block(handler.body, scope)
        for case in getattr(node, "cases", []):
            case.subject = node.subject
            self.add_head(case, case.pattern.lineno, scope)
            self.add_block(case.body, scope._replace(guard=(case.pattern.lineno, True)))
            scope = scope._replace(guard=(case.pattern.lineno, False))


def _has_blocks(node: ast.AST) -> bool:
    return any(_is_block(value) for _, value in ast.iter_fields(node))


def _declared(node: ast.AST, kind: Any) -> frozenset[str]:
    """The names that a function declares as `global` or as `nonlocal`."""
    names: set[str] = set()
    for child in ast.iter_child_nodes(node):
        if isinstance(child, kind):
            names.update(child.names)
        elif not isinstance(child, (*_FUNCTION_DEFINITIONS, ast.ClassDef, ast.expr)):
            names |= _declared(child, kind)
    return frozenset(names)
