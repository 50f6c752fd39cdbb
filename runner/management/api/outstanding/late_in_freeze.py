"""Finds the required schedules that a freeze has made late. They have no run, so only their calendars show them."""

# ruff: noqa: S608 -- statements are built from constants; values are always bound

import heapq
import json
import sqlite3
from collections.abc import Collection
from contextlib import suppress
from typing import Final

from fencepost.runner.calendar import BadExpression
from fencepost.runner.checkpoint.apply.recovery.freeze import current_freeze
from fencepost.runner.checkpoint.limits import MAX_CHAIN
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.dependants import required_chains
from fencepost.runner.checkpoint.tables.recovery import time_jumps
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.schema import IS_DEFINED_SCHEDULE, IS_REQUIRED
from fencepost.runner.checkpoint.tables.slices import SLICE_ROWS, Sliced, batches
from fencepost.runner.management.forms.due_times import unplanned_runs

CALENDARS_PER_SLICE: Final = 20
"""A rare date takes milliseconds to find."""

_DEFINED_AFTER: Final = (
    "SELECT definition_revision, schedule_id FROM schedules INDEXED BY schedules_by_definition"
    f" WHERE {IS_DEFINED_SCHEDULE} AND (definition_revision, schedule_id) > (?, ?) ORDER BY 1, 2 LIMIT {CALENDARS_PER_SLICE}"
)
_REQUIRED_BELOW: Final = (
    f"{required_chains.chains_through(required=IS_REQUIRED)} SELECT DISTINCT required_id, within_ms FROM chains"
)
_NAMES: Final = "SELECT namespace, name, schedule_id FROM json_each(?) CROSS JOIN schedules ON schedule_id = value"
_REWINDS: Final = "SELECT from_ms, to_ms FROM time_jumps WHERE to_ms < from_ms"


class FreezeDeadlines:
    """Remembers when the current freeze can make each required schedule late, so that a status searches no calendar.

    Nothing is planned during a freeze. Only a new definition or a clock rewind can therefore bring a deadline forward.
    """

    def __init__(self) -> None:
        self._key: object = None
        self._deadlines = _Deadlines(0)

    def suspects(self, namespaces: Collection[str] | None, now_ms: int) -> Sliced[list[list[tuple[str, str, str]]]]:
        """Return the namespace, name and ID of each schedule that may be late, in sorted parts for `slices.merge`."""
        db = yield
        freeze = current_freeze(db)
        if freeze is None or now_ms < freeze.since_ms + required_chains.shortest_limit_ms(db):
            self._key, self._deadlines = None, _Deadlines(0)
            return []
        if (key := (freeze.since_ms, _watermarks_version(db))) != self._key:
            self._key, self._deadlines = key, _Deadlines(freeze.since_ms)
        passed = yield from self._deadlines.passed(now_ms)
        parts = []
        for ids in batches(passed):
            db = yield
            rows = db.execute(_NAMES, (json.dumps(ids),))
            parts.append(sorted(row for row in rows if namespaces is None or row[0] in namespaces))
        return parts


def _watermarks_version(db: sqlite3.Connection) -> object:
    """Return a value that changes whenever a watermark may have moved back. A rewind takes several commands."""
    revision = None if time_jumps.present_ms(db) is None else queries.head(db).revision
    return db.execute(_REWINDS).fetchall(), revision


class _Deadlines:
    """The deadlines of one freeze. Concurrent searches share the work, and an abandoned one loses none of it.

    An edit leaves the earlier deadline in place, which at worst adds a suspect that is not late.
    """

    def __init__(self, frozen_ms: int) -> None:
        self._frozen_ms = frozen_ms
        self._read_until: tuple[int, str] = (0, "")
        self._upcoming: list[tuple[int, str]] = []  # a heap
        self._passed: dict[str, None] = {}

    def passed(self, now_ms: int) -> Sliced[list[str]]:
        """Read the definitions that are new since the last call, and return the IDs whose deadline has passed."""
        db = yield
        while self._read_definitions(db):
            db = yield
        while self._upcoming and self._upcoming[0][0] <= now_ms:
            self._passed[heapq.heappop(self._upcoming)[1]] = None
            if len(self._upcoming) % SLICE_ROWS == 0:
                yield
        return list(self._passed)

    def _read_definitions(self, db: sqlite3.Connection) -> bool:
        """Add the deadlines that the next definitions affect. Return whether more definitions may follow."""
        rows = db.execute(_DEFINED_AFTER, self._read_until).fetchall()
        ids = json.dumps([schedule_id for _, schedule_id in rows])
        for required_id, within_ms in db.execute(_REQUIRED_BELOW, {"ids": ids}).fetchall():
            if (due_ms := _first_unplanned_ms(db, required_id)) is not None:
                heapq.heappush(self._upcoming, (max(due_ms, self._frozen_ms) + within_ms, required_id))
        if rows:
            self._read_until = rows[-1]
        return len(rows) == CALENDARS_PER_SLICE


def _first_unplanned_ms(db: sqlite3.Connection, schedule_id: str) -> int | None:
    root = queries.schedule(db, schedule_id)
    assert root is not None, "found in the same read"
    for _ in range(MAX_CHAIN):
        if (upstream := coverage.upstream_of(db, root)) is None:
            break
        root = upstream
    with suppress(BadExpression):
        return next((each.due_ms for each in unplanned_runs(root)), None)
    return None
