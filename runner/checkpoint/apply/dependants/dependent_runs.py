"""Creates or skips the runs of dependent schedules, in the command that finishes the upstream run."""

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint.apply.dependants.inherited_skips import queue_failure
from fencepost.runner.checkpoint.apply.once.holders import is_blocked
from fencepost.runner.checkpoint.apply.once.skips import skip_held_occurrence
from fencepost.runner.checkpoint.apply.outstanding.outstanding_marks import has_required_dependant, is_surplus
from fencepost.runner.checkpoint.apply.rerun.backfill import clear_skips, enqueue_past_run
from fencepost.runner.checkpoint.apply.runs import run_limit
from fencepost.runner.checkpoint.apply.runs.materialise import insert_skip
from fencepost.runner.checkpoint.apply.runs.new_run import NewRunPlacement, planned_run, start_at_once_ms
from fencepost.runner.checkpoint.apply.runs.overlap import Displaced, blocking_run, cancel_previous, slot_state_of
from fencepost.runner.checkpoint.apply.runs.write_run import insert_run
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import BACKFILLED, AttemptState, Run, RunState, Schedule
from fencepost.runner.checkpoint.states import dependency
from fencepost.runner.checkpoint.states.dependency import Action, Decision, Records, Upstream
from fencepost.runner.checkpoint.states.occurrence import DISABLED, NOT_SUCCEEDED
from fencepost.runner.checkpoint.tables.runs import slot_queue
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit


def trigger_dependants(commit: Commit) -> tuple[str, ...]:
    """Decide the dependent occurrences of each scheduled run that just finished; return the runs cancelled for them.

    `states.dependency` has the rules. This empties `commit.finished_runs`.
    """
    cancelled: list[str] = []
    while commit.finished_runs:
        run = commit.finished_runs.pop()
        schedule_ids = commit.cache.dependants(run.namespace, run.schedule)
        if not schedule_ids:
            continue
        run_limit.recount(commit)
        upstream = _read_upstream(commit, run)
        for schedule_id in schedule_ids:
            schedule = commit.cache.schedule(schedule_id)
            assert schedule is not None, "it was listed a moment ago"
            records = read_records(commit, schedule, upstream)
            decision = dependency.decide(commit.head, schedule, upstream, records, commit.version)
            cancelled += _carry_out(commit, schedule, upstream, records, decision)
            if not upstream.succeeded:
                queue_failure(commit, schedule, upstream.at_ms)
    return tuple(cancelled)


def _read_upstream(commit: Commit, run: Run) -> Upstream:
    assert run.scheduled_for_ms is not None, "only planned runs are followed"
    succeeded = run.state is RunState.SUCCEEDED
    # A run that retention has just deleted did not succeed, and has no attempts to read.
    attempts = commit.cache.attempts(run.run_id) if succeeded else ()
    since_rerun = (each for each in attempts if each.n > run.reopened_after)
    has_new_success = any(each.state is AttemptState.SUCCEEDED for each in since_rerun)
    return Upstream(
        run_id=run.run_id,
        at_ms=run.scheduled_for_ms,
        succeeded=succeeded,
        is_earlier_success=succeeded and not has_new_success,
        is_backfilled=run.backlog in BACKFILLED,
        is_delayed=run.backlog == "delayed",
        is_caught_up=succeeded and _is_caught_up(commit, run),
        catch_up_policy=run.caught_up,
        moved_ms=run.moved_ms,
    )


def _is_caught_up(commit: Commit, run: Run) -> bool:
    if not commit.has(Feature.RECORDED_DEPENDANTS):
        return False
    # Webhooks, and occurrences of the last minute, are caught up without being marked.
    return run.caught_up is not None or coverage.was_planned_with_others(commit.tables, run)


def read_records(commit: Commit, schedule: Schedule, upstream: Upstream) -> Records:
    """Read a dependant's records of an occurrence. The upstream run's success need not be stored, as in a preview."""
    at_ms = upstream.at_ms
    verdict = None
    if dependency.needs_verdict(schedule, upstream):
        success = upstream.run_id if upstream.succeeded else None
        verdict = coverage.classify(
            commit.tables, commit.head, schedule, at_ms, version=commit.version, assumed_success=success
        )
    is_held_back = verdict is not None and verdict.has_predecessor and schedule.enabled and not schedule.spec.shadow
    return Records(
        has_run=commit.cache.has_run(schedule.schedule_id, at_ms),
        skip=commit.cache.skip_at(schedule.schedule_id, at_ms),
        verdict=verdict,
        is_counted=schedule.reached_max_runs and run_limit.has_room_for(commit.tables, schedule, at_ms),
        is_surplus=upstream.succeeded and is_surplus(commit, schedule, at_ms),
        leads_to_required=is_held_back and (schedule.spec.is_required or has_required_dependant(commit, schedule)),
    )


