"""Describes each unhealthy schedule from its runs: what went wrong, and whether its next occurrence may heal it."""

# ruff: noqa: S608 -- every statement is put together from constants; values are always bound

import sqlite3
import sys
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from typing import Final

from msgspec.structs import asdict, replace

from fencepost.conditions.failing import MAX_FAILURES
from fencepost.models.status.cluster import TroubledForm
from fencepost.models.status.conditions import PausedForm
from fencepost.runner.calendar import BadExpression
from fencepost.runner.calendar.timing import next_run
from fencepost.runner.checkpoint.records import AttemptState, Run, RunState, Schedule
from fencepost.runner.checkpoint.states.run import MISSED_WINDOW
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.dependants import required_chains
from fencepost.runner.checkpoint.tables.recovery.time_jumps import BEFORE_NOW
from fencepost.runner.checkpoint.tables.schedules import coverage, schedule_lists, stalls
from fencepost.runner.checkpoint.tables.schedules.stalls import SLOWER, SOON_MS, Stall
from fencepost.runner.checkpoint.tables.schema import FACT_NAME, IS_REQUIRED, IS_REQUIRED_OR_DEFAULT
from fencepost.runner.checkpoint.tables.slices import NameScan, Sliced
from fencepost.runner.checkpoint.tables.status import open_failures
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.api.dependants.dependency_chains import DependencyChains
from fencepost.runner.management.forms.interruptions import latest_run_form
from fencepost.runner.planning.calendars import whole_timing
from fencepost.runner.schedule_spec import After, Manual, OnEvents
from fencepost.worker.protocol import TaskTarget
from fencepost.worker.protocol.kinds import kind_of, user_of

_PROBLEMS: Final = {
    RunState.FAILED: "failed",
    RunState.QUIESCED: "interrupted",
    RunState.UNKNOWN: "unknown",
    RunState.CANCELLING: "unknown",
    RunState.SKIPPED: "missed",
}
SECOND_CHANCE_MS: Final = 3_600_000
"""A schedule that runs again within this time pages only if that run does not succeed either."""
LONG_PAUSE_MS: Final = 86_400_000
_LAST_UNDATED_PAUSE: Final = (
    f"SELECT at_ms FROM events INDEXED BY events_of_pauses WHERE op = 'disable' AND {FACT_NAME} IS NULL"
    " ORDER BY revision DESC LIMIT 1"
)
"""Cluster version 1 stored no `paused_ms`, but no such pause is later than the last one that it audited."""
_PAUSE_COLUMNS: Final = "namespace, name, schedule_id, paused_ms, open_pause_ms, well_ms IS NOT NULL"
_PAUSED_BY: Final = f"resume_ms IS NULL AND COALESCE(paused_ms, ({_LAST_UNDATED_PAUSE}), 0) <= :at"
_RUNS: Final = f"FROM runs WHERE schedule_id = :id AND run_id < {BEFORE_NOW} AND state ="
_LAST_SUCCESS: Final = (
    f"SELECT run_id, ended_ms, IFNULL(scheduled_for_ms, triggered_ms) {_RUNS} 'Succeeded' ORDER BY run_id DESC LIMIT 1"
)
_FIRST_AND_LAST: Final = "SELECT " + ", ".join(
    f"(SELECT run_id {_RUNS} '{state.value}' AND run_id > :after AND resolution IS NULL ORDER BY run_id {order} LIMIT 1)"
    for state in _PROBLEMS
    for order in ("ASC", "DESC")
)
_FAILURES: Final = (
    f"SELECT COUNT(*) FROM (SELECT 1 FROM runs WHERE schedule_id = :id AND run_id > :after AND run_id < {BEFORE_NOW}"
    f" AND state IN ('Failed', 'Quiesced') AND resolution IS NULL LIMIT {MAX_FAILURES})"
)
_NEXT_RECORDED: Final = (
    "SELECT MIN(at_ms) FROM (SELECT MIN(scheduled_for_ms) AS at_ms FROM runs WHERE schedule_id = :id AND"
    " scheduled_for_ms > :after UNION ALL SELECT MIN(first_ms) FROM skips WHERE schedule_id = :id AND first_ms > :after)"
)
_FIRST_MISS: Final = (
    "SELECT IFNULL((SELECT at_ms FROM events WHERE revision = line_revision AND ordinal = line_ordinal), first_ms)"
    f" FROM skips WHERE schedule_id = ? AND first_ms > ? AND reason = '{MISSED_WINDOW}' ORDER BY first_ms LIMIT 1"
)


