"""Lists what became of a schedule's latest periods, from a bounded number of rows."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from datetime import date, timedelta
from itertools import islice, takewhile
from typing import Final, NamedTuple

from msgspec import UNSET, UnsetType

from fencepost.models.once import Once
from fencepost.models.periods import PeriodState, RecentPeriodForm
from fencepost.runner.checkpoint.apply.once import holders
from fencepost.runner.checkpoint.apply.once.local_days import day_at, day_of_run
from fencepost.runner.checkpoint.records import Run, Schedule
from fencepost.runner.checkpoint.states.occurrence import coverage_of, known_since_ms
from fencepost.runner.checkpoint.states.once import Holding, PeriodRecord, stamp_of
from fencepost.runner.checkpoint.states.resolution import is_done
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.cursors import RunCursor
from fencepost.runner.checkpoint.tables.once import period_records
from fencepost.runner.checkpoint.tables.outstanding import outstanding_rows
from fencepost.runner.checkpoint.tables.runs.selection import Selection, page_of_runs
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.slices import complete
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.local_dates import Dates, period_dates, times_in_any_zone
from fencepost.runner.management.advice.once.trigger_period import TriggerPeriod
from fencepost.runner.management.forms.due_times import past_until_ms
from fencepost.runner.management.forms.periods import run_times

PERIODS: Final = 12
MAX_ROWS: Final = 100
"""How many records, outstanding items and times of the calendar are read. Periods that this cuts off are left out."""


class _Outstanding(NamedTuple):
    """Outstanding work on a local date. A skip range has no run."""

    day: date
    run_id: str | None


def recent_periods(commit: Commit, schedule: Schedule, once: Once, now_ms: int) -> list[RecentPeriodForm]:
    """Return those of the last `PERIODS` that had or have an occurrence, a holder or outstanding work, newest first."""
    periods = _last_periods(once, day_at(commit, schedule, now_ms, is_manual=True).day)
    span_ms = times_in_any_zone(Dates(periods[-1].first, periods[0].last))
    due_ms = _due_times(commit, schedule, *span_ms)
    due_days = [day_at(commit, schedule, at_ms).day for at_ms in due_ms]
    keys = outstanding_rows.oldest(
        commit.cache.db,
        [schedule.spec.namespace],
        MAX_ROWS,
        after=RunCursor(span_ms[0], 0, ""),
        work=schedule.schedule_id,
    )
    items = [item for key in keys for item in _outstanding_days(commit, schedule, key, due_ms)]
    records = period_records.newest(commit.cache.db, schedule.spec.namespace, once.id, MAX_ROWS)

    past_ms = past_until_ms(coverage.root_of(commit.tables, schedule), now_ms)

    forms = []
    for period in periods:
        own_items = [item for item in items if period.includes(item.day)]
        holding = Holding([record for record in records if _overlaps(record, period)])
        lacks_records = len(records) == MAX_ROWS and period.first.isoformat() <= records[-1].last_day
        lacks_items = len(keys) == MAX_ROWS and period.last >= items[-1].day
        if not own_items and (lacks_records or lacks_items):
            continue
        # Lost history alone does not list a period, because it also covers weekends and the time before a schedule.
        has_runs = any(record.run_id is not None or record.is_period_resolution for record in holding.records)
        if own_items or has_runs or any(map(period.includes, due_days)):
            is_due = period == periods[0] or any(
                period.includes(day) for at_ms, day in zip(due_ms, due_days, strict=True) if at_ms > past_ms
            )
            forms.append(_period_form(commit, schedule, once, period, holding, own_items, is_due=is_due))
    return forms


def next_period(commit: Commit, schedule: Schedule, once: Once, now_ms: int) -> RecentPeriodForm | UnsetType:
    """Return the next period that has an occurrence, which a person can pay or resolve ahead."""
    first = TriggerPeriod(commit, schedule, once, now_ms).next_period_start()
    if first is None or schedule.reached_max_runs:
        return UNSET
    holding = holders.holding_of(commit, schedule.spec.namespace, once, first)
    return _period_form(commit, schedule, once, period_dates(once.per, first), holding, (), is_due=True)


def _period_form(
    commit: Commit,
    schedule: Schedule,
    once: Once,
    period: Dates,
    holding: Holding,
    items: Sequence[_Outstanding],
    *,
    is_due: bool,
) -> RecentPeriodForm:
    """Describe a period. It `is_due` if it is the current one, or its occurrence is still to come."""
    state, run_id = _state_of(holding, items, holders.work_of_occurrence(schedule.spec, period.first))
    if state == "open" and run_id is None:
        run_id = _waiting_run_id(commit, schedule, period)
    run = queries.run(commit.tables, run_id) if run_id and state in {"open", "held"} else None
    is_resolved = any(record.is_period_resolution for record in holding.records)
    # Only a resolution holds a period without a run.
    is_not_needed = (
        is_resolved or run_id is None or (run is not None and run.resolution is not None and not is_done(run))
    )
    return RecentPeriodForm(
        id=once.id,
        per=once.per,
        first=period.first.isoformat(),
        last=period.last.isoformat(),
        state=state,
        run_id=run_id,
        can_trigger=(is_due and holding.state == "free") or UNSET,
        is_resolved=is_resolved or UNSET,
        run_state=run.state.value if run and state == "open" else UNSET,
        is_not_needed=(state == "held" and is_not_needed) or UNSET,
    )


def _waiting_run_id(commit: Commit, schedule: Schedule, period: Dates) -> str | None:
    """Return an unfinished run of a period. It holds nothing until it launches."""
    unfinished = Selection(schedule_id=schedule.schedule_id, states=("Pending", "Active"))
    db = commit.tables
    runs = queries.runs_by_id(db, complete(db, page_of_runs(db, unfinished, None, PERIODS)).rows)
    return next((run.run_id for run in runs if (stamp := stamp_of(run)) and period.includes(stamp.day)), None)


def _last_periods(once: Once, today: date) -> list[Dates]:
    periods = [period_dates(once.per, today)]
    while len(periods) < PERIODS:
        periods.append(period_dates(once.per, periods[-1].first - timedelta(days=1)))
    return periods


def _due_times(commit: Commit, schedule: Schedule, first_ms: int, last_ms: int) -> list[int]:
    """Return the times of the present calendar within a span, since the schedule has had that calendar."""
    root = coverage.root_of(commit.tables, schedule)
    changes_ms = [max(coverage_of(each).created_ms, known_since_ms(each)) for each in (schedule, root)]
    times_ms = takewhile(lambda at_ms: at_ms <= last_ms, run_times(root, max(first_ms, *changes_ms)))
    return list(islice(times_ms, MAX_ROWS))


def _outstanding_days(
    commit: Commit, schedule: Schedule, key: RunCursor, due_ms: Sequence[int]
) -> Iterator[_Outstanding]:
    record = outstanding_rows.record_at(commit.cache.db, key)
    if isinstance(record, Run):
        stamp = stamp_of(record)
        yield _Outstanding(day_of_run(commit, record).day if stamp is None else stamp.day, record.run_id)
        return
    between_ms = (at_ms for at_ms in due_ms if record.first_ms < at_ms < record.last_ms)
    for at_ms in (record.first_ms, *between_ms, record.last_ms):
        yield _Outstanding(day_at(commit, schedule, at_ms).day, None)


def _overlaps(record: PeriodRecord, period: Dates) -> bool:
    return record.first_day <= period.last.isoformat() and record.last_day >= period.first.isoformat()


def _state_of(holding: Holding, items: Sequence[_Outstanding], work: str | None) -> tuple[PeriodState, str | None]:
    """Return a period's state, and the run that explains it.

    Args:
        work: that of the period's occurrence under the present definition.
    """
    if items:
        return "outstanding", items[0].run_id
    # A manual run may have been a test. It counts if it matches the occurrence, as that was or is defined.
    works = {work, *(record.work for record in holding.records if record.is_scheduled)} - {None}
    by_result: defaultdict[str, list[PeriodRecord]] = defaultdict(list)
    for holder in holding.holders:
        if holder.is_scheduled or holder.is_period_resolution or holder.work in works or holder.result == "outstanding":
            by_result[holder.result].append(holder)
    if found := by_result["outstanding"]:  # of a schedule that had this `id` before
        return "outstanding", found[0].run_id
    if found := by_result["succeeded"] or by_result["resolved_done"]:
        return "done", found[0].run_id
    if found := by_result["unfinished"]:
        return "open", found[0].run_id
    if holding.holders:
        return "held", holding.holders[0].run_id
    return "possibly_held" if holding.state == "possibly_held" else "open", None