def _carry_out(
    commit: Commit, schedule: Schedule, upstream: Upstream, records: Records, decision: Decision
) -> tuple[str, ...]:
    """Store the run or skip of a dependent occurrence. Return the runs cancelled for it."""
    action, at_ms = decision.action, upstream.at_ms
    if action is Action.NONE:
        return ()
    fact = Fact("after", run_id=upstream.run_id)
    cause = Cause(commit.voter, "after", fact=fact)
    if action is Action.REPLAY:
        assert records.verdict is not None, "a replay is decided by it"
        clear_skips(commit, schedule, {at_ms: records.verdict}, (), cause)
    elif records.skip is not None:
        commit.cache.drop_skip(records.skip)

    if action is Action.SKIP:
        assert decision.reason is not None, "a skip has one"
        blocked_by = upstream.run_id if decision.reason in {NOT_SUCCEEDED, DISABLED} else None
        insert_skip(commit, schedule, (at_ms, at_ms, 1), decision.reason, blocked_by)
        return ()
    if not records.has_run and is_blocked(commit, schedule, at_ms):
        skip_held_occurrence(commit, schedule, at_ms, cause.op, upstream.moved_ms)
        return ()
    is_backfill = action in {Action.BACKFILL, Action.REPLAY}
    # Occurrences that `shift` moves to one day queue even behind an uncertain run, as backfills do.
    if is_backfill or (upstream.is_delayed and upstream.moved_ms is not None):
        enqueue_past_run(commit, schedule, at_ms, "backfill" if is_backfill else "delayed", cause, upstream.moved_ms)
        if not records.has_run:  # a Skipped run was counted when it was created
            run_limit.count_run(commit, schedule)
        return ()
    return _create_or_skip_run(commit, schedule, upstream, fact, caught_up=action is Action.CATCH_UP)


def _create_or_skip_run(
    commit: Commit, schedule: Schedule, upstream: Upstream, fact: Fact, *, caught_up: bool
) -> tuple[str, ...]:
    """Create or skip a dependent run under the overlap policy, with its window from now; return cancelled runs.

    It never cancels a later run, nor any run while the cluster is frozen.
    A created run counts toward `max_runs`.
    """
    schedule_id, at_ms = schedule.schedule_id, upstream.at_ms
    slot = slot_state_of(commit, schedule, at_ms, delayed=caught_up or upstream.is_delayed)
    cancelled: tuple[str, ...] = ()
    if slot.cancels_previous:
        keeps_previous = commit.head.frozen or slot_queue.has_later_open_run(commit.tables, schedule_id, at_ms)
        displaced = (
            Displaced(schedule.slot_run_id)
            if keeps_previous
            else cancel_previous(commit, schedule, commit.voter, Fact("superseded", run_id=fact.run_id))
        )
        slot, cancelled = slot.after_displacing(displaced), displaced.cancelled
    # Behind an Unknown or Cancelling run, the slot is not delayed, and the policy applies after all.
    decision = slot.place_next(caught_up=caught_up and slot.delayed is not None)
    if decision.skipped is not None:
        insert_skip(commit, schedule, (at_ms, at_ms, 1), decision.skipped, blocking_run(commit, schedule_id))
        return cancelled
    placement = NewRunPlacement(
        skipped=None,
        holds_slot=decision.holds_slot,
        concurrent=decision.concurrent,
        overlap_exempt=decision.overlap_exempt,
        caught_up=upstream.catch_up_policy if caught_up and not decision.overlap_exempt else None,
        start_ms=start_at_once_ms(commit, upstream.moved_ms or at_ms),
        counts_from_ms=commit.now_ms,
        backlog=decision.backlog,
        moved_ms=upstream.moved_ms,
    )
    insert_run(commit, planned_run(commit, schedule, at_ms, placement), Cause(commit.voter, "after", fact=fact))
    run_limit.count_run(commit, schedule)
    return cancelled