def troubled_forms(db: sqlite3.Connection, schedule_ids: Iterable[str], now_ms: int) -> Iterator[TroubledForm]:
    """Describe those of these schedules that are enabled and unhealthy, lazily and with a few seeks each."""
    chains = DependencyChains(db, lambda *_, **__: None)
    for schedule_id in schedule_ids:
        row, stall = queries.schedule(db, schedule_id), stalls.find_stall(db, schedule_id, now_ms)
        if row is not None and row.enabled and (stall or row.problem):
            yield _Review(db, row, chains.chain_of(row)[-1], now_ms).form(stall)


def recovering_among(db: sqlite3.Connection, rows: Iterable[Schedule], now_ms: int) -> set[str | None]:
    """Return the IDs of the schedules whose Unknown runs are all under way again, and have not stalled since."""
    forms = troubled_forms(db, (row.schedule_id for row in rows if row.problem == "unknown"), now_ms)
    return {each.schedule_id for each in forms if each.problem in {"recovering", "overdue"}}


def _has_outstanding_skips(row: Schedule, problem: str, run: Run | None) -> bool:
    """Return whether the occurrences that a schedule missed, or that were blocked, are outstanding."""
    return row.spec.is_required and (problem == "blocked" or (problem == "missed" and run is None))


def scan_paused(namespaces: Collection[str] | None, now_ms: int, limit: int = sys.maxsize) -> Sliced[list[PausedForm]]:
    """Describe the first schedules whose pause has no end and has lasted `LONG_PAUSE_MS`.

    Those that have `expect` or stop required work go first. Both kinds are ordered by name.
    """
    overdue, others = list[PausedForm](), list[PausedForm]()
    scan = NameScan(schedule_lists.DISABLED_BY_NAME, namespaces)
    while not scan.is_done and len(overdue) < limit:
        db = yield
        rows = scan.select(db, _PAUSE_COLUMNS, _PAUSED_BY, {"at": now_ms - LONG_PAUSE_MS})
        ids = [schedule_id for _, _, schedule_id, *_ in rows]
        stopped = required_chains.stopped_by(db, ids, required=IS_REQUIRED) if ids else {}
        for namespace, name, schedule_id, paused_ms, open_ms, has_expect in rows:
            since = None if paused_ms is None else format_timestamp(paused_ms // 1000 * 1000)
            form = PausedForm(f"{namespace}/{name}", schedule_id, since, bool(has_expect), stopped.get(schedule_id, []))
            if not (form.has_expect or form.stops) and open_ms is not None and open_ms <= now_ms - LONG_PAUSE_MS:
                db = yield  # for each, because this searches a calendar
                if stops := _stopped_by_default(db, schedule_id, open_ms, now_ms):
                    form = replace(form, stops=stops, is_required_by_default=True)
            (overdue if form.has_expect or form.stops else others).append(form)
    return (overdue + others)[:limit]


def _stopped_by_default(db: sqlite3.Connection, schedule_id: str, since_ms: int, now_ms: int) -> list[str]:
    """Return the work that is required by default and that a pause stops, if it has passed over an occurrence."""
    stops = required_chains.stopped_by(db, [schedule_id], required=IS_REQUIRED_OR_DEFAULT).get(schedule_id)
    row = queries.schedule(db, schedule_id) if stops else None
    if not stops or row is None or row.reached_max_runs:
        return []
    root = coverage.root_of(db, row)
    try:
        first = next_run(whole_timing(root), since_ms)
    except BadExpression:  # its time zone is not installed any more, so no occurrence can be ruled out
        return stops
    return stops if first is not None and first.at_ms <= now_ms else []


@dataclass(frozen=True, slots=True)
class _Review:
    """Reads one unhealthy schedule. `root` has its calendar: itself, or the first schedule that it runs after."""

    db: sqlite3.Connection
    row: Schedule
    root: Schedule
    now_ms: int

    def form(self, stall: Stall | None) -> TroubledForm:
        db, row, spec = self.db, self.row, self.row.spec
        success_id, success_ms, due_ms = db.execute(_LAST_SUCCESS, {"id": row.schedule_id}).fetchone() or ("", None, 0)
        by = "failed" if row.problem == "untold" else row.problem
        runs = self._unsuccessful_runs(success_id) if by else []
        is_overdue = spec.expect_s is not None and row.overdue_ms is None and not spec.shadow
        may_heal = not is_overdue and (by is None or self._awaits_next_occurrence(runs, due_ms))
        # A failure goes first, because nothing that holds up later runs explains it.
        failed = [each for each in runs if each.state in {RunState.FAILED, RunState.QUIESCED}]
        run = next(reversed(failed or runs), None)
        problem = (by or "") if run is None else _PROBLEMS[run.state]
        if run is None and by == "unknown" and (run := self._recovering_run()) is not None:
            problem = "overdue" if is_overdue else "recovering"
            may_heal = not is_overdue
            if self._is_recent_retry(run):
                stall = None  # it would count the time for which the run was Unknown, which had its own page
        if run is None and by in {"failed", "unknown"}:
            run = self._cancelled_run()
        if stall is not None:
            if problem != "unknown" and (may_heal or not failed):
                problem, run = stall.kind, queries.run(db, stall.run_id)
            may_heal &= stall.may_heal or self._is_left_to_expect(self.now_ms)
        elif run is None and row.slot_run_id is not None:
            run = queries.run(db, row.slot_run_id)
        latest = latest_run_form(db, run, self.now_ms)
        first_ms = min((each.ended_ms for each in runs if each.ended_ms is not None), default=None)
        return TroubledForm(
            **asdict(
                replace(latest, is_outstanding=latest.is_outstanding or _has_outstanding_skips(row, problem, run))
            ),
            name="/".join(spec.full_name),
            by=by or "missed",
            task=spec.target.task if isinstance(spec.target, TaskTarget) else None,
            problem=problem,
            may_heal=may_heal or (not is_overdue and latest.is_under_review),
            schedule_id=row.schedule_id,
            last_success=None if success_ms is None else format_timestamp(success_ms // 1000 * 1000),
            pool=run.pool if run else spec.pool,
            kind=kind_of(spec.target),
            user=user_of(spec.target),
            endpoint=spec.delivery_endpoint,
            failures=db.execute(_FAILURES, {"id": row.schedule_id, "after": success_id}).fetchone()[0],
            since=None if first_ms is None else format_timestamp(first_ms),
        )

    def _unsuccessful_runs(self, after_id: str) -> list[Run]:
        """Return the first and the last run of each unsuccessful state after a run, and of the open failures; oldest first."""
        ids = self.db.execute(_FIRST_AND_LAST, {"id": self.row.schedule_id, "after": after_id}).fetchone()
        listed = open_failures.first_and_last(self.db, self.row.schedule_id)
        runs = (queries.run(self.db, each) for each in sorted({*ids, *listed} - {None}))
        unsuccessful = (run for run in runs if run and run.state in _PROBLEMS)  # a listed run may await its rerun
        return [run for run in unsuccessful if run.state is not RunState.SKIPPED or run.reason == MISSED_WINDOW]

    def _recovering_run(self) -> Run | None:
        """Return a run that was Unknown, if all such runs are under way again, as a retry or on a worker that is back."""
        listed = sorted(open_failures.first_and_last(self.db, self.row.schedule_id))
        runs = [queries.run(self.db, each) for each in listed]
        are_under_way = all(run is not None and run.state in {RunState.PENDING, RunState.ACTIVE} for run in runs)
        return runs[-1] if runs and are_under_way else None

    def _cancelled_run(self) -> Run | None:
        """Return a cancelled run that is still listed: the rerun of a failure, or one from before cluster version 10."""
        listed = sorted(open_failures.first_and_last(self.db, self.row.schedule_id))
        runs = (queries.run(self.db, each) for each in listed)
        return next((run for run in runs if run is not None and run.state is RunState.CANCELLED), None)

    def _is_recent_retry(self, run: Run) -> bool:
        """Return whether a run has not yet had the time to succeed since its first lost attempt was confirmed stopped."""
        attempts = (each for each in queries.attempts(self.db, run.run_id) if each.n > run.reopened_after)
        stopped_ms = next((each.ended_ms for each in attempts if each.state is AttemptState.QUIESCED), None)
        usual_ms = stalls.usual_duration_ms(self.db, self.row.schedule_id) or 0
        return stopped_ms is not None and self.now_ms < stopped_ms + max(stalls.FIRST_RUN_MS, SLOWER * usual_ms)

    def _awaits_next_occurrence(self, runs: list[Run], success_due_ms: int) -> bool:
        """Return whether the occurrence after the first problem or a pause was due soon, and may still succeed."""
        ends_ms = [each.ended_ms for each in runs if each.ended_ms is not None]
        if len(ends_ms) < len(runs):
            return False  # an Unknown run does not go away
        if self.row.problem == "missed":
            ends_ms += self.db.execute(_FIRST_MISS, (self.row.schedule_id, success_due_ms)).fetchone() or ()
        if self._is_left_to_expect(max(ends_ms, default=self.now_ms)):
            return True
        next_ms = self._first_after_pause(runs[-1]) if runs else None
        has_every_failure = (self.row.pruned_before_ms or 0) <= success_due_ms
        if next_ms is None and ends_ms and has_every_failure and not self._failed_again(runs, min(ends_ms)):
            next_ms = self._soon_after(min(ends_ms))
        if next_ms is None:
            return False
        usual_ms = stalls.usual_duration_ms(self.db, self.row.schedule_id) or 0
        return self.now_ms < next_ms + max(SOON_MS, SLOWER * usual_ms)

    def _first_after_pause(self, run: Run) -> int | None:
        """Return the occurrence with which a frequent schedule resumes, if a pause dropped the one after this run."""
        row, due_ms = self.row, run.scheduled_for_ms
        if due_ms is None or self.root is not row or (following_ms := self._soon_after(due_ms)) is None:
            return None
        recorded_ms = self.db.execute(_NEXT_RECORDED, {"id": row.schedule_id, "after": due_ms}).fetchone()[0]
        resumed_ms: int | None = recorded_ms or self._soon_after(row.watermark_ms)
        return resumed_ms if resumed_ms is not None and resumed_ms > following_ms else None

    def _failed_again(self, runs: list[Run], first_end_ms: int) -> bool:
        """Return whether a further run began after the first had finished. Runs that failed together count once."""
        if len(runs) <= 1:
            return False
        attempts = queries.attempts(self.db, runs[-1].run_id)
        return (attempts[-1].claimed_ms if attempts else runs[-1].start_deadline_ms) >= first_end_ms

    def _is_left_to_expect(self, at_ms: int) -> bool:
        """Return whether a schedule runs so often that it pages only once its `expect` has passed."""
        return self.row.spec.expect_s is not None and self._soon_after(at_ms, SOON_MS) is not None

    def _soon_after(self, at_ms: int, within_ms: int = SECOND_CHANCE_MS) -> int | None:
        """Return the first occurrence after a time, if it is that soon."""
        root = self.root
        if not root.enabled or root.reached_max_runs or isinstance(root.spec.trigger, After | Manual | OnEvents):
            return None
        try:
            found = next_run(whole_timing(root), at_ms)
        except BadExpression:
            return None
        return found.at_ms if found is not None and found.at_ms - at_ms <= within_ms else None
