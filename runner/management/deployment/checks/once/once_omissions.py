"""Finds the periods that an edit leaves without an occurrence, so that none of required work is lost without a record."""

import dataclasses
from collections.abc import Iterator, Sequence
from itertools import chain, islice, takewhile
from typing import Final, NamedTuple, get_args

from msgspec.structs import replace

from fencepost.models.definitions import Caution
from fencepost.models.once import Per
from fencepost.runner.calendar import Timing, next_run, occurrences
from fencepost.runner.calendar.cron.fire_times import offset_s
from fencepost.runner.calendar.omitted_periods import (
    OmittedPeriod,
    check_omission,
    find_omitted,
    is_whole_period,
    last_omitted_day,
    span_of,
)
from fencepost.runner.calendar.periods import Unit, unit_of
from fencepost.runner.checkpoint.apply.once.omissions import MAX_STORED
from fencepost.runner.checkpoint.ops import schedule_ops
from fencepost.runner.checkpoint.ops.schedule_ops import Omitted
from fencepost.runner.checkpoint.records import Head
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import format_timestamp
from fencepost.runner.local_dates import local_date
from fencepost.runner.management.deployment.checks.once.once_edits import Former, OnceEdit
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import Code, Finding
from fencepost.runner.planning.shift.moves import place
from fencepost.runner.planning.shift.replanning import replan
from fencepost.runner.schedule_spec import After, Moves, Omission

_CANDIDATES: Final = 3
"""How many periods can be the first one that is left out.

The first may have had its occurrence, and the former time of the second may pass before the commit.
"""
_GAPS: Final = frozenset({Code.SKIPPED_PERIOD, Code.SKIPPED_DATE})


class OmissionReview(NamedTuple):
    """The findings for the caller, and the periods for the state machine."""

    findings: Sequence[Finding] = ()
    omitted: Sequence[Omitted] = ()


def with_unrecorded_gaps(findings: Sequence[Finding], commit: Commit) -> set[str]:
    """Return the schedules that a commit would now leave with work that has neither a run nor a skip."""
    current = (each for each in findings if each.recorded is None or each.recorded.holds_at(commit.now_ms))
    return {each.schedule for each in current if _is_unrecorded_gap(each)}


def with_unchecked_gaps(context: Context, findings: Sequence[Finding]) -> set[str]:
    """Return the schedules without `once` whose gaps the checks of a retiming can miss.

    Those are the schedules that return, and those whose `start` has passed but may still remove this period's time.
    """
    with_known_gaps = {each.schedule for each in findings if each.code in _GAPS}
    found = set()
    for spec in context.op.schedules:
        row = context.plan.rows.get(spec.full_name)
        if row is None or spec.once or spec.qualified_name in with_known_gaps:
            continue
        has_started = spec.start_ms is not None and spec.start_ms <= context.commit.now_ms
        if row.deleted_ms is not None or (has_started and not context.is_unchanged(spec)):
            found.add(spec.qualified_name)
    return found


def _is_unrecorded_gap(finding: Finding) -> bool:
    if finding.code in _GAPS and finding.recorded is not None:
        return not finding.recorded.required_times
    return finding.code in {Code.UNSHIFTED_AND_EXCLUDED, Code.REVIVAL_GAP}


def check_omissions(edit: OnceEdit, reported: Sequence[Finding], commit: Commit) -> OmissionReview:
    """Return the schedule's findings, and the periods from which the state machine selects those to store.

    Args:
        reported: what the other checks have found about this schedule.
    """
    if isinstance(edit.spec.trigger, After):
        return OmissionReview(reported)  # the edits of its chain's first schedule are checked instead
    edit = _without_unshifted(edit, commit.head)
    kept = list(_still_omitted(edit))
    periods = list(kept)
    findings = list(reported)
    for former in edit.formers:
        if found := _newly_omitted(edit, former):
            periods += [each for each in found if _is_recorded(edit, former, each)]
            if edit.has_required_gap and any(each.from_ms <= edit.now_ms for each in found):
                # Their advice to do the work by hand would repeat it when the item is run.
                findings = [each for each in findings if not _is_unrecorded_gap(each)]
            findings += _warn(edit, former, found[:_CANDIDATES], tuple(findings))
            break
    periods.sort(key=lambda each: each.omission.at_ms)
    if edit.is_required and len(periods) > MAX_STORED:
        facts = {"limit": str(MAX_STORED), "first": str(periods[MAX_STORED].dates.first)}
        findings.append(Finding(Code.UNRECORDED_PERIODS, edit.spec.qualified_name, facts))
    omitted = [replace(_to_store(edit, each), is_kept=edit.is_required or each in kept) for each in periods]
    return OmissionReview(findings, omitted)


