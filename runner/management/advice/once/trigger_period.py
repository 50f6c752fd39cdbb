"""Decides whether `trigger` may run the current period of a schedule with `once`, and what to do instead.

The permit alone prevents a repeat. These checks keep a manual run from taking a period that its caller did not mean,
which needs the calendar, so the owner makes them before it proposes the run. Every search is bounded.
"""

from collections.abc import Callable, Iterator, Mapping
from datetime import UTC, date, datetime, time, timedelta
from itertools import islice, takewhile
from typing import Final, NamedTuple

from fencepost.models.common import retry_now_command
from fencepost.models.once import (
    EARLIER_PERIOD_OPEN,
    LATER_PERIOD_RAN,
    PERIOD_HELD,
    PERIOD_NEEDED,
    PERIOD_OUT_OF_RANGE,
    PERIOD_POSSIBLY_HELD,
    PERIOD_WITHOUT_OCCURRENCE,
    Once,
)
from fencepost.models.params import ParamValue
from fencepost.models.periods import period_argument, period_label
from fencepost.runner.calendar import next_run, occurrences
from fencepost.runner.calendar.due_twice import day_of
from fencepost.runner.calendar.periods import before_date_ms
from fencepost.runner.calendar.timestamps import parse_utc_ms
from fencepost.runner.checkpoint.apply.once import holders, local_days
from fencepost.runner.checkpoint.apply.once.failures import is_work_of_period
from fencepost.runner.checkpoint.apply.retries.retry_now import check_retry_now
from fencepost.runner.checkpoint.records import Run, RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states.occurrence import DELIBERATE
from fencepost.runner.checkpoint.states.once import Holding, PeriodRecord, named_ms
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.once import period_records
from fencepost.runner.checkpoint.tables.outstanding import outstanding_rows
from fencepost.runner.checkpoint.tables.rerun import nearby_runs
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import format_timestamp
from fencepost.runner.local_dates import local_date, period_dates, times_in_any_zone
from fencepost.runner.management.advice.offers import offer
from fencepost.runner.management.advice.once.period_holders import describe_holder, holder_run
from fencepost.runner.management.advice.outstanding.outstanding_items import describe, without_polls
from fencepost.runner.management.advice.rerun.manual_params import default_params
from fencepost.runner.management.advice.rerun.manual_period import read_timing
from fencepost.runner.management.advice.rerun.repeat_evidence import backfill_action
from fencepost.runner.management.advice.rerun.waiting_occurrences import find_waiting
from fencepost.runner.management.forms import due_times
from fencepost.runner.owner.local_times import manual_offset_s, occurrence_offset_s, run_offset_s
from fencepost.runner.params import ParamError, resolve_values
from fencepost.runner.planning.shift.moves import Placed

MAX_EXAMINED: Final = 400
"""How many occurrences, or records of an `id`, one search reads. A year has fewer days."""
_MANUAL: Final = "`fencepost docs jobs/run-work-again#forcing-a-manual-run` explains how to force a run"


class Objection(NamedTuple):
    """Why an unforced `trigger` is refused, and what to do instead. Both are lower-case clauses."""

    code: str
    problem: str
    fix: str


