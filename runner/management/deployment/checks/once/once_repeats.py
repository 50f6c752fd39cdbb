"""Relates `once` to the checks of a retiming: a period that is done needs no caution while `once` protects it."""

import dataclasses
from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import date
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.models.once import Once
from fencepost.models.periods import period_label
from fencepost.runner.calendar import BadExpression, next_run
from fencepost.runner.calendar.due_twice import day_of
from fencepost.runner.calendar.omitted_periods import is_whole_period, span_of
from fencepost.runner.calendar.periods import times_within, unbounded
from fencepost.runner.calendar.retiming import start_after
from fencepost.runner.checkpoint.apply.once.holders import work_of_occurrence
from fencepost.runner.checkpoint.states.once import PeriodRecord
from fencepost.runner.ids import format_timestamp
from fencepost.runner.local_dates import Dates, period_dates
from fencepost.runner.management.deployment.checks.once.once_edits import Former, OnceEdit
from fencepost.runner.management.deployment.checks.retiming_findings import with_end_of_pause
from fencepost.runner.management.deployment.checks.surplus import finding_of_repeat
from fencepost.runner.management.deployment.findings import Code, Finding, Times
from fencepost.runner.management.forms.due_times import without_skips
from fencepost.runner.planning.shift.moves import upcoming
from fencepost.runner.schedule_spec import After

_REPEATS: Final = frozenset({Code.REPEATED_PERIOD, Code.SURPLUS_AFTER_MANUAL_RUN})


def is_more_frequent(edit: OnceEdit) -> bool:
    """Return whether the new calendar is due several times in the latest period that a manual run replaced."""
    if not edit.replaced:
        return False
    new = edit.calendar.timing
    times_ms = times_within(unbounded(new), span_of(edit.replaced[0].period, new))
    return times_ms is None or len(times_ms) > 1


def silence_done_periods(edit: OnceEdit, findings: Sequence[Finding]) -> Iterator[Finding]:
    """Pass on a schedule's findings, with a note in place of each that concerns only periods that are done."""
    for finding in findings:
        # Without `once`, no skip would make the dependants of a gap outstanding. `review_freed_gap` decides about that.
        is_guarded = bool(edit.spec.once) or finding.code in _REPEATS
        days = _days_concerned(edit, finding) if is_guarded else []
        if not (days and all(map(edit.is_done, days))):
            yield _with_awaited_period(edit, finding, days)
            continue
        once = edit.once_on(days[0])
        assert once is not None, "only `once` makes a period done"
        dates = _format_period(once, days[0])
        # The state machine still stores what the check has found, for the day when `once` is removed.
        recorded = finding.recorded and replace(finding.recorded, is_silent=True)
        yield Finding(Code.PERIOD_DONE, finding.schedule, {"dates": dates}, recorded=recorded)


def _format_period(once: Once, day: date) -> str:
    period = period_dates(once.per, day)
    return str(period.first) if period.first == period.last else f"{period.first}..{period.last}"


def _with_awaited_period(edit: OnceEdit, finding: Finding, days: Sequence[date]) -> Finding:
    """Name the period in a repeat whose skip will wait for a matching holder, so that it neither runs nor pages."""
    if finding.caution is None or finding.code not in _REPEATS or len(set(days)) != 1:
        return finding
    once = edit.once_on(days[0])
    if once is None:
        return finding
    if edit.verdict_on(days[0]) not in {"waiting", "covered"} and not _waits_for_business_day(edit, once, days[0]):
        return finding
    return finding.with_caution(replace(finding.caution, dates=_format_period(once, days[0])))


def review_free_period(edit: OnceEdit, finding: Finding) -> Finding:
    """Offer a plain backfill for a skipped repeat that has a free period of its own, as `is_guarded_by_once` will."""
    caution, times, once = finding.caution, finding.times, edit.spec.once
    if finding.code not in _REPEATS or caution is None or times is None:
        return finding
    if not caution.skipped or times.start_ms != times.new_ms:
        return finding
    former, new = edit.formers[0], edit.calendar.timing
    if not once or former.row.spec.once != once or not is_whole_period(once.per, former.timing, new):
        return finding
    if edit.has_dependants or edit.holding(once, day_of(new, times.new_ms)).blocks():
        return finding
    return finding.with_caution(replace(caution, first_missed=caution.new_time))


