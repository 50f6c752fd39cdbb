"""Warns that a manual run does not settle its schedule's other work. Every search is bounded."""

import sqlite3
from collections.abc import Iterator

from msgspec.structs import replace

from fencepost.runner.checkpoint.apply.retry_now import check_retry_now
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.records import Run, RunState, SkipRange
from fencepost.runner.checkpoint.states.occurrence import is_reproducible
from fencepost.runner.checkpoint.states.outstanding import is_outstanding
from fencepost.runner.checkpoint.tables import nearby_runs, outstanding, queries
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.advice.outstanding import resolve_command


def trigger_warnings(db: sqlite3.Connection, run: Run) -> list[str]:
    """Return a warning for each kind of unsettled work beside a manual run, with the command that settles it."""
    if run.is_notification:
        return []
    warnings = [_warn_of_retry(db, run), _warn_of_unknown(db, run)]
    if run.state is not RunState.SKIPPED:  # these advise a resolution, for which this run must do the work
        warnings += [_warn_of_outstanding(db, run), _warn_of_latest_failure(db, run)]
    return list(filter(None, warnings))


def _other_runs(db: sqlite3.Connection, run: Run, state: RunState) -> Iterator[Run]:
    run_ids = nearby_runs.oldest_and_newest(db, run.schedule_id, state)
    return filter(None, (queries.run(db, each) for each in run_ids if each != run.run_id))


def _warn_of_retry(db: sqlite3.Connection, run: Run) -> str | None:
    commit = Commit.read_only(db, 0, VERSION)
    for other in _other_runs(db, run, RunState.PENDING):
        refusal = check_retry_now(commit, other)
        if refusal is None or refusal.reason == "retry_already_due":
            return _describe_retry(run, other, is_due=refusal is not None)
    return None


def _describe_retry(run: Run, waiting: Run, *, is_due: bool) -> str:
    when = "that is due" if is_due else f"at {format_timestamp(waiting.not_before_ms)}"
    problem = f"run {waiting.run_id} waits for a retry {when}"
    retry_now = f"`fencepost rerun {waiting.run_id} --state Pending`"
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


def _warn_of_latest_failure(db: sqlite3.Connection, run: Run) -> str | None:
    """Work that is not required is never outstanding, but the page about its failure still advises a rerun."""
    due_ms = nearby_runs.previous_occurrence_ms(db, run.schedule_id, run.created_ms + 1)
    latest = None if due_ms is None else queries.run_or_skip_at(db, run.schedule_id, due_ms)
    if due_ms is None or not isinstance(latest, Run) or latest.state not in {RunState.FAILED, RunState.QUIESCED}:
        return None
    if latest.resolution is not None or is_outstanding(latest):
        return None
    return (
        f"the latest occurrence, due {format_timestamp(due_ms)}, is {latest.state.value}, and can still be rerun;"
        f" once this run has done its work, run `{resolve_command(db, latest)}`"
    )


def _warn_of_outstanding(db: sqlite3.Connection, run: Run) -> str | None:
    stages = outstanding.stages_of_work(db, run.namespace, run.schedule_id)
    groups = (outstanding.Group(run.namespace, run.schedule_id, stage, 0) for stage in stages)
    newest = max(
        filter(None, (outstanding.newest(db, group) for group in groups)), key=lambda each: each[0], default=None
    )
    if newest is None:
        return None
    name, count = f"{run.namespace}/{run.schedule}", outstanding.count_of_work(db, run.namespace, run.schedule_id)
    parts = [f"{name} has outstanding work ({count:,} in all), which a manual run does not settle"]
    record = _last_occurrence(db, newest[1])
    if record is not None and (command := resolve_command(db, record)) is not None:
        due = format_timestamp(outstanding.key_of(record).at_ms)
        parts.append(f"once this run has done the work due {due}, run `{command}`")
    parts.append(f"see `fencepost runs --outstanding --schedule {name}`")
    return "; ".join(parts)


def _last_occurrence(db: sqlite3.Connection, record: Run | SkipRange) -> Run | SkipRange | None:
    """Narrow a range to its last occurrence, because one run does the work of one. None if its times are unknown."""
    if isinstance(record, Run) or record.count == 1:
        return record
    schedule = queries.schedule(db, record.schedule_id)
    if schedule is None or not is_reproducible(schedule, record):
        return None
    return replace(record, first_ms=record.last_ms, count=1)