class TriggerPeriod:
    """The period of a manual run that is triggered at a time, or the period that a request names.

    Attributes:
        day: the local date of that time, or the given date of the named period.
        root: the schedule whose calendar gives `schedule` its times.
    """

    def __init__(self, commit: Commit, schedule: Schedule, once: Once, at_ms: int, named: date | None = None) -> None:
        self.commit = commit
        self.schedule = schedule
        self.once = once
        self.root = coverage.root_of(commit.tables, schedule)
        self._timing = read_timing(self.root)
        self._offset_s = manual_offset_s(commit.tables, schedule, at_ms) or 0
        self._at_ms = at_ms
        self.is_named = named is not None
        self.day = named or local_date(at_ms, self._offset_s)
        self.dates = period_dates(once.per, self.day)
        self.name = period_label(once.per, self.dates.first)
        self.argument = period_argument(once.per, self.dates.first)

    @property
    def current(self) -> TriggerPeriod:
        """The period that a plain trigger would take."""
        return TriggerPeriod(self.commit, self.schedule, self.once, self._at_ms)

    @property
    def day_ends_ms(self) -> int:
        """The last millisecond of the local date."""
        midnight = datetime.combine(self.day + timedelta(days=1), time(), UTC)
        return (int(midnight.timestamp()) - self._offset_s) * 1_000 - 1

    def holding(self) -> Holding:
        return holders.holding_of(self.commit, self.schedule.spec.namespace, self.once, self.day)

    def date_of_time(self, at_ms: int) -> date:
        return local_date(at_ms, occurrence_offset_s(self.commit.tables, self.schedule, at_ms) or 0)

    def date_of(self, record: Run | SkipRange) -> date:
        """Return the local date of a run, or of the first occurrence of a range."""
        if isinstance(record, SkipRange):
            return self.date_of_time(record.first_ms)
        offset_s = run_offset_s(self.commit.tables, self.commit.cache.schedule_of(record), record)
        return local_date(local_days.due_ms(record), offset_s or 0)

    def calendar_time_ms(self) -> int | None:
        """Return the trigger's time in the period; None if it has none, or that is excluded."""
        if (timing := self._timing) is None:
            return None
        within = takewhile(
            lambda each: day_of(timing, each.at_ms) <= self.dates.last,
            islice(occurrences(timing, before_date_ms(timing, self.dates.first)), MAX_EXAMINED),
        )
        return next((each.at_ms for each in within if each.skipped != "excluded"), None)

    def recorded_time_ms(self) -> int | None:
        """Return the time of the period's first run or skip, which may be that of a former trigger."""
        return next(self.recorded_times_ms(), None)

    def recorded_times_ms(self) -> Iterator[int]:
        """Yield the times of the period's runs, and the ends of skip ranges that lie in it, oldest first."""
        db, schedule_id = self.commit.tables, self.schedule.schedule_id
        span_ms = times_in_any_zone(self.dates)
        for at_ms in sorted(coverage.recorded_times(db, schedule_id, span_ms, MAX_EXAMINED, newest=False)):
            record = queries.run_or_skip_at(db, schedule_id, at_ms)
            if record is None or record.reason in DELIBERATE:
                continue
            if self.dates.includes(self.date_of(record) if isinstance(record, Run) else self.date_of_time(at_ms)):
                yield at_ms

    def occurrence_ms(self) -> int | None:
        """Return the time of the occurrence that a manual run replaces."""
        return self.recorded_time_ms() or self.calendar_time_ms()

    def offset_at_s(self, at_ms: int) -> int:
        """Return the UTC offset that the job of the occurrence at a time has received, or would receive."""
        db = self.commit.tables
        record = queries.run_or_skip_at(db, self.schedule.schedule_id, at_ms)
        if isinstance(record, Run):
            return run_offset_s(db, self.schedule, record) or 0
        return occurrence_offset_s(db, self.schedule, at_ms) or 0

    def is_still_to_come(self) -> bool:
        """Return whether the period's occurrence has yet to fall due, which `shift` can delay beyond its period."""
        at_ms = self.calendar_time_ms()
        return at_ms is not None and at_ms > due_times.past_until_ms(self.root, self.commit.now_ms)

    def next_period_start(self) -> date | None:
        """Return the first date of the next period that has an occurrence."""
        if self._timing is None:
            return None
        found = next_run(self._timing, before_date_ms(self._timing, self.dates.last + timedelta(days=1)))
        return None if found is None else period_dates(self.once.per, self.date_of_time(found.at_ms)).first

    def unrecorded_time_ms(self) -> int | None:
        """Return the period's time if it has no record yet, although dependants or `max_runs` need one.

        It may never get one: it may fall in a pause, or precede the schedule's creation.
        """
        spec = self.schedule.spec
        if spec.max_runs is None and not self.commit.cache.dependants(*spec.full_name):
            return None
        return self.calendar_time_ms() if self.recorded_time_ms() is None else None

    def next_time_ms(self, after_ms: int) -> int | None:
        found = None if self._timing is None or self.root.reached_max_runs else next_run(self._timing, after_ms)
        return None if found is None else found.at_ms

    def first_unplanned(self) -> Placed | None:
        is_planning = self.root.enabled and not self.root.spec.shadow and not self.root.reached_max_runs
        return next(due_times.unplanned_runs(self.root), None) if is_planning and self._timing is not None else None