def _waits_for_business_day(edit: OnceEdit, once: Once, day: date) -> bool:
    """Return whether an occurrence without a run survives the edit, and will hold the period of this date."""
    if edit.row is None or edit.row.deleted_ms is not None or not (edit.row.spec.shift and edit.spec.shift):
        return False
    with suppress(BadExpression):  # the stored zone is not installed any more, and this apply may be the repair
        first = next(without_skips(upcoming(edit.row, edit.now_ms)), None)
        if first is not None and first.at_ms <= edit.now_ms:
            return period_dates(once.per, day).includes(day_of(edit.calendar.timing, first.at_ms))
    return False


def note_done_period(edit: OnceEdit, reported: Sequence[Finding]) -> Iterator[Finding]:
    """Note that the first occurrence of a schedule will be skipped, because a removed one has done its period."""
    once = edit.spec.once
    is_new = edit.row is None or edit.row.deleted_ms is not None
    if not once or not is_new or any(each.code in {Code.PERIOD_DONE, *_REPEATS} for each in reported):
        return
    following = next_run(edit.calendar.timing, edit.calendar.after_ms)
    if following is not None and edit.is_done(day := day_of(edit.calendar.timing, following.at_ms)):
        yield Finding(Code.PERIOD_DONE, edit.spec.qualified_name, {"dates": _format_period(once, day)})


def check_inherited_period(edit: OnceEdit, reported: Sequence[Finding]) -> Iterator[Finding]:
    """Warn if runs from before a new `once` hold the next occurrence's period, as after a change to `per = "year"`."""
    once, new = edit.spec.once, edit.calendar.timing
    former = next((each for each in edit.formers if each.row == edit.row), None)
    if not once or former is None or former.row.spec.once == once:
        return
    if any(each.code in _REPEATS and each.from_ms <= edit.now_ms for each in reported):
        return
    following = next_run(new, edit.calendar.after_ms)
    if following is None or edit.once_on(day := day_of(new, following.at_ms)) != once or edit.is_done(day):
        return
    period = period_dates(once.per, day)
    if former.row.spec.once:
        is_held = edit.holding(replace(former.row.spec.once, per=once.per), day).blocks()
    else:
        is_held = former.last_day is not None and period.includes(former.last_day)
    if is_held:
        facts = {"period": period_label(once.per, period.first), "at": format_timestamp(following.at_ms)}
        yield Finding(Code.PERIOD_INHERITED, edit.spec.qualified_name, facts)


def review_freed_gap(edit: OnceEdit, finding: Finding) -> Finding:
    """Keep the advice for a gap from repeating a run that only the former `once` links to that period."""
    times, recorded = finding.times, finding.recorded
    if finding.code is not Code.SKIPPED_PERIOD or times is None or recorded is None:
        return finding
    former, new = edit.formers[0], edit.calendar.timing
    day = day_of(former.timing, times.old_ms)
    at_ms = times.missed_ms[0] if times.missed_ms else span_of(Dates(day, day), new).start_ms
    once = next((each for each in former.onces if _freed_holder(edit, former, each, at_ms)), None)
    if once is None:
        return finding
    work = work_of_occurrence(replace(edit.spec, once=once), day)
    is_done = edit.holding(once, day).judge(work).verdict == "settled"
    # A manual run has started no dependants, so their work is still left out.
    if is_done and not edit.has_dependants and _is_only_gap(edit, times, once, day):
        recorded = replace(recorded, left_out_ms=None, required_times=UNSET, is_silent=True)
        return Finding(Code.PERIOD_DONE, finding.schedule, {"dates": _format_period(once, day)}, recorded=recorded)
    if not times.missed_ms:
        return finding
    forced = replace(recorded, caution=replace(recorded.caution, needs_force=True), left_out_ms=None)
    return dataclasses.replace(Finding.to_record(forced), times=times)


