"""Finds when each change of times takes effect, and refuses one that must wait but cannot.

`planning.cutovers` decides that from calendars alone. Only `check_doubt` reads a schedule's runs.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import chain, islice, takewhile
from typing import Final, NamedTuple

from msgspec.structs import replace

from fencepost.models.periods import period_label
from fencepost.runner.calendar import BadExpression, Timing, next_occurrence, next_run
from fencepost.runner.calendar.cutover import Side, unit_in
from fencepost.runner.calendar.due_twice import day_of
from fencepost.runner.calendar.periods import (
    MAX_PER_PERIOD,
    Period,
    Unit,
    length_ms,
    per_of,
    period_in,
    unbounded,
    unit_of,
)
from fencepost.runner.calendar.timing import last_run_ms
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.schedule_ops import Retiming
from fencepost.runner.checkpoint.records import Head, Run, Schedule, SkipRange
from fencepost.runner.checkpoint.states.occurrence import coverage_of, has_same_times, is_pruned, known_since_ms
from fencepost.runner.checkpoint.states.repeats import is_not_idempotent
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.dependants import predecessors
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.ids import format_timestamp
from fencepost.runner.local_dates import local_date, period_dates
from fencepost.runner.management.deployment.checks.chains import root_after_apply, work_after_apply
from fencepost.runner.management.deployment.checks.later_starts import left_out_periods
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import Code, Finding
from fencepost.runner.management.forms.due_times import past_until_ms, without_skips
from fencepost.runner.planning.calendars import whole_timing
from fencepost.runner.planning.cutovers import (
    Comparison,
    Decision,
    compare_rows,
    decide,
    first_time_without_wait_ms,
    listed_past_times,
    omitted_times_ms,
)
from fencepost.runner.planning.edited_rows import edited_row
from fencepost.runner.planning.shift.moves import upcoming
from fencepost.runner.planning.shift.pauses import unexcused
from fencepost.runner.schedule_spec import MAX_MOVE_MS, After, Manual, Omission, ScheduleSpec, counts_from_apply

_MAX_ZONE_DIFFERENCE_MS: Final = 26 * 3_600_000
_MAX_NAMED: Final = 4
"""How many added or lost runs get a warning. Between zones, a daily job has two at most."""
_IF_IMMEDIATE: Final = {Code.DROPPED_RUN: Code.IMMEDIATE_GAP, Code.REPEATED_BACKFILL: Code.IMMEDIATE_REPEAT}
_RESUME: Final = "end the pause before that time, or backfill it afterwards"


class Change(NamedTuple):
    """A definition that gets other times than the work has had, or that takes over another schedule's.

    Attributes:
        source: the stored schedule that had the work.
        old_root: the one that gave `source` its times.
        new_root: the definition that has the new times, and its row.
        is_backfilled: `source` has a run from before its creation.
    """

    spec: ScheduleSpec
    source: Schedule
    old_root: Schedule
    new_root: tuple[ScheduleSpec, Schedule | None]
    retiming: Retiming
    is_backfilled: bool

    @property
    def concerns_after(self) -> bool:
        """Whether it is or was a dependant, which cannot keep former times of its own."""
        return any(isinstance(each.trigger, After) for each in (self.spec, self.source.spec))

    @property
    def has_new_times(self) -> bool:
        """Whether it gives a schedule times of its own, and does not merely inherit them."""
        is_inherited = self.retiming.is_replacement and has_same_times(self.spec, self.source)
        return not (is_inherited or isinstance(self.spec.trigger, After | Manual))


class Doubt(NamedTuple):
    """A run that a change drops from its period, or adds to it.

    Attributes:
        finding: what to report if the schedule's records confirm that.
        span_ms: the inclusive times at which the period may have had a run in its place.
    """

    change: Change
    finding: Finding
    span_ms: tuple[int, int]


class Verdict(NamedTuple):
    """The result of checking a change.

    Attributes:
        until_ms: from then on, it may need a cutover that cannot be stored.
    """

    findings: Sequence[Finding] = ()
    decision: Decision | None = None
    until_ms: int | None = None
    doubts: Sequence[Doubt] = ()


def may_change_times(context: Context, spec: ScheduleSpec) -> bool:
    source = context.source_row(spec)
    if source is None or spec.is_rule or source.spec.is_rule:
        return False
    if spec.full_name in context.plan.replaced or not has_same_times(spec, source):
        return True
    is_waiting = source.splice is not None and source.splice.cutover_ms > context.commit.now_ms
    return is_waiting and context.request.options.immediately


def read_changes(context: Context, spec: ScheduleSpec) -> Iterator[Change]:
    """Yield the change of a definition that `may_change_times`, unless its chain is broken."""
    source, now_ms = context.source_row(spec), context.commit.now_ms
    assert source is not None, "a new schedule has no former times"
    is_replacement, is_immediate = spec.full_name in context.plan.replaced, context.request.options.immediately
    old_root, new_root = coverage.root_of(context.db, source), root_after_apply(context, spec)
    if new_root is None or _starts_afresh(source, old_root, new_root[0], now_ms):
        return
    since_ms = _moved_since_ms(context, source)
    retiming = Retiming(source.spec.full_name, is_replacement, is_immediate, since_ms, context.lost_ms)
    early = _last_record(context, source, (0, coverage_of(source).created_ms))
    yield Change(spec, source, old_root, new_root, retiming, is_backfilled=isinstance(early, Run))


def _last_record(context: Context, row: Schedule, span_ms: tuple[int, int]) -> Run | SkipRange | None:
    at_ms = max(coverage.recorded_times(context.db, row.schedule_id, span_ms, 1, newest=True), default=span_ms[1])
    return queries.run_or_skip_at(context.db, row.schedule_id, at_ms)


def _starts_afresh(source: Schedule, old_root: Schedule, new_root: ScheduleSpec, now_ms: int) -> bool:
    """Return whether a removed schedule returns after more than a period, or with an interval that restarts."""
    if source.deleted_ms is None:
        return False
    unit = max(unit_of(each.trigger) or Unit.DAY for each in (old_root.spec, new_root))
    # The period of its last run can end later in another zone, and `shift` can make a run early.
    margin_ms = 0 if old_root.spec.timezone == new_root.timezone else _MAX_ZONE_DIFFERENCE_MS
    margin_ms += MAX_MOVE_MS if old_root.spec.shift or new_root.shift else 0
    return counts_from_apply(new_root.trigger) or now_ms - source.deleted_ms > length_ms(unit) + margin_ms


def _moved_since_ms(context: Context, row: Schedule) -> int | None:
    """Return the time before a new schedule's last period, if a deleted one of another namespace ran its target then."""
    unit, created_ms = unit_of(row.spec.trigger), coverage_of(row).created_ms
    if unit is None or row.splice is not None or context.commit.now_ms - created_ms > length_ms(unit):
        return None
    since_ms = max(created_ms - length_ms(unit), 0)
    # This query spares most schedules the search of their calendar.
    if not predecessors.ran_between(context.db, row.spec, since_ms, created_ms, same_namespace=False):
        return None
    try:
        at_ms = last_run_ms(unbounded(whole_timing(row)), since_ms, created_ms)
    except BadExpression:  # the stored zone is not installed any more, and this apply may be the repair
        return None
    times_ms = [] if at_ms is None else [at_ms]
    found = coverage.first_run_of_target(context.db, context.commit.head, row.spec, times_ms, same_namespace=False)
    if found is None:
        return None
    namespace, _, name = found[1].partition("/")
    visible = context.request.principal.namespaces
    if namespace == row.spec.namespace or (visible is not None and namespace not in visible):
        return None
    other = queries.schedule_named(context.db, namespace, name)
    return since_ms if other is not None and other.deleted_ms is not None else None  # a live one is another tenant's


