"""Applies a batch of reruns, cancellations, resolutions or attestations as the operations that single requests use.

Each operation's idempotency key derives from the request's key and its run or job. All batches of one bulk action share
a key, so no run is changed twice under it, however the action is divided, retried or resumed.
"""

import hashlib
import sqlite3
from collections.abc import Sequence
from functools import partial
from typing import Final, NamedTuple, TypeAlias

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.cluster.errors import NotApplied, OutcomeUnknown
from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.listener import Reply, Request
from fencepost.models.bulk import NOT_IDEMPOTENT, BatchResult, ItemResult, RefusalForm
from fencepost.models.common import LOST_RESULT_CODES, ActionForm
from fencepost.models.marks import OUTDATED
from fencepost.models.uuid7 import derive_key
from fencepost.runner.checkpoint.apply import cancel, reopen, resolve
from fencepost.runner.checkpoint.apply.jobs import NO_SUCH_JOB
from fencepost.runner.checkpoint.ops.job_ops import CancelJob, SubmitJob
from fencepost.runner.checkpoint.ops.management_ops import AttestOp, CancelOp, Operation, Rerun, RetryNow
from fencepost.runner.checkpoint.ops.resolution_ops import Resolve
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import Run
from fencepost.runner.checkpoint.states.attempt_numbers import find_attempt
from fencepost.runner.checkpoint.states.completion import is_declared_permanent
from fencepost.runner.checkpoint.tables import jobs, queries
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import job_id
from fencepost.runner.management.advice import retry_now
from fencepost.runner.management.advice.dependant_backfills import backfills_after_run
from fencepost.runner.management.advice.ports import DiagnoseTarget
from fencepost.runner.management.advice.repeat_evidence import needs_single_rerun
from fencepost.runner.management.advice.rerun_warning import RerunWarnings, rerun_warnings
from fencepost.runner.management.api import restore_wait
from fencepost.runner.management.api.batch_budget import cost_of
from fencepost.runner.management.api.bulk_start import record_start, require_schedule
from fencepost.runner.management.api.idempotency_key import operation_of, reject_lost_key
from fencepost.runner.management.api.permissions import may_access
from fencepost.runner.management.api.ports import Voter
from fencepost.runner.management.api.replies import (
    json_reply,
    not_applied,
    outcome_unknown,
    refusal_problem,
    unavailable,
)
from fencepost.runner.management.api.stored_results import needs_access_check, scope_refusal
from fencepost.runner.management.forms.refusal_text import explain_refusal
from fencepost.worker.protocol import PERMANENT

Item: TypeAlias = Rerun | RetryNow | CancelOp | CancelJob | Resolve | AttestOp

_NOT_IDEMPOTENT: Final = "not_idempotent"
_NOT_RESTORED: Final = RefusalForm("not_restored", "the attempt does not predate a restore; attest it by its ID")
_MAY_BE_RUNNING: Final = RefusalForm("still_alive", "the job may still be running; check it with `fencepost show`")


class Includes(NamedTuple):
    """The runs that a bulk rerun passes over unless it is asked to include them. A single rerun has no such check.

    Attributes:
        permanent: a run that `is_declared_permanent`.
        may_have_run: a run that `needs_single_rerun`.
    """

    permanent: bool = False
    may_have_run: bool = False


_DEFAULT_INCLUDES: Final = Includes()


def _with_own_key(op: Item, request: Operation) -> Item:
    """Give an operation the request's caller and a key of its own, which depends neither on the batch nor on options."""
    change = f"{_action(op)} {_subject(op)}"
    digest = hashlib.sha256(change.encode()).hexdigest()
    if isinstance(op, Rerun) and op.mark:
        op = replace(op, bulk_key=request.key)
    return replace(op, operation=replace(request, key=derive_key(request.key, change), digest=digest))


def _subject(op: Item) -> str:
    return f"{op.namespace}/{op.name}" if isinstance(op, CancelJob) else op.run_id


def _action(op: Item) -> str:
    if isinstance(op, AttestOp):
        return f"attest {op.attempt} {op.row_revision}"
    if isinstance(op, Resolve):
        return f"resolve {op.outcome}"
    if isinstance(op, RetryNow):
        return "retry_now"
    return "rerun" if isinstance(op, Rerun) else "cancel"