def find_objections(period: TriggerPeriod, *, besides: Run | None = None) -> Iterator[Objection]:
    """Yield each reason to refuse a manual run, lazily. The first is the one to report.

    Args:
        besides: the manual run, if it exists already.
    """
    newest = period_records.newest(period.commit.tables, period.schedule.spec.namespace, period.once.id, MAX_EXAMINED)
    holding = period.holding() if besides is None else period.holding().without(besides)
    if period.is_named:  # the caller has said which period is meant, so the others do not matter
        return filter(None, (_check_holder(period, holding), _check_possible_hold(period, holding)))
    # A person who triggers after a failure means that work, so an earlier period comes before the calendar.
    checks: tuple[Callable[[], Objection | None], ...] = (
        lambda: _check_shifted_payday(period, holding),
        lambda: _check_holder(period, holding),
        lambda: _check_earlier_records(period, newest),
        lambda: _check_earlier_occurrences(period),
        lambda: _check_calendar(period),
        lambda: _check_possible_hold(period, holding),
        lambda: _check_later(period, newest),
    )
    return filter(None, (check() for check in checks))


def check_params(period: TriggerPeriod, given: Mapping[str, ParamValue]) -> Objection | None:
    """Refuse other parameters unless the period is named. A test would otherwise keep the real work from running."""
    values = resolve_values(period.schedule.spec.params or {}, given)
    if isinstance(values, ParamError) or values == default_params(period.schedule) or period.occurrence_ms() is None:
        return None  # the state machine or `_check_calendar` has the better refusal, if any
    problem = f"a run with other parameters would take {period.name}, and keep that period's usual run from launching"
    fix = (
        "for tests, declare a separate schedule with `manual = true`;"
        f" only if this run does the work of {period.name}, add --period {period.argument}"
    )
    return Objection(PERIOD_NEEDED, problem, fix)


def _check_shifted_payday(period: TriggerPeriod, holding: Holding) -> Objection | None:
    """A person who triggers near a shifted payday may well mean that payment, which belongs to the next period."""
    if holding.holders and not _is_paid(holding):
        return None  # the current period's own run needs attention first
    if (following := _shifted_into(period)) is None or _is_paid(following.holding()):
        return None
    name = period.schedule.spec.qualified_name
    problem = (
        f"the occurrence of {following.name} is shifted into {period.name} and has not been done,"
        f" but a plain trigger does the work of {period.name}"
    )
    if not following.is_still_to_come():
        fix = _advise_on_past(following, following.occurrence_ms() or 0)
    elif (objection := next(find_objections(following), None)) is not None:
        fix = objection.fix
    else:
        fix = f"to do the work of {following.name} now, run `fencepost trigger {name} --period {following.argument}`"
    if holding.holders:
        return Objection(PERIOD_HELD, f"{problem}, which is held by {describe_holder(holding.holders[0])}", fix)
    fix = f"if you mean {period.name}, add --period {period.argument}; otherwise, {fix}"
    return Objection(PERIOD_NEEDED, problem, fix)


def _shifted_into(period: TriggerPeriod) -> TriggerPeriod | None:
    """Return the next period, if `shift` makes its occurrence due before this one is over."""
    first = period.next_period_start() if period.root.spec.shift else None
    if first is None:
        return None
    following = TriggerPeriod(period.commit, period.schedule, period.once, period.commit.now_ms, named=first)
    at_ms = following.calendar_time_ms()
    if at_ms is None or _is_beyond_max_runs(following, at_ms):
        return None
    return following if period.date_of_time(due_times.due_ms(period.root, at_ms)) <= period.dates.last else None


def _is_paid(holding: Holding) -> bool:
    return any(each.result in {"succeeded", "resolved_done"} for each in holding.holders)


