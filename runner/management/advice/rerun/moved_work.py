"""Finds the occurrences whose work a schedule did in another namespace, before it was moved."""

import sqlite3
from collections.abc import Collection, Iterator, Sequence
from datetime import UTC
from typing import Final

from fencepost.runner.calendar.periods import Unit, period_of, unit_of
from fencepost.runner.checkpoint.apply.deployment.inventory import digests_of
from fencepost.runner.checkpoint.records import Run, Schedule
from fencepost.runner.checkpoint.states.repeats import is_not_idempotent
from fencepost.runner.checkpoint.states.run import TERMINAL
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.deployment.similar_schedules import find_deleted_namesakes
from fencepost.runner.checkpoint.tables.rerun import nearby_runs
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.management.advice.rerun.known_repeats import Repeat
from fencepost.runner.management.advice.rerun.manual_params import has_default_params
from fencepost.runner.management.advice.rerun.manual_period import ManualPeriod, read_timing
from fencepost.runner.owner.local_times import occurrence_offset_s

_MAX_FORMER: Final = 10
"""How many former namespaces are searched."""


def find_repeats_of_moved_work(
    db: sqlite3.Connection, schedule: Schedule, times_ms: Sequence[int], visible: Collection[str] | None
) -> dict[int, Repeat]:
    """Return by time what a backfill would repeat. `visible` is None for all namespaces.

    Its moved dependants are held back by `tables.dependants.predecessors`.
    """
    repeats = dict[int, Repeat]()
    for former in _former_schedules(db, schedule, visible):
        manual = [ManualPeriod(db, former, run) for run in _manual_runs(db, former)]
        for at_ms in times_ms:
            stand_ins = (each.run for each in manual if each.may_do_work_at(at_ms))
            if run := _find_scheduled_run(db, schedule, former, at_ms) or next(stand_ins, None):
                repeats[at_ms] = Repeat(run.run_id, run, is_before_move=True)
    return repeats


def _former_schedules(db: sqlite3.Connection, schedule: Schedule, visible: Collection[str] | None) -> list[Schedule]:
    """Return the deleted schedules with the source, name and target of one that is not idempotent."""
    spec = schedule.spec
    ids = find_deleted_namesakes(db, spec.full_name, digests_of(spec), visible, _MAX_FORMER)
    rows = queries.schedules_by_id(db, ids)
    return [row for row in rows if is_not_idempotent(spec) and row.set_name == schedule.set_name]


def _manual_runs(db: sqlite3.Connection, former: Schedule) -> Iterator[Run]:
    runs = _done_or_unfinished(db, nearby_runs.manual(db, former.schedule_id, 0))
    return (run for run in runs if has_default_params(db, former, run))


def _find_scheduled_run(db: sqlite3.Connection, schedule: Schedule, former: Schedule, at_ms: int) -> Run | None:
    """Return the run for that time or, if the move came with other times, one for its period."""
    first_ms = last_ms = at_ms
    if queries.run_or_skip_at(db, former.schedule_id, at_ms) is None:
        root = coverage.root_of(db, schedule)
        timing, offset_s = read_timing(root), occurrence_offset_s(db, schedule, at_ms) or 0
        period = period_of(unit_of(root.spec.trigger) or Unit.DAY, at_ms, offset_s)
        span = period.span_in(UTC if timing is None else timing.zone)
        first_ms, last_ms = span.start_ms, span.end_ms - 1
    return next(_done_or_unfinished(db, nearby_runs.scheduled_from(db, former.schedule_id, first_ms, last_ms)), None)


def _done_or_unfinished(db: sqlite3.Connection, summaries: Sequence[nearby_runs.RunSummary]) -> Iterator[Run]:
    run_ids = (each.run_id for each in summaries if each.is_success or each.state not in TERMINAL)
    return filter(None, (queries.run(db, run_id) for run_id in run_ids))
