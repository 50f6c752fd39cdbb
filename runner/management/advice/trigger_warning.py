"""Warns that a manual run does not settle its schedule's other work. Every search is bounded."""

import sqlite3
from collections.abc import Iterator
from typing import Final, NamedTuple

from msgspec.structs import replace

from fencepost.models.common import retry_now_command
from fencepost.runner.calendar.timestamps import parse_utc_ms
from fencepost.runner.checkpoint.apply.retry_now import check_retry_now
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Run, RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states.occurrence import is_reproducible
from fencepost.runner.checkpoint.states.outstanding import is_outstanding
from fencepost.runner.checkpoint.tables import nearby_runs, outstanding, queries
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.advice.manual_params import has_default_params, has_same_params
from fencepost.runner.management.advice.outstanding import resolve_command
from fencepost.runner.management.advice.waiting_occurrences import find_waiting

MAX_COMPARED: Final = 100
"""How many of the oldest outstanding records are searched for one with the manual run's parameters."""
_OTHER_PARAMS: Final = "this run has other parameters, so check whether it is the same work"


class _Undone(NamedTuple):
    """Work that the manual run may do. `remedy` keeps one occurrence of it from being done again.

    Attributes:
        due_ms: of that occurrence.
    """

    problem: str
    remedy: str | None = None
    due_ms: int | None = None


def trigger_warnings(commit: Commit, run: Run) -> list[str]:
    """Return a warning for each kind of unsettled work beside a manual run, with the command that settles it."""
    if run.is_notification:
        return []
    db, schedule = commit.tables, commit.cache.schedule_of(run)
    warnings = [_warn_of_retry(db, schedule, run), _warn_of_unknown(db, run)]
    if run.state is not RunState.SKIPPED:  # these advise a resolution, for which this run must do the work
        warnings += _warn_of_undone(commit, schedule, run)
    return list(filter(None, warnings))


def _warn_of_undone(commit: Commit, schedule: Schedule, run: Run) -> list[str]:
    """Report each kind of undone work, but only one remedy, because one run does the work of one occurrence."""
    kinds = (
        _find_waiting(commit, schedule, run),  # first, because it starts without anyone asking
        _find_outstanding(commit.tables, schedule, run),
        _find_latest_failure(commit.tables, schedule, run),
    )
    undone = list(filter(None, kinds))
    chosen = next((each for each in undone if each.remedy is not None), None)
    warnings = [f"{each.problem}; {each.remedy}" if each is chosen else each.problem for each in undone]
    if chosen is None or chosen.due_ms is None:
        return warnings
    # A repeat comes first, because there is little time to withdraw this run.
    repeat = _warn_of_earlier_manual_run(commit.tables, schedule, run, chosen.due_ms)
    return warnings if repeat is None else [repeat, *warnings]


def _warn_of_earlier_manual_run(db: sqlite3.Connection, schedule: Schedule, run: Run, due_ms: int) -> str | None:
    """The occurrence may look undone only because nobody resolved it after an earlier manual run."""
    for summary in nearby_runs.manual(db, run.schedule_id, due_ms):
        if not summary.is_success or summary.run_id == run.run_id:
            continue
        other = queries.run(db, summary.run_id)
        if other is not None and has_same_params(db, schedule, run, other):
            result = "is resolved as done" if summary.is_resolved_done else "has succeeded"
            return (
                f"manual run {other.run_id}, triggered at {format_timestamp(other.created_ms)}, {result}, and may"
                f" already have done the work due {format_timestamp(due_ms)}; if so, withdraw this run before it"
                f" starts with `fencepost cancel {run.run_id} --pending`, and resolve that occurrence"
            )
    return None


def _other_runs(db: sqlite3.Connection, run: Run, state: RunState) -> Iterator[Run]:
    run_ids = nearby_runs.oldest_and_newest(db, run.schedule_id, state)
    return filter(None, (queries.run(db, each) for each in run_ids if each != run.run_id))


def _warn_of_retry(db: sqlite3.Connection, schedule: Schedule, run: Run) -> str | None:
    commit = Commit.read_only(db, 0, VERSION)
    of_other_params = None
    for other in _other_runs(db, run, RunState.PENDING):
        refusal = check_retry_now(commit, other)
        if refusal is not None and refusal.reason != "retry_already_due":
            continue
        if run.state is RunState.SKIPPED or has_same_params(db, schedule, run, other):
            return _describe_retry(run, other, is_due=refusal is not None)
        # Cancelling this run in favor of that retry could lose its work.
        of_other_params = of_other_params or f"run {other.run_id} waits for a retry; {_OTHER_PARAMS}"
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
    return (
        f"run {held.run_id} is Unknown, so it may have done this work or still be doing it;"
        " `fencepost unknown` shows how to settle it"
    )


