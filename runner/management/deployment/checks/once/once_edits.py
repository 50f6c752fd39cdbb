"""Reads what the checks of `once` need to know about an edit, so that they can search calendars in later steps."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import date, timedelta
from typing import Final, NamedTuple

from msgspec.structs import replace

from fencepost.models.once import Once
from fencepost.runner.checkpoint.apply.once.holders import work_of_occurrence
from fencepost.runner.checkpoint.apply.once.local_days import day_at, day_of_run
from fencepost.runner.checkpoint.apply.once.replaced import replaced_after_edit
from fencepost.runner.checkpoint.records import Run, Schedule
from fencepost.runner.checkpoint.states.occurrence import DELIBERATE, RETIMED
from fencepost.runner.checkpoint.states.once import Holding, PeriodRecord, Replaced, replaced_periods
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.once import once_ids, period_records
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.local_dates import Dates, local_date, period_dates
from fencepost.runner.management.deployment.checks.once import once_chains
from fencepost.runner.management.deployment.checks.once.once_chains import Calendar
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.forms.due_times import scheduled_now_ms
from fencepost.runner.schedule_spec import ScheduleSpec, changed_keys

_ANY_ZONE: Final = timedelta(days=2)


class Former(NamedTuple):
    """A definition that an edit follows: the schedule's own, or the last one with its `id`.

    Attributes:
        last_day: the local date of its last occurrence on record.
    """

    row: Schedule
    last_day: date | None

    @property
    def onces(self) -> list[Once]:
        return onces_of(self.row)


@dataclass(frozen=True, slots=True)
class OnceEdit:
    """A new or changed definition that has `once`, or had it.

    Attributes:
        row: the one that it continues.
        records: by `id`, those of the current periods.
        replaced: the periods that a former `once` still guards.
    """

    spec: ScheduleSpec
    row: Schedule | None
    calendar: Calendar
    formers: Sequence[Former]
    records: Mapping[str, Sequence[PeriodRecord]]
    replaced: Sequence[Replaced]

    def holding(self, once: Once, day: date) -> Holding:
        first, last = (each.isoformat() for each in period_dates(once.per, day))
        return Holding([each for each in self.records[once.id] if each.last_day >= first and each.first_day <= last])

    def once_on(self, day: date) -> Once | None:
        """Return the `once` under which an occurrence on this date would be judged."""
        return next((each.once for each in self.replaced if each.period.includes(day)), self.spec.once or None)

    def is_done(self, day: date) -> bool:
        """Return whether an occurrence on this date would be skipped, and would need nobody."""
        if (once := self.once_on(day)) is None:
            return False
        work = work_of_occurrence(replace(self.spec, once=once), day)
        return self.holding(once, day).judge_skip(work, once.per, day).verdict == "settled"


def onces_of(row: Schedule) -> list[Once]:
    """Return a row's `once`, and the former ones that still keep a replaced occurrence from running."""
    return [once for once in (row.spec.once, *(each.once for each in replaced_periods(row))) if once]


def may_concern_once(context: Context, spec: ScheduleSpec) -> bool:
    rows = filter(None, (context.plan.rows.get(spec.full_name), context.plan.replaced.get(spec.full_name)))
    if not (spec.once or any(map(onces_of, rows))):
        return False
    return not (context.is_unchanged(spec) or _edits_only_business_days(context, spec))


def _edits_only_business_days(context: Context, spec: ScheduleSpec) -> bool:
    """Return whether an edit, such as a new holiday, leaves every period its occurrence."""
    row = context.plan.live_row(spec)
    if row is None or not spec.shift or spec.full_name in context.plan.replaced or replaced_periods(row):
        return False
    return set(changed_keys(row.spec, spec)) <= {"exclude", "calendar"}


def read_edits(context: Context, spec: ScheduleSpec) -> Iterator[OnceEdit]:
    """Yield a definition's edit, unless it follows no other definition or launches nothing."""
    row, live, rows = context.plan.rows.get(spec.full_name), context.plan.live_row(spec), _former_rows(context, spec)
    if spec.shadow or not rows:
        return
    if live is not None and spec.max_runs is not None and live.planned_runs >= spec.max_runs:
        return
    if (calendar := once_chains.calendar_after_apply(context, spec)) is None:
        return
    formers = [Former(each, _last_day(context, each)) for each in rows]
    replaced = [] if row is None else replaced_after_edit(context.commit, row, spec)
    onces = [once for former in formers for once in former.onces]
    if spec.once:
        onces.append(spec.once)
    onces += [each.once for each in replaced]
    records = {once.id: _current_records(context, spec.namespace, once.id, onces) for once in onces}
    yield OnceEdit(spec, row, calendar, formers, records, replaced)


def _former_rows(context: Context, spec: ScheduleSpec) -> list[Schedule]:
    """One apply can change both the `id` and the times, so the schedule's own row counts whatever its `id` was."""
    rows = [context.plan.replaced.get(spec.full_name), context.plan.rows.get(spec.full_name)]
    if spec.once:
        rows.append(once_ids.last_owner(context.db, spec.namespace, spec.once.id))
    distinct = {row.schedule_id: row for row in rows if row is not None and row.spec.namespace == spec.namespace}
    live = [row for row in distinct.values() if row.deleted_ms is None]
    # An older tombstone says nothing about the work that was expected until now.
    return live or sorted(distinct.values(), key=lambda row: row.deleted_ms or 0)[-1:]


def _scheduled_now_ms(context: Context, row: Schedule) -> int:
    return scheduled_now_ms(coverage.root_of(context.db, row), context.commit.now_ms)


def _last_day(context: Context, row: Schedule) -> date | None:
    commit = context.commit
    times_ms = coverage.recorded_times(
        context.db, row.schedule_id, (0, _scheduled_now_ms(context, row)), 1, newest=True
    )
    record = queries.run_or_skip_at(context.db, row.schedule_id, max(times_ms)) if times_ms else None
    if isinstance(record, Run):
        return day_of_run(commit, record).day
    if record is None or record.reason in {*DELIBERATE, RETIMED}:
        return None
    return day_at(commit, row, record.last_ms).day


def _current_records(context: Context, namespace: str, once_id: str, onces: Sequence[Once]) -> list[PeriodRecord]:
    """Return the records from the current periods on. `shift` or a person may have run a later one early."""
    today = local_date(context.commit.now_ms, 0)
    first = min(period_dates(once.per, today - _ANY_ZONE).first for once in onces)
    return period_records.within(context.db, namespace, once_id, Dates(first, date.max))
