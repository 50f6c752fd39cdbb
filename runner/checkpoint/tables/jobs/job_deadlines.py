"""The lookup table of the unfinished jobs that declare `required`, by the time at which each is late.

A task can have any number of jobs, of which only some are required, each with a limit of its own. No index of `runs`
or `schedules` could find the late ones without passing over the others.
"""

# ruff: noqa: S608 -- statements are built from constants; values are always bound

import sqlite3
from typing import Final, NamedTuple

from fencepost.runner.checkpoint.tables.schema import IS_JOB, IS_REQUIRED, LISTENS_OF_JOB
from fencepost.runner.checkpoint.tables.slices import SLICE_ROWS, Sliced

MAX_COUNTED: Final = 1_000
"""Per task."""

_PUT: Final = (
    "INSERT OR REPLACE INTO job_deadlines (schedule_id, namespace, task, is_repeat, from_ms, late_ms)"
    " VALUES (?, ?, ?, ?, ?, ?)"
)
_PASSED: Final = "FROM job_deadlines WHERE namespace = ? AND task = ? AND is_repeat = ? AND late_ms <= ?"
_FIRST_TASK: Final = "SELECT namespace, task FROM job_deadlines WHERE {} ORDER BY namespace, task LIMIT 1"
_NEXT_IN_NAMESPACE: Final = _FIRST_TASK.format("namespace = ? AND task > ?")
_NEXT_NAMESPACE: Final = _FIRST_TASK.format("namespace > ?")
_RUN_OF_JOB: Final = "FROM runs WHERE runs.schedule_id = job_deadlines.schedule_id"
_REWOUND_FROM: Final = (
    "MIN(from_ms, MAX(:to, COALESCE("
    "(SELECT job_due_ms FROM schedules WHERE schedules.schedule_id = job_deadlines.schedule_id),"
    f" (SELECT not_before_ms {_RUN_OF_JOB} AND state = 'Pending'), 0)))"
)
_REWIND: Final = (
    f"UPDATE job_deadlines SET from_ms = {_REWOUND_FROM}, late_ms = late_ms - from_ms + {_REWOUND_FROM}"
    " WHERE from_ms > :to"
)
_IS_UNTRACKED: Final = (
    "NOT EXISTS (SELECT 1 FROM job_deadlines WHERE job_deadlines.schedule_id = schedules.schedule_id)"
    " AND (job_due_ms IS NOT NULL"
    " OR EXISTS (SELECT 1 FROM runs WHERE runs.schedule_id = schedules.schedule_id AND ended_ms IS NULL))"
)
_REQUIRED_JOBS: Final = (
    f"SELECT namespace, name, schedule_id, {_IS_UNTRACKED} FROM schedules INDEXED BY schedules_required"
    f" WHERE {IS_REQUIRED} AND listens = {LISTENS_OF_JOB} AND (namespace, name) > (?, ?) ORDER BY namespace, name LIMIT ?"
)


class JobDeadline(NamedTuple):
    """A row of the table.

    Attributes:
        task: its name, or `endpoint:NAME`.
        is_repeat: it is being run again. `from_ms` is then the time of that request, and its turn may be later.
    """

    schedule_id: str
    namespace: str
    task: str
    is_repeat: bool
    from_ms: int
    late_ms: int


def put(db: sqlite3.Connection, deadline: JobDeadline) -> None:
    db.execute(_PUT, deadline)


def remove(db: sqlite3.Connection, schedule_id: str) -> None:
    db.execute("DELETE FROM job_deadlines WHERE schedule_id = ?", (schedule_id,))


def rewind(db: sqlite3.Connection, to_ms: int) -> None:
    """Count from a clock rewind, or from a later due time, where only the wrong time had put the start after those."""
    db.execute(_REWIND, {"to": to_ms})


def scan_overdue_tasks(now_ms: int) -> Sliced[list[tuple[str, str]]]:
    """Return the namespace and task of the unfinished required jobs whose time has come, with a few seeks for each pair."""
    db = yield
    found, task, read = list[tuple[str, str]](), _next_task(db, "", ""), 0
    while task is not None:
        if any(passed(db, *task, now_ms, 1, is_repeat=each) for each in (False, True)):
            found.append(task)
        if (read := read + 1) % SLICE_ROWS == 0:
            db = yield
        task = _next_task(db, *task)
    return found


def _next_task(db: sqlite3.Connection, namespace: str, task: str) -> tuple[str, str] | None:
    row: tuple[str, str] | None = db.execute(_NEXT_IN_NAMESPACE, (namespace, task)).fetchone()
    return row or db.execute(_NEXT_NAMESPACE, (namespace,)).fetchone()


def passed(
    db: sqlite3.Connection, namespace: str, task: str, now_ms: int, limit: int, *, is_repeat: bool
) -> list[JobDeadline]:
    """Return a task's first entries whose time has come."""
    query = f"SELECT {', '.join(JobDeadline._fields)} {_PASSED} ORDER BY late_ms, schedule_id LIMIT ?"
    return [JobDeadline(*row) for row in db.execute(query, (namespace, task, is_repeat, now_ms, limit))]


def count_late(db: sqlite3.Connection, namespace: str, task: str, now_ms: int) -> tuple[int, int | None]:
    """Count up to `MAX_COUNTED` of a task's late jobs, without repeats; also return when the last became late."""
    values = (namespace, task, False, now_ms)
    count = db.execute(f"SELECT COUNT(*) FROM (SELECT 1 {_PASSED} LIMIT {MAX_COUNTED})", values).fetchone()[0]
    return count, db.execute(f"SELECT MAX(late_ms) {_PASSED}", values).fetchone()[0]


def is_untracked(db: sqlite3.Connection, schedule_id: str) -> bool:
    """Return whether this is an unfinished required job without an entry."""
    query = f"SELECT 1 FROM schedules WHERE schedule_id = ? AND {IS_JOB} AND {IS_REQUIRED} AND {_IS_UNTRACKED}"
    return db.execute(query, (schedule_id,)).fetchone() is not None


def find_untracked(
    db: sqlite3.Connection, after: tuple[str, str], limit: int
) -> tuple[list[str], tuple[str, str] | None]:
    """Examine the required jobs after a name. Return the IDs of those that lack an entry, and the name to go on from."""
    rows = db.execute(_REQUIRED_JOBS, (*after, limit)).fetchall()
    untracked = [schedule_id for _, _, schedule_id, lacks_entry in rows if lacks_entry]
    return untracked, (rows[-1][:2] if len(rows) == limit else None)
