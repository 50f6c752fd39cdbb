"""Remembers the IDs of removed jobs, for the operation keys that may have found them without storing a result.

Such a key must never create its job again. Nothing records the key itself, so a row covers every key up to a time.
Advancing `head.forgotten_ms` to that time would need no table, but a wrong cluster clock could then block all changes.
"""

import sqlite3
from typing import Final

from fencepost.runner.schedule_spec import ScheduleSpec

_RECORD: Final = (
    "INSERT INTO removed_jobs (namespace, name, keys_before_ms) VALUES (?, ?, ?)"
    " ON CONFLICT (namespace, name) DO UPDATE SET keys_before_ms = MAX(keys_before_ms, excluded.keys_before_ms)"
)
_COVERS: Final = "SELECT 1 FROM removed_jobs WHERE namespace = ? AND name = ? AND keys_before_ms > ?"
_PRUNE: Final = (
    "DELETE FROM removed_jobs WHERE (namespace, name) IN (SELECT namespace, name FROM removed_jobs"
    " WHERE keys_before_ms <= ? ORDER BY keys_before_ms, namespace, name LIMIT ?)"
)


def record(db: sqlite3.Connection, job: ScheduleSpec, keys_before_ms: int) -> None:
    """Record that any key from before a time may have found this job."""
    db.execute(_RECORD, (job.namespace, job.name, keys_before_ms))


def covers(db: sqlite3.Connection, job: ScheduleSpec, key_ms: int) -> bool:
    """Return whether a key of this time may have found a removed job of this name."""
    return db.execute(_COVERS, (job.namespace, job.name, key_ms)).fetchone() is not None


def prune(db: sqlite3.Connection, forgotten_ms: int, limit: int) -> int:
    """Delete up to `limit` rows whose keys are all refused as too old anyway, and return how many."""
    return db.execute(_PRUNE, (forgotten_ms, limit)).rowcount
