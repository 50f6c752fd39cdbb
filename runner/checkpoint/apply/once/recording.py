"""Keeps `period_records` in step with runs and skip ranges, in the operation that changes them.

Each change is listed in `Commit.changed_periods`, so that `skips.judge_skips` can follow it at the end of the operation.
No check of the cluster version is needed, because only a definition with `once` leads here.
"""

from collections.abc import Sequence
from datetime import date
from typing import Final

from msgspec.structs import replace

from fencepost.models.once import Once
from fencepost.runner.checkpoint.apply.once.holders import current_stamp, is_under_once, work_of_occurrence, work_of_run
from fencepost.runner.checkpoint.apply.once.local_days import day_at
from fencepost.runner.checkpoint.limits import MAX_WAITING
from fencepost.runner.checkpoint.records import Attempt, Run, Schedule, SkipRange
from fencepost.runner.checkpoint.states import once as rules
from fencepost.runner.checkpoint.states.occurrence import PRUNED, RESTORED
from fencepost.runner.checkpoint.states.once import PeriodRecord, Role, Stamp
from fencepost.runner.checkpoint.states.outstanding import KEPT
from fencepost.runner.checkpoint.states.resolution import is_done
from fencepost.runner.checkpoint.tables.once import period_records
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import ChangedPeriod, Commit
from fencepost.runner.local_dates import Dates, period_dates

MAY_HAVE_RUN: Final = (RESTORED, PRUNED, "shadow")
"""The skip reasons that make a period possibly held."""


def record_run(commit: Commit, run: Run, attempts: Sequence[Attempt]) -> Run:
    """Update the records of a run that has changed, and return it with its new stamp, for the caller to store."""
    stamp = current_stamp(commit, run)
    return run if stamp is None else record_stamped_run(commit, run, stamp, attempts)


def record_stamped_run(commit: Commit, run: Run, stamp: Stamp, attempts: Sequence[Attempt]) -> Run:
    """Like `record_run`, under a given stamp."""
    role = rules.role_of(run, stamp, attempts)
    if role is not None or stamp.role is not None:
        note_change(commit, run, stamp)
    if role == "launched" and stamp.role in {None, "launched"}:
        _update_result(commit, run, stamp)
        return as_launched(run, stamp)
    return put_records(commit, run, stamp, role)


def as_launched(run: Run, stamp: Stamp) -> Run:
    """Return a run that has had a permit with a stamp that says so."""
    return rules.with_stamp(run, replace(stamp, role="launched"))


def _update_result(commit: Commit, run: Run, stamp: Stamp) -> None:
    """Store the result of a run that has launched. Its records keep the work that its last permit covered."""
    result = rules.result_of(run)
    for once in stamp.checks:
        key = (run.namespace, once.id, stamp.day.isoformat(), rules.ref_of(run))
        if not period_records.set_result(commit.cache.db, key, result):
            work = work_of_run(commit, run, stamp) if stamp.role is None else None
            period_records.put(commit.cache.db, _record_of(run, stamp, once, "launched", work))


def put_records(commit: Commit, run: Run, stamp: Stamp, role: Role | None) -> Run:
    """Replace a run's records by those of a role, and return it with its new stamp."""
    if stamp.role in {"decided", "skipped"}:
        period_records.delete_of_run(commit.cache.db, run.schedule_id, _recorded_ms(run), rules.ref_of(run))
    if stamp.role == "skipped" != role and run.outstanding_revision is None and run.retained_from_ms == KEPT:
        run = replace(run, retained_from_ms=commit.now_ms)  # it was kept only while it waited for its holder
    stamp = replace(stamp, role=role)
    if role in {None, "launched"}:
        stamp = replace(stamp, verdict=None, held_by=None, is_final=False, is_not_needed=False)
    if role is not None:
        insert_records(commit, run, stamp, role)
    return rules.with_stamp(run, stamp)


def insert_records(commit: Commit, run: Run, stamp: Stamp, role: Role) -> None:
    work = work_of_run(commit, run, stamp)
    # Two periods of one `id` can end on the same day, and so share a key. The older decides what matches, so it wins.
    for once in reversed(stamp.checks):
        period_records.put(commit.cache.db, _record_of(run, stamp, once, role, work))


def _record_of(run: Run, stamp: Stamp, once: Once, role: Role, work: str | None) -> PeriodRecord:
    if role == "skipped":
        first_day, last_day = period_records.stored_days(period_dates(once.per, stamp.day))
    else:
        first_day = last_day = stamp.day.isoformat()
    at_ms = _recorded_ms(run)
    replaces_ms = stamp.replaces_ms if role == "launched" else None
    return PeriodRecord(
        namespace=run.namespace,
        once_id=once.id,
        last_day=last_day,
        ref=rules.ref_of(run),
        first_day=first_day,
        role=role,
        result=rules.result_of(run),
        schedule_id=run.schedule_id,
        at_ms=at_ms,
        until_ms=at_ms,
        is_scheduled=run.scheduled_for_ms is not None,
        work=work,
        is_forced=stamp.force is not None,
        replaces_ms=replaces_ms,
        check_ms=replaces_ms,
    )


