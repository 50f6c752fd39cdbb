"""Turns a time range into a backfill operation or its dry-run result."""

import sqlite3
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from operator import itemgetter
from typing import Any, Final, NamedTuple

from msgspec import UNSET, convert
from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.problem import Problem
from fencepost.models.common import ActionForm
from fencepost.models.rerun.marks import Mark
from fencepost.models.schedules import MAX_RUNS, BackfillBody, BackfillForm
from fencepost.runner.calendar import BadExpression, Occurrence
from fencepost.runner.checkpoint.apply.rerun.backfill import (
    DELETED,
    Selection,
    backfill_unsupported_reason,
    backfillable_until_ms,
    check_backfill,
    occurrence_run_id,
)
from fencepost.runner.checkpoint.apply.rerun.marks import mark_of_span
from fencepost.runner.checkpoint.apply.schedules.schedule_changes import NO_SUCH_SCHEDULE
from fencepost.runner.checkpoint.limits import MAX_WAITING
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Backfill, SkipSlice, Unplanned
from fencepost.runner.checkpoint.records import Head, Run, RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states.occurrence import EARLIER_DEFINITION, RESTORED
from fencepost.runner.checkpoint.states.outstanding import is_outstanding
from fencepost.runner.checkpoint.states.resolution import is_done
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.outstanding import resolved
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.advice.offers import requested_mark
from fencepost.runner.management.advice.once.once_evidence import once_decides
from fencepost.runner.management.advice.outstanding.restored_work import retry_after_s
from fencepost.runner.management.advice.ports import UNSENT
from fencepost.runner.management.advice.rerun.known_repeats import Repeat, find_repeats_of_occurrences
from fencepost.runner.management.advice.rerun.moved_work import find_repeats_of_moved_work
from fencepost.runner.management.advice.rerun.repeat_evidence import assess_occurrences, examine_occurrences
from fencepost.runner.management.api.dependants import held_back
from fencepost.runner.management.api.dry_run import dry_run
from fencepost.runner.management.api.parameters import parse_timestamp
from fencepost.runner.management.api.replies import refusal_problem
from fencepost.runner.management.api.request_kinds import Change, DeferredChange, ParsedRequest, Read, ReadContext
from fencepost.runner.management.api.schedules import calendar_evidence
from fencepost.runner.management.api.schedules.calendar_evidence import STEP
from fencepost.runner.management.api.schedules.time_ranges import RequestedRange, ScheduleRange
from fencepost.runner.management.api.stored_refusals import RangeInFuture
from fencepost.runner.management.api.stored_results import scope_refusal
from fencepost.runner.planning.calendars import stored_timing
from fencepost.runner.planning.shift import moves
from fencepost.runner.workers.fleet import Fleet

_MAY_REPORT_SUCCESS: Final = (RunState.SUCCEEDED, RunState.QUIESCED, RunState.CANCELLED)


@dataclass(frozen=True, slots=True)
class Occurrences:
    """The runnable and the excluded occurrences of a range, oldest first."""

    instants: tuple[int, ...]
    unplanned: tuple[Unplanned, ...]


class _Selected(NamedTuple):
    """A backfill's operation. It fits the commit, which is valid until the caller yields.

    Attributes:
        repeats: by time, the occurrences that were taken out of the operation because it would repeat their work.
    """

    commit: Commit
    schedule: Schedule
    op: Backfill
    repeats: Mapping[int, Repeat]


def parse(body: BackfillBody, principal: Principal) -> ParsedRequest:
    """Return the dry run or the change that a backfill request asks for.

    Raises:
        Problem: 400 for an invalid timestamp or a reversed range.
    """
    body = replace(body, force=body.force or body.succeeded)
    _requested_range(body).validate()
    if body.dry_run:
        return Read(partial(_rehearse, body=body, principal=principal))
    return DeferredChange(
        partial(_prepare, body=body, principal=principal), retry=partial(_prepare_retry, body, principal)
    )