def check_named_occurrence(period: TriggerPeriod) -> Objection | None:
    """Return why a named period has no occurrence for a manual run to replace. `force` cannot override that."""
    at_ms = period.occurrence_ms()
    if at_ms is None or _is_beyond_max_runs(period, at_ms):
        problem = f"the schedule has no occurrence in {period.name}{'' if at_ms is None else ', beyond max_runs'}"
        return Objection(
            PERIOD_WITHOUT_OCCURRENCE, problem, f"see `fencepost next {period.schedule.spec.qualified_name}`"
        )
    if period.dates.first >= period.current.dates.first or period.is_still_to_come():
        return None
    return Objection(PERIOD_OUT_OF_RANGE, f"{period.name} is over", _advise_on_past(period, at_ms))


def _is_beyond_max_runs(period: TriggerPeriod, at_ms: int) -> bool:
    """Return whether the occurrences before a time that has no record will use up the remaining runs."""
    limited = [each for each in (period.schedule, period.root) if each.spec.max_runs is not None]
    if not limited or period.recorded_time_ms() is not None or period.calendar_time_ms() is None:
        return False
    remaining = min((each.spec.max_runs or 0) - each.planned_runs for each in limited)
    earlier = takewhile(lambda each: each.at_ms < at_ms, islice(due_times.unplanned_runs(period.root), MAX_EXAMINED))
    return sum(1 for _ in earlier) >= remaining


def _advise_on_past(period: TriggerPeriod, at_ms: int) -> str:
    """Return the rerun or backfill of a period that is over, unless something holds it that needs neither."""
    commit, schedule = period.commit, period.schedule
    if (held := _check_holder(period, period.holding())) is not None:
        return f"{held.problem}; {held.fix}"
    record = queries.run_or_skip_at(commit.tables, schedule.schedule_id, at_ms)
    if isinstance(record, Run):
        return _advise_on_work(period, record)
    if (awaited := coverage.awaited_run(commit.tables, schedule, at_ms)) is not None:
        return f"it waits for its upstream; see `fencepost show {awaited.run_id}`"
    action = backfill_action(commit.tables, schedule, at_ms, at_ms, include_skipped=record is not None)
    return offer(commit, action).advise_in_clause("to do that work")


def word_refusal(period: TriggerPeriod, objection: Objection) -> str:
    """Name any outstanding work first, with its command. That is likely what the caller meant, whereas force is not."""
    db, schedule = period.commit.tables, period.schedule
    keys = outstanding_rows.oldest(db, [schedule.spec.namespace], nearby_runs.MAX_NEARBY, work=schedule.schedule_id)
    records = [outstanding_rows.record_at(db, key) for key in keys]
    own = [each for each in records if period.dates.includes(period.date_of(each))]
    record = next(iter(own or records), None)
    if record is None:
        return f"{objection.problem}; {objection.fix}"
    fix = _advise_on_work(period, record)
    label = period_label(period.once.per, period_dates(period.once.per, period.date_of(record)).first)
    text = f"the work of {label} is outstanding; {fix}. This trigger is refused because {objection.problem}"
    may_mean_other_work = objection.code == PERIOD_NEEDED or (period.is_named and not own)
    if may_mean_other_work and not objection.fix.endswith(fix):
        text += f"; {objection.fix}"
    if (count := outstanding_rows.count_of_work(db, schedule.spec.namespace, schedule.schedule_id)) > 1:
        text += f". `fencepost runs --outstanding --schedule {schedule.spec.qualified_name}` lists all {count:,} items"
    return text


def _check_holder(period: TriggerPeriod, holding: Holding) -> Objection | None:
    if not holding.holders:
        return None
    work = holders.work_of_occurrence(period.schedule.spec, period.day)
    judged = holding.judge(work)
    matches = [each for each in holding.holders if each.matches(work) or _is_failure_of_period(period, each)]
    holder = matches[0] if matches and judged.verdict == "outstanding" else judged.holder
    assert holder is not None, "the period has one"
    problem = f"{period.name} is held by {describe_holder(holder)}"
    return Objection(PERIOD_HELD, problem, _advise_on_holder(period, holder, is_match=bool(matches)))


def _is_failure_of_period(period: TriggerPeriod, holder: PeriodRecord) -> bool:
    """Return whether the rerun of a holder can do the period's work, if need be with `--current`."""
    run = holder_run(period.commit, holder) if holder.result in {"outstanding", "closed"} else None
    if run is None or run.resolution is not None or run.schedule_id != period.schedule.schedule_id:
        return False
    return is_work_of_period(period.commit, period.schedule, run)


