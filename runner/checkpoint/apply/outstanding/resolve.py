"""Stores and removes the resolutions of runs. Nothing here creates, reopens or launches a run."""

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from fencepost.models.facts import Fact
from fencepost.models.outstanding.resolutions import DONE, PARTLY_DONE, UNDO, Decision
from fencepost.runner.checkpoint.apply.alerts import notifications
from fencepost.runner.checkpoint.apply.once import recording
from fencepost.runner.checkpoint.apply.outstanding import outstanding_marks
from fencepost.runner.checkpoint.apply.runs import run_limit
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.management_ops import Operation
from fencepost.runner.checkpoint.ops.resolution_ops import NotePartlyDone, Resolve
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import Resolution, Run, RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states import resolution as resolutions
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit, Handlers
from fencepost.runner.ids import format_timestamp

AUDIT_OP: Final = "resolve"
RESOLVED: Final = "resolved"
NOT_RESOLVED: Final = "not_resolved"
NOT_QUIESCED: Final = "not_quiesced"


def resolve(commit: Commit, op: Resolve) -> OpResult:
    """Store, replace or remove a finished run's resolution, and audit that."""
    if (refusal := check_resolve(commit, op)) is not None:
        return refusal
    run = commit.cache.run(op.run_id)
    assert run is not None, "it was checked a moment ago"
    resolution = new_resolution(commit, op.operation, op.outcome)
    run = store_resolution(commit, run, resolution)
    commit.audit(Cause(op.operation.principal, AUDIT_OP, fact=Fact(RESOLVED, op.outcome)), run_id=run.run_id)
    after_change(commit, commit.cache.schedule_of(run), [run])
    return _result_of(run)


def note_partly_done(commit: Commit, op: NotePartlyDone) -> OpResult:
    """Audit the report on a run that could be resolved. Any resolution stays."""
    if (refusal := check_resolve(commit, Resolve(op.operation, op.run_id, DONE, op.only_quiesced))) is not None:
        return refusal
    run = commit.cache.run(op.run_id)
    assert run is not None, "it was checked a moment ago"
    # This outdates the marks of the reruns that were offered without the report.
    store_resolution(commit, run, resolutions.resolution_of(run))
    commit.audit(Cause(op.operation.principal, PARTLY_DONE), run_id=run.run_id)
    return _result_of(run)


def _result_of(run: Run) -> OpResult:
    detail: dict[str, object] = {"run_id": run.run_id, "state": run.state.value}
    if (stored := resolutions.resolution_of(run)) is not None:
        at = format_timestamp(stored.at_ms)
        detail["resolution"] = {"outcome": stored.outcome, "by": stored.by, "at": at, "because": stored.because}
    return OpResult("done", detail=detail)


def check_resolve(commit: Commit, op: Resolve) -> OpResult | None:
    """Return the refusal of a resolution, or None, without writing."""
    run = commit.cache.run(op.run_id)
    if run is None:
        return OpResult("refused", "no_such_run")
    is_resolved = resolutions.is_resolved(run)
    violations = {
        # The work may be running. A resolution does not say that it has stopped; only an attestation does.
        "needs_attestation": run.state in {RunState.UNKNOWN, RunState.CANCELLING},
        "not_ended": run.state in {RunState.PENDING, RunState.ACTIVE},
        "already_succeeded": run.state is RunState.SUCCEEDED,
        NOT_QUIESCED: op.only_quiesced and run.state is not RunState.QUIESCED,
        NOT_RESOLVED: op.outcome == UNDO and not is_resolved,
        RESOLVED: op.outcome != UNDO and op.keeps_existing and is_resolved,
    }
    reason = next((reason for reason, applies in violations.items() if applies), None)
    if reason is None:
        return None
    return OpResult("refused", reason, detail={"run_id": run.run_id, "state": run.state.value})


def new_resolution(commit: Commit, operation: Operation, outcome: Decision) -> Resolution | None:
    """Return the resolution that a request stores; None if it removes one."""
    if outcome == UNDO:
        return None
    return Resolution(outcome, operation.principal, commit.now_ms, operation.because or "")


def store_resolution(commit: Commit, run: Run, resolution: Resolution | None) -> Run:
    """Write a run's resolution, and return the new row."""
    # The row keeps its revision, which shows whether the run's result comes from a backup.
    run = replace(run, resolution=None if resolution is None else resolutions.encode(resolution))
    if commit.has(Feature.MARKS):
        run = replace(run, resolved_revision=commit.revision, bulk_key=None)
    run = run_limit.counted_period_skip(commit, run)
    commit.cache.put_run(run)
    commit.mark_changed(f"run:{run.run_id}")
    return run


def after_change(commit: Commit, schedule: Schedule, records: Sequence[Run | SkipRange]) -> None:
    """Update what is derived from resolutions, after those of these records of one schedule were stored or removed."""
    notifications.on_resolved(commit, schedule, records)
    for record in records:
        outstanding_marks.on_resolution_changed(commit, schedule, record)
        outstanding_marks.note_changed_holder(commit, schedule, record, is_undone=not resolutions.is_done(record))
        recording.record_resolution(commit, schedule, record)
    commit.mark_changed(f"schedule:{schedule.schedule_id}")


CHANGES: Final[Handlers] = {Resolve: resolve, NotePartlyDone: note_partly_done}