def _requested_range(body: BackfillBody) -> RequestedRange:
    return RequestedRange(body.namespace, body.name, body.first, body.last)


def _read_span(db: sqlite3.Connection, context: ReadContext, body: BackfillBody) -> ScheduleRange:
    return _requested_range(body).times(db, context.commit(db).now_ms, today_ends_now=True)


def _prepare_retry(
    body: BackfillBody, principal: Principal, db: sqlite3.Connection, context: ReadContext, stored: OpResult
) -> Sliced[Change]:
    """Return an empty operation, which gets the key's stored result, with the warnings, which are not stored."""
    span, caution, held = _read_span(db, context, body), None, list[str]()
    repeats: Mapping[int, Repeat] = {}
    # The key may have been used for another kind of change, which the operation then refuses.
    is_backfill = stored.kind == "done" and {"schedule_id", "runs"} <= stored.detail.keys()
    schedule = queries.schedule(db, stored.detail["schedule_id"]) if is_backfill else None
    if schedule is not None:
        runs = filter(None, (queries.run(db, run_id) for run_id in stored.detail["runs"]))
        chosen_ms = [run.scheduled_for_ms for run in runs if run.scheduled_for_ms is not None]
        caution = _caution_clause(db, body, schedule, chosen_ms)
        if held_back.may_concern_backfill(context.commit(db), schedule, span.first_ms):
            held = yield from held_back.backfill_warnings(context, schedule, chosen_ms, _doubted_times(stored.detail))
        db = yield
        with suppress(Problem):  # the stored result stands, even if the request would be refused now
            repeats = (yield from _select(db, context, replace(body, mark=None), span, principal)).repeats
    return _change(Backfill(UNSENT, span.namespace, span.name, 0, ()), caution, held, repeats)


def _read_op(commit: Commit, body: BackfillBody, span: ScheduleRange) -> Sliced[tuple[Backfill, list[int]]]:
    """Read the schedule and the recorded occurrences that may run, and continue with `_build_op`."""
    db = commit.tables
    schedule = _backfillable_schedule(db, body)
    reached_ms = backfillable_until_ms(commit, schedule)
    within = (span.first_ms, span.last_ms, MAX_WAITING + 1)
    if body.include_skipped or body.force:
        skips = coverage.skips_within(db, schedule.schedule_id, *within)
        recorded = {at_ms for skip in skips for at_ms in (skip.first_ms, skip.last_ms)}
        recorded.update(coverage.run_times_within(db, schedule.schedule_id, RunState.SKIPPED, *within))
    else:
        # These are found even if the schedule has had another trigger since.
        skips, recorded = [], set(coverage.times_left_by_pause(db, schedule.schedule_id, *within))
    done_skips: list[SkipRange] = []
    if (upstream := coverage.upstream_of(db, schedule)) is not None:
        for state in _MAY_REPORT_SUCCESS if body.force else (RunState.SUCCEEDED,):
            recorded.update(coverage.run_times_within(db, upstream.schedule_id, state, *within))
        recorded.update(resolved.done_run_times(db, upstream.schedule_id, *within))
        done_skips = [skip for skip in coverage.skips_within(db, upstream.schedule_id, *within) if is_done(skip)]
    root = coverage.root_of(db, schedule)
    done_slices = yield from calendar_evidence.reproducible_slices(root, done_skips, span.first_ms, span.last_ms)
    recorded.update(at_ms for skip in done_skips for at_ms in (skip.first_ms, skip.last_ms))
    recorded.update(at_ms for each in done_slices for at_ms in each.instants)
    # A dependant has the times of its chain's calendar. It needs them only inside a range of several.
    divisible = skips if upstream is None else [skip for skip in skips if skip.count > 1]
    slices = yield from calendar_evidence.reproducible_slices(root, divisible, span.first_ms, span.last_ms)
    times_ms = {at_ms for at_ms in recorded if span.first_ms <= at_ms <= span.last_ms}
    return (yield from _build_op(body, span, schedule, reached_ms, slices, times_ms))


