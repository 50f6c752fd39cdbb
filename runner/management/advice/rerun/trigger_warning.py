"""Names the unsettled work beside a manual run, which that run does not replace. Every search is bounded.

Work that has ended gets its verdict in `recover` and `show`, once the manual run has a result. Only work that would start
by itself has its command here, because that cannot wait.
"""

import sqlite3
from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Final

from fencepost.models.common import retry_now_command
from fencepost.runner.calendar.timestamps import parse_utc_ms
from fencepost.runner.checkpoint.apply.retries.retry_now import check_retry_now
from fencepost.runner.checkpoint.records import Run, RunState, SkipRange
from fencepost.runner.checkpoint.states.outstanding import is_outstanding
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.outstanding import outstanding_rows
from fencepost.runner.checkpoint.tables.rerun import nearby_runs
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.advice.rerun.early_occurrences import earlier_time_ms
from fencepost.runner.management.advice.rerun.manual_params import has_default_params, has_same_params
from fencepost.runner.management.advice.rerun.manual_period import LocalTime, ManualPeriod
from fencepost.runner.management.advice.rerun.second_run_warning import (
    OTHER_PARAMS,
    waits_for_retry,
    warn_of_second_run,
    withdrawal,
)
from fencepost.runner.management.advice.rerun.waiting_occurrences import find_waiting, resolve_waiting_command

MAX_COMPARED: Final = 100
"""How many of the oldest outstanding records are searched for one with the manual run's parameters."""


def trigger_warnings(commit: Commit, run: Run) -> list[str]:
    """Return a warning for each kind of unsettled work beside a manual run."""
    if run.is_notification:
        return []
    is_harmless = run.idempotent is True and run.state is not RunState.SKIPPED  # a retry can explain a skip
    warnings = [None if is_harmless else _warn_of_retry(commit, run), _warn_of_unknown(commit.tables, run)]
    if run.state is not RunState.SKIPPED:
        warnings += _warn_of_undone(commit, ManualPeriod(commit.tables, commit.cache.schedule_of(run), run))
    return list(filter(None, warnings))


def _warn_of_undone(commit: Commit, period: ManualPeriod) -> Iterator[str | None]:
    db, run, name = commit.tables, period.run, period.schedule.spec.qualified_name
    # Under `once`, the run settles its own period, and is refused for an earlier one unless it is forced.
    count = 0 if period.schedule.spec.once else outstanding_rows.count_of_work(db, run.namespace, run.schedule_id)
    failure, (waiting, waiting_time) = _find_latest_failure(db, period), _warn_of_waiting(commit, period)
    records = [*(_outstanding_records(db, run) if count else ()), *filter(None, [failure])]
    # When a lost response is fetched again, the manual run may have failed, and be outstanding itself.
    same_work = (each for each in records if each != run and has_same_params(db, period.schedule, run, each))
    times = [_time_of(period, each) for each in islice(same_work, nearby_runs.MAX_NEARBY)]
    times += filter(None, [waiting_time])
    made_up = [each for each in times if not period.has_calendar or period.may_do_work_of(each)]
    # A repeat comes first, because there is little time to withdraw this run.
    yield _warn_of_earlier_manual_run(db, period, made_up) or warn_of_second_run(commit, period, makes_up=bool(made_up))
    yield waiting
    if count:
        yield f"{name} has outstanding work ({count:,} in all), which a manual run does not settle; once this run has finished, run `fencepost recover {name}`"
    if failure is not None:
        due = format_timestamp(period.time_of_run(failure).at_ms)
        yield f"the latest occurrence, due {due}, is {failure.state.value}; see `fencepost show {failure.run_id}`"
    if times and not made_up:
        own, other = period.time.format(period.unit), times[0].format(period.unit)
        yield f"this run has the local {period.noun} {own}, so it does not replace the work of {other}"


def _warn_of_earlier_manual_run(db: sqlite3.Connection, period: ManualPeriod, times: Sequence[LocalTime]) -> str | None:
    """Work may look undone only because nobody resolved it after an earlier manual run."""
    schedule, run = period.schedule, period.run
    if not times or run.idempotent is True:
        return None
    due_ms = min(each.at_ms for each in times)
    for summary in nearby_runs.manual(db, run.schedule_id, earlier_time_ms(db, schedule, due_ms)):
        other = queries.run(db, summary.run_id) if summary.is_success and summary.run_id != run.run_id else None
        if other is not None and has_same_params(db, schedule, run, other):
            due = format_timestamp(due_ms)
            return f"manual run {other.run_id} may already have done the work due {due}; if so, {withdrawal(run)}"
    return None


