"""Pure functions that assign claimable runs to workers with free slots."""

from collections import deque
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, replace

from msgspec import Struct

from fencepost.runner.checkpoint.apply.overlap import ALLOW
from fencepost.runner.checkpoint.ops.attempt_ops import ClaimOp
from fencepost.runner.checkpoint.ops.schedule_ops import Materialise
from fencepost.runner.checkpoint.records import Pool, Schedule
from fencepost.runner.checkpoint.tables.claimable import Claimable
from fencepost.runner.checkpoint.tables.open_attempts import AttemptsByWorker
from fencepost.runner.ids import format_timestamp, run_id
from fencepost.runner.params import default_target
from fencepost.runner.workers.registry import Contact
from fencepost.runner.workers.sharing import NO_COMPETITION, SlotDemand, WorkerSlotHolders, pool_slots
from fencepost.runner.workers.task_fit import accepts_arguments
from fencepost.worker.protocol import TaskTarget
from fencepost.worker.protocol.frozen_target import target_bytes
from fencepost.worker.protocol.kinds import Kind, required_capability
from fencepost.worker.protocol.slots import Occupancy
from fencepost.worker.protocol.targets import extensions_of

# A worker that has missed two polls gets no new claims, since they would only be fenced.
FRESH_POLLS = 2.0


@dataclass(slots=True)
class WorkerCapacity:
    """A worker with `free` available slots.

    Attributes:
        occupied: slot use by kind and pool; None if the worker has only an overall limit.
    """

    contact: Contact
    free: int
    occupied: Occupancy | None = None

    def free_for(self, kind: Kind, pool: str) -> int:
        """Return the free slots for a kind and pool; zero or less means none."""
        return self.free if self.occupied is None else min(self.free, self.occupied.free(kind, pool))

    def occupy_slot(self, kind: Kind, pool: str) -> None:
        """Decrement the free slot count, and count the slot against any limits for this kind and pool."""
        self.free -= 1
        if self.occupied is not None:
            self.occupied.add(kind, pool)

    def copy(self) -> "WorkerCapacity":
        """Return a copy with independent slot counts and the same contact."""
        return replace(self, occupied=None if self.occupied is None else self.occupied.copy())


class Assignment(Struct, frozen=True, gc=False):
    """A claim to propose, and the namespace that it counts against."""

    namespace: str
    op: ClaimOp


def worker_capacities(
    contacts: Iterable[Contact],
    attempts: AttemptsByWorker,
    excluded: Collection[tuple[str, str]],
    *,
    served_s: float,
    poll_s: float,
) -> list[WorkerCapacity]:
    """Return recently seen workers with free slots, most first, except `excluded` (worker, incarnation) pairs.

    Open attempts missing from a worker's poll occupy slots too, since they may have been claimed after it was sent.
    Unresolved stops do not: the worker has abandoned them, and they may await attestation indefinitely.
    """
    capacities = []
    for contact in contacts:
        name = (contact.worker, contact.incarnation)
        open_here = attempts.get(contact.worker, {})
        unlisted = (open_here[key] for key in set(open_here).difference(contact.held))
        claimed = [each for each in unlisted if each.incarnation == contact.incarnation and not each.unresolved]
        free = contact.slots - len(claimed)
        if free > 0 and name not in excluded and served_s - contact.served_s <= FRESH_POLLS * poll_s:
            occupied = contact.occupancy()
            if occupied is not None:
                for attempt in claimed:
                    occupied.add(attempt.kind, attempt.authority)
            capacities.append(WorkerCapacity(contact, free, occupied))
    return sorted(capacities, key=lambda capacity: (-capacity.free, capacity.contact.worker))


def acceptance_check(contacts: Iterable[Contact]) -> Callable[[Claimable], bool]:
    """Return a predicate: does any of these workers accept a run's arguments and target extensions?

    A run with neither always passes, even without workers.
    """
    workers = tuple(contacts)
    return lambda run: (run.call is None and not run.extensions) or any(_can_run(contact, run) for contact in workers)


def predict_new_runs(
    planned: Iterable[Materialise], schedules: Mapping[str, Schedule], cluster_id: str, now_ms: int
) -> list[Claimable]:
    """Predict the runs that `planned` will create and that can be claimed in the same command.

    Run IDs are deterministic, so no read is needed. If a prediction is wrong, because the occurrence exists or the
    overlap slot is taken, the checkpoint harmlessly denies the claim.
    """
    predicted = []
    for op in planned:
        row = schedules[op.schedule_id]
        if row.spec.is_delivery:
            continue  # the next turn checks the endpoint's concurrency limit
        if op.after_ms != row.watermark_ms:
            continue  # the first part of a split plan takes the slot
        if row.spec.overlap == ALLOW:
            first, last = op.caught_up, len(op.due)  # catch-up runs are queued
        else:
            first, last = 0, int(row.slot_run_id is None)
        starts, target = op.starts_ms or op.due, default_target(row.spec)
        call = target_bytes(target) if isinstance(target, TaskTarget) else None
        needs, extensions = required_capability(target), extensions_of(target)
        for at_ms, start_ms in zip(op.due[first:last], starts[first:last], strict=True):
            if start_ms <= now_ms:
                new_run_id = run_id(cluster_id, op.schedule_id, format_timestamp(at_ms), at_ms)
                predicted.append(
                    Claimable(new_run_id, row.spec.namespace, row.spec.pool, 1, needs, call, extensions=extensions)
                )
    return predicted