def _build_op(
    body: BackfillBody,
    span: ScheduleRange,
    schedule: Schedule,
    reached_ms: int,
    slices: tuple[SkipSlice, ...],
    recorded: set[int],
) -> Sliced[tuple[Backfill, list[int]]]:
    """Return the span's backfill op and the times that the calendar has in it; raise 422 if it is too large.

    The op covers the calendar's occurrences, the `recorded` times and the times in `slices`.
    """
    enumerated = yield from _enumerate_occurrences(span, schedule, reached_ms)
    unplanned = {each.at_ms for each in enumerated.unplanned}
    planned = sorted({*enumerated.instants, *unplanned})
    everything = sorted(recorded.union(planned, *(each.instants for each in slices)))
    if len(everything) > MAX_WAITING:
        raise too_many_occurrences(span, everything[MAX_WAITING])
    is_single = span.first_ms == span.last_ms or body.first == body.last
    overrides_holder = body.force and is_single and schedule.once_history is not None
    op = Backfill(
        UNSENT,
        span.namespace,
        span.name,
        schedule.definition_revision,
        tuple(at_ms for at_ms in everything if at_ms not in unplanned),
        enumerated.unplanned,
        include_skipped=body.include_skipped or UNSET,
        force=body.force or UNSET,
        slices=slices or UNSET,
        succeeded=body.succeeded or UNSET,
        mark=requested_mark(body.mark),
        span_ms=UNSET if body.mark is None else (span.first_ms, span.last_ms),
        is_single=True if overrides_holder else UNSET,
    )
    return op, planned


def _complete_op(commit: Commit, fleet: Fleet, op: Backfill, schedule: Schedule, planned: Sequence[int]) -> Backfill:
    """Add what the present state says; raise `Problem` if the schedule changed since `op` was built.

    It takes account of `planned` times that an earlier calendar recorded at a shifted time.
    """
    db = commit.tables
    if schedule.definition_revision != op.schedule_revision:
        raise refusal_problem("stale_plan")
    op = _with_moved_times(db, _with_outstanding(db, op, schedule), schedule)
    op = replace(op, shifted=tuple(sorted(calendar_evidence.shifted_occurrences(db, schedule, planned))))
    if once_decides(db, schedule):
        op = replace(op, once_decides=True)
    if not op.force:
        op = _with_repeats(commit, op, schedule)
    if op.force and not schedule.spec.is_delivery:
        op = _with_running(op, commit.head, schedule, fleet)
        if not fleet.has_listed_all() and _runs_restored(commit, op):
            raise refusal_problem("awaits_workers", {"retry_after_s": retry_after_s(fleet)})
    return op


def _select(
    db: sqlite3.Connection, context: ReadContext, body: BackfillBody, span: ScheduleRange, principal: Principal
) -> Sliced[_Selected]:
    op, planned = yield from _read_op(context.commit(db), body, span)
    db = yield
    commit, schedule = context.commit(db), _backfillable_schedule(db, body)
    op = _complete_op(commit, context.fleet(), op, schedule, planned)
    repeats = dict[int, Repeat]()
    if not body.succeeded:
        repeats |= find_repeats_of_moved_work(db, schedule, op.instants, principal.namespaces)
        repeats |= find_repeats_of_occurrences(commit, schedule, op.instants)
    if repeats:  # an occurrence that is omitted anyway keeps its own reason
        checked = check_backfill(commit, op)
        chosen = {} if isinstance(checked, OpResult) else checked[1].chosen
        repeats = {at_ms: each for at_ms, each in repeats.items() if at_ms in chosen}
        op = replace(op, instants=tuple(at_ms for at_ms in op.instants if at_ms not in repeats))
    return _Selected(commit, schedule, op, repeats)