def predict_refusal(
    commit: Commit, op: Item, principal: Principal, includes: Includes = _DEFAULT_INCLUDES
) -> OpResult | None:
    """Return the refusal that an operation of a batch would get now, or None."""
    if (refusal := _check_access(commit, op, principal)) is not None:
        return refusal
    run = _run_of(commit, op)
    if run is None:
        return None
    if isinstance(op, AttestOp):
        return _check_restored(commit, op)
    return (
        retry_now.foresee_refusal(commit, run)
        if isinstance(op, RetryNow)
        else _refusal_for_run(commit, op, run, includes)
    )


def _check_access(commit: Commit, op: Item, principal: Principal) -> OpResult | None:
    """Refuse a run or job that is missing, in a hidden namespace or outside the credential's target patterns."""
    if isinstance(op, CancelJob):
        if not may_access(principal, op.namespace) or jobs.by_name(commit.tables, op.namespace, op.name) is None:
            return OpResult("refused", NO_SUCH_JOB)
    elif (run := commit.cache.run(op.run_id)) is None or not may_access(principal, run.namespace):
        return OpResult("refused", cancel.NO_SUCH_RUN)
    return scope_refusal(commit, principal, op)


def _run_of(commit: Commit, op: Item) -> Run | None:
    if not isinstance(op, CancelJob):
        return commit.cache.run(op.run_id)
    job = jobs.by_name(commit.tables, op.namespace, op.name)
    return None if job is None else commit.cache.run(job.run_id(commit.head.cluster_id))


def _check_item(commit: Commit, op: Item, principal: Principal, includes: Includes) -> OpResult | None:
    """Return an operation's foreseen refusal; None if it has none, or has a stored result that the caller may get."""
    stored = queries.stored_result(commit.tables, op.operation.key)
    if stored is None:
        return predict_refusal(commit, op, principal, includes)
    subject = op if isinstance(op, CancelJob) else commit.cache.run(op.run_id)
    is_hidden = subject is not None and not may_access(principal, subject.namespace)
    if is_hidden or needs_access_check(principal, stored[1]):
        return _check_access(commit, op, principal)
    return None


def _check_restored(commit: Commit, op: AttestOp) -> OpResult | None:
    """Refuse an attempt of this generation. The statement does not cover it, and its attestation could start a retry."""
    attempt = find_attempt(commit.cache.attempts(op.run_id), op.attempt)
    if attempt is None or attempt.generation == commit.head.generation:
        return OpResult("refused", _NOT_RESTORED.code)
    return None


def _refusal_for_run(
    commit: Commit, op: Rerun | CancelOp | CancelJob | Resolve, run: Run, includes: Includes
) -> OpResult | None:
    if isinstance(op, Resolve):
        return resolve.check_resolve(commit, op)
    if not isinstance(op, Rerun):
        return cancel.check_cancel(run, only_pending=op.only_pending is True)
    if (refusal := reopen.foresee_refusal(commit, op)) is not None:
        return refusal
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


async def submit_batch(
    voter: Voter, request: Request, items: Sequence[Item], schedule: str | None, includes: Includes = _DEFAULT_INCLUDES
) -> Reply:
    """Submit a batch and return each result. Foreseen refusals are not submitted, so they store nothing.

    Raises:
        Problem: the batch was not done, or parts of it may have been.
    """
    operation, principal = operation_of(request), request.principal
    ops = [_with_own_key(each, operation) for each in items]
    subjects = [operation.key, *map(_subject, ops)]
    async with voter.batch_budget.reserve(principal.account, cost_of(len(ops), len(request.body)), subjects):
        if not await voter.confirm_leadership():
            raise unavailable("This voter could not confirm that it still leads")
        preview = partial(_preview, voter=voter, request=operation, ops=ops, principal=principal, includes=includes)
        known, warnings = await voter.node.read(preview)
        if schedule is not None:
            await require_schedule(voter, operation, principal, schedule)
        version = voter.node.status().cluster_version
        backfills = await voter.node.read(partial(_dependant_backfills, ops=ops, version=version))
        unsent = [index for index in _submission_order(ops) if known[index] is None]
        if unsent:
            await record_start(voter, operation, principal)
        submitted = dict(zip(unsent, await submit_all(voter, [ops[index] for index in unsent]), strict=True))
    results = [result or submitted[index] for index, result in enumerate(known)]
    if lost := next((each.reason for each in results if each.reason in LOST_RESULT_CODES), None):
        raise refusal_problem(lost)
    return json_reply(BatchResult(list(map(_item_result, ops, results, warnings, backfills))))


