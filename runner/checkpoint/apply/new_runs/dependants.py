"""Creates or skips the runs of dependent schedules, in the command that finishes the upstream run."""

from fencepost.models.common import Launch
from fencepost.models.facts import Fact
from fencepost.runner.checkpoint.apply.new_runs.backfill import clear_skips, enqueue_past_run
from fencepost.runner.checkpoint.apply.new_runs.materialise import insert_skip
from fencepost.runner.checkpoint.apply.new_runs.new_run import NewRunPlacement, planned_run, start_at_once_ms
from fencepost.runner.checkpoint.apply.overlap import Displaced, blocking_run, cancel_previous, slot_state_of
from fencepost.runner.checkpoint.apply.write_run import insert_run
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import BACKFILLED, AttemptState, Run, RunState, Schedule
from fencepost.runner.checkpoint.states.occurrence import NOT_SUCCEEDED, coverage_of, lost_history_reason
from fencepost.runner.checkpoint.tables import coverage, slot_queue
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit


def trigger_dependants(commit: Commit) -> tuple[str, ...]:
    """Decide the dependent occurrences of each scheduled run that just finished; return the runs cancelled for them.

    After a success the occurrence runs, subject to overlap. Any other result skips it, until a rerun succeeds. It gets
    at most one run, however often the upstream run is repeated. A backfill or rerun is followed by backfilled runs.
    This empties `commit.finished_runs`.
    """
    cancelled: list[str] = []
    while commit.finished_runs:
        run = commit.finished_runs.pop()
        for schedule_id in commit.cache.dependants(run.namespace, run.schedule):
            schedule = commit.cache.schedule(schedule_id)
            assert schedule is not None, "it was listed a moment ago"
            if not schedule.enabled or schedule.reached_max_runs or not _is_followed(commit, schedule, run):
                continue
            if run.state is RunState.SUCCEEDED and run.backlog in BACKFILLED and commit.has(Feature.DEPENDANTS_FOLLOW):
                _replay_skipped(commit, schedule, run)
            cancelled += _record_dependent_occurrence(commit, schedule, run)
    return tuple(cancelled)


def _is_followed(commit: Commit, schedule: Schedule, run: Run) -> bool:
    """Return whether a finished run decides an occurrence of an enabled dependant."""
    at_ms = _scheduled_ms(run)
    if not commit.has(Feature.DEPENDANTS_FOLLOW):
        return at_ms > schedule.watermark_ms or run.backlog in BACKFILLED
    covered = coverage_of(schedule)
    was_redefined = covered.created_ms < covered.served_until_ms
    if was_redefined and at_ms <= min(covered.served_until_ms, schedule.watermark_ms):
        # An earlier trigger was responsible, or the scheduler that it shadowed. That includes times before its creation:
        # a job that was created at noon and ran that evening has served the morning's upstream occurrence.
        return False
    if run.state is not RunState.SUCCEEDED:
        return True
    # A cancelled or withdrawn rerun returns to the earlier success, which must start nothing.
    since_rerun = (each for each in commit.cache.attempts(run.run_id) if each.n > run.reopened_after)
    return any(each.state is AttemptState.SUCCEEDED for each in since_rerun)


def _record_dependent_occurrence(commit: Commit, schedule: Schedule, run: Run) -> tuple[str, ...]:
    """Record a dependent occurrence as a run or a skip, once. Return the runs cancelled for it.

    A skip for an unsuccessful upstream run is deleted and decided again once that run has succeeded.
    Shadow mode, pruning or a restore also cause a skip. A backfilled upstream run yields a backfilled run.
    """
    at_ms, succeeded = _scheduled_ms(run), run.state is RunState.SUCCEEDED
    is_decided = at_ms <= schedule.watermark_ms and coverage.is_decided(commit.tables, commit.head, schedule, at_ms)
    if is_decided or commit.cache.has_run(schedule.schedule_id, at_ms):
        return ()
    skip = commit.cache.skip_at(schedule.schedule_id, at_ms)
    if skip is not None:
        if skip.reason != NOT_SUCCEEDED or not succeeded:
            return ()
        commit.cache.drop_skip(skip)
    # The scheduler that it shadows may have run it, whatever the upstream result here.
    is_shadowed = schedule.spec.shadow and commit.has(Feature.DEPENDANTS_FOLLOW)
    if not succeeded and not is_shadowed:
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


def _replay_skipped(commit: Commit, schedule: Schedule, run: Run) -> None:
    """Queue a dependent occurrence that was skipped and provably never launched, as `--include-skipped` would."""
    at_ms = _scheduled_ms(run)
    verdict = coverage.classify(commit.tables, commit.head, schedule, at_ms)
    if verdict.launch is not Launch.NEVER or verdict.record is None or schedule.spec.shadow:
        return
    cause = Cause(commit.voter, "after", fact=Fact("after", run_id=run.run_id))
    clear_skips(commit, schedule, {at_ms: verdict}, (), cause)
    enqueue_past_run(commit, schedule, at_ms, "backfill", cause)
    if not isinstance(verdict.record, Run):  # a Skipped run was counted when it was created
        _count_toward_max_runs(commit, schedule)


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
        concurrent=decision.concurrent,
        overlap_exempt=decision.overlap_exempt,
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
