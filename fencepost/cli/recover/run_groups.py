"""Groups runs by their task or schedule and their errors, so that an outage takes a few questions.

`group_by_work` needs only a list of runs. `split_group` then divides each group by what its runs' details show.
"""

import re
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from typing import Final

from fencepost.cli.recover.backlog import ListedRun, Work
from fencepost.client.grouping import group_by, group_by_error
from fencepost.client.records import is_manual
from fencepost.client.review import errors_of
from fencepost.models.runs import ShowForm

MIN_GROUP: Final = 4
"""Fewer runs of a task or schedule are shown one at a time, each with its output. Fewer schedules are not merged."""
MAX_GROUP: Final = 10_000


def group_by_work(runs: Iterable[ListedRun]) -> Iterator[Sequence[ListedRun]]:
    """Yield the runs that ended in the same way: of a task's jobs, of a task's schedules, or of one schedule."""
    for alike in group_by(runs, lambda run: (run.shared or run.work, run.state, run.reason)):
        by_schedule = group_by(alike, lambda run: run.work)
        for group in by_schedule if len(by_schedule) < MIN_GROUP else [alike]:
            yield from (group[start : start + MAX_GROUP] for start in range(0, len(group), MAX_GROUP))


def spans_schedules(runs: Sequence[ListedRun]) -> bool:
    return any(run.work != runs[0].work for run in runs)


def work_of(runs: Sequence[ListedRun]) -> Work:
    """Return what the runs of a group have in common."""
    return runs[0].shared if runs[0].shared and spans_schedules(runs) else runs[0].work


def split_group(runs: Sequence[ListedRun], details: Mapping[str, ShowForm]) -> list[list[ListedRun]]:
    """Return the runs of each question, with the commonest error first. A question with several shows each run's own.

    Args:
        details: by run ID. It lacks the runs that retention has deleted.
    """
    runs = sorted((run for run in runs if run.run_id in details), key=_sort_key)
    if len(runs) < MIN_GROUP:
        return [[run] for run in runs]
    is_merged = spans_schedules(runs)
    # Among thousands of rows, the one that another run may already have paid would be overlooked.
    apart = {run.run_id for run in runs if is_merged and _may_share_work(details[run.run_id])}
    together = (run for run in runs if run.run_id not in apart)
    questions: list[list[ListedRun]] = []
    for alike in group_by(together, lambda run: _kind_of(details[run.run_id], with_risks=is_merged)):
        questions += group_by_error(alike, lambda run: "\n".join(errors_of(details[run.run_id])))
    questions.sort(key=len, reverse=True)
    for of_schedule in group_by((run for run in runs if run.run_id in apart), lambda run: run.work):
        questions += split_group(of_schedule, details)
    return questions


def _may_share_work(run: ShowForm) -> bool:
    """Return whether another run of its schedule, or of a dependant, may be for the same work."""
    return is_manual(run) or any(each.is_about_other_runs for each in run.reasons or ())


def _kind_of(run: ShowForm, *, with_risks: bool) -> Hashable:
    """Return what the runs of a question must share. Schedules also differ in their settings and their history."""
    codes = tuple(each.exit_code or each.http_status for each in run.attempts[-1:])
    has_several_errors = len(errors_of(run)) > 1  # rare errors share a question, but not with these
    if not with_risks:
        return codes, has_several_errors
    cautions = frozenset(each.code for each in run.reasons or ())
    dependants = frozenset((each.starts, each.is_newer) for each in run.dependants or ())
    return codes, has_several_errors, run.idempotent, cautions, dependants


def _sort_key(run: ListedRun) -> tuple[list[str | int], list[str | int]]:
    return natural_key(run.work.name), natural_key(run.label)


def natural_key(name: str) -> list[str | int]:
    """Return a sort key that puts mail-6 before mail-51."""
    pieces = re.split(r"([0-9]+)", name)
    return [int(piece) if index % 2 else piece for index, piece in enumerate(pieces)]
