"""Finds the upstream records that an outstanding dependant waits for, which retention must keep.

They carry no mark, because they are needed exactly as long as the dependant's skip is outstanding.
"""

# ruff: noqa: S608 -- statements are built from constants; values are always bound

import sqlite3
from functools import cached_property
from typing import Final

from fencepost.runner.checkpoint.limits import MAX_CHAIN
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.occurrence import NOT_SUCCEEDED, REDEFINED
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schedules import coverage

_HAS_OUTSTANDING: Final = "SELECT 1 FROM outstanding_totals WHERE namespace = ? LIMIT 1"
# A dependant's skip starts at the same time as the upstream record that caused it.
_WAITING: Final = f"""
    SELECT id, blocked_by FROM outstanding INDEXED BY outstanding_by_time
    CROSS JOIN skips ON schedule_id = id AND first_ms = at_ms
    WHERE outstanding.namespace = ? AND at_ms = ? AND is_run = 0 AND reason IN ('{NOT_SUCCEEDED}', '{REDEFINED}')"""


class AwaitedRecords:
    """The awaited records of one schedule, looked up on demand."""

    def __init__(self, db: sqlite3.Connection, schedule: Schedule, version: int) -> None:
        self._db = db
        self._schedule = schedule
        self._version = version
        self._is_downstream: dict[str, bool] = {}

    @cached_property
    def may_exist(self) -> bool:
        """Whether the namespace has any outstanding work."""
        if not Feature.REQUIRED_WORK.is_in(self._version):
            return False
        return self._db.execute(_HAS_OUTSTANDING, (self._schedule.spec.namespace,)).fetchone() is not None

    def includes(self, at_ms: int, run_id: str | None = None) -> bool:
        """Return whether outstanding work waits for this run, or for the skip range that starts at this time."""
        if not self.may_exist:
            return False
        for schedule_id, blocked_by in self._db.execute(_WAITING, (self._schedule.spec.namespace, at_ms)).fetchall():
            if run_id is not None and blocked_by == run_id:
                return True  # even if the dependant's `after` has changed since
            if schedule_id not in self._is_downstream:
                self._is_downstream[schedule_id] = self._leads_to(schedule_id)
            if self._is_downstream[schedule_id]:
                return True
        return False

    def _leads_to(self, dependant_id: str) -> bool:
        link = queries.schedule(self._db, dependant_id)
        # The links of deleted schedules are not validated, and may form a cycle.
        for _ in range(MAX_CHAIN):
            link = None if link is None else coverage.upstream_of(self._db, link)
            if link is None:
                return False
            if link.schedule_id == self._schedule.schedule_id:
                return True
        return False
