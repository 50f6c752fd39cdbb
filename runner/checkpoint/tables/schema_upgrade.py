"""Brings a database that another release wrote to this release's schema, without changing a row."""

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from functools import cache
from typing import Final

from fencepost.runner.checkpoint.tables import schema

RETIRED_INDEXES: Final = (
    "attempts_exempt",
    "attempts_holding",
    "attempts_that_killed",
    "payments_of_set",
    "runs_abandoned",
    "runs_beside",
    "runs_by_needs",
    "runs_failed",
    "runs_of_busy_schedules",
    "runs_of_job_task",
    "runs_of_target",
    "runs_to_send",
    "runs_tried",
    "runs_waiting",
    "schedules_by_target",
    "schedules_by_work_key",
    "schedules_listed",
    "schedules_of_target",
    "schedules_paused",
    "schedules_sending",
    "schedules_to_endpoint",
    "work_of_set",
)
"""Released indexes that no query needs. Never reuse these names.

Every release creates the indexes that it misses, by name. An older voter therefore rebuilds these after a downgrade,
or when it installs a snapshot from this release.
"""


def complete(db: sqlite3.Connection) -> None:
    """Add the tables, nullable columns and indexes that an older database lacks, and drop retired indexes."""
    for index in RETIRED_INDEXES:
        db.execute(f"DROP INDEX IF EXISTS {index}")
    known = {name for (name,) in db.execute("SELECT name FROM sqlite_schema")}
    for name, columns, statement in expected_objects():
        if name not in known:
            db.execute(statement)
        elif columns:
            existing = {column for column, _ in _columns(db, name)}
            for column, kind in columns:
                if column not in existing:
                    db.execute(f"ALTER TABLE {name} ADD COLUMN {column} {kind}")


@cache
def expected_objects() -> tuple[tuple[str, tuple[tuple[str, str], ...], str], ...]:
    """Return the name, columns and statement of each schema object, in creation order.

    They are read from a temporary in-memory database built from `STATEMENTS`.
    """
    with closing(sqlite3.connect(":memory:")) as db:
        for statement in schema.STATEMENTS:
            db.execute(statement)
        created = db.execute(
            "SELECT name, type, sql FROM sqlite_schema WHERE sql IS NOT NULL ORDER BY rowid"
        ).fetchall()
        return tuple((name, tuple(_columns(db, name)) if kind == "table" else (), sql) for name, kind, sql in created)


def _columns(db: sqlite3.Connection, table: str) -> Iterator[tuple[str, str]]:
    """Yield the name and declared type of each column, in table order."""
    yield from db.execute("SELECT name, type FROM pragma_table_info(?) ORDER BY cid", (table,))
