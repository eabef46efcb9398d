"""Tests of the mutants, and of how their failures are counted."""

import ast
import unittest

from excerpts import HERE, SHARES, Failure, summary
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

    def test_too_few_hits_fail(self) -> None:
        mutant = next(mutants(SOURCE))
        hit, miss = ((mutant, Failure(f" {line} | text\n", False)) for line in (mutant.line, 9))
        # Of 25 failures, 20 are expected to be hits, and the margin is 5.
        self.assertTrue(summary([hit] * 15 + [miss] * 10, 0.8)[1])
        self.assertFalse(summary([hit] * 14 + [miss] * 11, 0.8)[1])

    def test_each_replica_has_a_share(self) -> None:
        self.assertEqual(set(SHARES), {it.name for it in HERE.glob("with_*.py")})
