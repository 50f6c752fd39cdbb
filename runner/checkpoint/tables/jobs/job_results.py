"""The stored result of each one-off job. It has a table of its own, so that no list or cache reads a large value."""

import sqlite3
from typing import Final

from fencepost.worker.protocol.returned import Returned

_PUT: Final = "INSERT INTO job_results (schedule_id, attempt, type, problem, detail, value) VALUES (?, ?, ?, ?, ?, ?)"
_DELETE: Final = "DELETE FROM job_results WHERE schedule_id = ? RETURNING LENGTH(value)"
# A rerun can succeed without reporting a value. That of the earlier success must not stand in for it.
_OF_LAST_SUCCESS: Final = """
    SELECT CAST(value AS TEXT), type, problem, detail FROM job_results WHERE schedule_id = ?
        AND attempt = (SELECT MAX(n) FROM attempts WHERE run_id = ? AND state = 'Succeeded')"""


def insert(db: sqlite3.Connection, schedule_id: str, attempt: int, returned: Returned) -> int:
    """Store the result of a job that has none, and return the size of its value."""
    value = returned.value.encode()
    db.execute(_PUT, (schedule_id, attempt, returned.type, returned.problem, returned.detail, value))
    return len(value)


def delete(db: sqlite3.Connection, schedule_id: str) -> int:
    """Delete any result of a job, and return the size of its value."""
    return sum(size for (size,) in db.execute(_DELETE, (schedule_id,)).fetchall())


def of_last_success(db: sqlite3.Connection, schedule_id: str, run_id: str) -> Returned | None:
    """Return what the latest successful attempt of a job reported, if anything."""
    row = db.execute(_OF_LAST_SUCCESS, (schedule_id, run_id)).fetchone()
    return None if row is None else Returned(*row)
