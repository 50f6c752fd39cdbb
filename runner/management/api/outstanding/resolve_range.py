"""Turns a schedule's time range into the operation that resolves it, or into its dry-run result."""

import sqlite3
from collections.abc import Mapping, Sequence
from contextlib import suppress
from itertools import takewhile
from typing import Any

from msgspec import ValidationError, convert
from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.models.outstanding.resolutions import DONE, UNDO, OccurrencesForm, RangePreview, ResolveRangeBody
from fencepost.runner.calendar import BadExpression
from fencepost.runner.checkpoint.apply.outstanding.resolve_range import check_range
from fencepost.runner.checkpoint.apply.schedules.schedule_changes import NO_SUCH_SCHEDULE
from fencepost.runner.checkpoint.limits import MAX_WAITING
from fencepost.runner.checkpoint.ops.resolution_ops import ResolveRange, SkipCut
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states.occurrence import DELIBERATE
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.advice.outstanding.dependant_backfills import backfills_after, response_fields
from fencepost.runner.management.advice.ports import UNSENT
from fencepost.runner.management.api.dry_run import dry_run
from fencepost.runner.management.api.parameters import parse_timestamp
from fencepost.runner.management.api.replies import refusal_problem
from fencepost.runner.management.api.request_kinds import Change, DeferredChange, ParsedRequest, Read, ReadContext
from fencepost.runner.management.api.rerun.backfill import too_many_occurrences, unprocessable
from fencepost.runner.management.api.schedules import calendar_evidence
from fencepost.runner.management.api.schedules.calendar_evidence import STEP
from fencepost.runner.management.api.schedules.time_ranges import RequestedRange, ScheduleRange
from fencepost.runner.management.forms.advice import Advice
from fencepost.runner.planning.shift.moves import due_until_ms, placements, upcoming


def parse(body: ResolveRangeBody, principal: Principal) -> ParsedRequest:
    """Return the dry run or the change that a request asks for.

    Raises:
        Problem: 400 for an invalid timestamp or a reversed range.
    """
    requested = RequestedRange(body.namespace, body.name, body.first, body.last)
    requested.validate()

    def read_op(commit: Commit) -> ResolveRange:
        span = requested.times(commit.tables, commit.now_ms, today_ends_now=True)
        op = ResolveRange(UNSENT, span.namespace, span.name, body.outcome, span.first_ms, span.last_ms)
        return replace(op, unless_resolved=True) if body.unless_resolved else op

    def complete_op(commit: Commit) -> Sliced[ResolveRange]:
        return _complete_op(commit, read_op(commit), principal)

    def preview(db: sqlite3.Connection, context: ReadContext) -> Sliced[RangePreview]:
        complete = yield from complete_op(context.commit(db))
        db = yield
        report = dry_run(context.commit(db), complete, principal, check_range).report()
        return convert(report, RangePreview)

    def prepare(db: sqlite3.Connection, context: ReadContext) -> Sliced[Change]:
        complete = yield from complete_op(context.commit(db))
        db = yield
        commit = context.commit(db)
        return change_with_advice(commit, complete, dry_run(commit, complete, principal, check_range).report())

    def repeat(db: sqlite3.Connection, context: ReadContext, stored: OpResult) -> Change:
        """Return the change that gets a key's stored result, with its advice, which is not stored."""
        commit = context.commit(db)
        return change_with_advice(commit, read_op(commit), stored.detail)

    return Read(preview) if body.dry_run else DeferredChange(prepare, retry=repeat)


def change_with_advice(
    commit: Commit, op: ResolveRange, report: Mapping[str, Any], warnings: Sequence[str] = ()
) -> Change:
    """Return the change whose response has `warnings`, and the dependants' backfills for its report."""
    db = commit.tables
    schedule = queries.schedule_named(db, op.namespace, op.name)
    ends_ms = sorted({at_ms for each in _spans_done(op, report) for at_ms in (each.first_ms, each.last_ms)})
    actions = backfills_after(commit, schedule, ends_ms) if schedule is not None and ends_ms else []
    fields = response_fields(actions) | ({"warnings": list(warnings)} if warnings else {})
    return Change(lambda operation, _: replace(op, operation=operation), fields)


def _spans_done(op: ResolveRange, report: Mapping[str, Any]) -> list[ScheduleRange]:
    """Return the parts that a report resolves as done."""
    if op.outcome != DONE:
        return []
    try:
        changed = convert(report.get("changed"), list[OccurrencesForm])
    except ValidationError:  # the key has a refusal, or the result of another request
        return []
    return [
        ScheduleRange(op.namespace, op.name, parse_timestamp(each.first, "from"), parse_timestamp(each.last, "to"))
        for each in changed
    ]


