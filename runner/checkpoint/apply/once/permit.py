"""Lets a permit take its run's period, or skips the run. Every launch needs a permit, so this alone is the guarantee."""

from msgspec.structs import replace

from fencepost.models.facts import Fact
from fencepost.models.once import PERIOD_HELD
from fencepost.runner.checkpoint.apply.once import recording
from fencepost.runner.checkpoint.apply.once.holders import current_stamp, has_records, holding_for
from fencepost.runner.checkpoint.apply.runs.write_run import history_of, write_transition
from fencepost.runner.checkpoint.records import BACKFILLED, Run
from fencepost.runner.checkpoint.states import once as rules
from fencepost.runner.checkpoint.states import run as run_states
from fencepost.runner.checkpoint.states.once import Stamp
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit


def skip_if_blocked(commit: Commit, run: Run) -> bool:
    """Skip a claimed run and fence its attempt, if its period is held or possibly held. Return whether it was."""
    stamp = current_stamp(commit, run)
    if stamp is None:
        return False
    attempts = commit.cache.attempts(run.run_id)
    if rules.has_had_permit(stamp, attempts):
        return False  # a retry or a rerun, which `idempotent` governs
    # Its own cancellation or resolution does not block its rerun, but gives it no right against another holder.
    holding = holding_for(commit, run.namespace, stamp).without(run)
    if not holding.blocks(stamp.force):
        return False
    history = history_of(run, attempts, commit.version)
    after, status = run_states.step(history, run_states.Displace(PERIOD_HELD), now_ms=commit.now_ms)
    assert status is not None, "a run without a permit can be displaced"
    holder_id = next((holder.run_id for holder in holding.holders), None)
    cause = Cause(commit.voter, "displace", fact=Fact(PERIOD_HELD, run_id=holder_id))
    write_transition(commit, _uncounted(commit, run, stamp), history, after, cause)
    return True


def skip_if_another_launched(commit: Commit, run: Run) -> None:
    """Skip a waiting run now, if its permit is sure to. Any other hold may still be undone."""
    stamp = current_stamp(commit, run)
    if stamp is None or stamp.is_guess:
        return
    if any(each.role == "launched" for each in holding_for(commit, run.namespace, stamp).without(run).holders):
        skip_if_blocked(commit, run)


def _uncounted(commit: Commit, run: Run, stamp: Stamp) -> Run:
    """Take an occurrence off the count for `max_runs`, as if it had been skipped when it was planned."""
    schedule = commit.cache.schedule_of(run)
    if run.scheduled_for_ms is None or run.backlog in BACKFILLED or run.reopened_after or stamp.is_uncounted:
        return run
    if run.schedule_revision != schedule.definition_revision or schedule.planned_runs == 0:
        return run  # the count may have restarted since, and one instalment too many is worse than one too few
    commit.cache.update_schedule(run.schedule_id, planned_runs=schedule.planned_runs - 1, revision=commit.revision)
    commit.mark_changed(f"schedule:{run.schedule_id}")
    return rules.with_stamp(run, replace(stamp, is_uncounted=True))


def take_period(commit: Commit, run: Run) -> None:
    """Make a run a holder of its period, in the operation that stores its permit."""
    stamp = current_stamp(commit, run)
    if stamp is not None:
        recording.note_change(commit, run, stamp)
        _hold(commit, run, stamp)


def take_unrecorded_period(commit: Commit, run: Run, stamp: Stamp) -> bool:
    """Like `take_period`, given the run's `current_stamp`. Write nothing and return False if the period has any record."""
    if stamp.role is not None or has_records(commit, run.namespace, stamp):
        return False
    _hold(commit, run, stamp)
    return True


def _hold(commit: Commit, run: Run, stamp: Stamp) -> None:
    if stamp.role is None and not stamp.is_guess and stamp == rules.stamp_of(run):
        # This spares an ordinary permit a write of its run. The attempt shows the permit until the run's next change.
        recording.insert_records(commit, run, stamp, "launched")
    else:
        commit.cache.put_run(recording.put_records(commit, run, stamp, "launched"))
