"""Finds schedules by the `id` of their `once`."""

# ruff: noqa: S608 -- statements are built from constants; values are always bound

import sqlite3
from typing import Final

from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables.rows import SCHEDULE_COLUMNS, schedule_of
from fencepost.runner.checkpoint.tables.schema import HAS_ONCE, ONCE_ID

_WITH_ID: Final = f"schedules INDEXED BY schedules_by_once WHERE {HAS_ONCE} AND namespace = ? AND {ONCE_ID} = ?"
_LIVE: Final = f"SELECT schedule_id, name FROM {_WITH_ID} AND deleted_ms IS NULL"
_LAST_DELETED: Final = f"SELECT {SCHEDULE_COLUMNS} FROM {_WITH_ID} ORDER BY deleted_ms DESC, schedule_id DESC LIMIT 1"
_FORMER: Final = """
    SELECT schedule_id FROM schedules WHERE namespace = ? AND deleted_ms IS NULL
        AND json_extract(once_history, '$.replaced.once.id') = ? ORDER BY name LIMIT 1"""


def live_owner(db: sqlite3.Connection, namespace: str, once_id: str) -> tuple[str, str] | None:
    """Return the ID and name of the schedule that has an `id`. There is at most one."""
    found: tuple[str, str] | None = db.execute(_LIVE, (namespace, once_id)).fetchone()
    return found


def former_owner_id(db: sqlite3.Connection, namespace: str, once_id: str) -> str | None:
    """Return the schedule that gave up an `id` after a manual run had replaced its occurrence. This reads the namespace."""
    found = db.execute(_FORMER, (namespace, once_id)).fetchone()
    return None if found is None else str(found[0])


def last_owner(db: sqlite3.Connection, namespace: str, once_id: str) -> Schedule | None:
    """Return the schedule that has an `id`, or else the last one that was deleted with it."""
    if (live := live_owner(db, namespace, once_id)) is not None:
        row = db.execute(f"SELECT {SCHEDULE_COLUMNS} FROM schedules WHERE schedule_id = ?", live[:1]).fetchone()
    else:
        row = db.execute(_LAST_DELETED, (namespace, once_id)).fetchone()
    return None if row is None else schedule_of(row)
