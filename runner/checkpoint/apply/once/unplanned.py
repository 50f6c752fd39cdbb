"""Finds the occurrences that a manual run has replaced, and that no plan will record, as in a pause.

Dependants and `max_runs` follow the skip of such an occurrence, so `skips.py` must store it.
"""

from datetime import date
from typing import Final

from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.occurrence import coverage_of
from fencepost.runner.checkpoint.states.once import PeriodRecord, stamp_of
from fencepost.runner.checkpoint.tables import coverage, period_records
from fencepost.runner.checkpoint.tables.transaction import ChangedPeriod, Commit
from fencepost.runner.local_dates import Dates, period_dates, times_in_any_zone

MAX_RECORDS: Final = 200
"""How many of the newest records of an `id` the end of a pause reads."""


def passed_time_ms(commit: Commit, schedule: Schedule, holder: PeriodRecord) -> int | None:
    """Return the time of the occurrence that a manual run replaces; None until planning or a pause has passed it."""
    run = None if holder.run_id is None else commit.cache.run(holder.run_id)
    stamp = None if run is None else stamp_of(run)
    if stamp is None or stamp.replaces_ms is None:
        return None
    root = coverage.root_of(commit.tables, schedule)
    passed_ms = root.watermark_ms if root.enabled else max(root.watermark_ms, commit.now_ms)
    retimed_ms = coverage_of(root).retimed_ms
    if holder.at_ms <= retimed_ms < stamp.replaces_ms:
        # An edit took that time away, and only the calendar knows the new one. The run's own time stands in for it.
        return holder.at_ms // 1_000 * 1_000 if retimed_ms < passed_ms else None
    if stamp.replaces_ms > passed_ms or coverage.awaited_run(commit.tables, schedule, stamp.replaces_ms) is not None:
        return None
    return stamp.replaces_ms


def note_resumption(commit: Commit, schedule: Schedule, paused_ms: int) -> None:
    """Have the periods of a pause judged again if a manual run holds them, all the way down a chain."""
    if once := schedule.spec.once:
        for record in period_records.newest(commit.cache.db, schedule.spec.namespace, once.id, MAX_RECORDS):
            day = date.fromisoformat(record.last_day)
            _, until_ms = times_in_any_zone(period_dates(once.per, day))
            if until_ms < paused_ms:
                break
            if record.is_holder and not record.is_scheduled:
                commit.changed_periods[ChangedPeriod(schedule.schedule_id, once.id, Dates(day, day))] = None
    for dependant in commit.cache.load_schedules(commit.cache.dependants(*schedule.spec.full_name)):
        note_resumption(commit, dependant, paused_ms)
