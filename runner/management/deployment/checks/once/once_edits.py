"""Reads what the checks of `once` need to know about an edit, so that they can search calendars in later steps."""

from collections.abc import Container, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import date, timedelta
from typing import Final, NamedTuple

from msgspec.structs import replace

from fencepost.models.once import Once, Per
from fencepost.runner.calendar import BadExpression, Timing
from fencepost.runner.checkpoint.apply.once.holders import work_of_occurrence
from fencepost.runner.checkpoint.apply.once.local_days import day_at, day_of_run
from fencepost.runner.checkpoint.apply.once.replaced import replaced_after_edit
from fencepost.runner.checkpoint.records import Run, Schedule
from fencepost.runner.checkpoint.states.occurrence import DELIBERATE, RETIMED
from fencepost.runner.checkpoint.states.once import Holding, PeriodRecord, Replaced, Verdict, replaced_periods
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.once import once_ids, period_records
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.local_dates import Dates, local_date, period_dates
from fencepost.runner.management.deployment.checks.once import once_chains
from fencepost.runner.management.deployment.checks.once.once_chains import Calendar
from fencepost.runner.management.deployment.checks.once.once_frequency import may_need_search
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.forms.due_times import scheduled_now_ms
from fencepost.runner.schedule_spec import After, ScheduleSpec, changed_keys

_ANY_ZONE: Final = timedelta(days=2)


class Former(NamedTuple):
    """A definition that an edit follows: the schedule's own, or the last one with its `id`.

    Attributes:
        last_day: the local date of its last occurrence on record.
        passed_ms: its occurrences up to this scheduled time are past. `shift` can make a future one due, also in a pause.
    """

    row: Schedule
    timing: Timing
    last_day: date | None
    passed_ms: int

    @property
    def onces(self) -> list[Once]:
        return onces_of(self.row)


@dataclass(frozen=True, slots=True)
class OnceEdit:
    """A new or changed definition that has `once`, had it, or has a dependant with it.

    Attributes:
        row: the one that it continues.
        pers: its own `per` first, and then those of its dependants.
        records: by `id`, those of the current periods.
        has_dependants: other schedules run after one of `formers`.
        replaced: the periods that a former `once` still guards.
        last_days: the local date of the last occurrence of each of `formers`, and of `row` if it returns.
        is_required: it is required, or leads to required work.
        has_required_gap: another check has found required work that is left out, and that nothing would record.
    """

    spec: ScheduleSpec
    row: Schedule | None
    calendar: Calendar
    formers: Sequence[Former]
    pers: Sequence[Per]
    records: Mapping[str, Sequence[PeriodRecord]]
    now_ms: int
    restored_ms: int | None
    has_dependants: bool
    replaced: Sequence[Replaced]
    last_days: Sequence[date]
    is_required: bool
    has_required_gap: bool

    def holding(self, once: Once, day: date) -> Holding:
        first, last = (each.isoformat() for each in period_dates(once.per, day))
        return Holding([each for each in self.records[once.id] if each.last_day >= first and each.first_day <= last])

    def once_on(self, day: date) -> Once | None:
        """Return the `once` under which an occurrence on this date would be judged."""
        return next((each.once for each in self.replaced if each.period.includes(day)), self.spec.once or None)

    def verdict_on(self, day: date) -> Verdict | None:
        """Return what the skip of an occurrence on this date would need; None if `once` does not apply to it."""
        if (once := self.once_on(day)) is None:
            return None
        work = work_of_occurrence(replace(self.spec, once=once), day)
        return self.holding(once, day).judge_skip(work, once.per, day).verdict

    def is_done(self, day: date) -> bool:
        """Return whether an occurrence on this date would be skipped, and would need nobody."""
        return self.verdict_on(day) == "settled"


def onces_of(row: Schedule) -> list[Once]:
    """Return a row's `once`, and the former ones that still keep a replaced occurrence from running."""
    return [once for once in (row.spec.once, *(each.once for each in replaced_periods(row))) if once]


def may_concern_once(context: Context, spec: ScheduleSpec) -> bool:
    rows = list(filter(None, (context.plan.rows.get(spec.full_name), context.plan.replaced.get(spec.full_name))))
    if any(row.omitted and row.spec.name != spec.name for row in rows):
        return True  # a rename, like any edit, keeps only the omitted periods that its review lists
    if spec.once or any(onces_of(row) or row.omitted for row in rows):
        return not (context.is_unchanged(spec) or _edits_only_business_days(context, spec))
    return may_need_search(context, spec) or (
        spec.full_name in context.created and bool(_known_dependants(context, spec))
    )


def _edits_only_business_days(context: Context, spec: ScheduleSpec) -> bool:
    """Return whether an edit, such as a new holiday, leaves every period its occurrence, and none needs a new review."""
    row = context.plan.live_row(spec)
    if row is None or not spec.shift or spec.full_name in context.plan.replaced:
        return False
    if row.omitted or replaced_periods(row):
        return False
    if row.move_state.unmoved_until_ms > context.commit.now_ms:
        return False  # an occurrence that predates `shift` is skipped on a holiday
    return set(changed_keys(row.spec, spec)) <= {"exclude", "calendar"}


