"""Applies a batch of reruns, cancellations, resolutions or attestations as the operations that single requests use.

Each operation's idempotency key derives from the request's key and its run or job. All batches of one bulk action share
a key, so no run is changed twice under it, however the action is divided, retried or resumed.
"""

import hashlib
import sqlite3
from collections.abc import Sequence
from functools import partial
from typing import Final, NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.cluster.errors import NotApplied, OutcomeUnknown
from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.listener import Reply, Request
from fencepost.models.bulk import BatchResult, ItemResult, RefusalForm
from fencepost.models.common import LOST_RESULT_CODES, ActionForm
from fencepost.models.uuid7 import derive_key
from fencepost.runner.checkpoint.ops.job_ops import CancelJob, SubmitJob
from fencepost.runner.checkpoint.ops.management_ops import AttestOp, Operation, Rerun, RetryNow
from fencepost.runner.checkpoint.ops.resolution_ops import Resolve
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import job_id
from fencepost.runner.management.advice.outstanding.dependant_backfills import backfills_after_run
from fencepost.runner.management.advice.ports import DiagnoseTarget
from fencepost.runner.management.advice.rerun import retry_now
from fencepost.runner.management.advice.rerun.rerun_warning import RerunWarnings, rerun_warnings
from fencepost.runner.management.api.bulk.batch_budget import cost_of
from fencepost.runner.management.api.bulk.batch_refusals import (
    DEFAULT_INCLUDES,
    Includes,
    Item,
    check_items,
    refusal_form,
)
from fencepost.runner.management.api.bulk.bulk_start import record_start, require_schedule
from fencepost.runner.management.api.idempotency_key import operation_of, reject_lost_key
from fencepost.runner.management.api.ports import Voter
from fencepost.runner.management.api.recovery import restore_wait
from fencepost.runner.management.api.replies import (
    json_reply,
    not_applied,
    outcome_unknown,
    refusal_problem,
    unavailable,
)

_MAY_BE_RUNNING: Final = RefusalForm("still_alive", "the job may still be running; check it with `fencepost show`")


class _Preview(NamedTuple):
    """What a read of the tables predicts. Each list has one entry for each operation of the batch."""

    refusals: list[OpResult | None]
    warnings: list[RerunWarnings]


async def submit_batch(
    voter: Voter, request: Request, items: Sequence[Item], schedule: str | None, includes: Includes = DEFAULT_INCLUDES
) -> Reply:
    """Submit a batch, and reply with each item's result.

    An item whose refusal is predicted is not submitted, so nothing is stored under its key.

    Args:
        schedule: the schedule that the caller selected the items by, if any. It must exist.

    Raises:
        Problem: the batch was not done, or parts of it may have been.
    """
    operation, principal = operation_of(request), request.principal
    ops = [_with_own_key(each, operation) for each in items]
    subjects = [operation.key, *map(_subject_id, ops)]
    async with voter.batch_budget.reserve(principal.account, cost_of(len(ops), len(request.body)), subjects):
        if not await voter.confirm_leadership():
            raise unavailable("This voter could not confirm that it still leads")
        preview = await voter.node.read(
            partial(_preview, voter=voter, request=operation, ops=ops, principal=principal, includes=includes)
        )
        if schedule is not None:
            await require_schedule(voter, operation, principal, schedule)
        version = voter.node.cluster_version
        backfills = await voter.node.read(partial(_dependant_backfills, ops=ops, version=version))
        accepted = [index for index in _submission_order(ops) if preview.refusals[index] is None]
        if accepted:
            await record_start(voter, operation, principal)
        submitted = await submit_all(voter, [ops[index] for index in accepted])
    results_by_index = dict(zip(accepted, submitted, strict=True))
    results = [refusal or results_by_index[index] for index, refusal in enumerate(preview.refusals)]
    for result in results:
        # An earlier result of this key may have been pruned or lost in a restore, so "refused" could be false.
        if result.reason in LOST_RESULT_CODES:
            raise refusal_problem(result.reason)
    item_results = map(_item_result, ops, results, preview.warnings, backfills, strict=False)
    return json_reply(BatchResult(list(item_results)))