def _find_waiting(commit: Commit, schedule: Schedule, run: Run) -> _Undone | None:
    waiting = find_waiting(commit, schedule)
    if waiting is None:
        return None
    subject = f"the occurrence due {waiting.latest}"
    if waiting.count > 1:
        count = f"at least {waiting.count:,}" if waiting.has_more else f"{waiting.count:,}"
        subject = f"{count} occurrences wait for an upstream; the latest, due {waiting.latest},"
    problem = f"{subject} waits for run {waiting.run_id} of {waiting.upstream}, and will also run if that succeeds"
    if not has_default_params(commit.tables, schedule, run):
        return _Undone(f"{problem}; {_OTHER_PARAMS}, and if so resolve that occurrence before the upstream finishes")
    name = schedule.spec.qualified_name
    due_ms = parse_utc_ms(waiting.latest)
    if not commit.has(Feature.WAITING_RESOLUTIONS):
        remedy = (
            "it cannot be resolved before cluster version 10, so if this run does its work,"
            f" run `fencepost disable {name}` now, and enable the schedule once that occurrence has been skipped"
        )
        return _Undone(problem, remedy, due_ms)
    command = f"fencepost resolve {name} --from {waiting.latest} --to {waiting.latest} --done --because TEXT"
    remedy = f"if this run does its work, resolve it now, before the upstream finishes: `{command}`"
    if commit.cache.dependants(*schedule.spec.full_name):  # the resolution offers their backfills at once
        remedy += "; backfill its dependants only once this run has succeeded"
    return _Undone(problem, remedy, due_ms)


def _find_latest_failure(db: sqlite3.Connection, schedule: Schedule, run: Run) -> _Undone | None:
    """Work that is not required is never outstanding, but the page about its failure still advises a rerun."""
    due_ms = nearby_runs.previous_occurrence_ms(db, run.schedule_id, run.created_ms + 1)
    latest = None if due_ms is None else queries.run_or_skip_at(db, run.schedule_id, due_ms)
    if due_ms is None or not isinstance(latest, Run) or latest.state not in {RunState.FAILED, RunState.QUIESCED}:
        return None
    if latest.resolution is not None or is_outstanding(latest):
        return None
    problem = f"the latest occurrence, due {format_timestamp(due_ms)}, is {latest.state.value}, and can still be rerun"
    if not has_same_params(db, schedule, run, latest):
        return _Undone(f"{problem}; {_OTHER_PARAMS}")
    return _Undone(problem, f"once this run has done its work, run `{resolve_command(db, latest)}`", due_ms)


def _find_outstanding(db: sqlite3.Connection, schedule: Schedule, run: Run) -> _Undone | None:
    count = outstanding.count_of_work(db, run.namespace, run.schedule_id)
    if not count:
        return None
    name = schedule.spec.qualified_name
    problem = (
        f"{name} has outstanding work ({count:,} in all), which a manual run does not settle;"
        f" see `fencepost runs --outstanding --schedule {name}`"
    )
    # When a lost response is fetched again, the manual run may have failed, and be outstanding itself.
    others = (each for each in _outstanding_records(db, run) if each != run)
    same_work = next((each for each in others if has_same_params(db, schedule, run, each)), None)
    record = None if same_work is None else _last_occurrence(db, same_work)
    if record is None or (command := resolve_command(db, record)) is None:
        return _Undone(problem)
    due_ms = outstanding.key_of(record).at_ms
    return _Undone(problem, f"once this run has done the work due {format_timestamp(due_ms)}, run `{command}`", due_ms)


def _outstanding_records(db: sqlite3.Connection, run: Run) -> Iterator[Run | SkipRange]:
    """Yield the schedule's records that became outstanding last, and then its oldest ones, latest first."""
    stages = outstanding.stages_of_work(db, run.namespace, run.schedule_id)
    groups = (outstanding.Group(run.namespace, run.schedule_id, stage, 0) for stage in stages)
    newest = filter(None, (outstanding.newest(db, group) for group in groups))
    for _, record in sorted(newest, key=lambda each: each[0], reverse=True):
        yield record
    for key in reversed(outstanding.oldest(db, [run.namespace], MAX_COMPARED, work=run.schedule_id)):
        yield outstanding.record_at(db, key)


def _last_occurrence(db: sqlite3.Connection, record: Run | SkipRange) -> Run | SkipRange | None:
    """Narrow a range to its last occurrence, because one run does the work of one. None if its times are unknown."""
    if isinstance(record, Run) or record.count == 1:
        return record
    schedule = queries.schedule(db, record.schedule_id)
    if schedule is None or not is_reproducible(schedule, record):
        return None
    return replace(record, first_ms=record.last_ms, count=1)
