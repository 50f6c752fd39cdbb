"""Checks that `/v1/next` forecasts come true, and that status, metrics and listings agree once settled."""

import re
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable
from datetime import datetime
from typing import TYPE_CHECKING, Any
from urllib.parse import parse_qsl

from tests import promises

if TYPE_CHECKING:
    from tests.explore.simulate.world import World

Row = dict[str, Any]
Read = Callable[[str], Awaitable[Any]]
ROUNDS = 5
PAGE = 1_000
_REVISION = re.compile(r"^fencepost_revision ([0-9.e+]+)$", re.MULTILINE)
_RUNS = re.compile(r'^fencepost_runs\{state="(\w+)"\} ([0-9.e+]+)$', re.MULTILINE)


class ViewChecker:
    """Compares API views of the same facts (invariant 15)."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._forecasts: dict[str, list[tuple[float, list[int]]]] = defaultdict(list)
        self._edited_s: dict[str, float] = {}

    def record_forecast(self, path: str, form: list[Row], called_s: float) -> None:
        """Record a `/v1/next` response for later comparison with the planned occurrences."""
        asked = dict(parse_qsl(path.partition("?")[2]))
        for schedule_id, row in self._world.checker.rows.schedules.items():
            if (row["namespace"], row["name"]) == (asked["namespace"], asked["name"]):
                due = [each["at"] for each in form if each.get("skipped") != "disabled"]
                at = [round(datetime.fromisoformat(each).timestamp() * 1_000) for each in due]
                self._forecasts[schedule_id].append((called_s, at))

    def edited(self, before: Row, row: Row) -> None:
        """If this write edits, toggles or deletes a schedule, check and discard its forecasts."""
        if any(before[part] != row[part] for part in ("definition_revision", "enabled", "deleted_ms")):
            self._check_forecasts(row)
            self._edited_s[row["schedule_id"]] = self._world.loop.now_s

    def _check_forecasts(self, row: Row) -> None:
        """Compare a schedule's forecasts with its occurrences up to the watermark, and discard them."""
        schedule_id, until_ms = row["schedule_id"], row["watermark_ms"]
        for called_s, forecast in self._forecasts.pop(schedule_id, ()):
            due = [at_ms for at_ms in forecast if at_ms <= until_ms]
            if due and called_s > self._edited_s.get(schedule_id, 0.0):
                planned = [
                    at for at in self._world.checker.rows.occurrences.planned[schedule_id] if due[0] <= at <= due[-1]
                ]
                self._world.checker.report_all(
                    f"next of {row['name']}", promises.check_views({"next": due, "planned": planned})
                )

    async def compare(self, read: Read) -> None:
        """Check the remaining forecasts, and compare the views if they can be read at one revision within `ROUNDS`."""
        for row in self._world.checker.rows.schedules.values():
            self._check_forecasts(row)
        for _ in range(ROUNDS):
            before = await read("/v1/status")
            metrics, runs = await read("/metrics"), await read(f"/v1/runs?limit={PAGE}")
            unknown, schedules = await read(f"/v1/unknown?limit={PAGE}"), await read("/v1/schedules")
            after = await read("/v1/status")
            answers = (before, metrics, runs, unknown, schedules, after)
            if None in answers:
                continue
            seen = float(_REVISION.findall(metrics)[0])  # metrics show the responding voter's own state
            if not before["revision"] == seen == after["revision"]:
                continue
            if len(runs) < PAGE:  # a full page may be incomplete
                self._check_agreement(before, metrics, runs, unknown)
            return

    def _check_agreement(self, status: Row, metrics: str, runs: list[Row], unknown: list[Row]) -> None:
        """Check that the views agree on run counts by state and on which runs are Unknown."""
        report_all = self._world.checker.report_all
        counted: Counter[str] = Counter()
        for row in runs:
            counted[row["state"]] += row.get("count", 1)
        by_state = {
            "status": {state: count for state, count in status["runs"].items() if count},
            "metrics": {state: int(float(count)) for state, count in _RUNS.findall(metrics) if float(count)},
            "runs": dict(counted),
        }
        report_all("runs by state", promises.check_views(by_state))
        open_ends = {row["run_id"] for row in runs if row["state"] == "Unknown"}
        listed = {each["run_id"] for each in unknown if each["run_state"] == "Unknown"}
        report_all("what is Unknown", promises.check_views({"runs": open_ends, "unknown": listed}))
