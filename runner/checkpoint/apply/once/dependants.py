"""Decides what the dependants of a skip need, once the run that holds its period has succeeded or is resolved as done.

That starts none of them for the skip's time: a manual run has no dependants, and a scheduled one has another
time. So each is outstanding, unless it has had its own run for the period. Nothing starts by itself, because the
dependant may have no `once` that would stop a repeat.
"""

from collections.abc import Iterator
from typing import NamedTuple

from fencepost.models.common import Launch
from fencepost.models.once import UPSTREAM_SETTLED
from fencepost.runner.checkpoint.apply.dependants.inherited_skips import all_copies, record_for_required
from fencepost.runner.checkpoint.apply.once.local_days import day_at, day_of_run
from fencepost.runner.checkpoint.apply.outstanding import outstanding_marks
from fencepost.runner.checkpoint.apply.rerun.follow_edit import trigger_values
from fencepost.runner.checkpoint.apply.runs.materialise import insert_skip
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Run, RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states.occurrence import NOT_SUCCEEDED
from fencepost.runner.checkpoint.states.once import stamp_of
from fencepost.runner.checkpoint.states.outstanding import is_outstanding
from fencepost.runner.checkpoint.states.resolution import is_done
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.rerun import nearby_runs
from fencepost.runner.checkpoint.tables.rerun.nearby_runs import MAX_SUMMARIES
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.local_dates import Dates, times_in_any_zone


class _Settled(NamedTuple):
    """The time and the period of an occurrence whose work another run has done."""

    at_ms: int
    period: Dates


def follow_settled_skips(commit: Commit) -> None:
    """This empties `commit.settled_skips`. Call it after the holder's success has started its own dependants."""
    while commit.settled_skips:
        run = commit.settled_skips.pop(0)
        stamp = stamp_of(run)
        assert stamp is not None, "it was settled for its period"
        if run.scheduled_for_ms is None:
            continue
        if (stamp.verdict == "settled" and not stamp.is_not_needed) or is_done(run):
            _follow(commit, commit.cache.schedule_of(run), _Settled(run.scheduled_for_ms, stamp.period))
        else:
            _wait_again(commit, run, run.scheduled_for_ms)


def find_unserved(commit: Commit, upstream: Schedule, at_ms: int, period: Dates) -> Iterator[Schedule]:
    """Yield the dependants, at any depth, whose work a settled skip at `at_ms` would leave to be done. This only reads."""
    for dependant in commit.cache.load_schedules(commit.cache.dependants(*upstream.spec.full_name)):
        if dependant.spec.shadow or dependant.reached_max_runs or not dependant.enabled:
            continue
        if any(map(_accounts_for_period, _other_occurrences(commit, dependant, _Settled(at_ms, period)))):
            continue
        if not _has_manual_success(commit, dependant, period):
            yield dependant
        yield from find_unserved(commit, dependant, at_ms, period)


def _wait_again(commit: Commit, run: Run, at_ms: int) -> None:
    """Withdraw the backfills of a skip's dependants, because the resolution of its holder was undone."""
    upstream = commit.cache.schedule_of(run)
    for dependant in commit.cache.load_schedules(commit.cache.dependants(*upstream.spec.full_name)):
        skip = commit.cache.skip_at(dependant.schedule_id, at_ms)
        if skip is None or skip.reason != UPSTREAM_SETTLED or skip.resolution is not None:
            continue
        outstanding_marks.release_skip(commit, dependant, skip)  # or the new skip would inherit its mark
        commit.cache.drop_skip(commit.cache.skip_at(dependant.schedule_id, at_ms) or skip)
        insert_skip(commit, dependant, (at_ms, at_ms, 1), NOT_SUCCEEDED, run.run_id)


def _follow(commit: Commit, upstream: Schedule, settled: _Settled) -> None:
    """Unlike a success, this reaches the times before a dependant's trigger was edited. It starts nothing."""
    for dependant in commit.cache.load_schedules(commit.cache.dependants(*upstream.spec.full_name)):
        if dependant.spec.shadow or dependant.reached_max_runs:
            continue
        record = queries.run_or_skip_at(commit.tables, dependant.schedule_id, settled.at_ms)
        if record is None or _waits_alone(record):
            _decide(commit, dependant, record, settled)


def _waits_alone(record: Run | SkipRange) -> bool:
    """Return whether a record is one occurrence that still waits for its upstream."""
    if isinstance(record, Run) or record.resolution is not None:
        return False
    return record.reason == NOT_SUCCEEDED and record.first_ms == record.last_ms


