"""Divides runs into questions. The owner decides which runs one answer may cover, and nothing here merges its groups."""

import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from fencepost.client.grouping import group_by
from fencepost.models.outstanding.decisions import DecisionForm

MIN_GROUP: Final = 4
"""Fewer runs that call for caution are asked about one at a time. The runs of fewer schedules are not merged."""


class Work(NamedTuple):
    """A schedule, or a task or endpoint in a namespace, with the options of a bulk action that select it."""

    name: str
    filters: tuple[str, ...]


def group_by_work(runs: Iterable[DecisionForm]) -> Iterator[Sequence[DecisionForm]]:
    """Yield the runs that ended in the same way: of a task's jobs, of a task's schedules, or of one schedule."""
    for alike in group_by(runs, lambda run: (_widest_work(run), run.state, run.reason)):
        by_schedule = group_by(alike, lambda run: run.schedule)
        yield from by_schedule if len(by_schedule) < MIN_GROUP else [alike]


def spans_schedules(runs: Sequence[DecisionForm]) -> bool:
    return any(run.schedule != runs[0].schedule for run in runs)


def work_of(runs: Sequence[DecisionForm]) -> Work:
    """Return what the runs of a group have in common."""
    return _widest_work(runs[0]) if runs[0].job_id or spans_schedules(runs) else _schedule_of(runs[0])


def _widest_work(run: DecisionForm) -> Work:
    if not run.task and not run.endpoint:
        return _schedule_of(run)
    target = f"task {run.task}" if run.task else f"endpoint {run.endpoint}"
    filters = ("--namespace", run.namespace, "--task", run.task or f"endpoint:{run.endpoint}")
    return Work(f"{target} in {run.namespace}", (*filters, "--one-off") if run.job_id else filters)


def _schedule_of(run: DecisionForm) -> Work:
    return Work(run.name, ("--schedule", run.name))


def split_into_questions(runs: Sequence[DecisionForm]) -> list[Sequence[DecisionForm]]:
    """Return the runs of each question about one task or schedule, with the commonest failure first."""
    runs = sorted(runs, key=lambda run: (natural_key(run.name), run.at))
    return sorted(group_by(runs, lambda run: run.group), key=count_runs, reverse=True)


def is_asked_singly(group: Sequence[DecisionForm], of_work: Sequence[DecisionForm]) -> bool:
    """That two payments ended alike does not show that both took effect or neither, and a few are easily checked."""
    return count_runs(of_work) < MIN_GROUP and any(each.run and each.run.assessment.rows for each in group)


def count_runs(items: Iterable[DecisionForm]) -> int:
    return sum(each.count + len(each.alike) for each in items)


def natural_key(name: str) -> list[str | int]:
    """Return a sort key that puts mail-6 before mail-51."""
    pieces = re.split(r"([0-9]+)", name)
    return [int(piece) if index % 2 else piece for index, piece in enumerate(pieces)]