def _advise_on_holder(period: TriggerPeriod, holder: PeriodRecord, *, is_match: bool) -> str:
    if holder.is_period_resolution:
        undo = (
            f"fencepost resolve {period.schedule.spec.qualified_name} --period {period.argument} --undo --because TEXT"
        )
        return f"only if that resolution is a mistake, remove it with `{undo}`"
    run = holder_run(period.commit, holder)
    if run is None:
        return f"see `fencepost why {period.schedule.spec.qualified_name}`; {_MANUAL}"
    if not is_match and holder.role == "launched" and holder.result != "unfinished":
        caution = (
            "that run had other work or parameters, or predates this `once`, so check with"
            f" `fencepost show {run.run_id}` whether it did this work"
        )
        return _advise_force(period, caution)
    if run.resolution is not None or run.state is RunState.SUCCEEDED:
        return f"see `fencepost show {run.run_id}`; a second run may repeat its work, but {_MANUAL}"
    return _advise_on_work(period, run)


def _advise_force(period: TriggerPeriod, caution: str) -> str:
    named = f" --period {period.argument}" if period.is_named else ""
    command = f"fencepost trigger {period.schedule.spec.qualified_name}{named} --force --because TEXT"
    return f"{caution}, and only if it was not done, run `{command}`"


def _advise_on_work(period: TriggerPeriod, record: Run | SkipRange) -> str:
    """Return how to get a record's work done under its own date."""
    commit = period.commit
    if isinstance(record, Run) and record.ended_ms is None:
        if record.state is RunState.PENDING and check_retry_now(commit, record) is None:
            return f"it waits for a retry; to start that now, run `{retry_now_command(record.run_id)}`"
        if record.state is RunState.UNKNOWN:
            return "run `fencepost recover`"
        return f"wait for its result, or see `fencepost show {record.run_id}`"
    item = describe(commit.tables, record, without_polls, commit.version)
    if item.action:
        return item.action.advise_in_clause("to do that work")
    details = f"runs --outstanding --schedule {record.namespace}/{record.schedule}"
    if isinstance(record, Run):
        details = f"show {record.run_id}"
    # The note has the caution, and any commands from which only a person may choose.
    return f"see `fencepost {details}`. {item.note.removesuffix('.')}"


def _check_possible_hold(period: TriggerPeriod, holding: Holding) -> Objection | None:
    if period.schedule.spec.shadow:
        problem = f"the schedule is in shadow mode, so another scheduler runs the work of {period.name}"
        caution = "check that the other scheduler has not done this work and will not"
    elif holding.state == "possibly_held":
        problem = f"{period.name} may have had its run in lost or pruned history, or under another scheduler"
        caution = "check the job's effects"
    else:
        return None
    return Objection(PERIOD_POSSIBLY_HELD, problem, _advise_force(period, caution))


def _check_earlier_records(period: TriggerPeriod, newest: list[PeriodRecord]) -> Objection | None:
    """Find an earlier period's run or skip, also among those of a deleted schedule that had the `id`."""
    others = period.commit.cache.load_schedules(sorted({each.schedule_id for each in newest}))
    for schedule in (period.schedule, *(each for each in others if each.deleted_ms is not None)):
        for record, state in _open_records(period.commit, schedule):
            if (day := period.date_of(record)) < period.dates.first:
                return _earlier_period(period, day, state, _advise_on_work(period, record))
    return None


def _open_records(commit: Commit, schedule: Schedule) -> Iterator[tuple[Run | SkipRange, str]]:
    """Yield a schedule's oldest outstanding records and waiting runs, each with its state in words."""
    db = commit.tables
    for key in outstanding_rows.oldest(
        db, [schedule.spec.namespace], nearby_runs.MAX_NEARBY, work=schedule.schedule_id
    ):
        yield outstanding_rows.record_at(db, key), "is outstanding"
    for state, words in ((RunState.PENDING, "is still to run"), (RunState.UNKNOWN, "has an Unknown run")):
        for run in queries.runs_by_id(db, nearby_runs.oldest_and_newest(db, schedule.schedule_id, state)):
            if run.ended_ms is None:  # nothing waits for a released run
                yield run, words