def _other_runs(db: sqlite3.Connection, run: Run, state: RunState) -> Iterator[Run]:
    run_ids = nearby_runs.oldest_and_newest(db, run.schedule_id, state)
    return filter(None, (queries.run(db, each) for each in run_ids if each != run.run_id))


def _warn_of_retry(commit: Commit, run: Run) -> str | None:
    db, schedule = commit.tables, commit.cache.schedule_of(run)
    retries = [each for each in _other_runs(db, run, RunState.PENDING) if waits_for_retry(db, each)]
    is_skipped = run.state is RunState.SKIPPED
    waiting = next((each for each in retries if is_skipped or has_same_params(db, schedule, run, each)), None)
    if waiting is None:  # cancelling this run in favor of another's retry could lose its work
        return f"run {retries[0].run_id} waits for a retry; {OTHER_PARAMS}" if retries else None
    # The manual run is withdrawn first: ending the wait alone would only bring the repeat forward.
    steps = [] if is_skipped else [f"to keep only the retry, {withdrawal(run)}"]
    if check_retry_now(Commit.read_only(db, 0, commit.version), waiting) is None:
        steps.append(
            f"{'' if is_skipped else 'if that succeeds, '}end the wait with `{retry_now_command(waiting.run_id)}`"
        )
    return "; ".join([f"run {waiting.run_id} waits for a retry, which a manual run does not replace", *steps])


def _warn_of_unknown(db: sqlite3.Connection, run: Run) -> str | None:
    # A released run has finished, and stays Unknown without needing anyone. If it is required, it is outstanding.
    held = next((each for each in _other_runs(db, run, RunState.UNKNOWN) if each.ended_ms is None), None)
    if held is None:
        return None
    return f"run {held.run_id} is Unknown, so it may have done this work or still be doing it; run `fencepost recover`"


def _warn_of_waiting(commit: Commit, period: ManualPeriod) -> tuple[str | None, LocalTime | None]:
    """Warn of the latest occurrence that waits for its upstream, and return its time if it has this run's parameters."""
    schedule = period.schedule
    waiting = find_waiting(commit, schedule)
    due_ms = None if waiting is None else parse_utc_ms(waiting.latest)
    # `once` will skip it, whereas resolving it now would take the period from this run.
    if waiting is None or due_ms is None or period.shares_once(time := period.time_of_occurrence(due_ms)):
        return None, None
    problem = (
        f"the occurrence due {waiting.latest} waits for run {waiting.run_id} of {waiting.upstream},"
        " and will also run if that succeeds"
    )
    if waiting.count > 1:
        problem += f", like {'at least ' * waiting.has_more}{waiting.count - 1:,} before it"
    if not has_default_params(commit.tables, schedule, period.run):
        return f"{problem}; {OTHER_PARAMS}", None
    if period.may_do_work_of(time):
        problem += f"; if this run does its work, resolve it now, before the upstream finishes: `{resolve_waiting_command(schedule, waiting)}`"
        if commit.cache.dependants(*schedule.spec.full_name):  # the resolution offers their backfills at once
            problem += "; backfill its dependants only once this run has succeeded"
    return problem, time


def _find_latest_failure(db: sqlite3.Connection, period: ManualPeriod) -> Run | None:
    """Work that is not required is never outstanding, but the page about its failure still advises a rerun."""
    run = period.run
    until_ms = coverage.nominal_present_ms(db, period.schedule, run.created_ms)
    due_ms = nearby_runs.previous_occurrence_ms(db, run.schedule_id, until_ms + 1)
    latest = None if due_ms is None else queries.run_or_skip_at(db, run.schedule_id, due_ms)
    if not isinstance(latest, Run) or latest.state not in {RunState.FAILED, RunState.QUIESCED}:
        return None
    is_settled = latest.resolution is not None or period.shares_once(period.time_of_run(latest))
    return None if is_settled or is_outstanding(latest) else latest


def _time_of(period: ManualPeriod, record: Run | SkipRange) -> LocalTime:
    return period.time_of_run(record) if isinstance(record, Run) else period.time_of_occurrence(record.last_ms)


def _outstanding_records(db: sqlite3.Connection, run: Run) -> Iterator[Run | SkipRange]:
    """Yield the schedule's records that became outstanding last, and then its oldest ones, latest first."""
    for stage in outstanding_rows.stages_of_work(db, run.namespace, run.schedule_id):
        if newest := outstanding_rows.newest(db, outstanding_rows.Group(run.namespace, run.schedule_id, stage, 0)):
            yield newest[1]
    for key in reversed(outstanding_rows.oldest(db, [run.namespace], MAX_COMPARED, work=run.schedule_id)):
        yield outstanding_rows.record_at(db, key)