def _submission_order(ops: Sequence[Item]) -> list[int]:
    """Return a batch's indexes: reruns oldest first, because the first takes a free slot; cancellations as given."""
    run_ids = [op.run_id if isinstance(op, Rerun) else "" for op in ops]  # an ID starts with the run's time
    return sorted(range(len(ops)), key=lambda index: run_ids[index])


def _dependant_backfills(db: sqlite3.Connection, *, ops: Sequence[Item], version: int) -> list[list[ActionForm]]:
    commit = Commit.read_only(db, 0, version)
    return [backfills_after_run(commit, op) if isinstance(op, Resolve) else [] for op in ops]


def _preview(
    db: sqlite3.Connection,
    *,
    voter: Voter,
    request: Operation,
    ops: Sequence[Item],
    principal: Principal,
    includes: Includes,
) -> tuple[list[OpResult | None], list[RerunWarnings]]:
    """Return each operation's foreseen refusal, and its warnings."""
    reject_lost_key(db, operation=request)
    commit = Commit.read_only(db, 0, voter.node.status().cluster_version)
    commit.cache.load_runs([op.run_id for op in ops if not isinstance(op, CancelJob)])
    refusals = [_check_item(commit, op, principal, includes) for op in ops]
    fleet = voter.owner.fleet(queries.drained_workers(db))
    accepted = (op for op, refusal in zip(ops, refusals, strict=True) if refusal is None)
    attestations = (op for op in accepted if isinstance(op, AttestOp))
    new_ids = (op.run_id for op in attestations if queries.stored_result(db, op.operation.key) is None)
    restore_wait.require_none_deferred(db, new_ids, fleet)
    return refusals, [_warnings(commit, op, fleet.diagnose) for op in ops]


def _warnings(commit: Commit, op: Item, diagnose: DiagnoseTarget) -> RerunWarnings:
    if isinstance(op, RetryNow):
        return RerunWarnings(cannot_start=retry_now.remaining_obstacle(commit, op.run_id))
    return rerun_warnings(commit, op, diagnose) if isinstance(op, Rerun) else RerunWarnings()


async def submit_all(voter: Voter, ops: Sequence[Item | SubmitJob]) -> Sequence[OpResult]:
    """Submit operations, which may commit in several commands."""
    try:
        return await voter.owner.submit_all(ops) if ops else ()
    except (NotApplied, OutcomeUnknown) as error:
        is_partial = await voter.node.read(lambda db: any(queries.result_of(db, op) for op in ops))
        if isinstance(error, NotApplied) and not is_partial:
            raise not_applied(error) from error
        raise outcome_unknown(f"Part of the batch may have been applied ({error})") from error


def _item_result(op: Item, result: OpResult, warnings: RerunWarnings, backfills: list[ActionForm]) -> ItemResult:
    refusal = refusal_form(result)
    if isinstance(op, AttestOp) and result.reason == _MAY_BE_RUNNING.code:
        refusal = _MAY_BE_RUNNING  # the usual text advises a rerun
    return ItemResult(
        run_id=result.detail.get("run_id") if isinstance(op, CancelJob) else op.run_id,
        job=f"{op.namespace}/{job_id(op.name)}" if isinstance(op, CancelJob) else None,
        state=None if refusal else result.detail["state"],
        refusal=refusal,
        again=result.again,
        warning=UNSET if refusal else warnings.cannot_start or UNSET,
        definition_changed=UNSET if refusal else warnings.definition_changed or UNSET,
        commands=UNSET if refusal else [each.unmarked_command for each in backfills] or UNSET,
        actions=UNSET if refusal else backfills or UNSET,
        in_doubt=UNSET if refusal else warnings.in_doubt or UNSET,
        dependants=UNSET if refusal else list(warnings.dependants) or UNSET,
    )