def _prepare(db: sqlite3.Connection, context: ReadContext, body: BackfillBody, principal: Principal) -> Sliced[Change]:
    commit, schedule, op, repeats = yield from _select(db, context, body, _read_span(db, context, body), principal)
    if isinstance(checked := check_backfill(commit, op), OpResult):
        return _change(op, None, [], {})
    _, selection = checked
    if not selection.chosen and scope_refusal(commit, principal, op) is None:
        _refuse_for_override(selection, repeats)
    caution = _caution_clause(commit.tables, body, schedule, selection.chosen)
    held = yield from _held_back(context, commit, schedule, op, selection)
    return _change(op, caution, held, repeats)


def _refuse_for_override(selection: Selection, repeats: Mapping[int, Repeat]) -> None:
    """Raise a 409 if a backfill that runs nothing has left out a repeat, or an occurrence beyond `max_runs`."""
    if repeats:
        at_ms = min(repeats)
        raise refusal_problem(repeats[at_ms].code, {"scheduled_for": format_timestamp(at_ms)}, repeats[at_ms].advice)
    if any(each["why"] == MAX_RUNS for each in selection.report["left"]):
        raise refusal_problem(MAX_RUNS)


def _rehearse(
    db: sqlite3.Connection, context: ReadContext, body: BackfillBody, principal: Principal
) -> Sliced[BackfillForm]:
    span = _read_span(db, context, body)
    commit, schedule, op, repeats = yield from _select(db, context, body, span, principal)
    _, selection = dry_run(commit, op, principal, check_backfill)
    mark = mark_of_span(commit, schedule, (span.first_ms, span.last_ms))
    examined_ms = list(selection.chosen or repeats)  # if nothing would run, the caution names the manual run
    caution, advice = None, _with_repeats_left(selection.report, repeats)
    if examined_ms:
        doubt, awaited = examine_occurrences(commit.tables, schedule, (min(examined_ms), max(examined_ms)))
        if len(examined_ms) == 1 and examined_ms[0] in repeats:
            doubt = repeats[examined_ms[0]].judge(doubt)
        action = ActionForm(verb="backfill", force=body.force).assessed(doubt)
        fields = {"verdict": action.verdict, "reasons": action.reasons, "awaits_run": awaited}
        caution, advice = action.caution_clause, advice | {name: value for name, value in fields.items() if value}
    held = yield from _held_back(context, commit, schedule, op, selection)
    return _preview(selection, mark, caution, advice, held)


def _held_back(
    context: ReadContext, commit: Commit, schedule: Schedule, op: Backfill, selection: Selection
) -> Sliced[list[str]]:
    if not op.instants or not held_back.may_concern_backfill(commit, schedule, op.instants[0]):
        return []
    doubted_ms = _doubted_times(selection.report)
    return (yield from held_back.backfill_warnings(context, schedule, list(selection.chosen), doubted_ms))


def _with_outstanding(db: sqlite3.Connection, op: Backfill, schedule: Schedule) -> Backfill:
    """Add the outstanding occurrences on excluded dates, if the schedule has had `shift`, under which those are owed."""
    if schedule.moves is None:
        return op
    records = {each.at_ms: queries.run_or_skip_at(db, schedule.schedule_id, each.at_ms) for each in op.unplanned}
    owed_ms = {at_ms for at_ms, record in records.items() if record is not None and is_outstanding(record)}
    unplanned = tuple(each for each in op.unplanned if each.at_ms not in owed_ms)
    return replace(op, instants=tuple(sorted({*op.instants, *owed_ms})), unplanned=unplanned)


