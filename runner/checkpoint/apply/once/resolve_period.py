"""Stores and removes the resolution of a named period of `once`.

It is a holder without a run, so permits refuse the period and its skips are settled, whenever they are stored. The
period's finished runs and skip ranges get ordinary resolutions, which have the same time as that holder.
"""

from dataclasses import dataclass
from typing import Any, Final

from msgspec.structs import replace

from fencepost.models.facts import Fact
from fencepost.models.once import Once
from fencepost.models.outstanding.resolutions import DONE, UNDO
from fencepost.models.periods import period_label
from fencepost.runner.checkpoint.apply.once import holders, skips
from fencepost.runner.checkpoint.apply.once.local_days import day_of_run
from fencepost.runner.checkpoint.apply.outstanding import resolve_range
from fencepost.runner.checkpoint.apply.outstanding.resolve import (
    AUDIT_OP,
    NOT_RESOLVED,
    RESOLVED,
    after_change,
    new_resolution,
    store_resolution,
)
from fencepost.runner.checkpoint.apply.outstanding.resolve_range import RangeSelection
from fencepost.runner.checkpoint.apply.schedules.schedule_changes import NO_SUCH_SCHEDULE
from fencepost.runner.checkpoint.limits import MAX_WAITING
from fencepost.runner.checkpoint.ops.resolution_ops import ResolvePeriod
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import Run, RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states import resolution as resolutions
from fencepost.runner.checkpoint.states.occurrence import DELIBERATE, coverage_of
from fencepost.runner.checkpoint.states.once import PeriodRecord, resolution_ref
from fencepost.runner.checkpoint.states.outstanding import is_outstanding
from fencepost.runner.checkpoint.states.run import TERMINAL
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.once import period_records
from fencepost.runner.checkpoint.tables.rerun import nearby_runs
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Cause, ChangedPeriod, Commit, Handlers
from fencepost.runner.ids import format_timestamp
from fencepost.runner.local_dates import Dates, add_days, period_dates, times_in_any_zone


@dataclass(frozen=True, slots=True)
class PeriodSelection:
    """What a request changes.

    Attributes:
        holds: those of earlier resolutions of the period, under any `id`.
    """

    once: Once
    dates: Dates
    holds: list[PeriodRecord]
    runs: list[Run]
    ranges: RangeSelection

    def report(self) -> dict[str, Any]:
        """Return the fields of the reply."""
        report = self.ranges.report()
        for run in self.runs:
            if run.scheduled_for_ms is not None:
                at = format_timestamp(run.scheduled_for_ms)
                report["changed"].append(
                    {"from": at, "to": at, "count": 1, "why": run.state.value, "run_id": run.run_id}
                )
        report["manual_runs"] = [run.run_id for run in self.runs if run.scheduled_for_ms is None]
        return report | {"period": period_label(self.once.per, self.dates.first)}


def resolve_period(commit: Commit, op: ResolvePeriod) -> OpResult:
    """Store, replace or remove a period's hold, and the resolutions of its unsuccessful work."""
    selection = check_period(commit, op)
    if isinstance(selection, OpResult):
        return selection
    schedule, report = selection.ranges.schedule, selection.report()
    fact = Fact(RESOLVED, op.outcome, op.namespace, op.name, period=report["period"])
    commit.audit(Cause(op.operation.principal, AUDIT_OP, fact=fact))
    period_records.delete(commit.cache.db, selection.holds)
    # A former `id` keeps its hold too, because the period's occurrence may still be checked under it.
    for once_id in sorted({selection.once.id, *(hold.once_id for hold in selection.holds)}):
        if op.outcome != UNDO:
            period_records.put(commit.cache.db, _new_hold(commit, schedule, replace(selection.once, id=once_id), op))
        commit.changed_periods[ChangedPeriod(schedule.schedule_id, once_id, selection.dates)] = None

    resolution = new_resolution(commit, op.operation, op.outcome)
    for run in selection.runs:
        commit.audit(Cause(op.operation.principal, AUDIT_OP, fact=Fact(RESOLVED, op.outcome)), run_id=run.run_id)
        after_change(commit, commit.cache.schedule_of(run), [store_resolution(commit, run, resolution)])
    encoded = None if resolution is None else resolutions.encode(resolution)
    changed = [resolve_range.update_skip(commit, schedule, each, encoded) for each in selection.ranges.skips]
    after_change(commit, schedule, changed)
    if op.outcome == UNDO and op.passed_ms is not None:
        _record_unpaid(commit, schedule, selection.once, op, op.passed_ms)
        skips.judge_skips(commit)  # now, so that the reply has the verdict
        record = queries.run_or_skip_at(commit.tables, schedule.schedule_id, op.passed_ms)
        if record is not None and is_outstanding(record):
            report["outstanding"] = format_timestamp(op.passed_ms)
    if op.outcome != UNDO and op.coming_ms is not None:
        report["skips"] = format_timestamp(op.coming_ms)
    return OpResult("done", detail=report)


