"""A turn's part in offers: it predicts the next claims, and lets a permit share the command of its claim.

Only `assign_runs` decides which runs start, and only for free slots. A wrong prediction therefore delays no run.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp, FenceOp
from fencepost.runner.checkpoint.records import Pool
from fencepost.runner.checkpoint.tables.runs.claimable import Claimable
from fencepost.runner.checkpoint.tables.runs.open_attempts import AttemptsByWorker
from fencepost.runner.checkpoint.tables.schema import Lane
from fencepost.runner.owner.owned_epoch import OwnedEpoch
from fencepost.runner.owner.proposer import BatchItem
from fencepost.runner.workers.assignment import Assignment, WorkerCapacity, assign_runs, can_run
from fencepost.runner.workers.registry import WorkerRegistry
from fencepost.worker.protocol.kinds import TARGET_KINDS

_OFFERED_KINDS: Final = frozenset(kind for kind, row in TARGET_KINDS.items() if row.runs_on_host)
"""Commands and tasks. Other claims carry an endpoint, which may change after the offer, or can be adopted."""


def permit_requesters(items: Iterable[BatchItem]) -> dict[str, str]:
    """Return the worker that requests a permit in this batch, by run ID."""
    return {item.op.binding.run_id: item.op.worker for item in items if type(item.op) is AdmitOp}


def predict_offers(
    owned: OwnedEpoch, ready: Sequence[Claimable], claimed: Sequence[Assignment], pools: Mapping[str, Pool]
) -> None:
    """Store offers for the workers that want them and got a claim: the runs that each would get if it were empty."""
    book = owned.workers.offers
    if not book.wanted or len(ready) == len(claimed):
        return
    taken = {each.op.run_id for each in claimed}
    remaining = [run for run in ready if run.run_id not in taken and _can_offer(run)]
    open_pools = {name: replace(pool, held=0, limit=len(ready)) for name, pool in pools.items()}
    last_claims = owned.rotation_after(claimed)
    for worker in dict.fromkeys(each.op.worker for each in claimed):
        contact = owned.workers.get(worker)
        if worker not in book.wanted or contact is None:
            continue
        candidates, ahead = _left_by_others(owned.workers, worker, remaining)
        capacity = WorkerCapacity(contact, ahead + book.wanted[worker])
        # A copy, because a prediction must not use up the jobs' turn.
        overtakers = {group: set(schedules) for group, schedules in owned.overtakers.items()}
        predicted = assign_runs(
            candidates,
            [capacity],
            open_pools,
            last_claims,
            overtakers=overtakers,
            ungrouped_turns=owned.groups.ungrouped_turns,
        )
        book.put(worker, [each.op.run_id for each in predicted[ahead:]], owned.served.served_s)


def _left_by_others(workers: WorkerRegistry, worker: str, runs: Sequence[Claimable]) -> tuple[list[Claimable], int]:
    """Return the runs that are offered to no other worker, and how many of those the others are likely to take first.

    A worker whose offers were taken gets the next runs instead. Offering those would pass its miss on, forever.
    """
    left = {run.run_id: run for run in runs}
    ahead = 0
    for name, run_ids in workers.offers.offered_to_others(worker).items():
        other = workers.get(name)
        if runs and other is not None and can_run(other, runs[0]):
            ahead += sum(run_id not in left for run_id in run_ids)
        for run_id in run_ids:
            left.pop(run_id, None)
    return list(left.values()), ahead


def _can_offer(run: Claimable) -> bool:
    """Later attempts are left to polls, whose claims the worker checks against its ledger for a rollback."""
    return run.attempt == 1 and run.lane != Lane.NOTIFICATION and run.kind in _OFFERED_KINDS


def with_permits_after_claims(items: list[BatchItem], claimed: Iterable[Assignment]) -> list[BatchItem]:
    """Move the permit requests for this batch's own claims to its end, where those attempts exist.

    A fence moves with its request. Left in front, it would tell the worker that there is no attempt, and so no permit.
    """
    claims = {(each.op.worker, each.op.run_id) for each in claimed}
    requested = claims.intersection(_subject(item.op) for item in items if type(item.op) is AdmitOp)
    if not requested:
        return items
    return sorted(items, key=lambda item: _subject(item.op) in requested)


def _subject(op: Op) -> tuple[str | None, str] | None:
    """Return the worker and run ID of a permit request or a fence."""
    if type(op) is AdmitOp:
        return op.worker, op.binding.run_id
    if type(op) is FenceOp:
        return op.worker, op.run_id
    return None


def record_offered_requests(
    owned: OwnedEpoch, items: Iterable[BatchItem], claimed: Iterable[Assignment], attempts: AttemptsByWorker
) -> None:
    """Record the permit requests for offers that prove to be their workers' attempts, for the failure detector.

    Recorded on arrival, a request for an outdated offer would replace that of the worker which has the attempt.
    """
    claims = {(each.op.worker, each.op.run_id) for each in claimed}
    for op in (item.op for item in items):
        if type(op) is not AdmitOp or not owned.workers.offers.latest_number(op.worker):
            continue
        key = (op.binding.run_id, op.binding.attempt)
        if _subject(op) in claims or key in attempts.get(op.worker, ()):
            owned.workers.record_offered_request(op.worker, key, owned.served.served_s)
