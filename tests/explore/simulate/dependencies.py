"""Checks dependent (`after`) schedules against an independent history of upstream successes."""

import sqlite3
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from tests import promises

Row = dict[str, Any]


class DependencyChecker:
    """Tracks the occurrences that each dependent schedule must account for."""

    def __init__(self) -> None:
        self._since: dict[str, int] = {}
        self._edited: dict[str, int] = {}  # by the current command, whose edits follow its reports
        self._succeeded: dict[str, set[int]] = defaultdict(set)

    def defined(self, before: Row | None, row: Row, now_ms: int) -> None:
        """Move a dependency's start to `now_ms` if this write creates, toggles, retargets or unshadows the schedule."""
        kept = before is not None and all(before[key] == row[key] for key in ("enabled", "deleted_ms"))
        if before is None or not kept or _resets_dependency(before["spec"], row["spec"]):
            self._edited[row["schedule_id"]] = now_ms

    def record_success(self, run: Row, schedules: Mapping[str, Row]) -> None:
        """Record a successful run as due for each of its active dependants among `schedules`."""
        for schedule_id, row in schedules.items():
            is_there = row["enabled"] and not row["deleted_ms"] and row["namespace"] == run["namespace"]
            if is_there and upstream_of(row) == run["schedule"] and run["scheduled_for_ms"] > self._since[schedule_id]:
                self._succeeded[schedule_id].add(run["scheduled_for_ms"])

    def check_new_runs(self, runs: Iterable[Row]) -> Iterator[str]:
        """Apply the command's pending edits, and yield a violation for each new run without an upstream success."""
        self._since.update(self._edited)
        self._edited.clear()
        for run in runs:
            at_ms = {run["scheduled_for_ms"]}
            yield from promises.check_dependant(at_ms & self._succeeded[run["schedule_id"]], list(at_ms), [])

    def check(self, db: sqlite3.Connection) -> list[str]:
        """Return violations for missing or surplus dependent occurrences, ignoring pruned history."""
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
    """Return whether an edit changes the trigger or leaves shadow mode."""
    return bool(before["trigger"] != spec["trigger"] or (before.get("shadow") and not spec.get("shadow")))


def upstream_of(schedule: Row) -> str | None:
    """Return the name of a schedule's upstream schedule, or None if it has none."""
    trigger = schedule["spec"]["trigger"]
    return trigger["schedule"] if trigger["type"] == "after" else None