def _without_unshifted(edit: OnceEdit, head: Head) -> OnceEdit:
    """Count the occurrences as past that never run, because `shift` came too late to move them off an excluded date."""
    formers = [
        each._replace(passed_ms=_last_unshifted_ms(each.timing, each.row.move_state, each.passed_ms))
        for each in edit.formers
    ]
    calendar = edit.calendar
    if edit.spec.shift:
        moves = replan(edit.row, edit.spec, head, edit.now_ms).moves
        calendar = calendar._replace(after_ms=_last_unshifted_ms(calendar.timing, moves, calendar.after_ms))
    return dataclasses.replace(edit, formers=formers, calendar=calendar)


def _last_unshifted_ms(timing: Timing, moves: Moves, after_ms: int) -> int:
    if moves.unmoved_until_ms <= after_ms:
        return after_ms
    unmoved = takewhile(lambda each: each.at_ms <= moves.unmoved_until_ms, occurrences(timing, after_ms))
    skipped = takewhile(lambda each: place(timing, moves, each).skipped is not None, unmoved)
    return max((each.at_ms for each in skipped), default=after_ms)


def _still_omitted(edit: OnceEdit) -> Iterator[OmittedPeriod]:
    """Yield the periods that earlier edits left out, unless this one gives them an occurrence."""
    new = edit.calendar.timing
    coming = [(former, each) for former in edit.formers for each in former.row.omissions if each.at_ms > edit.now_ms]
    for former, stored in coming:
        is_declared = edit.spec.once and is_whole_period(edit.spec.once.per, new)
        omission = replace(stored, per=edit.spec.once.per) if edit.spec.once and is_declared else stored
        found = check_omission(omission, new, edit.calendar.after_ms) if is_whole_period(omission.per, new) else None
        if found is None:
            continue
        # Without `once`, nothing would keep its backfill from repeating a manual run.
        once = None if edit.spec.once else former.row.spec.once
        if not (once and edit.holding(once, found.dates.first).holders):
            yield found


def _is_recorded(edit: OnceEdit, former: Former, period: OmittedPeriod) -> bool:
    """Return whether a period is required, or is one of `once` and a run of either calendar stands for no more."""
    per = period.omission.per
    return edit.has_required_gap or (per in edit.pers and is_whole_period(per, former.timing, edit.calendar.timing))


def _compared_per(edit: OnceEdit, former: Former) -> Per | None:
    """Return the declared period, or the trigger's if that is longer. Only an `id` may link the two definitions."""
    old, new = former.timing, edit.calendar.timing
    if not edit.pers:
        return next((per for per in get_args(Per) if edit.has_required_gap and is_whole_period(per, new)), None)
    declared = (per for per in edit.pers if is_whole_period(per, old, new))
    longer = (per for per in get_args(Per) if Unit[per.upper()] >= Unit[edit.pers[0].upper()])
    inferred = (per for per in longer if unit_of(new.trigger) is not None and is_whole_period(per, new))
    return next(chain(declared, inferred), None)


def _newly_omitted(edit: OnceEdit, former: Former) -> list[OmittedPeriod]:
    old, new = former.timing, edit.calendar.timing
    per = _compared_per(edit, former)
    if per is None or former.row.spec.shadow or former.row.reached_max_runs:
        return []
    limit = _CANDIDATES + (MAX_STORED if edit.is_required else 0)
    found = islice(find_omitted(old, new, per, former.passed_ms, edit.calendar.after_ms), limit)
    periods = [each for each in found if not _has_had_occurrence(edit, each)]
    if not edit.pers and (unit_of(old.trigger) or Unit.YEAR) < Unit.DAY:
        # An hourly job has its runs whatever the date, so it loses none if the new zone has already ended one.
        periods = [each for each in periods if span_of(each.dates, new).end_ms > edit.now_ms]
    return periods


