"""Searches the schedules that have an unfinished run. Idle schedules and one-off jobs cost it nothing."""

# ruff: noqa: S608 -- statements are built from constants; values are always bound

import json
import sqlite3
import sys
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


class BusyScan:
    """A pass over the busy schedules in order of ID, which can be read in several parts.

    Args:
        slices_per_part: how far each call of `select` goes.
    """

    def __init__(self, slices_per_part: int = sys.maxsize) -> None:
        self.is_done = False
        self._slices_per_part = slices_per_part
        self._after = ""

    def select(
        self, query: str, values: Mapping[str, object], namespaces: Collection[str] | None
    ) -> Sliced[list[list[tuple[str, str, str]]]]:
        """Run a query for each slice of the next part, and return its sorted results for `slices.merge`.

        Args:
            query: SQL that returns a namespace, a name and an ID. `:ids` is a JSON array of the slice's IDs.
        """
        results: list[list[tuple[str, str, str]]] = []
        while not self.is_done and len(results) < self._slices_per_part:
            db = yield
            ids = self._next_ids(db)
            rows = db.execute(query, {**values, "ids": json.dumps(ids)}) if ids else ()
            results.append(sorted(row for row in rows if namespaces is None or row[0] in namespaces))
        return results

    def _next_ids(self, db: sqlite3.Connection) -> list[str]:
        _, *ids = (schedule_id for (schedule_id,) in db.execute(_NEXT_IDS, (self._after, SLICE_ROWS)))
        self.is_done = len(ids) < SLICE_ROWS
        self._after = max(ids, default=self._after)
        return ids
