"""Searches the schedules that have an unfinished run. Idle schedules and one-off jobs cost it nothing."""

# ruff: noqa: S608 -- statements are built from constants; values are always bound

import json
import sqlite3
from collections.abc import Collection, Mapping
from typing import Final

from fencepost.runner.checkpoint.tables.schema import KEEPS_SCHEDULE_BUSY
from fencepost.runner.checkpoint.tables.slices import SLICE_ROWS, Sliced

# It seeks past the other runs of each schedule, of which a backfill adds up to a thousand.
_NEXT_IDS: Final = f"""
    WITH RECURSIVE busy (id) AS (
        VALUES (?) UNION ALL SELECT (
            SELECT schedule_id FROM runs INDEXED BY runs_of_busy_schedules
            WHERE {KEEPS_SCHEDULE_BUSY} AND schedule_id > id ORDER BY schedule_id LIMIT 1
        ) FROM busy WHERE id IS NOT NULL LIMIT ? + 1)
    SELECT id FROM busy WHERE id IS NOT NULL"""


def ids_after(db: sqlite3.Connection, after: str, limit: int) -> list[str]:
    """Return the next IDs of busy schedules, in order."""
    _, *ids = (schedule_id for (schedule_id,) in db.execute(_NEXT_IDS, (after, limit)))
    return ids


def select(
    query: str, values: Mapping[str, object], namespaces: Collection[str] | None
) -> Sliced[list[list[tuple[str, str, str]]]]:
    """Run a query for each slice of busy schedules, and return its sorted results for `slices.merge`.

    Args:
        query: SQL that returns a namespace, a name and an ID. `:ids` is a JSON array of the slice's IDs.
    """
    parts, after = [], ""
    while True:
        db = yield
        ids = ids_after(db, after, SLICE_ROWS)
        rows = db.execute(query, {**values, "ids": json.dumps(ids)}) if ids else ()
        parts.append(sorted(row for row in rows if namespaces is None or row[0] in namespaces))
        if len(ids) < SLICE_ROWS:
            return parts
        after = ids[-1]
