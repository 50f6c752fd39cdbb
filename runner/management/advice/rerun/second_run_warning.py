"""Warns that work that is not idempotent gets a manual run and another run in one period. Every search is bounded.

A manual run may be meant as an extra one, so only a catch-up is refused: it would start before anyone read a warning.
"""

import sqlite3
from collections.abc import Callable, Iterator
from itertools import islice
from typing import Final, NamedTuple

from fencepost.runner.calendar import Timing, next_run, plan
from fencepost.runner.calendar.cron.wall import DAY_S
from fencepost.runner.calendar.periods import Unit
from fencepost.runner.calendar.timestamps import parse_utc_ms
from fencepost.runner.checkpoint.apply.once.holders import is_blocked
from fencepost.runner.checkpoint.apply.rerun.backfill import occurrence_run_id
from fencepost.runner.checkpoint.apply.retries.retry_now import check_retry_now
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.records import Run, RunState, Schedule
from fencepost.runner.checkpoint.states.run import TERMINAL
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.legacy import surplus
from fencepost.runner.checkpoint.tables.rerun import nearby_runs
from fencepost.runner.checkpoint.tables.rerun.nearby_runs import MAX_NEARBY, RunSummary
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.advice.rerun.manual_params import has_default_params, has_same_params
from fencepost.runner.management.advice.rerun.manual_period import LocalTime, ManualPeriod
from fencepost.runner.management.advice.rerun.repeat_evidence import down_chain, is_harmful_to_repeat
from fencepost.runner.management.advice.rerun.waiting_occurrences import find_waiting, resolve_waiting_command
from fencepost.runner.management.forms import due_times
from fencepost.runner.planning.late_starts import catch_up_at, for_planning, may_start
from fencepost.runner.planning.shift import moves
from fencepost.runner.schedule_spec import MAX_MOVE_MS, max_lateness_ms

OTHER_PARAMS: Final = "this run has other parameters, so check whether it is the same work"
MAX_ENABLE_WARNINGS: Final = 10
_DAY_MS: Final = DAY_S * 1000


class _Other(NamedTuple):
    """Another run of a manual run's period.

    Attributes:
        remedy: keeps it from starting.
        is_certain: no pause holds it back.
        needs_catch_up: it fell due during the pause of its chain's first schedule.
    """

    time: LocalTime
    description: str
    remedy: str | None = None
    is_certain: bool = True
    needs_catch_up: bool = False


def withdrawal(run: Run) -> str:
    return f"cancel this run with `fencepost cancel {run.run_id} --pending`"


def waits_for_retry(db: sqlite3.Connection, run: Run) -> bool:
    refusal = check_retry_now(Commit.read_only(db, 0, VERSION), run)
    return refusal is None or refusal.reason == "retry_already_due"


def warn_of_second_run(commit: Commit, period: ManualPeriod, *, makes_up: bool) -> str | None:
    """Return the warning of `trigger`.

    Args:
        makes_up: the run may do the work of an undone occurrence, so the period's other occurrences are no repeats.
    """
    db, schedule, run = commit.tables, period.schedule, period.run
    if not period.has_calendar or not is_harmful_to_repeat(commit, run):
        return None
    occurrences: list[_Other] = []
    if not makes_up:
        occurrences += _scheduled_runs(db, period, lambda each: _may_do_work(each) and not _has_own_warning(db, each))
        occurrences += _coming_occurrences(commit, period)
    occurrences = _unguarded(period, occurrences)
    same_work = _unguarded(period, _other_manual_runs(db, period))
    if has_default_params(db, schedule, run):
        same_work = occurrences + same_work
    other = min(same_work or occurrences, key=lambda each: each.time.date != period.time.date, default=None)
    if other is None:
        return None
    advice = _advise_one_run(commit, period, other) if same_work else OTHER_PARAMS
    return f"{_describe_repeat(period)}: {other.description}; {advice}"


def _advise_one_run(commit: Commit, period: ManualPeriod, other: _Other) -> str:
    """A free worker starts the manual run before anyone can withdraw it, so prefer a pause that skips only the other."""
    is_to_come = due_times.due_ms(period.root, other.time.at_ms) > commit.head.now_ms
    can_pause = is_to_come and period.schedule.schedule_id == period.root.schedule_id
    if can_pause and other.remedy is not None and period.may_do_work_of(other.time):
        return f"unless you meant an extra run, let this one succeed, and {other.remedy}"
    return f"unless you meant an extra run, {withdrawal(period.run)}"


def enable_warnings(commit: Commit, enabled: Schedule) -> list[str]:
    """Return the warnings of `enable`, for the schedule and for the dependants that its occurrences start."""
    chain = down_chain(commit.tables, enabled.schedule_id, only_enabled=True)
    warnings = (each for schedule in chain for each in _warn_of(commit, schedule))
    return list(islice(warnings, MAX_ENABLE_WARNINGS))


