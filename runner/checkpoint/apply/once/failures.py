"""Lets a success settle the earlier failures of its period, so that their reruns cannot repeat its work.

A settled failure is resolved as done, like one that a person has made up for. Its rerun therefore needs an override,
and `resolve --undo` reopens it.
"""

from typing import Final

from fencepost.models.facts import Fact
from fencepost.models.outstanding.resolutions import DONE
from fencepost.runner.checkpoint.apply.once import holders
from fencepost.runner.checkpoint.apply.outstanding import resolve
from fencepost.runner.checkpoint.apply.rerun import recheck
from fencepost.runner.checkpoint.apply.rerun.follow_edit import trigger_values
from fencepost.runner.checkpoint.apply.runs.write_run import history_of
from fencepost.runner.checkpoint.records import AttemptState, Resolution, Run, RunState, Schedule
from fencepost.runner.checkpoint.states.completion import HAS_SUCCEEDED
from fencepost.runner.checkpoint.states.once import stamp_of
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit

_BECAUSE: Final = "that run succeeded in the same period, with the current definition"


def settle_failures(commit: Commit) -> None:
    """This empties `commit.period_successes`."""
    while commit.period_successes:
        success = commit.cache.run(commit.period_successes.pop(0))
        assert success is not None, "it was stored in this operation"
        schedule, stamp = commit.cache.schedule_of(success), stamp_of(success)
        assert stamp is not None, "it was listed for its period"
        if schedule.deleted_ms is not None or not schedule.spec.once or not _has_new_success(commit, success):
            continue
        if holders.work_of_run(commit, success, stamp) != holders.work_of_occurrence(schedule.spec, stamp.day):
            continue  # a test, or a former definition
        for holder in holders.holding_of(commit, success.namespace, schedule.spec.once, stamp.day).holders:
            run = commit.cache.run(holder.run_id) if holder.role == "launched" and holder.run_id else None
            if run is not None and _is_open_failure(commit, run) and is_work_of_period(commit, schedule, run):
                _settle(commit, run, success)


def is_work_of_period(commit: Commit, schedule: Schedule, run: Run) -> bool:
    """Return whether a run was meant to do its whole period's work, although the definition may have changed since."""
    stamp = stamp_of(run)
    if stamp is None or stamp.created_under != schedule.spec.once:
        return False  # it may be one day's work, where the period is now a month
    if run.scheduled_for_ms is not None:
        return not stamp.is_second
    defaults = {name: param.default for name, param in (schedule.spec.params or {}).items()}
    return (trigger_values(commit.tables, run) or {}) == defaults


def _has_new_success(commit: Commit, run: Run) -> bool:
    """A run also becomes Succeeded again when its rerun is withdrawn."""
    attempts = commit.cache.attempts(run.run_id)
    return any(each.n > run.reopened_after and each.state is AttemptState.SUCCEEDED for each in attempts)


def _is_open_failure(commit: Commit, run: Run) -> bool:
    """Return whether a run that has launched is unresolved, and has failed or waits to be tried again."""
    if run.resolution is not None:
        return False
    if run.state in {RunState.FAILED, RunState.QUIESCED}:
        return True
    if HAS_SUCCEEDED in (run.overrides or "").split(","):
        return False  # a person has asked for a repeat
    return recheck.awaits_permit(run, history_of(run, commit.cache.attempts(run.run_id), commit.version))


def _settle(commit: Commit, failure: Run, success: Run) -> None:
    resolve.store_resolution(commit, failure, Resolution(DONE, f"run {success.run_id}", commit.now_ms, _BECAUSE))
    commit.audit(Cause(commit.voter, resolve.AUDIT_OP, fact=Fact(resolve.RESOLVED, DONE)), run_id=failure.run_id)
    recheck.withdraw_if_refused(commit, failure.run_id, commit.cache.attempts(failure.run_id))
    settled = commit.cache.run(failure.run_id)
    assert settled is not None, "it was stored a moment ago"
    resolve.after_change(commit, commit.cache.schedule_of(settled), [settled])
    commit.settled_skips.append(settled)
