"""Warns that a manual run does not settle its schedule's other work. Every search is bounded."""

import sqlite3
from collections.abc import Iterator
from itertools import islice
from typing import Final, NamedTuple

from msgspec.structs import replace

from fencepost.models.common import retry_now_command
from fencepost.runner.calendar.timestamps import parse_utc_ms
from fencepost.runner.checkpoint.apply.retries.retry_now import check_retry_now
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.records import Run, RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states.occurrence import is_reproducible
from fencepost.runner.checkpoint.states.outstanding import is_outstanding
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.outstanding import outstanding_rows
from fencepost.runner.checkpoint.tables.rerun import nearby_runs
from fencepost.runner.checkpoint.tables.rerun.nearby_runs import MAX_NEARBY
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.advice.outstanding.outstanding_items import describe, resolve_command, without_polls
from fencepost.runner.management.advice.rerun.early_occurrences import earlier_time_ms
from fencepost.runner.management.advice.rerun.manual_params import (
    has_default_params,
    has_same_params,
    work_edited_since,
)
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


class _Undone(NamedTuple):
    """Work that the manual run may do. `remedy` keeps one occurrence of it from being done again.

    Attributes:
        due_ms: of that occurrence.
        instead: how to get that work done, if the manual run has another period.
    """

    problem: str
    remedy: str | None = None
    due_ms: int | None = None
    instead: str | None = None


def trigger_warnings(commit: Commit, run: Run) -> list[str]:
    """Return a warning for each kind of unsettled work beside a manual run, with the command that settles it."""
    if run.is_notification:
        return []
    db, schedule = commit.tables, commit.cache.schedule_of(run)
    is_harmless = run.idempotent is True and run.state is not RunState.SKIPPED  # a retry can explain a skip
    warnings = [None if is_harmless else _warn_of_retry(db, schedule, run), _warn_of_unknown(db, run)]
    if run.state is not RunState.SKIPPED:  # these advise a resolution, for which this run must do the work
        warnings += _warn_of_undone(commit, ManualPeriod(db, schedule, run))
    return list(filter(None, warnings))


def _warn_of_undone(commit: Commit, period: ManualPeriod) -> list[str | None]:
    """Report each kind of undone work, but only one remedy, because one run does the work of one occurrence."""
    kinds = (
        _find_waiting(commit, period),  # first, because it starts without anyone asking
        _find_outstanding(commit, period),
        _find_latest_failure(commit, period),
    )
    undone = list(filter(None, kinds))
    chosen = next((each for each in undone if each.remedy is not None), None)
    repeat = None
    if chosen is not None and chosen.due_ms is not None and period.run.idempotent is not True:
        repeat = _warn_of_earlier_manual_run(commit.tables, period.schedule, period.run, chosen.due_ms)
    repeat = repeat or warn_of_second_run(commit, period, makes_up=chosen is not None)
    warnings = [repeat]  # first, because there is little time to withdraw this run
    may_withdraw = chosen is None and repeat is None
    for each in undone:
        advice = each.remedy if each is chosen else each.instead
        if each.instead is not None and may_withdraw:
            advice, may_withdraw = f"{advice}; unless you meant an extra run, {withdrawal(period.run)}", False
        warnings.append(each.problem if advice is None else f"{each.problem}; {advice}")
    return warnings


def _describe_other_period(period: ManualPeriod, other: LocalTime) -> str:
    own, theirs = period.time.format(period.unit), other.format(period.unit)
    return f"this run has the local {period.noun} {own}, so it does not replace the work of {theirs}"


def _advise_rerun(commit: Commit, period: ManualPeriod, record: Run | SkipRange, time: LocalTime) -> str:
    """Name both dates, and the command that runs a record's work with its own date."""
    mismatch = _describe_other_period(period, time)
    action = describe(commit.tables, record, without_polls, commit.version).action
    if not action:
        name = period.schedule.spec.qualified_name
        details = f"show {record.run_id}" if isinstance(record, Run) else f"runs --outstanding --schedule {name}"
        return f"{mismatch}; `fencepost {details}` shows how to run that work"
    reasons = tuple(each for each in action.reasons if each.run_id != period.run.run_id)
    # A mark would be outdated as soon as the manual run starts.
    return f"{mismatch}; {action.with_reasons(reasons).offered(None).advise_in_clause('to do that work')}"


