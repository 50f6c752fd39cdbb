"""Counts one-off jobs by task and state. Each query reads a bounded range of one index, whatever is retained."""

# ruff: noqa: S608 -- statements are built from constants; values are always bound

import sqlite3
from collections.abc import Collection
from statistics import median
from typing import Final

from fencepost.models.outstanding.resolutions import RESOLVABLE
from fencepost.models.tasks import JobCount
from fencepost.runner.checkpoint.records import RunState
from fencepost.runner.checkpoint.tables.schema import JOB_RUN, JOB_TASK, RESOLVED
from fencepost.runner.ids import MAX_TIMESTAMP_MS

HOURS: Final = 24
HOUR_MS: Final = 3_600_000
MAX_COUNT: Final = 10_000
"""Per task, state and hour."""
DURATION_SAMPLE: Final = 100

_TASKS: Final = f"FROM runs INDEXED BY job_runs_by_task WHERE {JOB_RUN} AND {JOB_TASK}"
_IN_STATE: Final = f"{_TASKS} = ? AND state = ?"
_NEXT_TASK: Final = f"SELECT {JOB_TASK} {_TASKS} > ? ORDER BY 1 LIMIT 1"
_COUNT: Final = f"SELECT COUNT(*) FROM (SELECT 1 {_IN_STATE} LIMIT ?)"
_COUNT_BETWEEN: Final = f"SELECT COUNT(*) FROM (SELECT 1 {_IN_STATE} AND ended_ms >= ? AND ended_ms < ? LIMIT ?)"
# Filtering `_COUNT_BETWEEN` instead would read every row, which its covering index avoids.
_RESOLVED_BETWEEN: Final = (
    f"FROM runs INDEXED BY runs_resolved_jobs WHERE {RESOLVED} AND {JOB_RUN} AND {JOB_TASK} = ?"
    " AND state = ? AND ended_ms >= ? AND ended_ms < ?"
)
_COUNT_RESOLVED: Final = f"SELECT COUNT(*) {_RESOLVED_BETWEEN}"
_COUNT_RESOLVED_UP_TO: Final = f"SELECT COUNT(*) FROM (SELECT 1 {_RESOLVED_BETWEEN} LIMIT ?)"
_LATEST: Final = (
    f"SELECT ended_ms, run_id {_IN_STATE} AND ended_ms >= ? AND resolution IS NULL ORDER BY ended_ms DESC LIMIT ?"
)
_DURATIONS: Final = (
    f"SELECT MAX(0, attempts.ended_ms - started_ms) FROM ({_LATEST}) AS latest CROSS JOIN attempts USING (run_id)"
    " WHERE attempts.state = 'Succeeded' AND started_ms IS NOT NULL"
)


def next_task(db: sqlite3.Connection, after: str, namespaces: Collection[str] | None) -> str | None:
    """Return the first NAMESPACE/TASK after `after` that has a retained run of a job, or None."""
    for prefix in [""] if namespaces is None else sorted(f"{name}/" for name in namespaces):
        row: tuple[str] | None = db.execute(_NEXT_TASK, (max(after, prefix),)).fetchone()
        if row is not None and row[0].startswith(prefix):
            return row[0]
    return None


def count_unfinished(db: sqlite3.Connection, task: str, *states: RunState) -> JobCount:
    count = sum(db.execute(_COUNT, (task, state.value, MAX_COUNT + 1)).fetchone()[0] for state in states)
    return JobCount(min(count, MAX_COUNT), count > MAX_COUNT, [])


def count_finished(db: sqlite3.Connection, task: str, state: RunState, since_ms: int) -> JobCount:
    """Count by hour, without resolved jobs. The last hour has no end, because cluster time can be ahead of this voter's clock."""
    hourly = [0] * HOURS
    if latest_finished(db, task, since_ms, state) is not None:
        edges = [*range(since_ms, since_ms + HOURS * HOUR_MS, HOUR_MS), MAX_TIMESTAMP_MS]
        for n in range(HOURS):
            hour = (task, state.value, *edges[n : n + 2])
            (resolved,) = db.execute(_COUNT_RESOLVED, hour).fetchone()
            hourly[n] = db.execute(_COUNT_BETWEEN, (*hour, resolved + MAX_COUNT + 1)).fetchone()[0] - resolved
    capped = [min(count, MAX_COUNT) for count in hourly]
    return JobCount(sum(capped), capped != hourly, capped)


def count_resolved(db: sqlite3.Connection, task: str, since_ms: int) -> JobCount:
    """Count the resolved jobs that finished since then, which `count_finished` leaves out."""
    spans = ((task, state, since_ms, MAX_TIMESTAMP_MS, MAX_COUNT + 1) for state in RESOLVABLE)
    count = sum(db.execute(_COUNT_RESOLVED_UP_TO, each).fetchone()[0] for each in spans)
    return JobCount(min(count, MAX_COUNT), count > MAX_COUNT, [])


def latest_finished(db: sqlite3.Connection, task: str, since_ms: int, *states: RunState) -> tuple[int, str] | None:
    """Return the finish time and ID of the unresolved run that last reached one of these states, or None."""
    found = (db.execute(_LATEST, (task, state.value, since_ms, 1)).fetchone() for state in states)
    return max(filter(None, found), default=None)


def median_duration_s(db: sqlite3.Connection, task: str, since_ms: int) -> float | None:
    """Return the median duration of the latest successful attempts, or None if there are none."""
    rows = db.execute(_DURATIONS, (task, RunState.SUCCEEDED.value, since_ms, DURATION_SAMPLE)).fetchall()
    return median(duration_ms for (duration_ms,) in rows) / 1_000 if rows else None
