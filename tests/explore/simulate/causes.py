"""Why something ended, stopped or stands still: somebody has asked for it, or it ends by itself and nobody may wonder."""

from typing import TYPE_CHECKING, Any

from tests import promises

if TYPE_CHECKING:
    from tests.explore.simulate.world import World

Key = tuple[str, int]
Row = dict[str, Any]


class CauseChecker:
    """Looks for who asked, among all that people ever asked for.

    Attributes:
        reruns: runs that were opened again after their end.
    """

    def __init__(self, world: "World") -> None:
        self._world = world
        self.reruns: set[str] = set()

    def stopped(self, key: Key) -> None:
        """An engine was told to end work."""
        self._check_cancelled(f"work {key}", key[0])

    def on_run_written(self, before: Row | None, row: Row) -> None:
        """A run's row was written."""
        if row["cancelled"] and not (before and before["cancelled"]):
            self._check_cancelled(f"run {row['run_id']}", row["run_id"])

    def reopened(self, run_id: str) -> None:
        """A run that had ended is no longer over."""
        self.reruns.add(run_id)
        again = {"/v1/rerun", "/v1/redeliver"}
        asked = (each.path in again and each.body["run_id"] == run_id for each in self._changes())
        self._world.checker.report_all(f"the end of run {run_id}", promises.check_stop_cause(asked))

    def on_schedule_written(self, before: Row, row: Row) -> None:
        """A schedule's row was written."""
        if before["enabled"] and not row["enabled"]:
            named = {"namespace": row["namespace"], "name": row["name"]}
            asked = (each.path in {"/v1/disable", "/v1/delete"} and each.body == named for each in self._changes())
            self._world.checker.report_all(f"schedule {named}", promises.check_stop_cause(asked))

    def frozen(self) -> None:
        """Everything stands still from now on."""
        self._world.checker.report_all(
            "everything", promises.check_stop_cause(each.path == "/v1/freeze" for each in self._changes())
        )

    def _check_cancelled(self, what: str, run_id: str) -> None:
        rows = self._world.checker.rows
        asked = any(each.path == "/v1/cancel" and each.body["run_id"] == run_id for each in self._changes())
        displaced = "cancel_previous" in rows.overlaps.policies[rows.runs[run_id]["schedule_id"]]
        self._world.checker.report_all(what, promises.check_stop_cause((asked, displaced)))

    def _changes(self) -> Any:
        return self._world.checker.answers.changes
