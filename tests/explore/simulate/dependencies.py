"""What runs after another schedule, by a history of our own: which successes it had to follow, and what it has on record."""

import sqlite3
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from tests import promises

Row = dict[str, Any]


class DependencyChecker:
    """Instants that schedules with `after` owe, by schedule."""

    def __init__(self) -> None:
        self._since: dict[str, int] = {}
        self._edited: dict[str, int] = {}  # by the command under way, whose edits come after its reports
        self._succeeded: dict[str, set[int]] = defaultdict(set)

    def defined(self, before: Row | None, row: Row, now_ms: int) -> None:
        """A schedule's row was written: it follows from when it was created, told to follow, taken out of shadow, or enabled."""
        kept = before is not None and all(before[key] == row[key] for key in ("enabled", "deleted_ms"))
        if before is None or not kept or _resets_dependency(before["spec"], row["spec"]):
            self._edited[row["schedule_id"]] = now_ms

    def record_success(self, run: Row, schedules: Mapping[str, Row]) -> None:
        """A run succeeded; the schedules are those before the command."""
        for schedule_id, row in schedules.items():
            is_there = row["enabled"] and not row["deleted_ms"] and row["namespace"] == run["namespace"]
            if is_there and upstream_of(row) == run["schedule"] and run["scheduled_for_ms"] > self._since[schedule_id]:
                self._succeeded[schedule_id].add(run["scheduled_for_ms"])

    def check_new_runs(self, runs: Iterable[Row]) -> Iterator[str]:
        """End a command: yield which runs that it made came before the success that they follow."""
        self._since.update(self._edited)
        self._edited.clear()
        for run in runs:
            at_ms = {run["scheduled_for_ms"]}
            yield from promises.check_dependant(at_ms & self._succeeded[run["schedule_id"]], list(at_ms), [])

    def check(self, db: sqlite3.Connection) -> list[str]:
        """Return what a checkpoint has too much or too little of; what was forgotten may have been there."""
        found = []
        for schedule_id, succeeded in self._succeeded.items():
            row = db.execute("SELECT pruned_before_ms FROM schedules WHERE schedule_id = ?", (schedule_id,)).fetchone()
            have = (
                [
                    at_ms
                    for (at_ms,) in db.execute(f"SELECT {column} FROM {table} WHERE schedule_id = ?", (schedule_id,))
                ]
                for table, column in (("runs", "scheduled_for_ms"), ("skips", "first_ms"))
            )
            runs, skips = ([at_ms for at_ms in each if at_ms is not None and at_ms > (row[0] or 0)] for each in have)
            wanted = {at_ms for at_ms in succeeded if at_ms > (row[0] or 0)}
            found += [f"{schedule_id}: {each}" for each in promises.check_dependant(wanted, runs, skips)]
        return found


def _resets_dependency(before: Row, spec: Row) -> bool:
    """Return whether an edit says what a schedule runs after, or ends its shadow."""
    return bool(before["trigger"] != spec["trigger"] or (before.get("shadow") and not spec.get("shadow")))


def upstream_of(schedule: Row) -> str | None:
    """Return the name of the schedule that one runs after; None for one with a calendar."""
    trigger = schedule["spec"]["trigger"]
    return trigger["schedule"] if trigger["type"] == "after" else None
