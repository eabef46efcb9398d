"""Tests of the mutants, and of how their failures are counted."""

import ast
import unittest

from excerpts import HERE, Failure, summary
from mutations import mutants

SOURCE = 'def f(log: list[int], at):\n    """Text."""\n    if "é" != log[at]:\n        return True\n'


class Excerpts(unittest.TestCase):
    def test_each_kind_of_change_is_made(self) -> None:
        expected = ["if 'é' == log[at]:", 'if "é" != log[at + 1]:', 'if "é" != log[at - 1]:']
        self.assertEqual([it.description for it in mutants(SOURCE)], [*expected, "without return True", "return False"])

    def test_a_mutant_is_python_and_differs_in_one_line(self) -> None:
        source = (HERE / "with_class.py").read_text()
        for mutant in mutants(source):
            ast.parse(mutant.source)
            pairs = enumerate(zip(source.split("\n"), mutant.source.split("\n")), 1)
            self.assertEqual([line for line, (old, new) in pairs if old != new], [mutant.line])

    def test_only_the_excerpt_counts_and_a_removal_has_no_line(self) -> None:
        failure = Failure("Why: line 3\n 4 | return\n", False)
        text, _ = summary([(it, failure) for it in mutants(SOURCE)])
        self.assertIn("the line in 1 of 4, the function in 5 of 5;", text)