def _warn_of_earlier_manual_run(db: sqlite3.Connection, schedule: Schedule, run: Run, due_ms: int) -> str | None:
    """The occurrence may look undone only because nobody resolved it after an earlier manual run."""
    for summary in nearby_runs.manual(db, run.schedule_id, earlier_time_ms(db, schedule, due_ms)):
        if not summary.is_success or summary.run_id == run.run_id:
            continue
        other = queries.run(db, summary.run_id)
        if other is not None and has_same_params(db, schedule, run, other):
            result = "is resolved as done" if summary.is_resolved_done else "has succeeded"
            return (
                f"manual run {other.run_id}, triggered at {format_timestamp(other.created_ms)}, {result}, and may"
                f" already have done the work due {format_timestamp(due_ms)}; if so, {withdrawal(run)},"
                " and resolve that occurrence"
            )
    return None


def _other_runs(db: sqlite3.Connection, run: Run, state: RunState) -> Iterator[Run]:
    run_ids = nearby_runs.oldest_and_newest(db, run.schedule_id, state)
    return filter(None, (queries.run(db, each) for each in run_ids if each != run.run_id))


def _warn_of_retry(db: sqlite3.Connection, schedule: Schedule, run: Run) -> str | None:
    of_other_params = None
    for other in _other_runs(db, run, RunState.PENDING):
        if not waits_for_retry(db, other):
            continue
        if run.state is RunState.SKIPPED or has_same_params(db, schedule, run, other):
            is_due = check_retry_now(Commit.read_only(db, 0, VERSION), other) is not None
            return _describe_retry(run, other, is_due=is_due)
        # Cancelling this run in favor of that retry could lose its work.
        of_other_params = of_other_params or f"run {other.run_id} waits for a retry; {OTHER_PARAMS}"
    return of_other_params


def _describe_retry(run: Run, waiting: Run, *, is_due: bool) -> str:
    when = "that is due" if is_due else f"at {format_timestamp(waiting.not_before_ms)}"
    problem = f"run {waiting.run_id} waits for a retry {when}"
    retry_now = f"`{retry_now_command(waiting.run_id)}`"
    if run.state is RunState.SKIPPED:
        return problem if is_due else f"{problem}; to start that now, run {retry_now}"
    # The manual run is withdrawn first: ending the wait alone would only bring the repeat forward.
    advice = f"to keep only the retry, run `fencepost cancel {run.run_id} --pending`"
    if not is_due:
        advice += f", and if that succeeds, end the wait with {retry_now}"
    return f"{problem}, which a manual run does not replace, so both may do the work; {advice}"


def _warn_of_unknown(db: sqlite3.Connection, run: Run) -> str | None:
    # A released run has finished, and stays Unknown without needing anyone. If it is required, it is outstanding.
    held = next((each for each in _other_runs(db, run, RunState.UNKNOWN) if each.ended_ms is None), None)
    if held is None:
        return None
    return f"run {held.run_id} is Unknown, so it may have done this work or still be doing it; run `fencepost recover`"


def _find_waiting(commit: Commit, period: ManualPeriod) -> _Undone | None:
    schedule, run = period.schedule, period.run
    waiting = find_waiting(commit, schedule)
    if waiting is None:
        return None
    subject = f"the occurrence due {waiting.latest}"
    if waiting.count > 1:
        count = f"at least {waiting.count:,}" if waiting.has_more else f"{waiting.count:,}"
        subject = f"{count} occurrences wait for an upstream; the latest, due {waiting.latest},"
    problem = f"{subject} waits for run {waiting.run_id} of {waiting.upstream}, and will also run if that succeeds"
    due_ms = parse_utc_ms(waiting.latest)
    assert due_ms is not None, "it was formatted from a time"
    if period.shares_once(time := period.time_of_occurrence(due_ms)):
        return None  # it will be skipped, whereas resolving it now would take the period from this run
    if not period.may_do_work_of(time):
        return _Undone(problem, instead=f"{_describe_other_period(period, time)}; let that occurrence run")
    if not has_default_params(commit.tables, schedule, run):
        return _Undone(f"{problem}; {OTHER_PARAMS}, and if so resolve that occurrence before the upstream finishes")
    command = resolve_waiting_command(schedule, waiting)
    remedy = f"if this run does its work, resolve it now, before the upstream finishes: `{command}`"
    if commit.cache.dependants(*schedule.spec.full_name):  # the resolution offers their backfills at once
        remedy += "; backfill its dependants only once this run has succeeded"
    return _Undone(problem, remedy, due_ms)