def _decide(commit: Commit, dependant: Schedule, waiting: Run | SkipRange | None, settled: _Settled) -> None:
    assert not isinstance(waiting, Run), "a run waits for no upstream"
    others = list(_other_occurrences(commit, dependant, settled))
    if any(map(_accounts_for_period, others)):
        _close(commit, dependant, waiting)
    elif _has_manual_success(commit, dependant, settled.period):
        if waiting is not None:
            outstanding_marks.release_skip(commit, dependant, waiting)
        _follow(commit, dependant, settled)  # that run has started no dependants either
    elif not dependant.enabled:
        return  # like any occurrence that was missing before a pause, it stays as it is
    elif (unrun := next((each for each in others if _can_be_backfilled(commit, dependant, each)), None)) is not None:
        # With two occurrences that a backfill runs, the period could get both.
        outstanding_marks.mark_record(commit, dependant, unrun)
        if commit.has(Feature.ONCE_ACROSS_EDITS):
            record_for_required(commit, dependant, _time_of(unrun))
        _close(commit, dependant, waiting)
    else:
        _replace_with_outstanding(commit, dependant, waiting, settled.at_ms)


def _other_occurrences(commit: Commit, dependant: Schedule, settled: _Settled) -> Iterator[Run | SkipRange]:
    """Yield the dependant's runs and single skips at other times of the period. A guessed date proves nothing."""
    span_ms = times_in_any_zone(settled.period)
    times_ms = coverage.recorded_times(commit.tables, dependant.schedule_id, span_ms, MAX_SUMMARIES, newest=True)
    for at_ms in sorted(times_ms - {settled.at_ms}):
        record = queries.run_or_skip_at(commit.tables, dependant.schedule_id, at_ms)
        if record is None or (isinstance(record, SkipRange) and record.first_ms != record.last_ms):
            continue
        day, is_guess = day_of_run(commit, record) if isinstance(record, Run) else day_at(commit, dependant, at_ms)
        if not is_guess and settled.period.includes(day):
            yield record


def _accounts_for_period(record: Run | SkipRange) -> bool:
    """Return whether an occurrence has its run, has a person's decision, or is outstanding for a reason of its own."""
    if record.resolution is not None:
        return True
    if isinstance(record, Run):
        return record.state is not RunState.SKIPPED or is_outstanding(record)
    return is_outstanding(record) and record.reason != NOT_SUCCEEDED


def _has_manual_success(commit: Commit, dependant: Schedule, period: Dates) -> bool:
    defaults = {name: param.default for name, param in (dependant.spec.params or {}).items()}
    for summary in nearby_runs.manual(commit.tables, dependant.schedule_id, 0):  # it may precede a period that it names
        run = commit.cache.run(summary.run_id) if summary.is_success else None
        if run is None or (trigger_values(commit.tables, run) or {}) != defaults:
            continue
        day, is_guess = day_of_run(commit, run)
        if not is_guess and period.includes(day):
            return True
    return False


def _time_of(record: Run | SkipRange) -> int:
    at_ms = record.first_ms if isinstance(record, SkipRange) else record.scheduled_for_ms
    assert at_ms is not None, "it is an occurrence"
    return at_ms


def _can_be_backfilled(commit: Commit, dependant: Schedule, record: Run | SkipRange) -> bool:
    verdict = coverage.classify(commit.tables, commit.head, dependant, _time_of(record), version=commit.version)
    return verdict.launch is Launch.NEVER


def _close(commit: Commit, dependant: Schedule, waiting: SkipRange | None) -> None:
    """Leave a skip that no backfill runs, and that needs nobody. The rest of the chain follows the other occurrence."""
    if waiting is None:
        return
    for copy in list(all_copies(commit, dependant, waiting)):
        (schedule,) = commit.cache.load_schedules([copy.schedule_id])
        outstanding_marks.release_skip(commit, schedule, copy)
    outstanding_marks.release_skip(commit, dependant, waiting)


def _replace_with_outstanding(commit: Commit, dependant: Schedule, waiting: SkipRange | None, at_ms: int) -> None:
    """Store a skip that waits for no upstream, so that a backfill runs it."""
    if waiting is not None:
        commit.cache.drop_skip(waiting)
    insert_skip(commit, dependant, (at_ms, at_ms, 1), UPSTREAM_SETTLED, awaits_kept=True)
    skip = commit.cache.skip_at(dependant.schedule_id, at_ms)
    assert skip is not None, "it was stored a moment ago"
    outstanding_marks.mark_record(commit, dependant, skip)
