"""Gives a run its schedule's current definition. It keeps its ID, idempotency key, deadline and overlap slot.

An operator asks for this with a rerun. The owner asks when no worker can run the old definition (`owner.stranded`), but
only for a run that is proved not to have started and holds no claim or permit, so nothing is repeated.
"""

import sqlite3
from typing import Final

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from fencepost.models.facts import Fact
from fencepost.models.params import ParamValue
from fencepost.runner.checkpoint.apply.runs.new_run import has_definition, redefine_run
from fencepost.runner.checkpoint.apply.schedules.write_schedules import store_order
from fencepost.runner.checkpoint.ops.attempt_ops import FollowEdit
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import Attempt, AttemptState, Event, Run, RunState, Schedule
from fencepost.runner.checkpoint.states.completion import proved_not_started
from fencepost.runner.checkpoint.tables import payloads, queries
from fencepost.runner.checkpoint.tables.access import events
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit
from fencepost.runner.params import ParamError, bind_values, default_target, has_required_params, resolve_values
from fencepost.worker.protocol import Target
from fencepost.worker.protocol.call_limits import MAX_TARGET_BYTES
from fencepost.worker.protocol.frozen_target import digest_of, target_bytes
from fencepost.worker.protocol.shared_defaults import defaults_bytes

_TRIGGER_EVENT: Final = f"{events.SELECT_EVENTS} WHERE run_id = ? AND op = 'trigger' ORDER BY revision, ordinal LIMIT 1"


def follow_edit(commit: Commit, op: FollowEdit) -> OpResult:
    """Redefine and audit the run; refuse if it was claimed or its schedule changed since the owner looked."""
    run = commit.cache.run(op.run_id)
    schedule = None if run is None else commit.cache.schedule(run.schedule_id)
    if run is None or schedule is None or schedule.definition_revision != op.schedule_revision:
        return OpResult("refused", "stale_plan")
    if (target := edited_target(commit.tables, run, schedule, commit.version)) is None:
        return OpResult("refused", "stale_plan")
    spec = replace(schedule.spec, idempotent=_stricter_idempotent(run, schedule))
    adopt_definition(commit, run, replace(schedule, spec=spec), target, commit.voter)
    return OpResult("done")


def _stricter_idempotent(run: Run, schedule: Schedule) -> bool | UnsetType:
    """Return the setting that repeats less, of a stranded run's and its schedule's.

    Nobody asked for the run to become more willing to repeat its work, and its own `true` was about its old target.
    """
    if run.idempotent is False or schedule.spec.idempotent is False:
        return False
    return True if run.idempotent is True and schedule.spec.idempotent is True else UNSET


def adopt_definition(commit: Commit, run: Run, schedule: Schedule, target: Target, actor: str) -> None:
    """Give a Pending run its schedule's settings and its `current_target`, and audit that."""
    encoded = target_bytes(target)
    payloads.store(commit.tables, digest_of(encoded), encoded)
    store_order(commit, commit.tables, run.schedule_id, target)
    redefine_run(commit, run, schedule, digest_of(encoded))
    commit.db.execute("UPDATE runs SET revision = ? WHERE run_id = ?", (commit.revision, run.run_id))
    commit.mark_changed(f"run:{run.run_id}")
    fact = Fact("schedule", namespace=schedule.spec.namespace, name=schedule.spec.name)
    commit.audit(Cause(actor, "follow_edit", fact=fact), run_id=run.run_id)


def has_earlier_definition(commit: Commit, run: Run) -> bool:
    """Return whether a schedule's target, pool, group, `retry`, `on_unknown` or `idempotent` differs from a run's copy."""
    if run.is_job or run.is_delivery:
        return False  # a job is never edited, and a delivery is never rerun
    schedule = commit.cache.schedule_of(run)
    if run.schedule_revision == schedule.definition_revision or schedule.deleted_ms is not None:
        return False
    target = current_target(commit.tables, run, schedule)
    return target is None or not has_definition(commit, run, schedule, digest_of(target_bytes(target)))


def edited_target(db: sqlite3.Connection, run: Run, schedule: Schedule, version: int) -> Target | None:
    """Return the target that a stranded run takes from its schedule's later definition; None if it keeps its own."""
    if run.schedule_revision == schedule.definition_revision or schedule.deleted_ms is not None:
        return None
    if schedule.spec.shadow or not _never_started(db, run, version):
        return None
    return current_target(db, run, schedule)


def current_target(db: sqlite3.Connection, run: Run, schedule: Schedule) -> Target | None:
    """Return a schedule's target with a run's parameter values; None if the run does not fit the definition."""
    spec = schedule.spec
    # A delivery has other rules for overlap and deadlines than those under which the run was placed.
    if spec.is_rule or run.is_notification or run.is_delivery != spec.is_delivery:
        return None
    if run.trigger_id is None:
        return None if has_required_params(spec) else default_target(spec)
    given = trigger_values(db, run)
    values = None if given is None else resolve_values(spec.params or {}, given)
    if given is None or values is None or isinstance(values, ParamError):
        return None
    target = bind_values(spec.target, values)
    is_unchanged = given.items() <= values.items()  # a new type may have converted one
    return target if is_unchanged and len(target_bytes(target)) - defaults_bytes(target) <= MAX_TARGET_BYTES else None


def _never_started(db: sqlite3.Connection, run: Run, version: int) -> bool:
    """Return whether a run is Pending, and none of its attempts has started or still can."""
    if run.state is not RunState.PENDING:
        return False
    if run.is_delivery and run.created_ms <= (queries.head(db).restored_ms or -1):
        return False  # a restore leaves no placeholder for the attempts that a delivery may have had
    return all(_ended_unstarted(each, version) for each in queries.attempts(db, run.run_id))


def _ended_unstarted(attempt: Attempt, version: int) -> bool:
    """Return whether the claim was fenced, or the worker proved that the permit started nothing."""
    if attempt.state is AttemptState.NOT_LAUNCHED and attempt.fenced:
        return True
    # A worker that stops for a deployment forfeits its permits, just when the next release may rename the task.
    return Feature.UNSTARTED_RUNS_FOLLOW.is_in(version) and proved_not_started(attempt)


def trigger_values(db: sqlite3.Connection, run: Run) -> dict[str, ParamValue] | None:
    """Return the parameter values of a manual run; None if no trigger created it."""
    row = db.execute(_TRIGGER_EVENT, (run.run_id,)).fetchone()
    if row is None:
        return None
    fact = events.fact_of(Event(*row))
    return dict((fact and fact.params) or {})
