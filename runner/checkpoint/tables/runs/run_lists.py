"""Lists the runs of a selection together with the skip ranges between them."""

import json
import sqlite3
from dataclasses import replace
from typing import Final
from uuid import UUID

from fencepost.runner.checkpoint.records import Run, RunState, SkipRange
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.cursors import RunCursor
from fencepost.runner.checkpoint.tables.outstanding import outstanding_rows
from fencepost.runner.checkpoint.tables.rows import SKIP_COLUMNS
from fencepost.runner.checkpoint.tables.runs.selection import (
    MAX_EXAMINED,
    Found,
    Selection,
    matching_runs,
    namespaces_of,
    page_of_runs,
)
from fencepost.runner.checkpoint.tables.schema import SPEC_TASK
from fencepost.runner.checkpoint.tables.slices import Sliced, complete

MIN_EXAMINED: Final = 200
"""Entries of outstanding work per search, so that a short page with a narrow filter needs few searches."""


def page_of_history(
    db: sqlite3.Connection, selection: Selection, before: RunCursor | None, limit: int
) -> Sliced[Found[Run | SkipRange, RunCursor]]:
    """Return matching runs and skip ranges, newest first, and the next page's `before`."""
    db, run_ids, last_id = yield from page_of_runs(
        db, selection, None if before is None else before.first_run_id, limit
    )
    reached = None if last_id is None else _cursor_at(db, last_id)
    rows: list[Run | SkipRange] = [*queries.runs_by_id(db, run_ids)]
    if _includes_ranges(selection):
        ranges = _skip_ranges(db, selection, before, limit)
        rows += [each for each in ranges if reached is None or RunCursor.of(each) > reached]
    rows = sorted(rows, key=RunCursor.of, reverse=True)[:limit]
    return Found(db, rows, RunCursor.of(rows[-1]) if len(rows) == limit else reached)


def _cursor_at(db: sqlite3.Connection, run_id: str) -> RunCursor:
    """The run may have been pruned since an earlier slice found it. Its ID starts with its time."""
    run = queries.run(db, run_id)
    return RunCursor(UUID(run_id).int >> 80, 1, run_id) if run is None else RunCursor.of(run)


def page_of_outstanding(
    db: sqlite3.Connection, selection: Selection, after: RunCursor | None, limit: int
) -> tuple[list[Run | SkipRange], RunCursor | None]:
    """Return matching outstanding runs and skip ranges, oldest first, and the cursor of the next page."""
    schedule = None if selection.schedule_id is None else queries.schedule(db, selection.schedule_id)
    if schedule is not None and schedule.spec.is_job:  # it has one run, and its entry is under its task
        return complete(db, page_of_history(db, selection, None, limit)).rows, None
    examined = min(max(limit, MIN_EXAMINED), MAX_EXAMINED)
    keys = outstanding_rows.oldest(db, namespaces_of(db, selection), examined, after=after, work=selection.schedule_id)
    run_ids = matching_runs(db, selection, [key.id for key in keys if key.rank])
    rows: list[Run | SkipRange] = []
    for key in keys:
        if key.rank and key.id not in run_ids:
            continue
        record = outstanding_rows.record_at(db, key)
        if isinstance(record, Run) or _is_selected(db, selection, record):
            rows.append(record)
        if len(rows) == limit:
            return rows, key
    return rows, keys[-1] if len(keys) == examined else None


def _is_selected(db: sqlite3.Connection, selection: Selection, skip: SkipRange) -> bool:
    """Return whether an outstanding range of the selection's namespaces and schedule passes its other filters.

    Its task is its schedule's, so that a task's outstanding work never looks empty while an occurrence is missing.
    """
    return (
        _includes_ranges(replace(selection, task=None))
        and (selection.task is None or selection.task == _task_of(db, skip.schedule_id))
        and skip.schedule_id not in (selection.without or ())
        and (selection.since_ms is None or skip.last_ms >= selection.since_ms)
        and (selection.until_ms is None or skip.first_ms <= selection.until_ms)
    )


def _task_of(db: sqlite3.Connection, schedule_id: str) -> str | None:
    query = f"SELECT {SPEC_TASK} FROM schedules WHERE schedule_id = ?"  # noqa: S608 -- a constant
    return next((task for (task,) in db.execute(query, (schedule_id,))), None)


def _includes_ranges(selection: Selection) -> bool:
    return not selection.needs_run and (selection.states is None or RunState.SKIPPED.value in selection.states)


def _skip_ranges(db: sqlite3.Connection, selection: Selection, before: RunCursor | None, limit: int) -> list[SkipRange]:
    """Return the newest `limit` matching skip ranges before the cursor, for each of the selection's namespaces."""
    filters = {
        "schedule_id = ?": selection.schedule_id,
        "schedule_id NOT IN (SELECT value FROM json_each(?))": selection.without and json.dumps(selection.without),
        "last_ms >= ?": selection.since_ms,
        "first_ms <= ?": selection.until_ms,
    }
    conditions = [sql for sql, value in filters.items() if value is not None]
    values = [value for value in filters.values() if value is not None]
    if before is not None:
        conditions.append("(last_ms, schedule_id) < (?, ?)")
        values += [before.at_ms, before.id if before.rank == 0 else "~"]
    if selection.namespaces is not None:
        # The plus sign keeps SQLite on the schedule's index.
        conditions.append("namespace = ?" if selection.schedule_id is None else "+namespace = ?")
    where = f"WHERE {' AND '.join(conditions)}" if conditions else ""
    query = f"SELECT {SKIP_COLUMNS} FROM skips {where} ORDER BY last_ms DESC, schedule_id DESC LIMIT ?"  # noqa: S608 -- constants
    scopes = [[]] if selection.namespaces is None else [[each] for each in selection.namespaces]
    return [SkipRange(*row) for scope in scopes for row in db.execute(query, (*values, *scope, limit))]