def _complete_op(commit: Commit, op: ResolveRange, principal: Principal) -> Sliced[ResolveRange]:
    """Read the schedule and its records in the range, and add what only the calendar knows about them."""
    db, span = commit.tables, ScheduleRange(op.namespace, op.name, op.first_ms, op.last_ms)
    schedule = queries.schedule_named(db, span.namespace, span.name)
    if schedule is None:
        raise refusal_problem(NO_SUCH_SCHEDULE)
    op = replace(op, schedule_revision=schedule.definition_revision)
    if schedule.spec.shift and not schedule.enabled and schedule.deleted_ms is None:
        with suppress(BadExpression):  # `_calendar_times` reports it
            op = replace(op, due_until_ms=due_until_ms(schedule, commit.now_ms))
    dry_run(commit, op, principal, check_range)  # so that the calendar is not searched for a range that is refused
    if op.outcome != UNDO:
        _refuse_waiting_occurrence(schedule, span, commit.now_ms)
    within = (span.first_ms, span.last_ms, MAX_WAITING + 1)
    skips = coverage.skips_within(db, schedule.schedule_id, *within)
    # A dependant has the times of the schedule at the start of its chain, including those of that one's former triggers.
    root = coverage.root_of(db, schedule)
    run_times = {
        at_ms
        for schedule_id in {schedule.schedule_id, root.schedule_id}
        for state in RunState
        for at_ms in coverage.run_times_within(db, schedule_id, state, *within)
    }
    unplanned_after_ms = _unplanned_after_ms(schedule, span, commit.head.restored_ms)
    instants = yield from _times_outside_skips(op, span, root, skips, run_times)
    cuts = yield from locate_cuts(span, schedule, root, skips)
    return replace(op, instants=instants, cuts=cuts, unplanned_after_ms=unplanned_after_ms)


def _refuse_waiting_occurrence(schedule: Schedule, span: ScheduleRange, now_ms: int) -> None:
    """Refuse an occurrence that waits for its business day, as the state machine would, but with advice that fits."""
    if not schedule.spec.shift or schedule.deleted_ms is not None or schedule.reached_max_runs:
        return
    with suppress(BadExpression):  # `_calendar_times` reports it
        first = next(upcoming(schedule, now_ms), None)
        if first is None or first.skipped is not None or not span.first_ms <= first.at_ms <= span.last_ms:
            return
        at, due = format_timestamp(first.at_ms), format_timestamp(first.due_ms)
        advice = Advice(
            f"the occurrence of {at} is shifted to {due}, and only past occurrences can be resolved",
            "choose an earlier end; to keep it from running, use {}, and resolve it after that pause",
            f"fencepost disable {schedule.spec.qualified_name} --until {format_timestamp(first.due_ms + 1_000)}",
        )
        raise refusal_problem("not_planned", {"scheduled_for": at}, advice)


def _times_outside_skips(
    op: ResolveRange, span: ScheduleRange, root: Schedule, skips: Sequence[SkipRange], run_times: set[int]
) -> Sliced[tuple[int, ...]]:
    """Return the times of runs, and the calendar's times between the skip ranges, which may be of any size.

    Raises:
        Problem: 422 if there are too many.
    """
    found = set(run_times)
    starts_ms = (span.first_ms, *(skip.last_ms + 1 for skip in skips))
    ends_ms = (*(skip.first_ms - 1 for skip in skips), span.last_ms)
    gaps = [(first_ms, last_ms) for first_ms, last_ms in zip(starts_ms, ends_ms, strict=True) if first_ms <= last_ms]
    # Only a record can have a resolution to remove, and a deleted schedule has no calendar.
    if op.outcome != UNDO and root.deleted_ms is None:
        for first_ms, last_ms in gaps:
            found.update((yield from _calendar_times(root, first_ms, last_ms, MAX_WAITING + 1)))
            if len(found) > MAX_WAITING:
                break
    times_ms = sorted(found)
    if len(times_ms) > MAX_WAITING:
        raise too_many_occurrences(span, times_ms[MAX_WAITING], "besides skipped ones, one resolution")
    return tuple(times_ms)


def _calendar_times(schedule: Schedule, first_ms: int, last_ms: int, limit: int) -> Sliced[list[int]]:
    """Return up to `limit` of a calendar's times in an inclusive span, without the excluded ones."""
    times_ms: list[int] = []
    try:
        for n, each in enumerate(placements(schedule, first_ms - 1)):
            if each.at_ms > last_ms or len(times_ms) == limit:
                break
            if each.skipped not in DELIBERATE:
                times_ms.append(each.at_ms)
            if n % STEP == 0:
                yield
    except BadExpression as error:
        raise unprocessable(str(error)) from error
    return times_ms


def locate_cuts(
    span: ScheduleRange, schedule: Schedule, root: Schedule, skips: Sequence[SkipRange]
) -> Sliced[tuple[SkipCut, ...]]:
    """Locate the requested times in the first and last skip range. Only those can reach beyond the request."""
    cuts = []
    for skip in dict.fromkeys((*skips[:1], *skips[-1:])) if schedule.deleted_ms is None else ():
        cut = yield from calendar_evidence.locate_cut(root, skip, span.first_ms, span.last_ms)
        if cut is not None:
            cuts.append(cut)
    return tuple(cuts)


def _unplanned_after_ms(schedule: Schedule, span: ScheduleRange, restored_ms: int | None) -> int | None:
    """Return a paused schedule's watermark, unless an occurrence that is still to be planned precedes the range."""
    if schedule.enabled or schedule.deleted_ms is not None:
        return None
    if schedule.spec.max_runs is not None and (restored_ms or 0) > schedule.watermark_ms:
        return None  # planning has yet to count the runs that the restore may have lost
    earlier = takewhile(lambda each: each.at_ms < span.first_ms, placements(schedule, schedule.watermark_ms))
    return schedule.watermark_ms if all(each.skipped in DELIBERATE for each in earlier) else None
