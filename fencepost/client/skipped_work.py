"""Finds the skipped work that awaits a decision although it is not required, for `fencepost recover` and the console."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime
from typing import Final

from fencepost.client.grouping import group_by
from fencepost.client.records import AnyRun, blocking_run, first_due, last_due, occurrence_count, schedule_of
from fencepost.models.queries import RunOrRange
from fencepost.models.resolutions import DONE
from fencepost.models.runs import ShowForm
from fencepost.models.schedules import REPLAYABLE

MAX_BLOCKERS: Final = 10
"""How many of the runs that caused a schedule's skips are read. A lost run causes more skips than a slow one."""
NOT_SUCCEEDED: Final = "not_succeeded"


def unlisted_skips(skipped: Iterable[RunOrRange]) -> list[RunOrRange]:
    """Return the skipped occurrences that are neither resolved nor listed as outstanding."""
    return [row for row in skipped if row.scheduled_for and not row.resolution and not row.outstanding]


def main_blockers(skips: Iterable[RunOrRange]) -> set[str]:
    """Return the IDs of the runs that caused most of each schedule's skips."""
    counts: dict[str, Counter[str]] = {}
    for row in skips:
        if (run_id := blocking_run(row)) is not None:
            counts.setdefault(row.schedule_id, Counter())[run_id] += occurrence_count(row)
    return {run_id for each in counts.values() for run_id, _ in each.most_common(MAX_BLOCKERS)}


def skipped_meanwhile(
    skips: Iterable[RunOrRange], stopped: Iterable[RunOrRange], suspects: Iterable[ShowForm]
) -> Iterator[RunOrRange]:
    """Yield the skips that a lost run caused, and those of the dependants of work that is resolved as done.

    Args:
        skips: the `unlisted_skips`.
        stopped: the Quiesced runs.
        suspects: the details of the `main_blockers`.
    """
    suspects = list(suspects)
    done = {run.run_id for run in suspects if run.resolution and run.resolution.outcome == DONE}
    lost: dict[str, list[AnyRun]] = {}
    for run in (*stopped, *filter(_was_lost, suspects)):
        lost.setdefault(run.schedule_id, []).append(run)
    for row in skips:
        if row.reason == NOT_SUCCEEDED and blocking_run(row) in done:
            yield row
        if row.reason in REPLAYABLE and any(_was_skipped_during(row, run) for run in lost.get(row.schedule_id, ())):
            yield row


def behind_upstream_skips(skips: Iterable[RunOrRange]) -> list[list[RunOrRange]]:
    """Return, by schedule, the skips of dependants whose upstream has no run for that time."""
    return group_by((row for row in skips if row.reason == NOT_SUCCEEDED and blocking_run(row) is None), schedule_of)


def after_done_skips(
    skips: Sequence[RunOrRange], upstream_skips: Iterable[RunOrRange]
) -> Iterator[tuple[RunOrRange, RunOrRange]]:
    """Yield each of a dependant's skips with each skip of its upstream that overlaps it, and is resolved as done."""
    for upstream in upstream_skips:
        if upstream.resolution and upstream.resolution.outcome == DONE:
            yield from ((row, upstream) for row in skips if overlaps(row, upstream))


def overlaps(one: RunOrRange, other: RunOrRange) -> bool:
    starts = datetime.fromisoformat(first_due(one)), datetime.fromisoformat(first_due(other))
    ends = datetime.fromisoformat(last_due(one)), datetime.fromisoformat(last_due(other))
    return max(starts) <= min(ends)


def _was_lost(run: ShowForm) -> bool:
    """Its state does not show that once it has been rerun, or its worker has returned with the result."""
    return any(each.to_state in {"Unknown", "Quiesced", "Cancelling unresolved"} for each in run.events)


def _was_skipped_during(skip: RunOrRange, run: AnyRun) -> bool:
    if blocking_run(skip) is not None:
        return blocking_run(skip) == run.run_id
    first, last = datetime.fromisoformat(first_due(skip)), datetime.fromisoformat(last_due(skip))
    return any(
        datetime.fromisoformat(each.started_at or first_due(run)) <= last
        and first <= datetime.fromisoformat(each.ended_at)
        for each in run.attempts
        if each.ended_at is not None
    )
