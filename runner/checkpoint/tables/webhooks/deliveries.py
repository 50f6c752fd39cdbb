"""Indexed queries for webhook deliveries and missed occurrences."""

# ruff: noqa: S608 -- every statement is put together from constants of this package; values are always bound

import sqlite3
from collections.abc import Iterator, Sequence
from heapq import nlargest
from typing import Final

from fencepost.runner.checkpoint.records import Run, RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states.attempt import TERMINAL, was_launched
from fencepost.runner.checkpoint.states.run import MISSED_WINDOW
from fencepost.runner.checkpoint.states.stop_result import STOPPED_EARLY
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.cursors import RunCursor
from fencepost.runner.checkpoint.tables.rows import SCHEDULE_COLUMNS, SKIP_COLUMNS, schedule_of
from fencepost.runner.checkpoint.tables.schema import NOT_JOB, RESTORES, TARGET_ENDPOINT

EndpointName = tuple[str, str]
"""Namespace and name."""

_BY_ENDPOINT: Final = "runs.namespace = ? AND runs.endpoint = ? AND runs.state = ?"
_NEWEST: Final = f"SELECT run_id FROM runs WHERE {_BY_ENDPOINT} AND run_id < ? ORDER BY run_id DESC LIMIT ?"
_ENDED: Final = f"SELECT COALESCE(scheduled_for_ms, triggered_ms), run_id FROM runs WHERE {_BY_ENDPOINT} AND run_id >= ? AND resolution IS NULL ORDER BY run_id LIMIT ?"
_RESOLVED: Final = f"SELECT COUNT(*) FROM runs WHERE {_BY_ENDPOINT} AND run_id >= ? AND resolution IS NOT NULL"
_SCHEDULES: Final = (
    f"SELECT {SCHEDULE_COLUMNS} FROM schedules INDEXED BY schedules_by_endpoint WHERE {NOT_JOB} AND namespace = ? AND deleted_ms IS NULL"
    f" AND {TARGET_ENDPOINT} = ? AND json_extract(spec, '$.target.kind') = 'webhook' ORDER BY schedule_id"
)
_SKIPS: Final = f"SELECT {SKIP_COLUMNS} FROM skips WHERE schedule_id = ?"
_LAST_ID: Final = "~"
_RESTORED: Final = f"SELECT 1 FROM events WHERE {RESTORES} AND at_ms >= ? AND at_ms <= IFNULL(?, at_ms) LIMIT 1"
_NOT_ACCEPTED: Final = frozenset({"http", "refused", STOPPED_EARLY})
"""Reasons of failed attempts that the receiver rejected, or that the worker refused to send."""
_NO_CONNECTION: Final = "no_connection"


def newest_page(
    db: sqlite3.Connection,
    endpoints: Sequence[EndpointName],
    states: Sequence[RunState],
    before: RunCursor | None,
    limit: int,
) -> list[Run | SkipRange]:
    """Return a page of deliveries in these states, newest first. Skipped includes missed ranges."""
    last_id = _LAST_ID if before is None else before.first_run_id
    run_ids: list[str] = []
    found: list[Run | SkipRange] = []
    for endpoint in endpoints:
        for state in states:
            run_ids += (row[0] for row in db.execute(_NEWEST, (*endpoint, state.value, last_id, limit)))
        if RunState.SKIPPED in states:
            for schedule in schedules_sending_to(db, endpoint):
                ranges = missed_ranges(db, schedule.schedule_id, newest_first=True)
                found += [each for each in ranges if before is None or RunCursor.of(each) < before][:limit]
    newest_runs = (queries.run(db, run_id) for run_id in nlargest(limit, run_ids))
    found += (run for run in newest_runs if run is not None)
    return sorted(found, key=RunCursor.of, reverse=True)[:limit]


def ids_since(
    db: sqlite3.Connection, endpoint: EndpointName, states: Sequence[RunState], since_ms: int, after: str, limit: int
) -> list[tuple[int, str]]:
    """Return the time and id of an endpoint's deliveries in these states since `since_ms` and past the ID `after`, in order.

    Resolved ones are left out.
    """
    from_id = _from_id(since_ms, after)
    rows = (db.execute(_ENDED, (*endpoint, state.value, from_id, limit)).fetchall() for state in states)
    return sorted(row for several in rows for row in several)[:limit]


def count_resolved(
    db: sqlite3.Connection, endpoint: EndpointName, states: Sequence[RunState], since_ms: int, after: str
) -> int:
    """Count the deliveries that `ids_since` leaves out."""
    from_id = _from_id(since_ms, after)
    return sum(int(db.execute(_RESOLVED, (*endpoint, state.value, from_id)).fetchone()[0]) for state in states)


def _from_id(since_ms: int, after: str) -> str:
    return max(RunCursor(since_ms, 0, "").first_run_id, f"{after} ")  # the space makes `after` exclusive


def schedules_sending_to(db: sqlite3.Connection, endpoint: EndpointName) -> Iterator[Schedule]:
    """Return the schedules that send to an endpoint now."""
    return map(schedule_of, db.execute(_SCHEDULES, endpoint).fetchall())


def missed_ranges(
    db: sqlite3.Connection, schedule_id: str, since_ms: int = 0, *, newest_first: bool = False
) -> list[SkipRange]:
    """Return a schedule's missed ranges that end at or after `since_ms`."""
    order = "last_ms DESC" if newest_first else "last_ms"
    rows = db.execute(
        f"{_SKIPS} AND last_ms >= ? AND reason = ? ORDER BY {order}", (schedule_id, since_ms, MISSED_WINDOW)
    )
    return [SkipRange(*row) for row in rows]


def may_have_been_delivered(db: sqlite3.Connection, run: Run, *, excludes_unsent: bool = True) -> bool:
    """Return whether a webhook run that is not Succeeded may have been accepted by its receiver all the same.

    That is so if it was unfinished during a restore, which loses later attempts, or if one of its finished attempts
    may have been sent and was not answered with an error.

    Args:
        excludes_unsent: an attempt that got no connection does not count (`Feature.UNSENT_DELIVERIES`).
    """
    if not run.is_delivery or run.state is RunState.SUCCEEDED:
        return False
    not_accepted = _NOT_ACCEPTED | {_NO_CONNECTION} if excludes_unsent else _NOT_ACCEPTED
    return db.execute(_RESTORED, (run.created_ms, run.ended_ms)).fetchone() is not None or any(
        each.state in TERMINAL and was_launched(each) and each.reason not in not_accepted
        for each in queries.attempts(db, run.run_id)
    )