def _with_repeats(commit: Commit, op: Backfill, schedule: Schedule) -> Backfill:
    """Name the occurrences that become surplus as soon as an earlier one of the same backfill has its run."""
    periods = [
        each for each in schedule.served_periods if each.guards(schedule.spec) and any(map(each.covers, op.instants))
    ]
    if not periods or isinstance(checked := check_backfill(commit, op), OpResult):
        return op
    chosen_ms = checked[1].chosen
    served = [each for each in periods if any(each.start_ms <= at_ms < each.from_ms for at_ms in chosen_ms)]
    repeats = tuple(at_ms for at_ms in chosen_ms if any(each.covers(at_ms) for each in served))
    return replace(op, repeats=repeats or UNSET)


def _with_moved_times(db: sqlite3.Connection, op: Backfill, schedule: Schedule) -> Backfill:
    """Add each occurrence's moved time: that of the run at the start of its chain, or else by today's holidays."""
    root = coverage.root_of(db, schedule)
    if not root.spec.shift or root.deleted_ms is not None:
        return op
    timing, moved_ms = stored_timing(root), dict[int, int]()
    for at_ms in op.instants:
        record = queries.run_or_skip_at(db, root.schedule_id, at_ms)
        recorded_ms = record.moved_ms if isinstance(record, Run) else None
        moved_ms[at_ms] = recorded_ms or moves.place(timing, root.move_state, Occurrence(at_ms)).due_ms
    return replace(op, moved_ms=moved_ms)


def _caution_clause(
    db: sqlite3.Connection, body: BackfillBody, schedule: Schedule, times_ms: Collection[int]
) -> str | None:
    """Word a backfill's caution as a warning, unless its mark shows that it was offered with that caution."""
    if body.mark is not None or not times_ms:
        return None
    doubt = assess_occurrences(db, schedule, min(times_ms), max(times_ms))
    return ActionForm(verb="backfill", force=body.force).assessed(doubt).caution_clause


def _change(op: Backfill, caution: str | None, held: list[str], repeats: Mapping[int, Repeat]) -> Change:
    return Change(
        lambda operation, _: replace(op, operation=operation),
        result_fields=lambda result: {**_warnings(result, held, caution), **_with_repeats_left(result, repeats)},
    )


def _with_repeats_left(report: Mapping[str, Any], repeats: Mapping[int, Repeat]) -> dict[str, object]:
    """Return a report's `left` with the occurrences that the operation never named, or no field if there are none."""
    if not repeats or "left" not in report:
        return {}
    added = ({"scheduled_for": format_timestamp(at_ms), "why": each.code} for at_ms, each in repeats.items())
    by_time = {each["scheduled_for"]: each for each in (*added, *report["left"])}
    return {"left": sorted(by_time.values(), key=itemgetter("scheduled_for"))}


def _preview(
    selection: Selection,
    mark: Mark,
    caution: str | None,
    advice: Mapping[str, object],
    held: list[str],
) -> BackfillForm:
    fields = {**selection.report, **advice, **_warnings(selection.report, held, caution), "mark": str(mark)}
    return convert({"creates": list(map(format_timestamp, selection.chosen)), **fields}, BackfillForm)


def _doubted_times(report: Mapping[str, Any]) -> list[int]:
    """Return the times that a backfill omits because an earlier definition or another schedule may have run them."""
    doubted = (each for each in report["left"] if each["why"] == EARLIER_DEFINITION)
    return [parse_timestamp(each["scheduled_for"], "left") for each in doubted]


def _with_running(op: Backfill, head: Head, schedule: Schedule, fleet: Fleet) -> Backfill:
    listed = fleet.running_run_ids()
    running = tuple(at_ms for at_ms in op.instants if at_ms >= 0 and occurrence_run_id(head, schedule, at_ms) in listed)
    return replace(op, running=running or UNSET)


def _runs_restored(commit: Commit, op: Backfill) -> bool:
    """Return whether a backfill would run an occurrence whose run a restore may have lost."""
    checked = check_backfill(commit, op)
    return isinstance(checked, tuple) and any(each.reason == RESTORED for each in checked[1].chosen.values())