def _known_dependants(context: Context, spec: ScheduleSpec) -> list[tuple[Per, Schedule]]:
    """Return the `per` of each declared dependant of a chain's start that has a history, and its last row."""
    if isinstance(spec.trigger, After):
        return []  # it may be part of a cycle, which another check refuses
    found, waiting = [], [spec]
    while waiting:
        for dependant in context.declared_dependants.get(waiting.pop().full_name, ()):
            waiting.append(dependant)
            once = dependant.once
            if once and (row := _last_row_of(context, dependant, once)) is not None:
                found.append((once.per, row))
    return found


def _last_row_of(context: Context, spec: ScheduleSpec, once: Once) -> Schedule | None:
    """Return the last schedule with an `id`, or else the removed one that returns with it."""
    if (owner := once_ids.last_owner(context.db, spec.namespace, once.id)) is not None:
        return owner
    row = context.plan.rows.get(spec.full_name)
    return row if row is not None and row.deleted_ms is not None else None


def read_edits(context: Context, spec: ScheduleSpec, *, with_gaps: Container[str] = ()) -> Iterator[OnceEdit]:
    """Yield a definition's edit, unless it follows no other definition, launches nothing or has no link with `once`.

    Args:
        with_gaps: the schedules that may leave out a period without a record. If they are required, they need no link.
    """
    row = context.plan.rows.get(spec.full_name)
    dependants = _known_dependants(context, spec)
    rows = _former_rows(context, spec) or _pruned_starts(context, [each for _, each in dependants])
    pers = [member.once.per for member in once_chains.members_from(context, spec)] + [per for per, _ in dependants]
    is_required = _is_required(context, spec, [row] if row else rows)
    has_required_gap = is_required and row is not None and spec.qualified_name in with_gaps
    if (
        spec.shadow
        or not rows
        or not (has_required_gap or pers or any(onces_of(each) or each.omitted for each in rows))
    ):
        return
    live = context.plan.live_row(spec)
    if live is not None and spec.max_runs is not None and live.planned_runs >= spec.max_runs:
        return
    if (calendar := once_chains.calendar_after_apply(context, spec)) is None:
        return
    try:
        formers = [_read_former(context, each) for each in rows]
    except BadExpression:
        return
    commit = context.commit
    replaced = [] if row is None else replaced_after_edit(commit, row, spec)
    onces = [once for former in formers for once in former.onces]
    if spec.once:
        onces.append(spec.once)
    onces += [each.once for each in replaced]
    records = {once.id: _current_records(context, spec.namespace, once.id, onces) for once in onces}
    has_dependants = any(commit.cache.dependants(*each.spec.full_name) for each in rows)
    last_days = [each.last_day for each in formers]
    if row is not None and row not in rows:
        last_days.append(_last_day(context, row))
    restored_ms = commit.head.restored_ms
    yield OnceEdit(
        spec,
        row,
        calendar,
        formers,
        pers,
        records,
        commit.now_ms,
        restored_ms,
        has_dependants,
        replaced,
        list(filter(None, last_days)),
        is_required,
        has_required_gap,
    )


def _is_required(context: Context, spec: ScheduleSpec, rows: Sequence[Schedule]) -> bool:
    if spec.is_required or any(_has_required_dependant(context, row) for row in rows):
        return True
    # The stored chain has no link to or from a removed schedule.
    is_stored = context.plan.live_row(spec) is not None
    unlinked = (each for each in context.all_dependants(spec) if not is_stored or context.revives(each))
    return any(each.is_required for each in unlinked)


def _has_required_dependant(context: Context, row: Schedule) -> bool:
    """A paused dependant counts, because it may be enabled before the periods that an edit leaves out."""
    cache = context.commit.cache
    dependants = cache.load_schedules(cache.dependants(*row.spec.full_name))
    following = (each for each in dependants if not each.spec.shadow and not each.reached_max_runs)
    return any(each.spec.is_required or _has_required_dependant(context, each) for each in following)


def _read_former(context: Context, row: Schedule) -> Former:
    now_ms = context.commit.now_ms
    # A removed schedule has dealt only with what fell due until its removal.
    reached_ms = scheduled_now_ms(coverage.root_of(context.db, row), row.deleted_ms or now_ms)
    passed_ms = max(now_ms, reached_ms)
    return Former(row, once_chains.stored_timing(context, row), _last_day(context, row), passed_ms)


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


def _pruned_starts(context: Context, dependants: Sequence[Schedule]) -> list[Schedule]:
    """Return the first schedule of a former chain, if it is removed. Only its dependants link it to the new one."""
    roots = (coverage.root_of(context.db, each) for each in dependants)
    pruned = (root for root in roots if root.deleted_ms is not None or root.spec.full_name in context.plan.pruned_names)
    return [root for root in pruned if not isinstance(root.spec.trigger, After)][:1]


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