def _find_latest_failure(commit: Commit, period: ManualPeriod) -> _Undone | None:
    """Work that is not required is never outstanding, but the page about its failure still advises a rerun."""
    db, schedule, run = commit.tables, period.schedule, period.run
    until_ms = coverage.nominal_present_ms(db, schedule, run.created_ms)
    due_ms = nearby_runs.previous_occurrence_ms(db, run.schedule_id, until_ms + 1)
    latest = None if due_ms is None else queries.run_or_skip_at(db, run.schedule_id, due_ms)
    if due_ms is None or not isinstance(latest, Run) or latest.state not in {RunState.FAILED, RunState.QUIESCED}:
        return None
    if latest.resolution is not None or is_outstanding(latest) or period.shares_once(period.time_of_run(latest)):
        return None
    problem = f"the latest occurrence, due {format_timestamp(due_ms)}, is {latest.state.value}, and can still be rerun"
    if not has_same_params(db, schedule, run, latest):
        return _Undone(f"{problem}; {OTHER_PARAMS}")
    if not period.may_do_work_of(time := period.time_of_run(latest)):
        return _Undone(problem, instead=_advise_rerun(commit, period, latest, time))
    remedy = f"once this run has done its work, run `{resolve_command(db, latest)}`"
    return _Undone(problem, _after_edits(db, schedule, due_ms, remedy), due_ms)


def _find_outstanding(commit: Commit, period: ManualPeriod) -> _Undone | None:
    db, schedule, run = commit.tables, period.schedule, period.run
    count = outstanding_rows.count_of_work(db, run.namespace, run.schedule_id)
    if not count:
        return None
    if schedule.spec.once:
        return None  # the run settles its own period, and is refused for an earlier one unless it is forced
    name = schedule.spec.qualified_name
    problem = (
        f"{name} has outstanding work ({count:,} in all), which a manual run does not settle;"
        f" see `fencepost runs --outstanding --schedule {name}`"
    )
    # When a lost response is fetched again, the manual run may have failed, and be outstanding itself.
    others = (each for each in _outstanding_records(db, run) if each != run)
    same_work = islice((each for each in others if has_same_params(db, schedule, run, each)), MAX_NEARBY)
    records = [last for each in same_work if (last := _last_occurrence(db, each)) is not None]
    if not records:
        return _Undone(problem)
    record = next((each for each in records if _may_do_work_of(period, each)), None)
    if record is None:
        return _Undone(problem, instead=_advise_rerun(commit, period, records[0], _time_of(period, records[0])))
    if (command := resolve_command(db, record)) is None:
        return _Undone(problem)
    due_ms = outstanding_rows.key_of(record).at_ms
    remedy = f"once this run has done the work due {format_timestamp(due_ms)}, run `{command}`"
    return _Undone(problem, _after_edits(db, schedule, due_ms, remedy), due_ms)


def _after_edits(db: sqlite3.Connection, schedule: Schedule, due_ms: int, remedy: str) -> str:
    """Precede a remedy with the edits of the work. It is still offered, because an edit is often the repair."""
    keys = work_edited_since(db, schedule, due_ms)
    return (
        f"this run has an edited {' and '.join(keys)}, so check whether it is the same work; {remedy}"
        if keys
        else remedy
    )


def _may_do_work_of(period: ManualPeriod, record: Run | SkipRange) -> bool:
    is_manual = isinstance(record, Run) and record.scheduled_for_ms is None
    if is_manual and not period.has_calendar:
        return True  # such work has no period, and only its parameters identify it
    return period.may_do_work_of(_time_of(period, record))


def _time_of(period: ManualPeriod, record: Run | SkipRange) -> LocalTime:
    return period.time_of_run(record) if isinstance(record, Run) else period.time_of_occurrence(record.last_ms)


def _outstanding_records(db: sqlite3.Connection, run: Run) -> Iterator[Run | SkipRange]:
    """Yield the schedule's records that became outstanding last, and then its oldest ones, latest first."""
    stages = outstanding_rows.stages_of_work(db, run.namespace, run.schedule_id)
    groups = (outstanding_rows.Group(run.namespace, run.schedule_id, stage, 0) for stage in stages)
    newest = filter(None, (outstanding_rows.newest(db, group) for group in groups))
    for _, record in sorted(newest, key=lambda each: each[0], reverse=True):
        yield record
    for key in reversed(outstanding_rows.oldest(db, [run.namespace], MAX_COMPARED, work=run.schedule_id)):
        yield outstanding_rows.record_at(db, key)


def _last_occurrence(db: sqlite3.Connection, record: Run | SkipRange) -> Run | SkipRange | None:
    """Narrow a range to its last occurrence, because one run does the work of one. None if its times are unknown."""
    if isinstance(record, Run) or record.count == 1:
        return record
    schedule = queries.schedule(db, record.schedule_id)
    if schedule is None or not is_reproducible(schedule, record):
        return None
    return replace(record, first_ms=record.last_ms, count=1)