def _recorded_ms(run: Run) -> int:
    return run.created_ms if run.scheduled_for_ms is None else run.scheduled_for_ms


def note_change(commit: Commit, run: Run, stamp: Stamp) -> None:
    """Have the skips of a run's period judged again."""
    for once in stamp.checks:
        commit.changed_periods[ChangedPeriod(run.schedule_id, once.id, Dates(stamp.day, stamp.day))] = None


def record_skip(commit: Commit, schedule: Schedule, skip: SkipRange) -> None:
    """Note occurrences that have just been skipped without a run. A manual run may have done their work."""
    if skip.reason == RESTORED:
        record_lost_dependants(commit, schedule, (skip.first_ms, skip.last_ms))
    once = schedule.spec.once
    if not once:
        return
    dates = dates_between(commit, schedule, skip.first_ms, skip.last_ms)
    commit.changed_periods[ChangedPeriod(schedule.schedule_id, once.id, Dates(dates.last, dates.last))] = None
    if skip.reason in MAY_HAVE_RUN:
        put_possible(commit, schedule, once.id, (skip.first_ms, skip.last_ms), dates)


def record_lost_dependants(commit: Commit, schedule: Schedule, span_ms: tuple[int, int]) -> None:
    """Make a span possibly held all the way down a chain. A run that a restore lost may have started its dependants."""
    for dependant in commit.cache.load_schedules(commit.cache.dependants(*schedule.spec.full_name)):
        if once := dependant.spec.once:
            put_possible(commit, dependant, once.id, span_ms, dates_between(commit, dependant, *span_ms))
        record_lost_dependants(commit, dependant, span_ms)


def dates_between(commit: Commit, schedule: Schedule, first_ms: int, last_ms: int) -> Dates:
    """Return the local dates of a span of a schedule's occurrences."""
    days = [day_at(commit, schedule, at_ms).day for at_ms in (first_ms, last_ms)]
    return Dates(min(days), max(days))


def put_possible(commit: Commit, schedule: Schedule, once_id: str, span_ms: tuple[int, int], dates: Dates) -> None:
    """Make the periods of these dates possibly held."""
    period_records.put(commit.cache.db, _range_record(schedule, once_id, "possible", span_ms, dates))


def record_resolution(commit: Commit, schedule: Schedule, record: Run | SkipRange) -> None:
    """Follow a resolution that was just stored or removed."""
    if isinstance(record, SkipRange):
        _record_range_resolution(commit, schedule, record)
        return
    run = commit.cache.run(record.run_id)
    assert run is not None, "it was stored a moment ago"
    if is_under_once(commit, run):
        commit.cache.put_run(record_run(commit, run, commit.cache.attempts(run.run_id)))


def _record_range_resolution(commit: Commit, schedule: Schedule, skip: SkipRange) -> None:
    """Replace the holds of the range that `skip` was part of. They may be under a former `id`."""
    found = period_records.of_ranges(commit.cache.db, schedule.schedule_id, skip.first_ms, skip.last_ms)
    former = [each for each in found if each.role == "decided" and not each.is_period_resolution]
    period_records.delete(commit.cache.db, former)
    for hold in former:
        dates = Dates(date.fromisoformat(hold.first_day), date.fromisoformat(hold.last_day))
        commit.changed_periods[ChangedPeriod(schedule.schedule_id, hold.once_id, dates)] = None
        for part in coverage.skips_within(commit.tables, schedule.schedule_id, hold.at_ms, hold.until_ms, MAX_WAITING):
            if part.resolution is not None:
                put_resolved_range(commit, schedule, hold.once_id, part, hold.work)
    if schedule.spec.once and skip.resolution is not None:
        # Only the last period of a range can match. A person decides about a skip in any other.
        day, is_guess = day_at(commit, schedule, skip.last_ms)
        work = None if is_guess else work_of_occurrence(schedule.spec, day)
        put_resolved_range(commit, schedule, schedule.spec.once.id, skip, work)


def put_resolved_range(commit: Commit, schedule: Schedule, once_id: str, skip: SkipRange, work: str | None) -> None:
    """Make a resolved skip range hold the periods from its first occurrence to its last."""
    dates = dates_between(commit, schedule, skip.first_ms, skip.last_ms)
    record = _range_record(schedule, once_id, "decided", (skip.first_ms, skip.last_ms), dates)
    result: rules.Result = "resolved_done" if is_done(skip) else "closed"
    period_records.put(commit.cache.db, replace(record, result=result, work=work))
    commit.changed_periods[ChangedPeriod(schedule.schedule_id, once_id, dates)] = None


def _range_record(schedule: Schedule, once_id: str, role: Role, span_ms: tuple[int, int], dates: Dates) -> PeriodRecord:
    return PeriodRecord(
        namespace=schedule.spec.namespace,
        once_id=once_id,
        last_day=dates.last.isoformat(),
        ref=f"~{role}/{schedule.schedule_id}/{span_ms[0]}",
        first_day=dates.first.isoformat(),
        role=role,
        result="closed",
        schedule_id=schedule.schedule_id,
        at_ms=span_ms[0],
        until_ms=span_ms[1],
        is_scheduled=True,
        work=None,
    )
