"""Searches the schedules that have an unfinished run. Idle schedules and one-off jobs cost it nothing.

In a burst, every schedule is busy. A search therefore first rules out what it can from one covering index, at a small
fraction of the cost of reading each schedule's row.
"""

# ruff: noqa: S608 -- statements are built from constants; values are always bound

import json
import sqlite3
import sys
from collections.abc import Collection, Mapping
from typing import Final

from fencepost.runner.checkpoint.tables.schema import KEEPS_SCHEDULE_BUSY
from fencepost.runner.checkpoint.tables.slices import AFTER_ALL, INDEX_SLICE_ROWS, SLICE_ROWS, Sliced

IN_SLICE: Final = "schedule_id > :after AND schedule_id < :last"
"""SQL for `may_match`: the row is of a schedule in the range that the slice tests."""
_RUNS: Final = f"SELECT schedule_id FROM runs INDEXED BY open_runs_of_schedules WHERE {KEEPS_SCHEDULE_BUSY}"
_LAST_OF_SLICE: Final = f"{_RUNS} AND schedule_id > :after ORDER BY schedule_id LIMIT 1 OFFSET :offset"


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
        self, may_match: str, query: str, values: Mapping[str, object], namespaces: Collection[str] | None
    ) -> Sliced[list[list[tuple[str, str, str]]]]:
        """Run a query for each slice of the next part, and return its sorted results for `slices.merge`.

        Args:
            may_match: SQL that aggregates a schedule's entries in `open_runs_of_schedules`. It must be true for every
                schedule for which `query` has a result.
            query: SQL that returns a namespace, a name and an ID. `:ids` is a JSON array of the slice's IDs.
        """
        results: list[list[tuple[str, str, str]]] = []
        while not self.is_done and len(results) < self._slices_per_part:
            db = yield
            ids = self._next_ids(db, may_match, values)
            rows = db.execute(query, {**values, "ids": json.dumps(ids)}) if ids else ()
            results.append(sorted(row for row in rows if namespaces is None or row[0] in namespaces))
        return results

    def _next_ids(self, db: sqlite3.Connection, may_match: str, values: Mapping[str, object]) -> list[str]:
        last = db.execute(_LAST_OF_SLICE, {"after": self._after, "offset": INDEX_SLICE_ROWS}).fetchone()
        query = f"{_RUNS} AND {IN_SLICE} GROUP BY schedule_id HAVING {may_match} ORDER BY 1 LIMIT {SLICE_ROWS}"
        bounds = {"after": self._after, "last": AFTER_ALL if last is None else last[0]}
        ids = [schedule_id for (schedule_id,) in db.execute(query, {**values, **bounds})]
        is_full = len(ids) == SLICE_ROWS
        if last is not None and not is_full:
            ids.append(last[0])  # untested, because any number of its runs may lie beyond the slice
        self.is_done = last is None and not is_full
        self._after = max(ids, default=self._after)
        return ids
