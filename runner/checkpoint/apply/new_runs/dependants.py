"""Creates or skips the runs of dependent schedules, in the command that finishes the upstream run."""

from fencepost.models.common import Launch
from fencepost.models.facts import Fact
from fencepost.runner.checkpoint.apply.new_runs.backfill import enqueue_past_run
from fencepost.runner.checkpoint.apply.new_runs.materialise import insert_skip
from fencepost.runner.checkpoint.apply.new_runs.new_run import NewRunPlacement, planned_run, start_at_once_ms
from fencepost.runner.checkpoint.apply.overlap import Displaced, blocking_run, cancel_previous, slot_state_of
from fencepost.runner.checkpoint.apply.write_run import insert_run
from fencepost.runner.checkpoint.records import BACKFILLED, Run, RunState, Schedule
from fencepost.runner.checkpoint.states.occurrence import NOT_SUCCEEDED, lost_history_reason
from fencepost.runner.checkpoint.tables import coverage, slot_queue
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit


def trigger_dependants(commit: Commit) -> tuple[str, ...]:
    """Decide the dependent occurrences of each scheduled run that just finished; return the runs cancelled for them.

    After a success the occurrence runs, subject to overlap. Any other result skips it, until a rerun succeeds. It gets
    at most one run, however often the upstream run is repeated. A backfilled
    run is followed by backfilled runs, also for times before the dependant existed.
    This empties `commit.finished_runs`.
    """
    cancelled: list[str] = []
    while commit.finished_runs:
        run = commit.finished_runs.pop()
        for schedule_id in commit.cache.dependants(run.namespace, run.schedule):
            schedule = commit.cache.schedule(schedule_id)
            assert schedule is not None, "it was listed a moment ago"
            is_eligible = _scheduled_ms(run) > schedule.watermark_ms or run.backlog in BACKFILLED
            if schedule.enabled and is_eligible and not schedule.reached_max_runs:
                cancelled += _record_dependent_occurrence(commit, schedule, run)
    return tuple(cancelled)


def _record_dependent_occurrence(commit: Commit, schedule: Schedule, run: Run) -> tuple[str, ...]:
    """Record a dependent occurrence as a run or a skip, once. Return the runs cancelled for it.

    A skip for an unsuccessful upstream run is deleted and decided again once that run has succeeded.
    Shadow mode, pruning or a restore also cause a skip. A backfilled upstream run yields a backfilled run.
    """
    at_ms, succeeded = _scheduled_ms(run), run.state is RunState.SUCCEEDED
    if commit.cache.has_run(schedule.schedule_id, at_ms) or _predates_dependency(commit, schedule, at_ms):
        return ()
    skip = commit.cache.skip_at(schedule.schedule_id, at_ms)
    if skip is not None:
        if skip.reason != NOT_SUCCEEDED or not succeeded:
            return ()
        commit.cache.drop_skip(skip)
    if not succeeded:
        insert_skip(commit, schedule, (at_ms, at_ms, 1), NOT_SUCCEEDED, run.run_id)
        return ()
    reason = "shadow" if schedule.spec.shadow else lost_history_reason(commit.head, schedule, at_ms)
    if reason is not None:
        insert_skip(commit, schedule, (at_ms, at_ms, 1), reason)
        return ()
    fact = Fact("after", run_id=run.run_id)
    if run.backlog in BACKFILLED:
        enqueue_past_run(commit, schedule, at_ms, "backfill", Cause(commit.voter, "after", fact=fact))
        _count_toward_max_runs(commit, schedule)
        return ()
    return _create_or_skip_run(commit, schedule, at_ms, fact, delayed=run.backlog is not None)


def _predates_dependency(commit: Commit, schedule: Schedule, at_ms: int) -> bool:
    """Return whether an earlier definition already decided this time, or may have run it."""
    if at_ms > schedule.watermark_ms:
        return False
    verdict = coverage.classify(commit.tables, commit.head, schedule, at_ms)
    return verdict.launch is Launch.POSSIBLE or (verdict.record is not None and verdict.reason != NOT_SUCCEEDED)


def _create_or_skip_run(
    commit: Commit, schedule: Schedule, at_ms: int, fact: Fact, *, delayed: bool
) -> tuple[str, ...]:
    """Create or skip a dependent run under the overlap policy, with its window from now; return cancelled runs.

    It never cancels a later run, nor any run while the cluster is frozen.
    A created run counts toward `max_runs`.
    """
    schedule_id, slot = schedule.schedule_id, slot_state_of(commit, schedule, at_ms, delayed=delayed)
    cancelled: tuple[str, ...] = ()
    if slot.cancels_previous:
        keeps_previous = commit.head.frozen or slot_queue.has_later_open_run(commit.tables, schedule_id, at_ms)
        displaced = (
            Displaced(schedule.slot_run_id)
            if keeps_previous
            else cancel_previous(commit, schedule, commit.voter, Fact("superseded", run_id=fact.run_id))
        )
        slot, cancelled = slot.after_displacing(displaced), displaced.cancelled
    decision = slot.place_next(caught_up=False)
    if decision.skipped is not None:
        insert_skip(commit, schedule, (at_ms, at_ms, 1), decision.skipped, blocking_run(commit, schedule_id))
        return cancelled
    placement = NewRunPlacement(
        skipped=None,
        holds_slot=decision.holds_slot,
        beside=decision.beside,
        apart=decision.apart,
        start_ms=start_at_once_ms(commit, at_ms),
        counts_from_ms=commit.now_ms,
        backlog=decision.backlog,
    )
    insert_run(commit, planned_run(commit, schedule, at_ms, placement), Cause(commit.voter, "after", fact=fact))
    _count_toward_max_runs(commit, schedule)
    return cancelled


def _count_toward_max_runs(commit: Commit, schedule: Schedule) -> None:
    """Increment the schedule's stored `planned_runs` and mark it as changed."""
    commit.cache.update_schedule(schedule.schedule_id, planned_runs=schedule.planned_runs + 1, revision=commit.revision)
    commit.mark_changed(f"schedule:{schedule.schedule_id}")


def _scheduled_ms(run: Run) -> int:
    """Return the scheduled time of a run, which must have one."""
    assert run.scheduled_for_ms is not None, "only planned runs are followed"
    return run.scheduled_for_ms