def check_change(context: Context, change: Change) -> Verdict:
    """Find a change's cutover. This reads no table. The cutovers of the schedules without `after` must come first."""
    spec, retiming = change.spec, change.retiming
    try:
        if change.concerns_after or not context.commit.has(Feature.CUTOVERS):
            return _check_without_cutover(context, change)
        decision = decide(change.source, change.new_root[1], spec, retiming, context.commit.head)
        if retiming.is_immediate:
            after_ms = 0 if decision is None else max(decision.cutover.splice.after_ms, decision.cutover.lost_until_ms)
            return _check_without_cutover(context, change, after_ms)._replace(decision=decision)
    except BadExpression:  # the stored zone is not installed any more, and this apply may be the repair
        return Verdict()
    findings = []
    if decision is not None and decision.comparison is not None and not decision.comparison.boundary.is_in_order:
        former_ms, _, first_ms = decision.comparison.boundary
        facts = {"former": format_timestamp(former_ms or 0), "first": format_timestamp(first_ms or 0)}
        findings = [Finding(Code.DATES_OUT_OF_ORDER, spec.qualified_name, facts)]
    elif decision is not None and (lost_ms := decision.cutover.lost_until_ms) and not spec.is_delivery:
        findings = [Finding(Code.LOST_TO_RESTORE, spec.qualified_name, {"at": format_timestamp(lost_ms)})]
    return Verdict(findings, decision)


