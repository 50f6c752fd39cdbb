"""Predicts and describes the refusals of a batch's operations. A bulk action and its preview share these checks."""

from collections.abc import Sequence
from typing import Final, NamedTuple, TypeAlias

from fencepost.cluster.http.auth import Principal
from fencepost.models.bulk import NOT_IDEMPOTENT, RefusalForm
from fencepost.models.rerun.marks import OUTDATED
from fencepost.models.schedules import REPEATS_MANUAL_RUN
from fencepost.runner.checkpoint.apply.jobs import NO_SUCH_JOB
from fencepost.runner.checkpoint.apply.outstanding import resolve
from fencepost.runner.checkpoint.apply.rerun import reopen
from fencepost.runner.checkpoint.apply.retries.retry_now import check_retry_now
from fencepost.runner.checkpoint.apply.runs import cancel
from fencepost.runner.checkpoint.ops.job_ops import CancelJob
from fencepost.runner.checkpoint.ops.management_ops import AttestOp, CancelOp, Rerun, RetryNow
from fencepost.runner.checkpoint.ops.resolution_ops import Resolve
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import Run
from fencepost.runner.checkpoint.states.attempt_numbers import find_attempt
from fencepost.runner.checkpoint.states.completion import is_declared_permanent
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.jobs import job_rows
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.advice.rerun.known_repeats import (
    find_repeat_of_run,
    find_repeats_among,
    needs_single_rerun,
)
from fencepost.runner.management.api.access.permissions import may_access
from fencepost.runner.management.api.stored_results import needs_access_check, scope_refusal
from fencepost.runner.management.forms.refusal_text import explain_refusal
from fencepost.worker.protocol import PERMANENT

Item: TypeAlias = Rerun | RetryNow | CancelOp | CancelJob | Resolve | AttestOp
"""One operation of a batch."""

_NOT_IDEMPOTENT: Final = "not_idempotent"
_NOT_RESTORED: Final = RefusalForm("not_restored", "the attempt does not predate a restore; attest it by its ID")


class Includes(NamedTuple):
    """The runs that a bulk rerun passes over unless it is asked to include them. A single rerun has no such check.

    Attributes:
        permanent: a run that `is_declared_permanent`.
        may_have_run: a run that `needs_single_rerun`.
    """

    permanent: bool = False
    may_have_run: bool = False


DEFAULT_INCLUDES: Final = Includes()


def find_repeated_reruns(commit: Commit, accepted: Sequence[Item]) -> dict[str, OpResult]:
    """Return further refusals of a batch's operations, by key. Two reruns of the same work must not both pass."""
    db = commit.cache.db
    keys = {op.run_id: op.operation.key for op in accepted if isinstance(op, Rerun) and not op.succeeded}
    repeats = (keys[run_id] for run_id in find_repeats_among(commit, queries.runs_by_id(db, list(keys))))
    return {key: OpResult("refused", REPEATS_MANUAL_RUN) for key in repeats if queries.stored_result(db, key) is None}


def check_item(commit: Commit, op: Item, principal: Principal, includes: Includes) -> OpResult | None:
    """Return the refusal of an operation that is about to be submitted, perhaps not for the first time, or None."""
    stored = queries.stored_result(commit.tables, op.operation.key)
    if stored is None:
        return predict_refusal(commit, op, principal, includes)
    # A repeated operation gets its stored result, whatever the run's state is now, provided that the caller may see it.
    _digest, result = stored
    subject = op if isinstance(op, CancelJob) else commit.cache.run(op.run_id)
    is_hidden = subject is not None and not may_access(principal, subject.namespace)
    if is_hidden or needs_access_check(principal, result):
        return _check_access(commit, op, principal)
    return None


def predict_refusal(
    commit: Commit, op: Item, principal: Principal, includes: Includes = DEFAULT_INCLUDES
) -> OpResult | None:
    """Return the refusal that an operation of a batch would get now, or None."""
    if (refusal := _check_access(commit, op, principal)) is not None:
        return refusal
    run = _run_of(commit, op)
    if run is None:
        return None
    if isinstance(op, AttestOp):
        return _check_predates_restore(commit, op)
    if isinstance(op, RetryNow):
        return check_retry_now(commit, run)
    return _refusal_for_run(commit, op, run, includes)


def _check_access(commit: Commit, op: Item, principal: Principal) -> OpResult | None:
    """Refuse a run or job that is missing, in a hidden namespace or outside the credential's target patterns."""
    if isinstance(op, CancelJob):
        if not may_access(principal, op.namespace) or job_rows.by_name(commit.tables, op.namespace, op.name) is None:
            return OpResult("refused", NO_SUCH_JOB)
    elif (run := commit.cache.run(op.run_id)) is None or not may_access(principal, run.namespace):
        return OpResult("refused", cancel.NO_SUCH_RUN)
    return scope_refusal(commit, principal, op)


def _run_of(commit: Commit, op: Item) -> Run | None:
    if not isinstance(op, CancelJob):
        return commit.cache.run(op.run_id)
    job = job_rows.by_name(commit.tables, op.namespace, op.name)
    return None if job is None else commit.cache.run(job.run_id(commit.head.cluster_id))


def _check_predates_restore(commit: Commit, op: AttestOp) -> OpResult | None:
    """Refuse to attest an attempt that was made after the restore.

    A bulk attestation states only that the attempts from before the restore have stopped. A later one may still be
    running, and attesting it could start a retry beside it.
    """
    attempt = find_attempt(commit.cache.attempts(op.run_id), op.attempt)
    if attempt is None or attempt.generation == commit.head.generation:
        return OpResult("refused", _NOT_RESTORED.code)
    return None


def _refusal_for_run(
    commit: Commit, op: Rerun | CancelOp | CancelJob | Resolve, run: Run, includes: Includes
) -> OpResult | None:
    if isinstance(op, Resolve):
        return resolve.check_resolve(commit, op)
    if isinstance(op, CancelOp | CancelJob):
        return cancel.check_cancel(run, only_pending=op.only_pending is True)
    if (refusal := reopen.check_rerun(commit, op)) is not None:
        return refusal
    if not op.succeeded and (repeat := find_repeat_of_run(commit, run)) is not None:
        return OpResult("refused", repeat.code)
    return _check_includes(commit, run, includes)


def _check_includes(commit: Commit, run: Run, includes: Includes) -> OpResult | None:
    if not includes.permanent and is_declared_permanent(run, commit.cache.attempts(run.run_id)):
        return OpResult("refused", PERMANENT)
    if not includes.may_have_run and needs_single_rerun(commit, run):
        return OpResult("refused", _NOT_IDEMPOTENT)
    return None


def refusal_form(result: OpResult | None) -> RefusalForm | None:
    """Describe a refusal without naming its run, so that equal refusals can be counted; None for any other result."""
    if result is None or result.kind == "done":
        return None
    code = result.reason or result.kind
    if code == _NOT_IDEMPOTENT:
        return NOT_IDEMPOTENT
    if code == _NOT_RESTORED.code:
        return _NOT_RESTORED
    if code == "still_alive":  # only a single rerun has the override
        return RefusalForm(code, "the job may still be running; check it with `fencepost show`, and rerun it by its ID")
    detail = {"change": result.detail["change"]} if code == OUTDATED else {}
    return RefusalForm(code, str(explain_refusal(code, detail)))
