"""Checks that every stop, cancellation, pause and rerun was requested (invariant 13)."""

from typing import TYPE_CHECKING, Any

from tests import promises

if TYPE_CHECKING:
    from tests.explore.simulate.world import World

Key = tuple[str, int]
Row = dict[str, Any]


class CauseChecker:
    """Matches state changes to recorded requests, and reports those without a cause.

    Attributes:
        reruns: IDs of runs that were reopened after finishing.
    """

    def __init__(self, world: World) -> None:
        self._world = world
        self.reruns: set[str] = set()

    def interrupted(self, key: Key, host: str, *, is_delivery: bool) -> None:
        """Check that only a shutdown of its host or container interrupts a command.

        A delivery cannot outlive the worker's process, so any requested stop may abort it.
        """
        worker = self._world.live_workers[host]
        is_shutting_down = worker.stop_requested if is_delivery else worker.stops_jobs
        self._world.checker.report_all(f"work {key}", promises.check_stop_cause([is_shutting_down]))

    def stopped(self, key: Key) -> None:
        """Check that a job that an engine is told to stop was cancelled or displaced."""
        self._check_cancelled(f"work {key}", key[0])

    def on_run_written(self, before: Row | None, row: Row) -> None:
        """Check the cause if this write cancels the run."""
        if row["cancelled"] and not (before and before["cancelled"]):
            self._check_cancelled(f"run {row['run_id']}", row["run_id"])

    def reopened(self, run_id: str, or_after_ms: int | None = None) -> None:
        """Record that a finished run was reopened, and check that a rerun or redelivery was requested.

        Args:
            or_after_ms: it is a Skipped dependant, so the rerun of another run of this time is a cause too.
        """
        runs = self._world.checker.rows.runs
        rerun_times = {runs[each]["scheduled_for_ms"] for each in self.reruns - {run_id} if each in runs}
        self.reruns.add(run_id)
        if or_after_ms is not None and or_after_ms in rerun_times:
            return
        again = {"/v1/rerun", "/v1/redeliver"}
        asked = (each.path in again and each.body["run_id"] == run_id for each in self._changes())
        self._world.checker.report_all(f"the end of run {run_id}", promises.check_stop_cause(asked))

    def on_schedule_written(self, before: Row, row: Row) -> None:
        """If this write disables the schedule, check that disabling or deletion was requested."""
        if before["enabled"] and not row["enabled"]:
            named = {"namespace": row["namespace"], "name": row["name"]}
            asked = (each.path in {"/v1/disable", "/v1/delete"} and each.body == named for each in self._changes())
            self._world.checker.report_all(f"schedule {named}", promises.check_stop_cause(asked))

    def frozen(self) -> None:
        """Check that a freeze was requested."""
        self._world.checker.report_all(
            "everything", promises.check_stop_cause(each.path == "/v1/freeze" for each in self._changes())
        )

    def _check_cancelled(self, what: str, run_id: str) -> None:
        """Report a violation unless the run's cancellation was requested or its schedule ever used `cancel_previous`."""
        rows = self._world.checker.rows
        asked = any(each.path == "/v1/cancel" and each.body["run_id"] == run_id for each in self._changes())
        run = rows.runs.get(run_id)  # None if a restore lost it, perhaps with its schedule's policy
        displaced = run is None or "cancel_previous" in rows.overlaps.policies[run["schedule_id"]]
        self._world.checker.report_all(what, promises.check_stop_cause((asked, displaced)))

    def _changes(self) -> Any:
        """Return every mutation requested so far."""
        return self._world.checker.answers.changes