def _check_without_cutover(context: Context, change: Change, after_ms: int = 0) -> Verdict:
    """Check a change that takes effect at once. No new time up to `after_ms` runs."""
    spec, head = change.spec, context.commit.head
    root_spec, root_row = change.new_root
    root_source = context.plan.replaced.get(root_spec.full_name) or root_row
    keeps_root = root_spec is not spec and root_source and root_source.schedule_id == change.old_root.schedule_id
    if keeps_root or spec.shadow:
        return Verdict()
    successor = edited_row(root_row, root_spec, head, context.cutover_of(root_spec))
    if root_spec is spec:
        successor = replace(successor, former_times=None)
    # A new dependant does not follow the times that its upstream catches up.
    past_ms = listed_past_times(spec, root_row, head) if root_spec is spec else []
    found = compare_rows(change.old_root, successor, head.now_ms, change.retiming, past_ms)
    if found is None:
        return Verdict()
    after_ms = max(after_ms, successor.watermark_ms, 0 if spec.is_delivery else successor.move_state.lost_until_ms)
    if change.retiming.is_immediate:
        present_ms = min(past_ms, default=head.now_ms + 1) - 1
        return _doubt_repeats(change, found, list(_warn_of_effects(change, found, present_ms, after_ms)), head.now_ms)
    return _judge_switch(change, successor, found, past_ms, head)


