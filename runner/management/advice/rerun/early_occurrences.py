"""Dates an occurrence for searches of what has happened since. `shift` can run it before its scheduled time."""

import sqlite3

from fencepost.runner.checkpoint.records import Run, Schedule
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.management.forms.due_times import due_ms


def earlier_time_ms(db: sqlite3.Connection, schedule: Schedule, at_ms: int) -> int:
    """Return the earlier of an occurrence's scheduled and shifted times."""
    root = coverage.root_of(db, schedule)
    if root.moves is None:
        return at_ms
    record = queries.run_or_skip_at(db, root.schedule_id, at_ms)
    recorded_ms = record.moved_ms if isinstance(record, Run) else None
    return min(at_ms, recorded_ms or due_ms(root, at_ms))
