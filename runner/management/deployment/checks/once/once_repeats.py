"""Finds what an edit of `once` does to the current period: it may free one that has run, or hold one that has not."""

import dataclasses
from collections.abc import Iterator
from datetime import date

from msgspec.structs import replace

from fencepost.models.definitions import Caution
from fencepost.models.once import Once
from fencepost.models.periods import period_label
from fencepost.runner.calendar import next_run
from fencepost.runner.calendar.due_twice import day_of
from fencepost.runner.calendar.periods import span_of, times_within, unbounded
from fencepost.runner.calendar.shifting import moved_ms
from fencepost.runner.checkpoint.apply.once.holders import work_of_occurrence
from fencepost.runner.checkpoint.ops import schedule_ops
from fencepost.runner.checkpoint.states.once import PeriodRecord
from fencepost.runner.ids import format_timestamp
from fencepost.runner.local_dates import period_dates
from fencepost.runner.management.deployment.checks.once.once_edits import Former, OnceEdit
from fencepost.runner.management.deployment.findings import Code, Finding
from fencepost.runner.schedule_spec import After


def is_more_frequent(edit: OnceEdit) -> bool:
    """Return whether the new calendar is due several times in the latest period that a manual run replaced."""
    if not edit.replaced:
        return False
    new = edit.calendar.timing
    times_ms = times_within(unbounded(new), span_of(edit.replaced[0].period, new))
    return times_ms is None or len(times_ms) > 1


def _format_period(once: Once, day: date) -> str:
    period = period_dates(once.per, day)
    return str(period.first) if period.first == period.last else f"{period.first}..{period.last}"


def check_once_edit(edit: OnceEdit) -> list[Finding]:
    return list(_check_freed_period(edit)) or [*_note_done_period(edit), *_check_inherited_period(edit)]


def _note_done_period(edit: OnceEdit) -> Iterator[Finding]:
    """Note that the first occurrence of a schedule will be skipped, because a removed one has done its period."""
    once = edit.spec.once
    is_new = edit.row is None or edit.row.deleted_ms is not None
    if not once or not is_new:
        return
    following = next_run(edit.calendar.timing, edit.calendar.after_ms)
    if following is not None and edit.is_done(day := day_of(edit.calendar.timing, following.at_ms)):
        yield Finding(Code.PERIOD_DONE, edit.spec.qualified_name, {"dates": _format_period(once, day)})


def _check_inherited_period(edit: OnceEdit) -> Iterator[Finding]:
    """Warn if runs from before a new `once` hold the next occurrence's period, as after a change to `per = "year"`."""
    once, new = edit.spec.once, edit.calendar.timing
    former = next((each for each in edit.formers if each.row == edit.row), None)
    if not once or former is None or former.row.spec.once == once:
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


def _check_freed_period(edit: OnceEdit) -> Iterator[Finding]:
    """Find the repeat that only the former `once` prevented."""
    new = edit.calendar.timing
    following = next_run(new, edit.calendar.after_ms)
    if following is None:
        return
    freed = (_freed_holder(edit, former, once, following.at_ms) for former in edit.formers for once in former.onces)
    holder = next(filter(None, freed), None)
    stays_replaced = any(each.period.includes(day_of(new, following.at_ms)) for each in edit.replaced)
    spec, at_ms = edit.spec, following.at_ms
    is_surplus = edit.row is not None and any(
        each.guards(spec) and each.covers(at_ms) for each in edit.row.served_periods
    )
    if holder is None or stays_replaced or is_surplus:
        return
    upstream = f"{spec.namespace}/{spec.trigger.schedule}" if isinstance(spec.trigger, After) else None
    later = next_run(new, at_ms)
    start_ms = at_ms + 1_000 if later is None else later.at_ms
    if upstream and (due_ms := moved_ms(new, start_ms) or start_ms) < start_ms:
        start_ms = due_ms - 1_000  # a dependant has no `start`, so it pauses until its next run is due
    caution = Caution(
        Code.REPEATED_PERIOD.value,
        spec.qualified_name,
        other=upstream,
        old_time=format_timestamp(holder.at_ms),
        new_time=format_timestamp(at_ms),
        start=format_timestamp(start_ms),
    )
    finding = Finding.to_record(schedule_ops.Finding(caution, until_ms=at_ms))
    yield dataclasses.replace(finding, repeated_day=day_of(new, at_ms))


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
