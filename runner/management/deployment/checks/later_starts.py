"""Finds the occurrences that a later `start` removes, so that none of required work is lost without a record.

The schedule stores one for each local date, and the planner records it when it would have been due.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import timedelta
from itertools import islice, takewhile
from typing import NamedTuple

from msgspec.structs import replace

from fencepost.models.definitions import Caution
from fencepost.runner.calendar import BadExpression, Timing, next_run
from fencepost.runner.calendar.cron.fire_times import offset_s
from fencepost.runner.calendar.cutover import is_long_interval, spacing_ms
from fencepost.runner.calendar.due_twice import day_of
from fencepost.runner.calendar.periods import Unit, before_date_ms, length_ms, per_of, unit_of
from fencepost.runner.calendar.timing import last_run_ms
from fencepost.runner.checkpoint.apply.once import holders
from fencepost.runner.checkpoint.apply.once.omissions import MAX_STORED
from fencepost.runner.checkpoint.ops import schedule_ops
from fencepost.runner.checkpoint.ops.schedule_ops import Omitted
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.occurrence import has_same_times
from fencepost.runner.checkpoint.states.repeats import is_not_idempotent
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import format_timestamp
from fencepost.runner.local_dates import Dates, local_date, period_dates
from fencepost.runner.management.deployment.checks.chains import work_after_apply
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import Code, Finding
from fencepost.runner.management.forms.due_times import past_until_ms
from fencepost.runner.management.forms.periods import held_ahead
from fencepost.runner.planning.calendars import whole_timing
from fencepost.runner.schedule_spec import After, Omission, ScheduleSpec


class StartEdit(NamedTuple):
    """An edit of a schedule that starts later, or that has omissions from an earlier edit.

    Attributes:
        done_until_ms: up to then, its coming occurrences need no run because of `once`.
    """

    spec: ScheduleSpec
    source: Schedule
    is_required: bool
    done_until_ms: int


class StartReview(NamedTuple):
    """The findings for the caller, and the omissions for the state machine."""

    findings: Sequence[Finding] = ()
    omitted: Sequence[Omitted] = ()


def may_omit(context: Context, spec: ScheduleSpec) -> bool:
    source = context.source_row(spec)
    if source is None or not (source.omitted or (spec.start_ms or 0) > context.commit.now_ms):
        return False
    return not context.is_unchanged(spec) or source.spec.name != spec.name  # a rename too keeps only what is listed


def read_start_edits(context: Context, spec: ScheduleSpec) -> Iterator[StartEdit]:
    """Yield the edit of a definition that `may_omit`, unless its work tolerates a gap."""
    source, commit = context.source_row(spec), context.commit
    assert source is not None, "a new schedule owes nothing"
    if any(each.shadow or isinstance(each.trigger, After) for each in (spec, source.spec)) or source.reached_max_runs:
        return
    work = [each for each in work_after_apply(context, spec) if not each.shadow]
    is_required = any(each.is_required for each in work)
    if is_required or any(map(is_not_idempotent, work)):
        held_ms = held_ahead(commit, source, source, commit.now_ms)
        done_ms = takewhile(lambda at_ms: _is_done(commit, source, at_ms), held_ms)
        yield StartEdit(spec, source, is_required, max(done_ms, default=0))


def _is_done(commit: Commit, schedule: Schedule, at_ms: int) -> bool:
    stamp = holders.new_stamp(commit, schedule, at_ms)
    if stamp is None:
        return False
    holding = holders.holding_for(commit, schedule.spec.namespace, stamp)
    return holding.judge(holders.work_of_occurrence(schedule.spec, stamp.day)).verdict == "settled"


def check_start_edit(context: Context, edit: StartEdit) -> StartReview:
    """Return the omissions to store, and the warning about the new ones. This reads no table."""
    name, now_ms = edit.spec.qualified_name, context.commit.now_ms
    with suppress(BadExpression):  # the stored zone is not installed any more, and this apply may be the repair
        edited = context.row_after(edit.spec)
        new, after_ms = whole_timing(edited), max(now_ms, edited.watermark_ms)
        kept = list(_repairs_to_keep(edit.source, new, after_ms))
        found = _omitted_by_start(new, max(after_ms, _owed_after_ms(edit, new, now_ms)))
        found = (
            each for each in found if not any(_dates_of(other).includes(day_of(new, each.at_ms)) for other in kept)
        )
        omissions = list(islice(found, MAX_STORED + 1))
        added = [each for each in omissions if each not in edit.source.omissions]
        findings = [_warn(context, edit, new, added[0])] if added and _is_news(edit) else []
        stored = sorted([*kept, *omissions], key=lambda each: each.at_ms) if edit.is_required or edit.spec.once else []
        if edit.is_required and len(stored) > MAX_STORED and added:
            facts = {"limit": str(MAX_STORED), "first": str(_dates_of(stored[MAX_STORED]).first)}
            findings.append(Finding(Code.UNRECORDED_PERIODS, name, facts))
        return StartReview(findings, [Omitted(name, each, is_kept=True) for each in stored])
    return StartReview()


def _is_news(edit: StartEdit) -> bool:
    return edit.spec.start_ms != edit.source.spec.start_ms or not has_same_times(edit.spec, edit.source)


def _dates_of(omission: Omission) -> Dates:
    return period_dates(omission.per, local_date(omission.at_ms, omission.utc_offset_s))


def _owed_after_ms(edit: StartEdit, new: Timing, now_ms: int) -> int:
    """Return the time after which the former definition had occurrences to run, or to record as omitted."""
    source = edit.source
    old = whole_timing(source)
    following = next_run(old, max(past_until_ms(source, now_ms), edit.done_until_ms))
    times_ms = [each.at_ms for each in (*source.omissions, following) if each is not None and each.at_ms > now_ms]
    if following is not None and following.at_ms <= now_ms:
        return now_ms  # it waits for a business day
    if not times_ms:
        return edit.spec.start_ms or 0
    if has_same_times(edit.spec, source):
        return min(times_ms) - 1
    unit = unit_of(source.spec.trigger) or Unit.DAY
    if unit < Unit.DAY:
        return min(times_ms) - length_ms(unit)
    if is_long_interval(old) or is_long_interval(new):  # the nearest new time stands for a former one
        return min(times_ms) - (spacing_ms(old) if is_long_interval(old) else length_ms(unit)) // 2 - 1
    return before_date_ms(replace(new, start_ms=None), period_dates(per_of(unit), day_of(old, min(times_ms))).first)


def _omitted_by_start(new: Timing, after_ms: int) -> Iterator[Omission]:
    unstarted = replace(new, start_ms=None)
    while (found := next_run(unstarted, after_ms)) is not None and found.at_ms < (new.start_ms or 0):
        at_ms = found.at_ms
        yield Omission(at_ms, offset_s(new.in_force(at_ms).zone, at_ms // 1000), "day", has_no_skip=True)
        after_ms = max(at_ms, before_date_ms(unstarted, day_of(new, at_ms) + timedelta(days=1)))


def left_out_periods(row: Schedule) -> Iterator[Omission]:
    """Yield the periods that a change of times left out under 0.12.0 or an earlier release."""
    for each in row.omissions:
        own = next_run(replace(whole_timing(row), start_ms=None), each.at_ms - 1)
        if own is None or own.at_ms != each.at_ms:  # otherwise only `start` removes it
            yield each


def _repairs_to_keep(source: Schedule, new: Timing, after_ms: int) -> Iterator[Omission]:
    """Yield the `left_out_periods` that still have no run."""
    for each in left_out_periods(source):
        dates = _dates_of(each)
        coming = next_run(new, max(after_ms, before_date_ms(new, dates.first)))
        if coming is None or day_of(new, coming.at_ms) > dates.last:
            yield each


def _warn(context: Context, edit: StartEdit, new: Timing, first: Omission) -> Finding:
    following = next_run(new, first.at_ms)
    last_ms = last_run_ms(replace(new, start_ms=None), first.at_ms, (new.start_ms or 0) - 1) or first.at_ms
    caution = Caution(
        Code.OMITTED_PERIOD.value,
        edit.spec.qualified_name,
        old_time=format_timestamp(first.at_ms),
        new_time=None if following is None else format_timestamp(following.at_ms),
        start=format_timestamp(first.at_ms),
        dates="..".join(dict.fromkeys(str(day_of(new, each)) for each in (first.at_ms, last_ms))),
    )
    if context.revives(edit.spec):  # `strict` must not stand in the way of a rollback
        return Finding.of_caution(caution, Code.OMITTED_BY_REVIVAL)
    return Finding.to_record(schedule_ops.Finding(caution))
