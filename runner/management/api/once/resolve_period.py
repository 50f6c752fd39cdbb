"""Turns a named period into the operation that resolves it."""

import sqlite3
from collections.abc import Iterator, Mapping
from datetime import date
from functools import partial
from typing import Any

from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.models.once import PERIOD_HELD
from fencepost.models.outstanding.resolutions import DONE, UNDO, ResolvePeriodBody
from fencepost.models.periods import parse_period
from fencepost.runner.checkpoint.apply.once.holders import holding_of, work_of_occurrence
from fencepost.runner.checkpoint.apply.once.resolve_period import PeriodSelection, check_period
from fencepost.runner.checkpoint.apply.schedules.schedule_changes import NO_SUCH_SCHEDULE
from fencepost.runner.checkpoint.limits import MAX_WAITING
from fencepost.runner.checkpoint.ops.resolution_ops import ResolvePeriod
from fencepost.runner.checkpoint.states.occurrence import coverage_of, is_pruned
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.local_dates import local_date
from fencepost.runner.management.advice.once.period_holders import describe_holder
from fencepost.runner.management.advice.once.trigger_period import TriggerPeriod
from fencepost.runner.management.advice.ports import UNSENT
from fencepost.runner.management.api.dry_run import dry_run
from fencepost.runner.management.api.once.named_period import check_not_too_early, check_not_too_far, read_period
from fencepost.runner.management.api.outstanding.resolve_range import change_with_advice, locate_cuts
from fencepost.runner.management.api.replies import refusal_problem
from fencepost.runner.management.api.request_kinds import Change, DeferredChange, ReadContext
from fencepost.runner.management.api.schedules.time_ranges import ScheduleRange
from fencepost.runner.management.forms.advice import Advice


def parse(body: ResolvePeriodBody, principal: Principal) -> DeferredChange:
    # No definition has revision 0, so the state machine refuses this unless its key has a stored result.
    op = ResolvePeriod(UNSENT, body.namespace, body.name, body.outcome, 0, 0, day=date.min)
    return DeferredChange(
        partial(_prepare, op=op, text=body.period, principal=principal),
        retry=lambda db, context, stored: _change(context.commit(db), op, stored.detail),
    )


def _change(commit: Commit, op: ResolvePeriod, report: Mapping[str, Any]) -> Change:
    """A period has one run of each dependant, so only its first occurrence gets their backfills."""
    warnings = list(_paid_period_warnings(commit, op, report.get("period", "")))
    return change_with_advice(commit, op, {"changed": report.get("changed", [])[:1]}, warnings)


def _paid_period_warnings(commit: Commit, op: ResolvePeriod, label: str) -> Iterator[str]:
    """Warn if a run has already succeeded in the period. The person may mean another one, or may have paid it twice."""
    schedule = queries.schedule_named(commit.tables, op.namespace, op.name)
    if op.outcome == UNDO or schedule is None or not (once := schedule.spec.once):
        return
    if (day := parse_period(once.per, label)) is None:  # the key has a refusal, or `per` has changed since
        return
    holders = holding_of(commit, op.namespace, once, day).holders
    if success := next((each for each in holders if each.result == "succeeded"), None):
        risk = "check that the work was not done twice" if op.outcome == DONE else "this does not undo that work"
        yield (
            f"{label} is already held by {describe_holder(success)}; {risk}. If you meant another period, undo this"
            " resolution, and resolve that one"
        )


def _prepare(
    db: sqlite3.Connection, context: ReadContext, *, op: ResolvePeriod, text: str, principal: Principal
) -> Sliced[Change]:
    """Read the period, and complete the operation."""
    commit = context.commit(db)
    schedule = queries.schedule_named(db, op.namespace, op.name)
    if schedule is None:
        raise refusal_problem(NO_SUCH_SCHEDULE)
    dry_run(commit, op, principal, lambda *_: None)  # the caller's scope and the cluster version come first
    period = read_period(commit, schedule, text)
    if op.outcome != UNDO:  # an edit of the calendar must not keep a resolution from being removed
        check_not_too_far(period)
    elif not any(each.resolves(period.dates) for each in period.holding().records):
        fix = "to remove the resolution of a run or of a skipped occurrence, name it instead; see {}"
        advice = Advice(
            f"{period.name} is not resolved", fix, f"fencepost runs --schedule {schedule.spec.qualified_name}"
        )
        raise refusal_problem("not_resolved", advice=advice)
    op = _with_times(op, period)
    skips = coverage.skips_within(db, schedule.schedule_id, op.first_ms, op.last_ms, MAX_WAITING)
    span = ScheduleRange(op.namespace, op.name, op.first_ms, op.last_ms)
    op = replace(op, cuts=(yield from locate_cuts(span, schedule, period.root, skips)))
    db = yield
    commit = context.commit(db)
    selection = dry_run(commit, op, principal, check_period)
    if op.outcome != UNDO:
        _check_meant(read_period(commit, schedule, text), op, selection)
    return _change(commit, op, selection.report())


def _check_meant(period: TriggerPeriod, op: ResolvePeriod, selection: PeriodSelection) -> None:
    """Refuse a resolution that can only be meant for another period, which would stay unresolved and be paid."""
    commit, schedule, holding = period.commit, period.schedule, period.holding()
    work = work_of_occurrence(schedule.spec, period.day)
    paid = (
        each for each in holding.holders if each.result == "succeeded" and (each.is_scheduled or each.matches(work))
    )
    if op.outcome != DONE and (success := next(paid, None)) is not None:
        problem = f"{period.name} is held by {describe_holder(success)}, so its work is already done"
        raise refusal_problem(PERIOD_HELD, advice=Advice(f"{problem}; the current period is {period.current.argument}"))
    is_waiting = op.passed_ms is not None and coverage.awaited_run(commit.tables, schedule, op.passed_ms) is not None
    if not (selection.runs or selection.ranges.skips or op.coming_ms or is_waiting):
        check_not_too_early(period)


def _with_times(op: ResolvePeriod, period: TriggerPeriod) -> ResolvePeriod:
    """Add what only the calendar knows about a period."""
    op = replace(op, schedule_revision=period.schedule.definition_revision, day=period.dates.first)
    at_ms = period.occurrence_ms()
    if at_ms is None:
        return op
    times_ms = [*period.recorded_times_ms(), period.calendar_time_ms() or at_ms]
    op = replace(op, day=local_date(at_ms, period.offset_at_s(at_ms)), first_ms=min(times_ms), last_ms=max(times_ms))
    is_to_come = period.is_still_to_come()
    op = replace(
        op, coming_ms=period.calendar_time_ms() if is_to_come else None, passed_ms=None if is_to_come else at_ms
    )
    # The dependants of a period that is over are offered only if its history shows that they have not run.
    has_history = at_ms > coverage_of(period.schedule).created_ms and not is_pruned(period.schedule, at_ms)
    if has_history or period.dates.first >= period.current.dates.first:
        op = replace(op, replaces_ms=period.unrecorded_time_ms())
    return op
