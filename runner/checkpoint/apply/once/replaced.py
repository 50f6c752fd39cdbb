"""Finds the occurrence that a manual run has replaced, which stays settled if `once` is changed or removed."""

from collections.abc import Iterator
from datetime import date, timedelta
from typing import Final

from msgspec.structs import replace

from fencepost.models.once import Once
from fencepost.runner.checkpoint.apply.once import holders
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import RunState, Schedule
from fencepost.runner.checkpoint.states import once as rules
from fencepost.runner.checkpoint.states.once import Replaced
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.once import period_records
from fencepost.runner.checkpoint.tables.rerun import nearby_runs
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.local_dates import Dates, local_date, period_dates
from fencepost.runner.schedule_spec import ScheduleSpec

_ANY_ZONE: Final = timedelta(days=1)


def replaced_after_edit(commit: Commit, stored: Schedule, spec: ScheduleSpec) -> list[Replaced]:
    """Return the periods that a former `once` still guards when `spec` follows `stored`, latest first. Writes nothing."""
    today = local_date(commit.now_ms, 0)
    has_named_periods = commit.has(Feature.NAMED_PERIODS)
    found = list(rules.replaced_periods(stored))
    once = stored.spec.once
    if once and once != spec.once:
        dates = Dates(
            period_dates(once.per, today - _ANY_ZONE).first, date.max if has_named_periods else today + _ANY_ZONE
        )
        # A tombstone has no target, so the definition that revives it stands in.
        former = stored.spec if stored.deleted_ms is None else replace(spec, once=once)
        for day, work, replaces_ms in _manual_runs(commit, stored, once, dates):
            # An earlier edit may have changed the work since the run was triggered.
            was_own_work = replaces_ms is not None and commit.has(Feature.ONCE_ACROSS_EDITS)
            if was_own_work or work == holders.work_of_occurrence(former, day):
                found.append(Replaced(once, day))
        records = period_records.within(commit.cache.db, stored.spec.namespace, once.id, dates)
        found += [Replaced(once, date.fromisoformat(each.last_day)) for each in records if each.is_period_resolution]
    by_period: dict[Dates, Replaced] = {}
    for each in found:
        if today - _ANY_ZONE <= each.period.last:
            by_period.setdefault(each.period, each)
    latest_first = sorted(by_period.values(), key=lambda each: each.period.last, reverse=True)
    return latest_first if has_named_periods else latest_first[:1]


def _manual_runs(
    commit: Commit, stored: Schedule, once: Once, dates: Dates
) -> Iterator[tuple[date, str | None, int | None]]:
    """Yield the date, work and `replaces_ms` of each manual run that holds a period of these dates, or waits for its permit."""
    for record in period_records.within(commit.cache.db, stored.spec.namespace, once.id, dates):
        if record.is_holder and not record.is_scheduled:
            yield date.fromisoformat(record.last_day), record.work, record.replaces_ms
    waiting_ids = nearby_runs.oldest_and_newest(commit.tables, stored.schedule_id, RunState.PENDING)
    waiting_ids += nearby_runs.oldest_and_newest(commit.tables, stored.schedule_id, RunState.ACTIVE)
    for run in queries.runs_by_id(commit.tables, waiting_ids):
        stamp = rules.stamp_of(run)
        if run.scheduled_for_ms is None and stamp is not None:
            yield stamp.day, holders.work_of_run(commit, run, stamp), stamp.replaces_ms
