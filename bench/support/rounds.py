"""Alternating rounds, and the table that compares their results with a target."""

from collections.abc import Callable, Mapping, Sequence
from statistics import median
from typing import NamedTuple

from bench.support.figures import spread
from bench.support.table import print_progress, table

Figures = dict[str, float]
"""The results of one measurement, by row title."""


class Target(NamedTuple):
    """A bound on a figure."""

    bound: float
    is_minimum: bool

    def __str__(self) -> str:
        """Format as `at least BOUND` or `at most BOUND`."""
        return f"at {'least' if self.is_minimum else 'most'} {self.bound:g}"

    def verdict(self, figure: float) -> str:
        """Return "yes" if the figure meets the target, otherwise "NO"."""
        return "yes" if (figure >= self.bound if self.is_minimum else figure <= self.bound) else "NO"


def at_least(bound: float) -> Target:
    return Target(bound, is_minimum=True)


def at_most(bound: float) -> Target:
    return Target(bound, is_minimum=False)


class Comparison(NamedTuple):
    """A figure in each round, and the figure of the same round that it is compared with, if any."""

    title: str
    ours: Sequence[float]
    theirs: Sequence[float]
    target: Target | None
    digits: int = 0

    def cells(self) -> list[str]:
        """Return the row of `print_comparisons`. The verdict is on the median of the rounds' ratios."""
        cells = [self.title, spread(self.ours, self.digits), spread(self.theirs, self.digits)]
        if not self.theirs or 0 in self.theirs:  # a tiny workload can take less than one CPU tick
            return [*cells, "", "", ""]
        ratios = [a / b for a, b in zip(self.ours, self.theirs, strict=True)]
        verdict = [str(self.target), self.target.verdict(median(ratios))] if self.target else ["", ""]
        return [*cells, spread(ratios, 2), *verdict]


def print_comparisons(ours: str, theirs: str, comparisons: Sequence[Comparison]) -> None:
    """Print a table with the column headings `ours` and `theirs`."""
    table(["metric", ours, theirs, "ratio", "target", "met"], [each.cells() for each in comparisons])


def print_figures(results: Mapping[str, Sequence[Figures]], targets: Mapping[str, Target]) -> None:
    """Print every figure of the first of `alternate`'s results, compared with that of the second if there is one."""
    ours, *others = results
    theirs = others[0] if others else "no --against"
    rows = []
    for title in results[ours][0]:
        our_rounds = [each[title] for each in results[ours]]
        their_rounds = [each[title] for each in results.get(theirs, [])]
        rows.append(Comparison(title, our_rounds, their_rounds, targets.get(title)))
    print_comparisons(ours, theirs, rows)


def alternate[K, T](rounds: int, measurements: Mapping[K, Callable[[], T]]) -> dict[K, list[T]]:
    """Take every measurement once per round, in reverse order in every other round, so that drift affects all."""
    results: dict[K, list[T]] = {key: [] for key in measurements}
    for number in range(rounds):
        for key in reversed([*measurements]) if number % 2 else measurements:
            results[key].append(result := measurements[key]())
            print_progress(f"Round {number + 1}, {key}: {f'{result:,.1f}' if isinstance(result, float) else result}")
    return results
