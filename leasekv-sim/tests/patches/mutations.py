"""Changes one line of a Python program: a comparison, a constant or an index, or it removes a statement."""

from __future__ import annotations

import ast
import copy
from collections.abc import Iterator
from dataclasses import dataclass

# Each comparison is negated, and each bound is moved by one.
COMPARISONS: dict[type[ast.cmpop], list[type[ast.cmpop]]] = {
    ast.Eq: [ast.NotEq],
    ast.NotEq: [ast.Eq],
    ast.Lt: [ast.LtE, ast.GtE],
    ast.LtE: [ast.Lt, ast.Gt],
    ast.Gt: [ast.GtE, ast.LtE],
    ast.GtE: [ast.Gt, ast.Lt],
    ast.In: [ast.NotIn],
    ast.NotIn: [ast.In],
    ast.Is: [ast.IsNot],
    ast.IsNot: [ast.Is],
}
REMOVABLE = (ast.Assign, ast.AugAssign, ast.Expr, ast.Delete, ast.Return, ast.Break, ast.Continue)
FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)


@dataclass(frozen=True)
class Mutant:
    source: str
    line: int
    description: str
    is_removal: bool
    # The lines of the enclosing function. Outside of functions, only the changed line.
    function: range


def replacements(node: ast.AST) -> Iterator[tuple[ast.expr | ast.stmt, str]]:
    """The node or parts of it, each with a text to put in its place."""
    if isinstance(node, ast.Compare):
        for operator in COMPARISONS[type(node.ops[0])]:
            changed = copy.copy(node)
            changed.ops = [operator(), *node.ops[1:]]
            yield node, ast.unparse(changed)
    elif isinstance(node, ast.Constant):
        if isinstance(node.value, bool):
            yield node, repr(not node.value)
        elif isinstance(node.value, int):
            yield from ((node, repr(node.value + step)) for step in (1, -1))
        elif isinstance(node.value, float) and node.value:
            yield node, repr(node.value * 100)
    elif isinstance(node, ast.Subscript):
        for index in [node.slice.lower, node.slice.upper] if isinstance(node.slice, ast.Slice) else [node.slice]:
            # An index with a constant is changed by that constant.
            if index and not any(isinstance(it, ast.Constant) for it in ast.walk(index)):
                yield from ((index, f"{ast.unparse(index)} {sign} 1") for sign in "+-")
    elif isinstance(node, REMOVABLE) and not (isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)):
        yield node, "pass"


def walk(node: ast.AST, function: range | None = None) -> Iterator[tuple[ast.AST, range | None]]:
    """The nodes outside of type annotations, each with the lines of its function."""
    if isinstance(node, FUNCTIONS):
        function = range(node.lineno, (node.end_lineno or node.lineno) + 1)
    yield node, function
    for child in ast.iter_child_nodes(node):
        if child not in (getattr(node, "annotation", None), getattr(node, "returns", None)):
            yield from walk(child, function)


def mutants(source: str) -> Iterator[Mutant]:
    lines = source.encode().split(b"\n")
    for parent, function in walk(ast.parse(source)):
        for node, new in replacements(parent):
            if node.lineno == node.end_lineno:
                at, line = node.lineno, lines[node.lineno - 1]
                changed = line[: node.col_offset] + new.encode() + line[node.end_col_offset :]
                is_removal = isinstance(node, ast.stmt)
                description = (b"without " + line.strip() if is_removal else changed.strip()).decode()
                text = b"\n".join([*lines[: at - 1], changed, *lines[at:]]).decode()
                yield Mutant(text, at, description, is_removal, function or range(at, at + 1))