def describe_repeat_by_catch_up(commit: Commit, paused: Schedule) -> str | None:
    """Return why `enable --catch-up` is refused: it would start work that a manual run has done or is doing."""
    db = commit.tables
    for schedule in down_chain(db, paused.schedule_id, only_enabled=True):
        for summary, period in _manual_periods(commit, schedule):
            if not has_default_params(db, schedule, period.run):
                continue
            missed = (each for each in _coming_occurrences(commit, period) if each.needs_catch_up)
            for other in _unguarded(period, list(missed)):
                if period.may_do_work_of(other.time):
                    return (
                        f"{_describe_repeat(period)}: manual run {summary.run_id} {_describe_state(summary)}, and"
                        f" {other.description}; enable it without that option, and backfill any time that is still needed"
                    )
    return None


def _manual_periods(commit: Commit, schedule: Schedule) -> Iterator[tuple[RunSummary, ManualPeriod]]:
    """Yield the latest manual runs that may do work which is harmful to repeat, each with its period."""
    db = commit.tables
    for summary in islice(filter(_may_do_work, nearby_runs.manual(db, schedule.schedule_id, 0)), MAX_NEARBY):
        run = queries.run(db, summary.run_id)
        if run is None or not is_harmful_to_repeat(commit, run):
            continue
        if (period := ManualPeriod(db, schedule, run)).has_calendar:
            yield summary, period


def _warn_of(commit: Commit, schedule: Schedule) -> Iterator[str]:
    """Yield a warning for each period that has had a manual run, and whose occurrence is yet to finish."""
    db = commit.tables
    examined = set()
    for summary, period in _manual_periods(commit, schedule):
        if period.period in examined:
            continue
        examined.add(period.period)
        run = period.run
        others = [
            *_scheduled_runs(db, period, lambda each: each.state not in TERMINAL),
            *_waiting_occurrences(commit, period),
            *(each for each in _coming_occurrences(commit, period) if each.is_certain),
        ]
        if not (others := _unguarded(period, others)):
            continue
        other = others[0]
        warning = (
            f"{_describe_repeat(period)}: manual run {run.run_id} {_describe_state(summary)}, and {other.description}"
        )
        if not has_default_params(db, schedule, run):
            warning += "; the manual run has other parameters, so check whether it is the same work"
        elif other.remedy is not None and period.may_do_work_of(other.time):
            warning += f"; unless you meant an extra run, {other.remedy}"
        yield warning


def _unguarded(period: ManualPeriod, others: list[_Other]) -> list[_Other]:
    """Leave out what `once` keeps from launching beside the manual run. A forced run has warnings of its own."""
    return [each for each in others if not period.shares_once(each.time)]


def _describe_repeat(period: ManualPeriod) -> str:
    return f"{period.schedule.spec.qualified_name} may run twice for {period.name}"


def _may_do_work(run: RunSummary) -> bool:
    """A run that has failed is undone work, of which `trigger_warning` warns."""
    return run.is_success or run.state not in TERMINAL


def _has_own_warning(db: sqlite3.Connection, run: RunSummary) -> bool:
    """Return whether `trigger_warning` names it already, as Unknown or as waiting for a retry."""
    if run.state is RunState.PENDING:
        pending = queries.run(db, run.run_id)
        return pending is not None and waits_for_retry(db, pending)
    return run.state is RunState.UNKNOWN and run.ended_ms is None


def _describe_state(run: RunSummary) -> str:
    if run.is_resolved_done:
        return "is resolved as done"
    return "has succeeded" if run.is_success else f"is {run.state.value}"


def _other_manual_runs(db: sqlite3.Connection, period: ManualPeriod) -> list[_Other]:
    """Return the period's other manual runs that have the same parameters."""
    found = []
    summaries = nearby_runs.manual(db, period.schedule.schedule_id, period.span.start_ms)
    for summary in islice(filter(_may_do_work, summaries), MAX_NEARBY):
        run = queries.run(db, summary.run_id)
        if run is None or run.run_id == period.run.run_id or not has_same_params(db, period.schedule, period.run, run):
            continue
        if period.contains(time := period.time_of_run(run)):
            triggered = f"manual run {run.run_id}, triggered at {format_timestamp(run.created_ms)},"
            found.append(_Other(time, f"{triggered} {_describe_state(summary)}"))
    return found


def _scheduled_runs(
    db: sqlite3.Connection, period: ManualPeriod, is_wanted: Callable[[RunSummary], bool]
) -> Iterator[_Other]:
    start_ms, end_ms = period.span
    spans_ms = [(start_ms, end_ms)]
    if period.unit >= Unit.DAY:  # a run from before a change of zone has the date of its own zone
        spans_ms += [(start_ms - _DAY_MS, start_ms), (end_ms, end_ms + _DAY_MS)]
    for first_ms, until_ms in spans_ms:
        summaries = nearby_runs.scheduled_from(db, period.schedule.schedule_id, first_ms, until_ms - 1)
        for summary in islice(filter(is_wanted, reversed(summaries)), MAX_NEARBY):
            run = queries.run(db, summary.run_id)
            if run is not None and period.contains(time := period.time_of_run(run)):
                description = f"run {run.run_id}, due {format_timestamp(time.at_ms)}, {_describe_state(summary)}"
                yield _Other(time, description, _cancellation(run.run_id) if run.state is RunState.PENDING else None)