def _check_earlier_occurrences(period: TriggerPeriod) -> Objection | None:
    """Find an earlier period whose occurrence has no run yet."""
    commit = period.commit
    if (
        waiting := find_waiting(commit, period.schedule, is_wanted=lambda at_ms: _is_earlier(period, at_ms))
    ) is not None:
        due_ms = parse_utc_ms(waiting.latest)
        assert due_ms is not None, "it was formatted from a time"
        fix = f"it waits for {waiting.upstream}; see `fencepost show {waiting.run_id}`"
        return _earlier_period(period, period.date_of_time(due_ms), "is still to run", fix)
    unplanned = period.first_unplanned()
    if unplanned is None or unplanned.at_ms > commit.now_ms or not _is_earlier(period, unplanned.at_ms):
        return None
    fix = "its occurrence is not planned yet, so try again in a moment, or see `fencepost status`"
    if unplanned.due_ms > commit.now_ms:
        fix = f"it is shifted to {format_timestamp(unplanned.due_ms)}, and will run then"
    return _earlier_period(period, period.date_of_time(unplanned.at_ms), "is still to run", fix)


def _is_earlier(period: TriggerPeriod, at_ms: int) -> bool:
    return period.date_of_time(at_ms) < period.dates.first


def _earlier_period(period: TriggerPeriod, day: date, state: str, fix: str) -> Objection:
    earlier = period_label(period.once.per, period_dates(period.once.per, day).first)
    problem = f"the work of {earlier} {state}, and a manual run does that of {period.name} instead"
    return Objection(EARLIER_PERIOD_OPEN, problem, fix)


def _check_calendar(period: TriggerPeriod) -> Objection | None:
    is_over = period.schedule.reached_max_runs or period.root.reached_max_runs
    if period.calendar_time_ms() is not None and not (is_over and period.recorded_time_ms() is None):
        return None
    problem = f"the schedule has no occurrence in {period.name}, so a manual run is an extra one"
    if is_over:
        problem += ", beyond max_runs"
    elif (next_ms := period.next_time_ms(due_times.past_until_ms(period.root, period.commit.now_ms))) is not None:
        problem += f"; the next is due {format_timestamp(due_times.due_ms(period.root, next_ms))}"
    name = period.schedule.spec.qualified_name
    fix = f"to find an earlier period that did not run, see `fencepost runs --schedule {name}`; {_MANUAL}"
    return Objection(PERIOD_WITHOUT_OCCURRENCE, problem, fix)


def _check_later(period: TriggerPeriod, newest: list[PeriodRecord]) -> Objection | None:
    """`shift`, a change of time zone or a clock rewind can put the current date before one that has run."""
    last_day = period.dates.last.isoformat()
    later = next((each for each in newest if each.role == "launched" and each.first_day > last_day), None)
    if later is None:
        return None
    later_run = holder_run(period.commit, later)
    is_paid_ahead = later_run is not None and named_ms(later_run) is not None
    if is_paid_ahead and period.is_still_to_come():
        return None
    problem = (
        f"a manual run has the local date {period.day}, but run {later.run_id} has already run for {later.first_day}"
    )
    due_ms = period.recorded_time_ms()
    if is_paid_ahead:
        fix = f"if you mean {period.name}, run `fencepost trigger {period.schedule.spec.qualified_name} --period {period.argument}`"
    elif due_ms is None and period.root.is_shifted and later.is_scheduled and later.at_ms > period.commit.now_ms:
        fix = f"`shift` ran it ahead of that date; {_MANUAL}"
    elif due_ms is None:  # nothing shows that the period was ever due
        fix = f"check the schedule's time zone and the clock, and see `fencepost next {period.schedule.spec.qualified_name}`"
    else:
        action = offer(period.commit, backfill_action(period.commit.tables, period.schedule, due_ms, due_ms))
        fix = action.advise_in_clause(f"if {period.name} was left out")
    return Objection(LATER_PERIOD_RAN, problem, fix)