def check_period(commit: Commit, op: ResolvePeriod) -> PeriodSelection | OpResult:
    """Return what a request changes, or its refusal. Writes nothing."""
    schedule = queries.schedule_named(commit.tables, op.namespace, op.name)
    if schedule is None:
        return OpResult("refused", NO_SUCH_SCHEDULE)
    once = schedule.spec.once
    if not once or op.schedule_revision != schedule.definition_revision:
        return OpResult("refused", "stale_plan")
    if add_days(op.day, 0) != op.day:
        return OpResult("refused", "out_of_range")
    dates = period_dates(once.per, op.day)
    records = holders.holding_of(commit, op.namespace, once, op.day).records
    runs = _runs_of_period(commit, schedule, dates, [each.run_id for each in records if each.run_id is not None])
    # Its work may be running, or may be retried. Recording the period as paid by other means would hide a repeat.
    if (unfinished := next((run for run in runs if run.state not in TERMINAL), None)) is not None:
        reason = "not_ended" if unfinished.state in {RunState.PENDING, RunState.ACTIVE} else "needs_attestation"
        return OpResult("refused", reason, detail={"run_id": unfinished.run_id, "state": unfinished.state.value})
    own = period_records.resolutions_of(commit.cache.db, schedule.schedule_id)
    holds = [each for each in dict.fromkeys([*records, *own]) if each.resolves(dates)]
    if op.outcome == UNDO and not holds:
        return OpResult("refused", NOT_RESOLVED)

    earlier_ms = {hold.at_ms for hold in holds}
    # A Skipped run needs no resolution of its own, because the hold settles it.
    ended = (run for run in runs if run.state not in {RunState.SUCCEEDED, RunState.SKIPPED})
    ranges = RangeSelection(schedule)
    for skip in coverage.skips_within(commit.tables, schedule.schedule_id, op.first_ms, op.last_ms, MAX_WAITING):
        if skip.reason not in DELIBERATE and _is_changed(skip, op, earlier_ms):
            resolve_range.select_part(ranges, op, skip)
    return PeriodSelection(once, dates, holds, [run for run in ended if _is_changed(run, op, earlier_ms)], ranges)


def _runs_of_period(commit: Commit, schedule: Schedule, dates: Dates, recorded_ids: list[str]) -> list[Run]:
    """Return a period's runs. One that has had no permit may have no period record, so it is found by time or state."""
    db, schedule_id = commit.tables, schedule.schedule_id
    nearby = nearby_runs.scheduled_from(db, schedule_id, *times_in_any_zone(dates)) + nearby_runs.manual(
        db, schedule_id, 0
    )
    run_ids = {*recorded_ids, *(each.run_id for each in nearby)}
    runs = filter(None, map(commit.cache.run, sorted(run_ids)))
    return [run for run in runs if dates.includes(day_of_run(commit, run).day)]


def _is_changed(record: Run | SkipRange, op: ResolvePeriod, earlier_ms: set[int]) -> bool:
    """Return whether a request stores or removes a record's resolution. One that was made separately stays."""
    earlier = resolutions.resolution_of(record)
    if earlier is None:
        return op.outcome != UNDO
    # Only `done` keeps a rerun of the holder from paying again.
    return earlier.at_ms in earlier_ms or op.outcome == DONE != earlier.outcome


def _new_hold(commit: Commit, schedule: Schedule, once: Once, op: ResolvePeriod) -> PeriodRecord:
    return PeriodRecord(
        namespace=op.namespace,
        once_id=once.id,
        last_day=op.day.isoformat(),
        ref=resolution_ref(once.per),
        first_day=op.day.isoformat(),
        role="decided",
        result="resolved_done" if op.outcome == DONE else "closed",
        schedule_id=schedule.schedule_id,
        at_ms=commit.now_ms,
        until_ms=commit.now_ms,
        is_scheduled=False,
        work=holders.work_of_occurrence(schedule.spec, op.day),
        replaces_ms=op.replaces_ms,
        check_ms=op.replaces_ms,
    )


def _record_unpaid(commit: Commit, schedule: Schedule, once: Once, op: ResolvePeriod, at_ms: int) -> None:
    """Store an outstanding skip for a freed period whose occurrence has no record, as after retention or in a pause."""
    db, root = commit.tables, coverage.root_of(commit.tables, schedule)
    is_planned_later = root.enabled and at_ms > root.watermark_ms
    if is_planned_later or at_ms <= coverage_of(schedule).created_ms or schedule.deleted_ms is not None:
        return
    if queries.run_or_skip_at(db, schedule.schedule_id, at_ms) or coverage.awaited_run(db, schedule, at_ms):
        return
    if not holders.holding_of(commit, op.namespace, once, op.day).holders:
        skips.skip_held_occurrence(commit, schedule, at_ms, "materialise", None)


CHANGES: Final[Handlers] = {ResolvePeriod: resolve_period}
