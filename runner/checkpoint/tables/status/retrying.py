"""Reads the work that is being retried after an error. Each query reads a bounded range of one index."""

# ruff: noqa: S608 -- statements are built from constants; values are always bound

import sqlite3
from collections.abc import Collection, Iterator
from typing import Final

from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.records import Attempt, Run
from fencepost.runner.checkpoint.states.retried_error import retried_error
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schema import JOB_RUN, JOB_TASK, RETRY_GROUP, RETRYING
from fencepost.runner.checkpoint.tables.slices import Sliced

MIN_FAILING_JOBS: Final = 10
FAILING_FOR_MS: Final = 300_000
MAX_COUNTED: Final = 1_000
_TASKS_PER_SLICE: Final = 50

_BY_FIRST_ERROR: Final = f"FROM runs INDEXED BY runs_by_first_error WHERE {RETRYING} AND {RETRY_GROUP}"
_BY_LAST_ERROR: Final = f"FROM runs INDEXED BY runs_by_last_error WHERE {RETRYING} AND {RETRY_GROUP}"
_NEXT_GROUP: Final = f"SELECT {RETRY_GROUP} {_BY_LAST_ERROR} > ? ORDER BY 1 LIMIT 1"
_LATEST: Final = f"SELECT run_id {_BY_LAST_ERROR} = ? ORDER BY last_error_ms DESC LIMIT 1"
_COUNT: Final = f"SELECT COUNT(*) FROM (SELECT 1 {_BY_LAST_ERROR} = ? AND last_error_ms > ? LIMIT ?)"
# A long retry may be about to succeed, so a running job counts only up to its last error. Slots bound such rows.
_COUNT_LASTING: Final = (
    f"SELECT COUNT(*) FROM (SELECT 1 {_BY_FIRST_ERROR} = ? AND first_error_ms <= ?"
    f" AND (state = 'Pending' OR last_error_ms - first_error_ms >= {FAILING_FOR_MS}) LIMIT {MIN_FAILING_JOBS})"
)
_LAST_SUCCESS: Final = (
    f"SELECT ended_ms FROM runs INDEXED BY job_runs_by_task WHERE {JOB_RUN} AND {JOB_TASK} = ?"
    " AND state = 'Succeeded' AND ended_ms <= ? ORDER BY ended_ms DESC LIMIT 1"
)


def group_of_task(task: str) -> str:
    """Return the `RETRY_GROUP` of the one-off jobs of NAMESPACE/TASK."""
    return f"task/{task}"


def schedule_groups(db: sqlite3.Connection, namespaces: Collection[str] | None) -> Iterator[str]:
    """Yield the `RETRY_GROUP` of each schedule that has a run, in these namespaces or, for None, in all."""
    for prefix in ["schedule/"] if namespaces is None else [f"schedule/{name}/" for name in sorted(namespaces)]:
        group = prefix
        while (group := _next_group(db, group)).startswith(prefix):
            yield group


def scan_tasks(now_ms: int) -> Sliced[dict[str, bool]]:
    """Return each NAMESPACE/TASK that has jobs in a retry, and whether it `keeps_failing`."""
    db = yield
    found, prefix = dict[str, bool](), group_of_task("")
    group = prefix
    while (group := _next_group(db, group)).startswith(prefix):
        task = group.removeprefix(prefix)
        found[task] = keeps_failing(db, task, now_ms)
        if len(found) % _TASKS_PER_SLICE == 0:
            db = yield
    return found


def _next_group(db: sqlite3.Connection, after: str) -> str:
    row = db.execute(_NEXT_GROUP, (after,)).fetchone()
    return "" if row is None else str(row[0])


def first_error_ms(db: sqlite3.Connection, group: str) -> int | None:
    found: int | None = db.execute(f"SELECT MIN(first_error_ms) {_BY_FIRST_ERROR} = ?", (group,)).fetchone()[0]
    return found


def count(db: sqlite3.Connection, group: str, limit: int, *, failed_after_ms: int = -1) -> int:
    found: int = db.execute(_COUNT, (group, failed_after_ms, limit)).fetchone()[0]
    return found


def latest_error(db: sqlite3.Connection, group: str) -> tuple[Run, Attempt] | None:
    """Return the run of a group that failed last, and the attempt that did."""
    row = db.execute(_LATEST, (group,)).fetchone()
    if row is None:
        return None
    run = queries.run(db, row[0])
    assert run is not None, "found in the same read"
    newest_first = queries.attempts_where(db, "run_id = ? ORDER BY n DESC", (run.run_id,))
    error = retried_error(newest_first, VERSION)
    return None if error is None else (run, error)


def last_success_ms(db: sqlite3.Connection, task: str, now_ms: int) -> int | None:
    """Return when a job of NAMESPACE/TASK last succeeded, ignoring the future times that a clock rewind leaves."""
    row = db.execute(_LAST_SUCCESS, (task, now_ms)).fetchone()
    return None if row is None else row[0]


def keeps_failing(db: sqlite3.Connection, task: str, now_ms: int) -> bool:
    """Return whether `MIN_FAILING_JOBS` of NAMESPACE/TASK have been failing for `FAILING_FOR_MS`, without a success."""
    group = group_of_task(task)
    since_ms = now_ms - FAILING_FOR_MS
    success_ms = last_success_ms(db, task, now_ms)
    if success_ms is not None:
        if success_ms > since_ms:
            return False
        # After a fix, the other jobs may only be waiting out a long backoff.
        if count(db, group, MIN_FAILING_JOBS, failed_after_ms=success_ms) < MIN_FAILING_JOBS:
            return False
    lasting: int = db.execute(_COUNT_LASTING, (group, since_ms)).fetchone()[0]
    return lasting >= MIN_FAILING_JOBS