def _judge_switch(
    change: Change, successor: Schedule, found: Comparison, past_ms: Sequence[int], head: Head
) -> Verdict:
    """Refuse a change that would need to wait."""
    spec = change.spec
    if dropped := list(_dropped_by_start(change, found)):
        after_ms = max(dropped[-1], found.old.last_until((successor.spec.start_ms or 0) - 1) or 0)
        return Verdict([Finding(Code.UPSTREAM_MUST_WAIT, spec.qualified_name, {"after": format_timestamp(after_ms)})])
    if omitted_ms := max((each.at_ms for each in _dropped_omissions(change, head.now_ms)), default=0):
        later = compare_rows(change.old_root, successor, omitted_ms + 1, change.retiming) or found
        after_ms = max(omitted_ms, later.boundary.cutover_ms // 1000 * 1000)
        return Verdict([Finding(Code.UPSTREAM_MUST_WAIT, spec.qualified_name, {"after": format_timestamp(after_ms)})])
    are_frequent = [unit_in(each) is Unit.MINUTE for each in (found.old.recurring, found.new.recurring) if each]
    if all(are_frequent):
        return Verdict()  # nobody could apply it in the right second
    if found.boundary.cutover_ms <= head.now_ms and found.boundary.withheld_ms not in past_ms:
        return Verdict(until_ms=None if any(are_frequent) else found.expires_ms)
    facts = {"version": str(Feature.CUTOVERS.since)}
    at_ms = first_time_without_wait_ms(change.old_root, successor, found, head.now_ms)
    # To wait for a former run would repeat one that a restore has lost.
    if at_ms is not None and not found.lost_until_ms(change.retiming.lost_ms):
        facts["after"] = format_timestamp(at_ms)
    code = Code.UPSTREAM_MUST_WAIT if change.concerns_after else Code.CUTOVER_NEEDS_UPGRADE
    return Verdict([Finding(code, spec.qualified_name, facts)])


def _dropped_by_start(change: Change, found: Comparison) -> Iterator[int]:
    """Yield the first and last new time that a `start` takes from required work as its `after` changes.

    No omission records those: a dependant has none of its own, and its new upstream does not owe them.
    """
    start_ms, first_ms = change.new_root[0].start_ms or 0, found.boundary.first_ms
    is_owed = change.concerns_after and change.spec.is_required and change.source.deleted_ms is None
    if not is_owed or first_ms is None or first_ms >= start_ms:
        return
    following = next_run(whole_timing(change.old_root), found.old.passed_ms)
    if following is not None and following.at_ms < start_ms:
        yield from (first_ms, found.new.last_until(start_ms - 1) or first_ms)


def _dropped_omissions(change: Change, now_ms: int) -> list[Omission]:
    """Return the periods that an older release left out, and that would never be recorded because `after` changes."""
    if not change.concerns_after or change.source.deleted_ms is not None:
        return []
    return [each for each in left_out_periods(change.old_root) if each.at_ms > now_ms]


def _warn_of_effects(change: Change, found: Comparison, after_ms: int, decided_ms: int) -> Iterator[Finding]:
    """Name the periods that a change repeats or leaves out because it does not wait.

    Args:
        decided_ms: no new time up to here runs. It is in the future after an early run, or a skip for a restore.
    """
    spec, row = change.spec, change.old_root
    former_ms, withheld_ms, _ = found.boundary
    # The former times before one that a wrong clock has run count as passed, but are still to come.
    has_run_early = any(last_ms > after_ms for _, last_ms in row.early_spans_ms)
    passed_ms = max(after_ms, row.watermark_ms) if has_run_early else found.old.passed_ms
    gained = _periods_between(row, found.new, max(after_ms, decided_ms, (spec.start_ms or 0) - 1), withheld_ms or 0)
    lost = _periods_between(row, found.old, passed_ms, former_ms or 0)
    # Under `shift`, a period can lose its run to a new time that has passed. That one is no further run.
    repeat = Code.IMMEDIATE_UNDER_ONCE if spec.once else Code.IMMEDIATE_REPEAT
    made_up = gained if has_run_early or not (spec.shift or row.is_shifted) else {}
    for code, periods, others in ((repeat, gained, lost), (Code.IMMEDIATE_GAP, lost, made_up)):
        compared = islice(periods.items(), MAX_PER_PERIOD // 2)  # `others` may stop short of the later ones
        for facts in islice((facts for period, facts in compared if period not in others), _MAX_NAMED):
            yield Finding(code, spec.qualified_name, facts)
    for at_ms in _dropped_by_start(change, found):
        yield Finding(Code.IMMEDIATE_GAP, spec.qualified_name, _period_facts(found.new, at_ms))
    for each in _dropped_omissions(change, after_ms):
        period = period_label(each.per, period_dates(each.per, local_date(each.at_ms, each.utc_offset_s)).first)
        if period not in gained and period not in lost:
            facts = {"period": period, "at": format_timestamp(each.at_ms)}
            yield Finding(Code.IMMEDIATE_GAP, spec.qualified_name, facts)


def _doubt_repeats(change: Change, found: Comparison, effects: Sequence[Finding], now_ms: int) -> Verdict:
    """Set apart the warning of a further run in a period whose former time may not have run, as after a pause."""
    source, former_ms = change.source, found.boundary.former_ms or 0
    if change.concerns_after or source.spec.shadow:
        return Verdict(effects)
    idle_ms = list(omitted_times_ms(source.omissions, found.old))
    if _is_passed_over(source, former_ms, now_ms):
        idle_ms.append(former_ms)
    spans_ms = {_period_facts(found.old, at_ms)["period"]: (at_ms, at_ms) for at_ms in idle_ms}
    doubted = [each for each in effects if each.code is not Code.IMMEDIATE_GAP and each.facts["period"] in spans_ms]
    doubts = [Doubt(change, each, spans_ms[str(each.facts["period"])]) for each in doubted]
    return Verdict([each for each in effects if each not in doubted], doubts=doubts)


def _periods_between(row: Schedule, side: Side, after_ms: int, until_ms: int) -> dict[str, dict[str, str]]:
    """Return each period that has an occurrence in a span, with the first of them. None runs in an early span."""
    periods: dict[str, dict[str, str]] = {}
    for at_ms in islice(takewhile(lambda each: each <= until_ms, side.times_after(after_ms)), MAX_PER_PERIOD):
        if row.early_until_ms(at_ms) is None:
            facts = _period_facts(side, at_ms)
            periods.setdefault(facts["period"], facts)
    return periods


def _period_facts(side: Side, at_ms: int) -> dict[str, str]:
    piece = next(each for each in side.pieces if each.is_within_end(at_ms))
    per = per_of(unit_of(piece.trigger) or Unit.DAY)
    return {"period": period_label(per, period_dates(per, day_of(piece, at_ms)).first), "at": format_timestamp(at_ms)}


def find_doubts(context: Context, change: Change) -> Iterator[Doubt]:
    """Find the runs that a change drops or adds, although its calendars have the right counts. This reads no table."""
    spec, source = change.spec, change.source
    if change.concerns_after or spec.shadow or source.spec.shadow or source.reached_max_runs:
        return
    with suppress(BadExpression):  # the stored zone is not installed any more, and this apply may be the repair
        decision = context.decisions.get(spec.full_name)
        if decision is not None and decision.comparison is not None:
            yield from islice(_idle_former_times(context, change, decision.comparison), 1)
        if _may_be_current(change, coverage_of(source).created_ms, context.commit.now_ms):
            edited = context.row_after(spec)
            if source.deleted_ms is None:
                yield from _unmatched_first_run(context, change, source, edited, Code.DROPPED_RUN)
            if change.is_backfilled:
                yield from _unmatched_first_run(context, change, edited, source, Code.REPEATED_BACKFILL)


def _may_be_current(change: Change, at_ms: int, now_ms: int) -> bool:
    """Return whether a past time can be in a period that a change affects."""
    units = filter(None, (unit_of(each.trigger) for each in (change.spec, change.source.spec)))
    return now_ms - at_ms < max(map(length_ms, units), default=0) + (MAX_MOVE_MS if change.source.is_shifted else 0)


def _idle_former_times(context: Context, change: Change, found: Comparison) -> Iterator[Doubt]:
    """Yield the former times that stand in for new ones, and that a pause or an exclusion may keep from running."""
    source, now_ms = change.source, context.commit.now_ms
    former_ms, withheld_ms, _ = found.boundary

    def doubt(code: Code, at_ms: int, **facts: str) -> Doubt:
        finding = Finding(code, change.spec.qualified_name, _period_facts(found.old, at_ms) | facts)
        return Doubt(change, finding, (at_ms, at_ms))

    if former_ms is None:
        return
    if now_ms < (withheld_ms or 0) and _is_passed_over(source, former_ms, now_ms):
        fix = f"apply again with --immediately, to run it at {format_timestamp(withheld_ms or 0)}"
        yield doubt(Code.IDLE_PERIOD, former_ms, fix=fix)
    coming_ms = takewhile(lambda at_ms: at_ms <= former_ms, found.old.times_after(found.old.passed_ms))
    for at_ms in islice(coming_ms, _MAX_NAMED) if former_ms > found.old.passed_ms else ():
        if _is_skipped(whole_timing(source), at_ms):
            continue
        edited = whole_timing(context.row_after(change.spec)) if change.spec.exclude else None
        if edited is not None and _is_skipped(edited, at_ms):
            if not _is_skipped(replace(edited, splice=None), withheld_ms or 0):  # or the period is omitted on purpose
                yield doubt(Code.DROPPED_RUN, at_ms)
        elif source.resume_ms is not None and _is_excused(source, at_ms, source.resume_ms - 1):
            yield doubt(Code.IDLE_PERIOD, at_ms, fix=_RESUME)


def _is_passed_over(row: Schedule, at_ms: int, now_ms: int) -> bool:
    """Return whether a past occurrence's work has certainly not run, unless it has a record."""
    if any(each.start_ms <= at_ms < each.end_ms and each.holders != () for each in row.served_periods):
        return False  # it had another time under 0.12.0 or an earlier release
    # Other times were in force before the known ones, so the lack of a record shows nothing.
    is_known = max(known_since_ms(row), coverage_of(row).created_ms) < at_ms <= now_ms and not is_pruned(row, at_ms)
    return is_known and (at_ms <= row.watermark_ms or _is_excused(row, at_ms, now_ms))


def _is_skipped(timing: Timing, at_ms: int) -> bool:
    found = next_occurrence(timing, at_ms - 1)
    return found is not None and found.at_ms == at_ms and found.skipped is not None


def _is_excused(row: Schedule, at_ms: int, end_ms: int) -> bool:
    """Return whether a pause that ended then would leave an occurrence without a record. Under `shift`, it may wait."""
    return (
        not row.enabled
        and at_ms <= past_until_ms(row, end_ms)
        and all(each.at_ms != at_ms for each in unexcused(row, end_ms))
    )


def _unmatched_first_run(
    context: Context, change: Change, row: Schedule, other: Schedule, code: Code
) -> Iterator[Doubt]:
    """Yield a coming run that `other` lacks, because its own time in that period is one that no cutover counts.

    That is a time before the creation or, until the schedule's first occurrence, any time that has passed.
    """
    head, created_ms = context.commit.head, coverage_of(change.source).created_ms
    present_ms = min(listed_past_times(change.spec, change.new_root[1], head), default=head.now_ms + 1) - 1
    # A time that is skipped for a restore is not dropped. To wait for it would repeat a run of the lost history.
    lost_ms = (0 if each.spec.is_delivery else each.move_state.lost_until_ms for each in (row, other))
    decided_ms = max(present_ms, *lost_ms)
    runs, others = (_coming_times_ms(each, decided_ms) for each in (row, other))
    if (first_ms := next(runs, None)) is None:
        return
    timing, other_timing = whole_timing(row).in_force(first_ms), unbounded(replace(whole_timing(other), splice=None))
    if (unit := unit_of(timing.trigger)) is None:
        return
    period = period_in(unit, first_ms, timing.zone)
    other_span = period.span_in(other_timing.zone)
    early = next_run(other_timing, other_span.start_ms - 1)
    first = next_occurrence(unbounded(whole_timing(change.source)), created_ms)
    uncounted_ms = present_ms if first is not None and first.at_ms > present_ms else created_ms
    if early is None or early.at_ms > uncounted_ms or not other_span.covers(early.at_ms):
        return
    matched = len(_until_end_of(period, other, others))
    for at_ms in _until_end_of(period, row, chain([first_ms], runs))[matched : matched + 1]:
        finding = Finding(code, change.spec.qualified_name, _period_facts(Side([timing], 0), at_ms))
        yield Doubt(change, finding, (other_span.start_ms, created_ms))


def _until_end_of(period: Period, row: Schedule, times_ms: Iterator[int]) -> list[int]:
    """Return a schedule's times up to the end of a local period. A former time has the date of its own zone."""
    timing = whole_timing(row)
    found_ms = takewhile(lambda at_ms: at_ms < period.span_in(timing.in_force(at_ms).zone).end_ms, times_ms)
    return list(islice(found_ms, MAX_PER_PERIOD))


def _coming_times_ms(row: Schedule, present_ms: int) -> Iterator[int]:
    """A run that waits for a business day has passed, and no edit drops it."""
    return (each.at_ms for each in without_skips(upcoming(row, present_ms)) if each.at_ms > present_ms)


def check_doubt(context: Context, doubt: Doubt) -> Iterator[Finding]:
    """Report a dropped run unless its period has had another, and an added one if it has."""
    change, finding, span_ms = doubt
    spec, record = change.spec, _last_record(context, change.source, span_ms)
    is_dropped = finding.code in {Code.DROPPED_RUN, Code.IDLE_PERIOD}
    if is_dropped == (record is not None and record.reason != "excluded"):
        return
    work = [each for each in work_after_apply(context, spec) if not each.shadow]
    payments, code = list(filter(is_not_idempotent, work)), finding.code
    if is_dropped and not (payments or any(each.is_required for each in work)):
        return
    if code is Code.REPEATED_BACKFILL and not payments:
        return
    if code is Code.REPEATED_BACKFILL and (spec.once or all(each.once for each in payments)):
        code = Code.IMMEDIATE_UNDER_ONCE
    head = context.commit.head
    if change.retiming.is_immediate:
        code = _IF_IMMEDIATE.get(code, code)
    elif code is Code.DROPPED_RUN and _may_be_current(change, head.restored_ms or 0, head.now_ms):
        code = Code.DROPPED_UNLESS_LOST
    yield Finding(code, finding.schedule, finding.facts)