def _waiting_occurrences(commit: Commit, period: ManualPeriod) -> Iterator[_Other]:
    waiting = find_waiting(commit, period.schedule)
    due_ms = None if waiting is None else parse_utc_ms(waiting.latest)
    if waiting is None or due_ms is None or not period.contains(time := period.time_of_occurrence(due_ms)):
        return
    description = f"the occurrence due {waiting.latest} will also run if run {waiting.run_id} succeeds"
    remedy = f"resolve that occurrence now with `{resolve_waiting_command(period.schedule, waiting)}`"
    yield _Other(time, description, remedy if period.may_do_work_of(time) else None)


def _coming_occurrences(commit: Commit, period: ManualPeriod) -> Iterator[_Other]:
    """Yield the period's occurrences that are not planned yet: those that a catch-up would run, and the next one."""
    db, head, root, timing = commit.tables, commit.head, for_planning(commit.tables, period.root), period.timing
    if timing is None or root.spec.shadow or period.schedule.spec.shadow:
        return
    for due_ms in islice(filter(period.span.covers, _coming_times_ms(root, timing, head.now_ms)), MAX_NEARBY):
        if surplus.is_surplus(db, head, period.schedule, due_ms) or is_blocked(commit, period.schedule, due_ms):
            continue
        if (other := _describe_coming(commit, period, due_ms)) is not None:
            yield other


def _coming_times_ms(root: Schedule, timing: Timing, now_ms: int) -> Iterator[int]:
    """Yield the scheduled times that a catch-up would run, those that wait for their shifted times, and the next."""
    catch_up = catch_up_at(root, timing, now_ms)
    after_ms = now_ms - max(max_lateness_ms(root.spec), catch_up.window_s * 1_000) - 1
    if root.is_shifted:
        after_ms -= MAX_MOVE_MS if root.spec.starts_until_next else 0  # that window is for the nominal times
        for each in due_times.without_skips(moves.upcoming(root, after_ms)):
            if may_start(root, each.at_ms, each.due_ms, now_ms):
                yield each.at_ms
            if min(each.at_ms, each.due_ms) > now_ms:
                return
        return
    yield from plan(timing, catch_up, max(root.watermark_ms, after_ms), now_ms).due
    if (following := next_run(timing, max(root.watermark_ms, now_ms))) is not None:
        yield following.at_ms


def _describe_coming(commit: Commit, period: ManualPeriod, at_ms: int) -> _Other | None:
    """Return None if a pause with an end will leave the occurrence out."""
    schedule, time = period.schedule, period.time_of_occurrence(at_ms)
    due_ms = due_times.due_ms(period.root, at_ms)
    occurrence = f"the run due {format_timestamp(due_ms)}"
    is_past = due_ms <= commit.head.now_ms
    for link in coverage.up_chain(commit.tables, schedule):
        if link.enabled or (link.resume_ms is not None and link.resume_ms <= due_ms):
            continue
        needs_catch_up = is_past and link.schedule_id == period.root.schedule_id
        if needs_catch_up:
            condition = "with --catch-up"
        elif link.resume_ms is None:
            condition = "before then"
        else:
            return None
        description = f"{occurrence} will also start if {link.spec.qualified_name} is enabled {condition}"
        return _Other(time, description, is_certain=False, needs_catch_up=needs_catch_up)
    if schedule.schedule_id != period.root.schedule_id:
        description = f"{occurrence} will also start, after {period.root.spec.qualified_name}"
        return _Other(time, description, _pause_of_dependant(commit, period, at_ms))
    if is_past:
        remedy = _cancellation(occurrence_run_id(commit.head, schedule, at_ms))
    else:
        remedy = _pause(schedule, due_ms + 1_000)
    if commit.cache.dependants(*schedule.spec.full_name):
        remedy += "; stopping that occurrence leaves out its dependants too"
    return _Other(time, f"{occurrence} will also start", remedy)


def _pause_of_dependant(commit: Commit, period: ManualPeriod, due_ms: int) -> str:
    """The upstream may finish at any time, so the pause lasts until the following occurrence is due."""
    following = None if period.timing is None else next_run(period.timing, due_ms)
    remedy = _pause(period.schedule, None if following is None else due_times.due_ms(period.root, following.at_ms))
    if earlier := find_waiting(commit, period.schedule, lambda at_ms: at_ms < due_ms):
        remedy = f"let the occurrence due {earlier.latest} run first, and only then {remedy}"
    return f"{remedy}, which works only if its upstream finishes during that pause"


def _pause(schedule: Schedule, until_ms: int | None) -> str:
    until = "" if until_ms is None else f" --until {format_timestamp(until_ms)}"
    return f"skip that one with `fencepost disable {schedule.spec.qualified_name}{until}`"


def _cancellation(run_id: str) -> str:
    return (
        f"try `fencepost cancel {run_id} --pending` at once; a free worker may have started that run already,"
        " so if that is refused, check whether the work was done twice"
    )
