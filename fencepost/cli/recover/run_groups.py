"""Groups runs by their task or schedule and their error, so that an outage takes a few questions."""

import re
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from typing import Final, TypeVar

from fencepost.cli.recover.backlog import ListedRun

T = TypeVar("T")

MAX_ERRORS: Final = 6
"""The number of questions for one task's failures."""
MIN_GROUP: Final = 4
"""Fewer runs of a task or schedule are shown one at a time, each with its output."""
MAX_GROUP: Final = 1_000
_VALUE: Final = re.compile(r"\S*[\d@/]\S*")
"""A word that probably differs from job to job, such as an address, ID or path."""


def group_runs(runs: Iterable[ListedRun]) -> Iterator[Sequence[ListedRun]]:
    for of_work in group_by(runs, lambda run: (run.work, run.state, run.reason)):
        size = 1 if len(of_work) < MIN_GROUP else MAX_GROUP
        for group in _group_by_error(of_work):
            yield from (group[start : start + size] for start in range(0, len(group), size))


def _group_by_error(runs: Sequence[ListedRun]) -> list[list[ListedRun]]:
    """This only arranges the questions. A group with several errors shows each run's own."""
    groups = group_by(runs, lambda run: run.error)
    if len(groups) > MAX_ERRORS:
        groups = group_by(runs, lambda run: _VALUE.sub("", run.error))
    groups.sort(key=len, reverse=True)
    frequent, rare = groups[: MAX_ERRORS - 1], groups[MAX_ERRORS - 1 :]
    return [*frequent, [run for group in rare for run in group]]


def group_by(values: Iterable[T], key: Callable[[T], Hashable]) -> list[list[T]]:
    groups: dict[Hashable, list[T]] = {}
    for value in values:
        groups.setdefault(key(value), []).append(value)
    return list(groups.values())