def assign_runs(
    claimable: Iterable[Claimable],
    capacities: Iterable[WorkerCapacity],
    pools: Mapping[str, Pool],
    last_claims: Mapping[str, int],
    demand: SlotDemand = NO_COMPETITION,
    *,
    limit: int | None = None,
) -> list[Assignment]:
    """Assign runs, round-robin by namespace, to the eligible workers with the most free slots.

    Each namespace's runs go oldest first. The namespace with the oldest last claim starts, with ties going to the
    oldest run. The last free slot is reserved for a namespace that has none (`fencepost.runner.workers.sharing`). The
    checkpoint validates every claim again, so these checks only avoid wasted proposals.

    Args:
        claimable: in any order.
        last_claims: the sequence number of each namespace's latest claim, if any.
        demand: the namespaces with scheduled or running work.
        limit: the maximum number of claims, if any.
    """
    remaining = [each.copy() for each in capacities]
    workers, pool_capacity = WorkerSlotHolders(demand), pool_slots(pools, demand)
    assignments: list[Assignment] = []
    rotation = _namespace_queues(claimable, last_claims)
    while rotation and len(assignments) != limit and any(each.free > 0 for each in remaining):
        candidates = rotation.popleft()
        while candidates:
            candidate = candidates.popleft()
            pool = pool_capacity.get(candidate.pool)
            if pool is None or not pool.has_slot_for(candidate.namespace):
                continue  # capacity only shrinks within a turn
            chosen = _choose_worker(candidate, remaining, workers)
            if chosen is None:
                continue
            chosen.occupy_slot(candidate.kind, candidate.pool)
            workers.holders_for(chosen.contact, candidate.kind, candidate.pool).take(candidate.namespace)
            pool.take(candidate.namespace)
            assignments.append(Assignment(candidate.namespace, _claim_op(candidate, chosen.contact)))
            rotation.append(candidates)
            break
    return assignments


def _choose_worker(
    candidate: Claimable, remaining: Iterable[WorkerCapacity], workers: WorkerSlotHolders
) -> WorkerCapacity | None:
    """Return the eligible worker with the most free slots; None if no slot is free or the last one is reserved."""
    kind, pool = candidate.kind, candidate.pool
    eligible = [
        (free, each)
        for each in remaining
        if each.free > 0 and _can_run(each.contact, candidate) and (free := each.free_for(kind, pool)) > 0
    ]
    max_free, chosen = max(eligible, key=lambda one: one[0], default=(0, None))
    if max_free != 1:
        return chosen
    trackers = [workers.holders_for(each.contact, kind, pool) for _, each in eligible]  # each has exactly one free slot
    return next(
        (
            each
            for (_, each), tracker in zip(eligible, trackers, strict=True)
            if sum(one is tracker for one in trackers) > 1 or tracker.may_take_last(candidate.namespace)
        ),
        None,
    )


def _namespace_queues(claimable: Iterable[Claimable], last_claims: Mapping[str, int]) -> deque[deque[Claimable]]:
    """Return the runs of each namespace, oldest first, in the order in which the namespaces take turns."""
    waiting: dict[str, deque[Claimable]] = {}
    for candidate in sorted(claimable, key=lambda one: one.run_id):
        waiting.setdefault(candidate.namespace, deque()).append(candidate)
    return deque(sorted(waiting.values(), key=lambda runs: last_claims.get(runs[0].namespace, 0)))


def _can_run(contact: Contact, candidate: Claimable) -> bool:
    """Return whether the worker supports the run's target and serves its pool and namespace, ignoring slots."""
    if not candidate.extensions <= contact.extensions:
        return False
    needs, call = candidate.needs, candidate.call
    is_supported = contact.supports(candidate.kind, needs)
    if is_supported and needs is not None and call is not None:
        is_supported = accepts_arguments(contact.tasks[needs], call)
    return is_supported and contact.serves_scope(candidate.pool, candidate.namespace)


def _claim_op(candidate: Claimable, contact: Contact) -> ClaimOp:
    """Build the op that claims the candidate for this worker, without submitting it."""
    pools = {candidate.pool} if contact.pools is None else contact.pools
    return ClaimOp(
        run_id=candidate.run_id,
        attempt=candidate.attempt,
        worker=contact.worker,
        incarnation=contact.incarnation,
        ledger=contact.ledger,
        authorities=tuple(sorted(pools)),
        namespaces=None if contact.namespaces is None else tuple(sorted(contact.namespaces)),
    )
