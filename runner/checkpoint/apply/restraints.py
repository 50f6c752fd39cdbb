"""What limits a schedule's runs beyond its definition, and must therefore survive a deployment."""

import sqlite3

from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables import queries


def is_paused(row: Schedule) -> bool:
    """Return whether a schedule is disabled, or was when it was pruned."""
    return not row.enabled if row.deleted_ms is None else row.pruned_enabled == 0


def has_progress(row: Schedule) -> bool:
    """Return whether a schedule has used some of its `max_runs`, and no `delete` has reset that."""
    return row.spec.max_runs is not None and row.planned_runs > 0 and (row.deleted_ms is None or row.was_pruned)


def restraint_of(db: sqlite3.Connection, row: Schedule) -> str | None:
    """Return what limits a schedule's runs and would not limit those of a copy, or None."""
    if is_paused(row):
        return "paused"
    if has_progress(row):
        return "max_runs"
    return "unfinished_run" if queries.has_open_run(db, row.schedule_id) else None
