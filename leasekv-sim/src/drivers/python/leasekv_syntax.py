"""Describes a statement for the bench, which has no parser of Python. `record/syntax.rs` explains the fields."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from typing import Any

from leasekv_statements import Statement, key_of, span_of

_KINDS = {
    **dict.fromkeys(["If", "match_case"], "test"),
    **dict.fromkeys(["While", "For", "AsyncFor"], "loop"),
    **dict.fromkeys(["FunctionDef", "AsyncFunctionDef"], "function"),
    **dict.fromkeys(["Return", "Continue", "Break", "Raise"], "jump"),
}
# A longer string is no name of a type or a role.
MAX_WORD = 40


def _path(node: Any) -> tuple[list[str], list[Any]]:
    """Splits `self.log[i]["term"]` into the names before its first computed index, and the expressions in it."""
    if isinstance(node, ast.Name):
        return [node.id], []
    if isinstance(node, ast.Attribute):
        base, key = node.value, node.attr
    elif isinstance(node, ast.Subscript):
        base, key = node.value, key_of(node) or ""
    elif isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and node.func.attr == "get" and node.args:
        base, key = node.func.value, getattr(node.args[0], "value", "")
    else:
        return [], [node]
    names, inner = _path(base)
    if key and isinstance(key, str):
        return (names if inner else [*names, key]), inner
    return names, [*inner, node.args[0] if isinstance(node, ast.Call) else getattr(node, "slice", None)]


def _is_choice(node: Any) -> bool:
    is_equality = isinstance(node, ast.Compare) and not isinstance(node.ops[0], (ast.Lt, ast.LtE, ast.Gt, ast.GtE))
    return is_equality and any(it[0] == "word" for side in (node.left, *node.comparators) for it in _parts(side))


def _parts(node: Any) -> Iterator[tuple[str, str, Any]]:
    """The parts of an expression, each with its kind, its name and its node."""
    names, inner = _path(node)
    if names:
        if isinstance(getattr(node, "ctx", ast.Load()), ast.Load):
            yield "read", ".".join(names), node
        if names[-1][0].isupper() and not isinstance(node, (ast.Subscript, ast.Call)):
            yield "word", names[-1], node
    elif isinstance(node, ast.Call):
        name = getattr(node.func, "attr", getattr(node.func, "id", ""))
        yield ("choice", "", node) if name == "isinstance" else ("call", name, node)
        yield from (("argument", f"{name}.{at}", it) for at, it in enumerate(node.args))
        yield from (("field", it.arg, it.value) for it in node.keywords if it.arg)
        inner = [node.func.value if isinstance(node.func, ast.Attribute) else node.func, *node.args, *node.keywords]
    elif isinstance(node, ast.Dict):
        for key, item in zip(node.keys, node.values):
            yield "field", str(key.value) if isinstance(key, ast.Constant) else "".join(_path(key)[0][-1:]), item
        inner = node.values
    else:
        value = node.value if isinstance(node, ast.Constant) else None
        if isinstance(value, str) and len(value) <= MAX_WORD:
            yield "word", value, node
        elif isinstance(value, (int, float)) or isinstance(node, (ast.BinOp, ast.Compare)):
            yield "choice" if _is_choice(node) else "operation", "", node
        inner = list(ast.iter_child_nodes(node))
    for child in inner:
        yield from _parts(child)


def _text(statement: Statement, lines: list[bytes]) -> str:
    nodes: list[Any] = [it for root in statement.expressions for it in ast.walk(root) if isinstance(it, ast.Constant)]
    texts = []
    for number in statement.lines:
        line = lines[number - 1]
        # A comment begins behind the last string.
        strings = [it for it in nodes if it.lineno <= number <= it.end_lineno]
        at = max((it.end_col_offset if it.end_lineno == number else len(line) for it in strings), default=0)
        texts.append((line[:at] + line[at:].partition(b"#")[0]).rstrip(b"\\").strip())
    return b" ".join(texts).decode(errors="replace")


def describe(statement: Statement, lines: list[bytes]) -> dict[str, Any]:
    node = statement.node
    parts = [it for root in statement.expressions for it in _parts(root)]
    kind = _KINDS.get(type(node).__name__, "other")
    changed = [(*it.path, it.attribute) if it.attribute else it.path for it in statement.targets]
    names = statement.locals
    if kind == "function":
        arguments = [*node.args.posonlyargs, *node.args.args, *node.args.kwonlyargs, node.args.kwarg]
        names = [it.arg for it in arguments if it and it.arg not in ("self", "cls")]
    elif hasattr(node, "pattern"):
        parts += [("choice", "", node.pattern), *_parts(node.pattern)]
        parts += [(role, name, node.pattern) for role, name, _ in _parts(node.subject) if role == "read"]
    elif isinstance(node, ast.AugAssign):
        parts.append(("read", ".".join(_path(node.target)[0]), node.target))
    elif isinstance(node, ast.Assign):
        target, value = node.targets[0], node.value
        if isinstance(target, ast.Tuple) and isinstance(value, ast.Tuple) and len(target.elts) == len(value.elts):
            parts += [("field", "".join(_path(a)[0][-1:]), b) for a, b in zip(target.elts, value.elts)]
        elif isinstance(target, ast.Subscript):
            parts.append(("field", key_of(target) or "", value))
    return {
        "line": statement.line,
        "end": statement.lines[-1],
        "kind": kind,
        "text": _text(statement, lines),
        "function": node.name if kind == "function" else statement.function,
        "scope": statement.line if kind == "function" else statement.scope.line,
        "class": node.name if isinstance(node, ast.ClassDef) else statement.scope.owner,
        "guard": None if kind == "function" else statement.scope.guard,
        "is_silent": statement.is_silent,
        "locals": names,
        "writes": [*statement.globals, *statement.nonlocals, *map(".".join, changed)],
        "parts": [(kind, name, span_of(it, it)) for kind, name, it in parts],
    }