def _warnings(report: Mapping[str, Any], held: Sequence[str], caution: str | None) -> Mapping[str, object]:
    """Return a `warnings` field if any occurrence predates the schedule or may have run, otherwise an empty mapping.

    Args:
        held: the warnings about dependants that are held back, which the field also has.
        caution: why another run may have done their work, which the field has last.
    """
    warnings = []
    if count := report.get("before_creation"):
        subject, them = ("1 occurrence predates", "it") if count == 1 else (f"{count} occurrences predate", "them")
        warnings.append(
            f"{subject} this schedule; another scheduler, or a schedule with another name, may have run {them}"
        )
    if count := report.get("may_have_run"):
        subject = "1 occurrence" if count == 1 else f"{count} occurrences"
        warnings.append(
            f"{subject} may already have run and succeeded; an outcome that the cluster has no record of is unknown,"
            " so only the job's effects show whether this repeats work"
        )
    warnings += held
    if caution is not None:
        warnings.append(caution)
    return {"warnings": warnings} if warnings else {}


def _enumerate_occurrences(span: ScheduleRange, schedule: Schedule, reached_ms: int) -> Sliced[Occurrences]:
    """Enumerate the stored definition's occurrences in a range, yielding regularly.

    Raises:
        Problem: 422 if there are too many, or some are not planned yet.
    """
    times_ms: list[int] = []
    unplanned: list[Unplanned] = []
    try:
        for each in moves.placements(schedule, span.first_ms - 1):
            if each.at_ms > span.last_ms:
                break
            if each.at_ms > reached_ms:
                advice = _range_advice(schedule, each, reached_ms)
                raise unprocessable(f"{format_timestamp(each.at_ms)} is not planned yet: {advice}", RangeInFuture)
            if len(times_ms) + len(unplanned) == MAX_WAITING:
                raise too_many_occurrences(span, each.at_ms)
            match each.skipped:
                case "excluded" | "dst_gap" as why:
                    unplanned.append(Unplanned(each.at_ms, why))
                case _:
                    times_ms.append(each.at_ms)
            if (len(times_ms) + len(unplanned)) % STEP == 0:
                yield
    except BadExpression as error:
        raise unprocessable(str(error)) from error
    return Occurrences(tuple(times_ms), tuple(unplanned))


def _backfillable_schedule(db: sqlite3.Connection, body: BackfillBody) -> Schedule:
    """Return the schedule to backfill; raise Problem if it is missing, deleted or cannot be backfilled."""
    row = queries.schedule_named(db, body.namespace, body.name)
    if row is None:
        raise refusal_problem(NO_SUCH_SCHEDULE)
    reason = DELETED if row.deleted_ms is not None else backfill_unsupported_reason(row, replays=True)
    if reason is not None:
        raise refusal_problem(reason)
    return row


def _range_advice(schedule: Schedule, first: moves.Placed, reached_ms: int) -> str:
    """Return the fix to suggest for a backfill range that extends beyond `reached_ms`, to the occurrence `first`."""
    until = f"end at or before {format_timestamp(reached_ms)}"
    if schedule.enabled and first.skipped is None and first.due_ms != first.at_ms:
        return f"it is shifted to {format_timestamp(first.due_ms)}, so wait until then, or {until}"
    return until if schedule.enabled else f"{until}, or enable the schedule first"


def too_many_occurrences(span: ScheduleRange, at_ms: int, request_name: str = "one backfill") -> Problem:
    """Return the 422 for a range with over `MAX_WAITING` occurrences, suggesting a split at `at_ms`."""
    before, at, last = (format_timestamp(each) for each in (at_ms - 1, at_ms, span.last_ms))
    message = f"{request_name} takes at most {MAX_WAITING} occurrences; split the range"
    return unprocessable(f"{message}: first to {before}, then from {at} to {last}")


def unprocessable(message: str, kind: type[Problem] = Problem) -> Problem:
    """Return a 422 with this message."""
    return kind(422, "Unprocessable Content", f"Refused: {message}.", "not_done")
