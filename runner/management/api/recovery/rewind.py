"""Builds a step of a clock rewind.

A rewind deletes the skips that the wrong time caused, and planning then records those that really were missed. Nothing
plans a paused or deleted schedule, so the past part of its required work is kept. Only the calendar can locate that.
"""

import sqlite3
from typing import Final

from msgspec import UNSET

from fencepost.cluster.http.listener import Request
from fencepost.models.status.cluster import REWIND_CLOCK
from fencepost.runner.calendar import BadExpression
from fencepost.runner.checkpoint.apply.outstanding.outstanding_marks import has_required_dependant
from fencepost.runner.checkpoint.apply.recovery.rewind import IS_AHEAD, MAX_PER_STEP
from fencepost.runner.checkpoint.ops.management_ops import PastSkips, RewindClock
from fencepost.runner.checkpoint.records import Schedule, SkipRange
from fencepost.runner.checkpoint.states.outstanding import is_outstanding
from fencepost.runner.checkpoint.states.run import MISSED_WINDOW
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.schema import NOT_JOB
from fencepost.runner.checkpoint.tables.slices import INDEX_SLICE_ROWS, Sliced, batches
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.api.parameters import body_without_query
from fencepost.runner.management.api.request_kinds import Change, DeferredChange, ReadContext
from fencepost.runner.management.api.router import Router
from fencepost.runner.management.api.schedules.calendar_evidence import locate_cut

router: Final = Router()

_NEXT_SCHEDULES: Final = (
    f"SELECT schedule_id, {IS_AHEAD} FROM schedules INDEXED BY schedules_defined"  # noqa: S608 -- constants only
    f" WHERE {NOT_JOB} AND schedule_id > ? ORDER BY schedule_id LIMIT ?"
)


@router.post(REWIND_CLOCK)
def rewind_clock(request: Request) -> DeferredChange:
    body_without_query(request, REWIND_CLOCK.body)
    return DeferredChange(_prepare, retry=lambda *_: Change(lambda operation, _: RewindClock(operation)))


def _prepare(db: sqlite3.Connection, context: ReadContext) -> Sliced[Change]:
    now_ms = context.now_ms()
    missed = []
    for schedule_ids in batches((yield from _scan_ahead(now_ms))):
        db = yield
        missed += _find_missed(context.commit(db), schedule_ids, now_ms)
    return (yield from _build_change(missed, now_ms))


def _scan_ahead(now_ms: int) -> Sliced[list[str]]:
    """Find the schedules that the next step rewinds."""
    ahead: list[str] = []
    after = ""
    while len(ahead) < MAX_PER_STEP:
        db = yield
        rows = db.execute(_NEXT_SCHEDULES, (now_ms, after, INDEX_SLICE_ROWS)).fetchall()
        ahead += [schedule_id for schedule_id, is_ahead in rows if is_ahead]
        if len(rows) < INDEX_SLICE_ROWS:
            break
        after = rows[-1][0]
    return ahead[:MAX_PER_STEP]


def _find_missed(commit: Commit, schedule_ids: list[str], now_ms: int) -> list[tuple[Schedule, SkipRange]]:
    """Find the stopped schedules among these whose missed required work spans the voter's time."""
    db, missed = commit.tables, []
    for schedule_id in schedule_ids:
        schedule = queries.schedule(db, schedule_id)
        if schedule is None or schedule.enabled:
            continue
        for skip in coverage.skips_within(db, schedule_id, now_ms, now_ms, 1):
            if skip.reason == MISSED_WINDOW and (is_outstanding(skip) or has_required_dependant(commit, schedule)):
                missed.append((schedule, skip))  # noqa: PERF401 -- clearer as a loop
    return missed


def _build_change(missed: list[tuple[Schedule, SkipRange]], now_ms: int) -> Sliced[Change]:
    past = []
    for schedule, skip in missed:
        try:
            cut = yield from locate_cut(schedule, skip, skip.first_ms, now_ms)
        except BadExpression:  # its time zone is not installed any more, which must not block the rewind
            continue
        if cut is not None and cut.next_ms is not None:
            past.append(PastSkips(schedule.schedule_id, cut.first_ms, cut.last_ms, cut.count, cut.next_ms))
    return Change(lambda operation, _: RewindClock(operation, past=tuple(past) or UNSET))