def _is_only_gap(edit: OnceEdit, gap: Times, once: Once, day: date) -> bool:
    """Return whether a gap leaves out nothing but one period: the new calendar resumes when the old one would."""
    old, new = edit.formers[0].timing, edit.calendar.timing
    period = period_dates(once.per, day)
    if not all(period.includes(day_of(new, each)) for each in gap.missed_ms):
        return False
    following = next_run(old, gap.old_ms)
    resumed = period_dates(once.per, day_of(new, gap.new_ms))
    return following is not None and resumed.first <= day_of(old, following.at_ms)


def _days_concerned(edit: OnceEdit, finding: Finding) -> list[date]:
    """Return the local dates of the runs that a finding says are repeated or left out; none for any other finding."""
    times, new = finding.times, edit.calendar.timing
    if times is None:
        return []
    if finding.code is Code.SKIPPED_PERIOD and times.missed_ms:
        return [day_of(new, each) for each in (times.missed_ms[0], times.missed_ms[-1])]
    if finding.code is Code.SKIPPED_PERIOD and edit.spec.once and not isinstance(edit.spec.trigger, After):
        # It names only the first period. `once_omissions` reports any later ones, but only if it applies.
        old = edit.formers[0].timing
        return [day_of(old, times.old_ms)] if is_whole_period(edit.spec.once.per, old, new) else []
    if finding.code not in _REPEATS:
        return []
    following = next_run(new, times.new_ms)
    if following is not None and following.at_ms < (times.start_ms or 0):
        return []  # each period has one run, so a second one repeats more than `once` knows of
    return [day_of(new, at_ms) for at_ms in (times.new_ms, times.last_skipped_ms or times.new_ms)]


def check_freed_period(edit: OnceEdit, reported: Sequence[Finding]) -> Iterator[Finding]:
    """Find the repeat that only the former `once` prevented. The edit that caused it may have had no caution."""
    new = edit.calendar.timing
    following = next_run(new, edit.calendar.after_ms)
    if following is None:
        return
    # Another check may report the repeat only for a later commit, when the old time has fallen due too.
    until_ms = min([following.at_ms, *(each.from_ms for each in reported if each.code is Code.REPEATED_PERIOD)])
    freed = (_freed_holder(edit, former, once, following.at_ms) for former in edit.formers for once in former.onces)
    holder = next(filter(None, freed), None)
    stays_replaced = any(each.period.includes(day_of(new, following.at_ms)) for each in edit.replaced)
    if holder is None or stays_replaced or until_ms <= edit.now_ms:
        return
    spec, served = edit.spec, () if edit.row is None else edit.row.served_periods
    is_surplus = any(each.guards(spec) and each.covers(following.at_ms) for each in served)
    times = Times(holder.at_ms, following.at_ms, start_after(new, following.at_ms))
    if is_surplus:
        times = times._replace(last_skipped_ms=following.at_ms)
    finding = finding_of_repeat(spec, times, (spec.qualified_name,) if is_surplus else ())
    yield with_end_of_pause(finding.recording(0, until_ms), new)


def _freed_holder(edit: OnceEdit, former: Former, old_once: Once, at_ms: int) -> PeriodRecord | None:
    """Return the run for whose sake the former `once` would skip an occurrence, unless the new one does so too."""
    new_once, new = edit.spec.once, edit.calendar.timing
    if old_once == new_once:
        return None
    day = day_of(new, at_ms)
    if len(times_within(unbounded(new), span_of(period_dates(old_once.per, day), new)) or ()) != 1:
        return None  # the new trigger asks for several runs in that period
    is_continued = former.row == edit.row
    spec = former.row.spec if former.row.deleted_ms is None else edit.spec  # a tombstone has no target
    work = work_of_occurrence(replace(spec, once=old_once), day)
    for holder in edit.holding(old_once, day).holders:
        if holder.role != "launched" and holder.result != "resolved_done":
            continue
        keeps_holder = new_once and (is_continued or new_once.id == old_once.id)
        if new_once and keeps_holder and period_dates(new_once.per, day).includes(date.fromisoformat(holder.last_day)):
            return None
        if holder.is_scheduled or holder.matches(work):
            return holder
    return None
