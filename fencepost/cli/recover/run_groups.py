"""Groups runs by their task or schedule and their error, so that an outage takes a few questions."""

import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from fencepost.cli.recover.backlog import ListedRun
from fencepost.client.grouping import group_by, group_by_error

MIN_GROUP: Final = 4
"""Fewer runs of a task or schedule are shown one at a time, each with its output."""
MAX_GROUP: Final = 1_000


def group_runs(runs: Iterable[ListedRun]) -> Iterator[Sequence[ListedRun]]:
    """This only arranges the questions. A group with several errors shows each run's own."""
    for of_work in group_by(runs, lambda run: (run.work, run.state, run.reason)):
        size = 1 if len(of_work) < MIN_GROUP else MAX_GROUP
        for group in group_by_error(of_work, lambda run: run.error):
            ordered = sorted(group, key=lambda run: natural_key(run.label))
            yield from (ordered[start : start + size] for start in range(0, len(ordered), size))


def natural_key(name: str) -> list[str | int]:
    """Return a sort key that puts mail-6 before mail-51."""
    pieces = re.split(r"([0-9]+)", name)
    return [int(piece) if index % 2 else piece for index, piece in enumerate(pieces)]