async def submit_all(voter: Voter, ops: Sequence[Item | SubmitJob]) -> Sequence[OpResult]:
    """Submit operations, which may commit in several commands."""
    try:
        return await voter.owner.submit_all(ops) if ops else ()
    except (NotApplied, OutcomeUnknown) as error:
        # The error concerns one command. The batch is "not done" only if no other command has stored a result.
        is_partial = await voter.node.read(lambda db: any(queries.result_of(db, op) for op in ops))
        if isinstance(error, NotApplied) and not is_partial:
            raise not_applied(error) from error
        raise outcome_unknown(f"Part of the batch may have been applied ({error})") from error


def _with_own_key(op: Item, request: Operation) -> Item:
    """Give an operation the request's caller and a key of its own, which depends neither on the batch nor on options."""
    change = f"{_action_name(op)} {_subject_id(op)}"
    digest = hashlib.sha256(change.encode()).hexdigest()
    if isinstance(op, Rerun) and op.mark:
        op = replace(op, bulk_key=request.key)
    return replace(op, operation=replace(request, key=derive_key(request.key, change), digest=digest))


def _subject_id(op: Item) -> str:
    return f"{op.namespace}/{op.name}" if isinstance(op, CancelJob) else op.run_id


def _action_name(op: Item) -> str:
    if isinstance(op, AttestOp):
        return f"attest {op.attempt} {op.row_revision}"
    if isinstance(op, Resolve):
        return f"resolve {op.outcome}"
    if isinstance(op, RetryNow):
        return "retry_now"
    return "rerun" if isinstance(op, Rerun) else "cancel"


def _submission_order(ops: Sequence[Item]) -> list[int]:
    """Return a batch's indexes: reruns oldest first, because the first takes a free slot; cancellations as given."""
    run_ids = [op.run_id if isinstance(op, Rerun) else "" for op in ops]  # an ID starts with the run's time
    return sorted(range(len(ops)), key=lambda index: run_ids[index])


def _dependant_backfills(db: sqlite3.Connection, *, ops: Sequence[Item], version: int) -> list[list[ActionForm]]:
    """Return, for each operation that resolves a run, the backfills to offer for that run's dependants."""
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
) -> _Preview:
    """Predict each operation's refusal and warnings.

    Raises:
        Problem: the key's results may be lost, or a worker may still report on an attempt that the batch attests.
    """
    reject_lost_key(db, operation=request)
    commit = Commit.read_only(db, 0, voter.node.cluster_version)
    commit.cache.load_runs([op.run_id for op in ops if not isinstance(op, CancelJob)])
    refusals = check_items(commit, ops, principal, includes)
    fleet = voter.owner.fleet(queries.drained_workers(db))
    # After a restore, workers get time to report. Only new attestations wait for that; a repeat has its result.
    accepted = (op for op, refusal in zip(ops, refusals, strict=True) if refusal is None)
    attestations = (op for op in accepted if isinstance(op, AttestOp))
    new_ids = (op.run_id for op in attestations if queries.stored_result(db, op.operation.key) is None)
    restore_wait.require_none_deferred(db, new_ids, fleet)
    warnings = [_warnings(commit, op, fleet.diagnose) for op in ops]
    return _Preview(refusals, warnings)


def _warnings(commit: Commit, op: Item, diagnose: DiagnoseTarget) -> RerunWarnings:
    if isinstance(op, RetryNow):
        return RerunWarnings(cannot_start=retry_now.remaining_obstacle(commit, op.run_id))
    return rerun_warnings(commit, op, diagnose) if isinstance(op, Rerun) else RerunWarnings()


def _item_result(op: Item, result: OpResult, warnings: RerunWarnings, backfills: list[ActionForm]) -> ItemResult:
    refusal = refusal_form(result)
    if isinstance(op, AttestOp) and result.reason == _MAY_BE_RUNNING.code:
        refusal = _MAY_BE_RUNNING  # the usual text advises a rerun
    run_id = result.detail.get("run_id") if isinstance(op, CancelJob) else op.run_id
    job = f"{op.namespace}/{job_id(op.name)}" if isinstance(op, CancelJob) else None
    if refusal:
        return ItemResult(run_id=run_id, job=job, state=None, refusal=refusal, again=result.again)
    return ItemResult(
        run_id=run_id,
        job=job,
        state=result.detail["state"],
        refusal=None,
        again=result.again,
        warning=warnings.cannot_start or UNSET,
        definition_changed=warnings.definition_changed or UNSET,
        commands=[each.unmarked_command for each in backfills] or UNSET,
        actions=backfills or UNSET,
        in_doubt=warnings.in_doubt or UNSET,
        dependants=list(warnings.dependants) or UNSET,
    )
