"""Indexed queries for webhook deliveries and missed occurrences."""

# ruff: noqa: S608 -- every statement is put together from constants of this package; values are always bound

import sqlite3
from bisect import insort
from collections.abc import Callable, Iterable, Sequence
from heapq import nlargest
from typing import Final

from fencepost.runner.checkpoint.records import Run, RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states.attempt import TERMINAL, was_launched
from fencepost.runner.checkpoint.states.run import MISSED_WINDOW
from fencepost.runner.checkpoint.states.stop_result import STOPPED_EARLY
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.cursors import RunCursor
from fencepost.runner.checkpoint.tables.rows import SCHEDULE_COLUMNS, SKIP_COLUMNS, schedule_of
from fencepost.runner.checkpoint.tables.schema import IS_SCHEDULE, NOT_JOB, RESTORES, TARGET_ENDPOINT
from fencepost.runner.checkpoint.tables.slices import INDEX_SLICE_ROWS, SLICE_ROWS, Sliced

EndpointName = tuple[str, str]
"""Namespace and name."""

_BY_ENDPOINT: Final = "runs.namespace = ? AND runs.endpoint = ? AND runs.state = ?"
_NEWEST: Final = f"SELECT run_id FROM runs WHERE {_BY_ENDPOINT} AND run_id < ? ORDER BY run_id DESC LIMIT ?"
_UNRESOLVED: Final = (
    f"SELECT COALESCE(scheduled_for_ms, triggered_ms), run_id FROM runs WHERE {_BY_ENDPOINT}"
    " AND run_id BETWEEN ? AND ? AND resolution IS NULL ORDER BY run_id LIMIT ?"
)
_COUNT_SLICE: Final = (
    "SELECT COUNT(*), COUNT(resolution), MAX(run_id)"
    f" FROM (SELECT run_id, resolution FROM runs WHERE {_BY_ENDPOINT} AND run_id >= ? ORDER BY run_id LIMIT ?)"
)
_SCHEDULES: Final = (
    f"SELECT {SCHEDULE_COLUMNS} FROM schedules INDEXED BY schedules_by_endpoint WHERE {NOT_JOB} AND namespace = ? AND deleted_ms IS NULL"
    f" AND {TARGET_ENDPOINT} = ? AND json_extract(spec, '$.target.kind') = 'webhook'"
    f" AND {IS_SCHEDULE} AND schedule_id > ? ORDER BY schedule_id LIMIT ?"
)
_SKIPS: Final = (
    f"SELECT {SKIP_COLUMNS} FROM skips INDEXED BY skips_of_schedule"
    " WHERE schedule_id = ? AND last_ms >= ? AND first_ms > IFNULL(?, first_ms - 1) ORDER BY last_ms LIMIT ?"
)
_LAST_ID: Final = "~"
_RESTORED: Final = f"SELECT 1 FROM events WHERE {RESTORES} AND at_ms >= ? AND at_ms <= IFNULL(?, at_ms) LIMIT 1"
_NOT_ACCEPTED: Final = frozenset({"http", "refused", STOPPED_EARLY})
"""Reasons of failed attempts that the receiver rejected, or that the worker refused to send."""
_NO_CONNECTION: Final = "no_connection"


def scan_newest(
    endpoint: EndpointName,
    states: Sequence[RunState],
    before: RunCursor | None,
    limit: int,
    found: list[Run | SkipRange],
) -> Sliced[None]:
    """Add an endpoint's deliveries in these states to `found`, which keeps the newest, oldest first.

    Skipped includes missed ranges.
    """

    def keep(rows: Iterable[Run | SkipRange]) -> None:
        for row in rows:
            insort(found, row, key=RunCursor.of)
        del found[:-limit]

    db = yield
    last_id = _LAST_ID if before is None else before.first_run_id
    rows = (row for state in states for row in db.execute(_NEWEST, (*endpoint, state.value, last_id, limit)))
    first_id = RunCursor.of(found[0]).first_run_id if len(found) == limit else ""
    keep(queries.runs_by_id(db, nlargest(limit, (run_id for (run_id,) in rows if run_id > first_id))))
    if RunState.SKIPPED in states:
        yield from scan_missed(
            endpoint,
            0,
            lambda _, ranges: keep(each for each in ranges if before is None or RunCursor.of(each) < before),
        )


def scan_missed(
    endpoint: EndpointName, since_ms: int, add: Callable[[Schedule, list[SkipRange]], None]
) -> Sliced[None]:
    """Pass each schedule that sends to an endpoint now to `add`, with its missed ranges that end at or after a time.

    A schedule with many ranges is passed several times, with a part of them.
    """
    after: str | None = ""
    while after is not None:
        db, room = (yield), SLICE_ROWS
        schedules = list(map(schedule_of, db.execute(_SCHEDULES, (*endpoint, after, SLICE_ROWS))))
        for schedule in schedules:
            read_ms = None  # a range can grow or be split between slices, so the next one begins after this time
            while True:
                rows = db.execute(_SKIPS, (schedule.schedule_id, read_ms or since_ms, read_ms, room))
                skips = [SkipRange(*row) for row in rows]
                add(schedule, [each for each in skips if each.reason == MISSED_WINDOW])
                if room := room - len(skips):
                    break
                db, room, read_ms = (yield), SLICE_ROWS, skips[-1].last_ms
        after = schedules[-1].schedule_id if len(schedules) == SLICE_ROWS else None


def scan_since(
    endpoint: EndpointName, states: Sequence[RunState], since_ms: int, after: str, limit: int
) -> Sliced[tuple[list[tuple[int, str]], int]]:
    """Search an endpoint's deliveries in these states since `since_ms` and past the ID `after`.

    Returns:
        The time and ID of the first `limit` that are not resolved, in order, and the number of all resolved ones.
    """
    found, resolved = set[tuple[int, str]](), 0
    for state in states:
        from_id = max(RunCursor(since_ms, 0, "").first_run_id, _next_id(after))
        missing, rows = limit, INDEX_SLICE_ROWS
        while rows == INDEX_SLICE_ROWS:
            db = yield
            source = (*endpoint, state.value, from_id)
            rows, resolved_rows, last_id = db.execute(_COUNT_SLICE, (*source, INDEX_SLICE_ROWS)).fetchone()
            unresolved = db.execute(_UNRESOLVED, (*source, last_id, missing)).fetchall()
            found.update(unresolved)
            missing, resolved, from_id = missing - len(unresolved), resolved + resolved_rows, _next_id(last_id or "")
    return sorted(found)[:limit], resolved


def _next_id(run_id: str) -> str:
    """Return a bound that sorts after this ID and before all later ones."""
    return f"{run_id} "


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
