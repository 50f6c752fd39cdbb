"""Applies a batch of reruns, cancellations, resolutions or attestations as the operations that single requests use.

Each operation's idempotency key derives from the request's key and its run or job. All batches of one bulk action share
a key, so no run is changed twice under it, however the action is divided, retried or resumed.
"""

import hashlib
from collections.abc import Sequence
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
from fencepost.runner.checkpoint.tables.slices import Sliced, batches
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
    check_item,
    find_repeated_reruns,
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

OPS_PER_STEP: Final = 50
"""A change to a run with dependants takes milliseconds, and the owner sizes a command by the cost of the one before."""
_MAY_BE_RUNNING: Final = RefusalForm("still_alive", "the job may still be running; check it with `fencepost show`")


class _Preview(NamedTuple):
    """What a read of the tables predicts for one operation."""

    refusal: OpResult | None
    warnings: RerunWarnings
    backfills: list[ActionForm]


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
        previews = await voter.scan(principal, _preview(voter, operation, ops, principal, includes))
        if schedule is not None:
            await require_schedule(voter, operation, principal, schedule)
        accepted = [index for index in _submission_order(ops) if previews[index].refusal is None]
        if accepted:
            await record_start(voter, operation, principal)
        submitted = await submit_all(voter, [ops[index] for index in accepted], OPS_PER_STEP)
    results_by_index = dict(zip(accepted, submitted, strict=True))
    results = [each.refusal or results_by_index[index] for index, each in enumerate(previews)]
    for result in results:
        # An earlier result of this key may have been pruned or lost in a restore, so "refused" could be false.
        if result.reason in LOST_RESULT_CODES:
            raise refusal_problem(result.reason)
    item_results = map(_item_result, ops, results, previews, strict=False)
    return json_reply(BatchResult(list(item_results)))


async def submit_all(voter: Voter, ops: Sequence[Item | SubmitJob], at_once: int) -> Sequence[OpResult]:
    """Submit operations in order, `at_once` at a time. Even those may commit in several commands."""
    try:
        return [result for part in batches(ops, at_once) for result in await voter.owner.submit_all(part)]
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


def _preview(
    voter: Voter, request: Operation, ops: Sequence[Item], principal: Principal, includes: Includes
) -> Sliced[list[_Preview]]:
    """Predict each operation's outcome in a slice of its own, because that can search a chain of dependants.

    Raises:
        Problem: the key's results may be lost, or a worker may still report on an attempt that the batch attests.
    """
    db = yield
    reject_lost_key(db, operation=request)
    fleet, previews = voter.owner.fleet(queries.drained_workers(db)), list[_Preview]()
    for op in ops:
        commit = Commit.read_only(db, 0, voter.node.cluster_version)
        refusal = check_item(commit, op, principal, includes)
        # After a restore, workers get time to report. Only new attestations wait for that; a repeat has its result.
        if refusal is None and isinstance(op, AttestOp) and queries.stored_result(db, op.operation.key) is None:
            restore_wait.require_none_deferred(db, [op.run_id], fleet)
        backfills = backfills_after_run(commit, op) if isinstance(op, Resolve) else []
        previews.append(_Preview(refusal, _warnings(commit, op, fleet.diagnose), backfills))
        db = yield
    accepted = [op for op, each in zip(ops, previews, strict=True) if each.refusal is None]
    repeats = find_repeated_reruns(Commit.read_only(db, 0, voter.node.cluster_version), accepted)
    return [
        each._replace(refusal=repeats.get(op.operation.key, each.refusal))
        for op, each in zip(ops, previews, strict=True)
    ]


def _warnings(commit: Commit, op: Item, diagnose: DiagnoseTarget) -> RerunWarnings:
    if isinstance(op, RetryNow):
        return RerunWarnings(cannot_start=retry_now.remaining_obstacle(commit, op.run_id))
    return rerun_warnings(commit, op, diagnose) if isinstance(op, Rerun) else RerunWarnings()


def _item_result(op: Item, result: OpResult, preview: _Preview) -> ItemResult:
    refusal, warnings, backfills = refusal_form(result), preview.warnings, preview.backfills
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
