"""Checks dependent (`after`) schedules against an independent history of upstream successes."""

import sqlite3
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from tests import promises

Row = dict[str, Any]


class DependencyChecker:
    """Tracks the occurrences that each dependent schedule must account for, and those that it may run.

    It may also follow an occurrence from before it was created or enabled. Pair plans check that it does; here a restore
    or pruning can leave such a one without a record.
    """

    def __init__(self) -> None:
        self._since: dict[str, int] = {}
        self._edited: dict[str, int] = {}  # by the current command, whose edits follow its reports
        self._succeeded: dict[str, set[int]] = defaultdict(set)
        self._may_follow: dict[str, set[int]] = defaultdict(set)
        self._created: dict[str, int] = {}
        self._redefined: dict[str, int] = {}  # until when an earlier trigger, or shadow mode, was responsible
        self._redefined_now: dict[str, int] = {}

    def defined(self, before: Row | None, row: Row, now_ms: int) -> None:
        """Move a dependency's start to `now_ms` if this write creates, toggles, retargets or unshadows the schedule."""
        kept = before is not None and all(before[key] == row[key] for key in ("enabled", "deleted_ms"))
        if before is None or not kept or _resets_dependency(before["spec"], row["spec"]):
            self._edited[row["schedule_id"]] = now_ms
        if before is None:
            self._created[row["schedule_id"]] = now_ms
        elif before["enabled"] and _resets_dependency(before["spec"], row["spec"]):
            self._redefined_now[row["schedule_id"]] = now_ms

    def record_success(self, run: Row, schedules: Mapping[str, Row]) -> None:
        """Record a successful run as due for its dependants among `schedules`. A paused one skips it."""
        at_ms = run["scheduled_for_ms"]
        for schedule_id, row in schedules.items():
            if row["deleted_ms"] or (row["namespace"], upstream_of(row)) != (run["namespace"], run["schedule"]):
                continue
            if row["enabled"]:
                self._record_for(schedule_id, at_ms)
            elif at_ms > self._since[schedule_id]:
                self._succeeded[schedule_id].add(at_ms)

    def _record_for(self, schedule_id: str, at_ms: int) -> None:
        if at_ms > self._since[schedule_id]:
            self._succeeded[schedule_id].add(at_ms)
        if not self._created[schedule_id] < at_ms <= self._redefined.get(schedule_id, 0):
            self._may_follow[schedule_id].add(at_ms)

    def check_new_runs(self, runs: Iterable[Row]) -> Iterator[str]:
        """Apply the command's pending edits, and yield a violation for each new run without an upstream success."""
        self._since.update(self._edited)
        self._edited.clear()
        self._redefined.update(self._redefined_now)
        for run in runs:
            at_ms = {run["scheduled_for_ms"]}
            yield from promises.check_dependant(at_ms & self._may_follow[run["schedule_id"]], list(at_ms), [])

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
            wanted |= self._may_follow[schedule_id].intersection(runs)
            found += [f"{schedule_id}: {each}" for each in promises.check_dependant(wanted, runs, skips)]
        return found


def _resets_dependency(before: Row, spec: Row) -> bool:
    """Return whether an edit changes the trigger or leaves shadow mode."""
    return bool(before["trigger"] != spec["trigger"] or (before.get("shadow") and not spec.get("shadow")))


def upstream_of(schedule: Row) -> str | None:
    """Return the name of a schedule's upstream schedule, or None if it has none."""
    trigger = schedule["spec"]["trigger"]
    return trigger["schedule"] if trigger["type"] == "after" else None