def _has_had_occurrence(edit: OnceEdit, period: OmittedPeriod) -> bool:
    """Return whether a definition before the old one has served a period."""
    if any(map(period.dates.includes, edit.last_days)):
        return True
    once = edit.spec.once
    if not once and edit.is_done(period.dates.first):
        return True  # a manual run has replaced its occurrence, and no `once` is left to settle an item
    return bool(once and any(each.is_scheduled for each in edit.holding(once, period.dates.first).holders))


def _is_lost(edit: OnceEdit, period: OmittedPeriod) -> bool:
    return (edit.spec.start_ms or 0) <= period.placed_ms <= (edit.restored_ms or -1)


def _to_store(edit: OnceEdit, period: OmittedPeriod) -> Omitted:
    name = edit.spec.qualified_name
    if not _is_lost(edit, period):
        omission = replace(period.omission, has_no_skip=True) if edit.has_required_gap else period.omission
        return Omitted(name, omission, period.from_ms)
    utc_offset_s = offset_s(edit.calendar.timing.zone, period.placed_ms // 1000)
    return Omitted(name, Omission(period.placed_ms, utc_offset_s, period.omission.per), is_lost=True)


def _warn(
    edit: OnceEdit, former: Former, periods: Sequence[OmittedPeriod], reported: Sequence[Finding]
) -> Iterator[Finding]:
    """Yield a caution for each of the spans in which the apply may commit."""
    gaps = {each.caution.old_time for each in reported if each.caution and each.code in _GAPS}
    # `strict` must not stand in the way of a rollback.
    is_revival = former.row.deleted_ms is not None and former.row == edit.row
    from_ms = 0
    for period in periods:
        if edit.is_done(local_date(period.omission.at_ms, period.omission.utc_offset_s)):
            continue
        from_ms = max(from_ms, period.from_ms)
        caution = _caution_of(edit, former, period)
        recorded = schedule_ops.Finding(caution, from_ms, period.omission.at_ms)
        current = (each for each in reported if each.from_ms <= max(from_ms, edit.now_ms))
        named = {each.caution.old_time for each in current if each.caution and each.code is Code.SKIPPED_PERIOD}
        from_ms = period.omission.at_ms
        if caution.old_time in named and caution.dates == _format_dates(*map(str, period.dates)):
            continue
        if not _is_recorded(edit, former, period):
            if caution.old_time in gaps or caution.new_time is None:
                continue
            caution = _as_likely_gap(edit, period, caution)
            recorded = replace(recorded, caution=caution)
        if not is_revival:
            yield Finding.to_record(recorded)
        elif recorded.holds_at(edit.now_ms):
            yield Finding.of_caution(caution, Code.OMITTED_BY_REVIVAL)


def _caution_of(edit: OnceEdit, former: Former, period: OmittedPeriod) -> Caution:
    new = edit.calendar.timing
    following = next_run(new, max(edit.calendar.after_ms, period.placed_ms))
    last_day = period.dates.last
    if following is not None:
        last_day = last_omitted_day(former.timing, new, period, following.at_ms)
    lost_time = format_timestamp(period.placed_ms) if _is_lost(edit, period) else None
    is_delayed = period.placed_ms < (edit.spec.start_ms or 0) and edit.now_ms < period.placed_ms
    return Caution(
        Code.OMITTED_PERIOD.value,
        edit.spec.qualified_name,
        old_time=format_timestamp(period.omission.at_ms),
        new_time=None if following is None else format_timestamp(following.at_ms),
        start=format_timestamp(period.placed_ms) if is_delayed else None,
        first_missed=lost_time,
        last_missed=lost_time,
        needs_force=lost_time is not None,
        dates=_format_dates(str(period.dates.first), str(last_day)),
    )


def _as_likely_gap(edit: OnceEdit, period: OmittedPeriod, caution: Caution) -> Caution:
    """Word a period that is only inferred as for a schedule without `once`. Nothing keeps its backfill from a repeat."""
    gap = Caution(Code.SKIPPED_PERIOD.value, caution.schedule, old_time=caution.old_time, new_time=caution.new_time)
    start_ms = edit.calendar.timing.start_ms or 0
    if period.placed_ms < start_ms:
        return replace(gap, start=format_timestamp(start_ms))
    missed = format_timestamp(period.placed_ms)
    return replace(gap, first_missed=missed, last_missed=missed, needs_force=True)


def _format_dates(first: str, last: str) -> str:
    return first if first == last else f"{first}..{last}"
