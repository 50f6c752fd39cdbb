"""Checks overlap policies (invariant 7) against the definition in force when each run was created."""

from collections import Counter, defaultdict
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from tests.explore.simulate.rows import Rows

Row = dict[str, Any]
ENDED = frozenset({"Succeeded", "Failed", "Cancelled", "Quiesced", "Skipped"})
DEFAULT_MAX_CONCURRENT = 10  # independent of the product's constant


class OverlapChecker:
    """Checks the runs that each command creates and launches.

    Attributes:
        apart: idempotency keys of triggers that bypass the overlap policy.
        highest_limit: by schedule, the highest concurrency limit that it ever had.
        policies: by schedule, the policies that it ever had.
    """

    def __init__(self, rows: Rows) -> None:
        self._rows = rows
        self.apart: set[str] = set()
        self.highest_limit: dict[str, int] = {}
        self.policies: dict[str, set[str]] = defaultdict(set)
        self._defined: dict[tuple[str, int], Row] = {}
        self._before: dict[str, Row] = {}
        self._limits: dict[str, int] = {}

    def defined(self, schedule: Row) -> None:
        """Record a schedule's definition, policy and concurrency limit."""
        schedule_id = schedule["schedule_id"]
        self._defined[schedule_id, schedule["definition_revision"]] = schedule["spec"]
        self.policies[schedule_id].add(schedule["spec"].get("overlap", "skip"))
        self.highest_limit[schedule_id] = max(self.highest_limit.get(schedule_id, 1), limit_of(schedule["spec"]))

    def before_command(self) -> None:
        """Snapshot the unfinished runs and the concurrency limits."""
        self._before = {run_id: row for run_id, row in self._rows.runs.items() if not self._rows.is_over(row)}
        self._limits = {each: limit_of(row["spec"]) for each, row in self._rows.schedules.items()}

    def after_command(self, created: list[str], launched: list[str]) -> None:
        """Check the runs that a command created and launched, and the holder of each schedule's slot."""
        runs = self._rows.runs
        for run_id in created:
            asked = runs[run_id]["trigger_id"] in self.apart or runs[run_id].get("endpoint") is not None
            self._expect(asked == bool(runs[run_id]["apart"]), f"{run_id} is born apart or not: {asked} was asked")
            if runs[run_id]["state"] in ENDED or asked:
                continue
            if runs[run_id]["beside"]:
                self._check_new_concurrent(runs[run_id])
            else:
                self._check_new_queued(runs[run_id])
        for run_id in launched:
            self._check_launch(runs[run_id])
        for schedule in self._rows.schedules.values():
            slot = schedule["slot_run_id"]
            condition = slot is None or (not self._rows.is_over(runs[slot]) and not runs[slot]["beside"])
            self._expect(
                condition, f"the slot of {schedule['name']} is held by a run that is over, or beside it: {slot}"
            )

    def concurrent_runs(self, schedule_id: str) -> list[Row]:
        """Return the unfinished runs that count towards a schedule's limit without using its slot."""
        return [row for row in self._open(schedule_id) if row["beside"]]

    def _open(self, schedule_id: str) -> list[Row]:
        """Return a schedule's unfinished runs, except triggers that bypass the overlap policy."""
        runs = self._rows.runs.values()
        mine = [row for row in runs if row["schedule_id"] == schedule_id and not self._rows.is_over(row)]
        return [row for row in mine if row["trigger_id"] not in self.apart]

    def _earlier(self, schedule_id: str) -> list[Row]:
        """Return those of `_open` that were already unfinished before the command."""
        return [row for row in self._open(schedule_id) if row["run_id"] in self._before]

    def _check_new_concurrent(self, row: Row) -> None:
        """Check that the policy is `allow` and that a new concurrent run is within its limit."""
        schedule_id, spec = row["schedule_id"], self._spec(row)
        self._expect(spec["overlap"] == "allow", f"{row['run_id']} is born beside others under {spec['overlap']}")
        count = len(self.concurrent_runs(schedule_id)) + any(not each["beside"] for each in self._earlier(schedule_id))
        self._expect(count <= limit_of(spec), f"{count} runs of {row['schedule']} go on, {limit_of(spec)} may")

    def _check_new_queued(self, row: Row) -> None:
        """Check that the policy's queue has capacity for a new run."""
        schedule_id, spec = row["schedule_id"], self._spec(row)
        queue_limit = {"skip": 0, "queue_one": 1, "queue_all": spec.get("queue_limit", 0)}.get(spec["overlap"])
        if queue_limit is None or not self._earlier(schedule_id):
            return
        if row.get("backlog") == "delayed":
            self._check_holder_is_certain(row)
        if row.get("backlog") is not None:
            self._check_waits_for_rerun(row)
            return
        self._expect(queue_limit, f"{row['run_id']} is born Pending beside {self._earlier(schedule_id)[0]['run_id']}")
        waiting = [each for each in self._open(schedule_id) if _waits_under_policy(each)]
        before = [each for each in self._before.values() if each["schedule_id"] == schedule_id]
        were = sum(map(_waits_under_policy, before))
        fits = len(waiting) <= max(queue_limit + 1, were)
        self._expect(fits, f"{len(waiting)} runs of {row['schedule']} wait in line, {queue_limit} may")

    def _check_waits_for_rerun(self, row: Row) -> None:
        """Check that only a rerun, here or upstream, or an upstream catch-up lets a run queue regardless of the policy."""
        if self._follows_catch_up(row):
            return
        runs = (*self._before.values(), *self._rows.runs.values())
        causes = [each for each in runs if each.get("backlog") and each["run_id"] != row["run_id"]]
        has_cause = any(
            each["schedule_id"] == row["schedule_id"] or each["scheduled_for_ms"] == row["scheduled_for_ms"]
            for each in causes
        )
        self._expect(has_cause, f"{row['run_id']} is queued regardless of the policy, but follows no rerun")

    def _check_holder_is_certain(self, row: Row) -> None:
        """Check that no run escapes the policy while an Unknown or Cancelling run has the slot."""
        holder = self._rows.schedules[row["schedule_id"]]["slot_run_id"]
        # A command may change the holder before or after it creates the run.
        states = {each[holder]["state"] for each in (self._before, self._rows.runs) if holder in each}
        is_uncertain = holder in self._before and states <= {"Unknown", "Cancelling"}
        self._expect(not is_uncertain, f"{row['run_id']} is queued behind the uncertain run {holder}")

    def _follows_catch_up(self, row: Row) -> bool:
        """Return whether the upstream run of a dependant's run was planned late, or in one command with another."""
        trigger, runs = self._spec(row)["trigger"], self._rows.runs.values()
        if trigger["type"] != "after":
            return False
        name = (row["namespace"], trigger["schedule"])
        planned = [each for each in runs if (each["namespace"], each["schedule"]) == name and each["scheduled_for_ms"]]
        batches = Counter(each.get("created_revision") for each in planned)
        return any(
            each["caught_up"] or (each.get("created_revision") and batches[each["created_revision"]] > 1)
            for each in planned
            if each["scheduled_for_ms"] == row["scheduled_for_ms"]
        )

    def _check_launch(self, row: Row) -> None:
        """Check that concurrent runs leave capacity for a run that launches in the schedule's slot."""
        if row["beside"]:
            return
        schedule_id = row["schedule_id"]
        limit = max(self._limits.get(schedule_id, 1), limit_of(self._rows.schedules[schedule_id]["spec"]))
        count = len(self.concurrent_runs(schedule_id))
        self._expect(count < limit, f"{row['run_id']} is launched beside {count} others, {limit} may go on in all")

    def _spec(self, row: Row) -> Row:
        """Return the definition under which a run was created."""
        return self._defined[row["schedule_id"], row["schedule_revision"]]

    def _expect(self, condition: object, message: str) -> None:
        self._rows._expect(condition, message)


def _waits_under_policy(row: Row) -> bool:
    """Return whether a run counts toward the policy's queue limit, which backfills and reruns do not."""
    return row["state"] == "Pending" and not row["beside"] and row.get("backlog") not in {"backfill", "forced"}


def limit_of(spec: Row) -> int:
    """Return a definition's maximum number of concurrent runs."""
    return (spec.get("max_concurrent") or DEFAULT_MAX_CONCURRENT) if spec.get("overlap") == "allow" else 1
