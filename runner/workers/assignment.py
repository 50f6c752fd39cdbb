"""Pure functions that assign claimable runs to workers with free slots."""

from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from msgspec import UNSET, Struct, structs

from fencepost.runner.calendar.pinned_zone import offset_before_midnight_gap_s, zone_offset_s
from fencepost.runner.checkpoint.apply.runs.overlap import ALLOW
from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.attempt_ops import ClaimOp
from fencepost.runner.checkpoint.ops.job_ops import SubmitJob
from fencepost.runner.checkpoint.ops.schedule_ops import Materialise
from fencepost.runner.checkpoint.records import Pool, Schedule
from fencepost.runner.checkpoint.tables.runs.claimable import Claimable
from fencepost.runner.checkpoint.tables.runs.grouped import GroupKey
from fencepost.runner.checkpoint.tables.runs.open_attempts import AttemptsByWorker
from fencepost.runner.checkpoint.tables.schema import Lane
from fencepost.runner.ids import format_timestamp, run_id
from fencepost.runner.params import default_target
from fencepost.runner.schedule_spec import ScheduleSpec, at_times
from fencepost.runner.workers.contact import AttemptKey, Contact
from fencepost.runner.workers.run_order import GroupRotation, NamespaceQueue, Overtakers
from fencepost.runner.workers.sharing import NO_COMPETITION, SlotDemand, WorkerSlotHolders, pool_slots
from fencepost.runner.workers.task_fit import accepts_arguments
from fencepost.worker.protocol import Target, TaskTarget
from fencepost.worker.protocol.frozen_target import target_bytes
from fencepost.worker.protocol.kinds import TARGET_KINDS, Kind, required_capability, user_of
from fencepost.worker.protocol.slots import Occupancy
from fencepost.worker.protocol.targets import extensions_of

# A worker that has missed two polls gets no new claims, since they would only be fenced.
FRESH_POLLS = 2.0


@dataclass(slots=True)
class WorkerCapacity:
    """A worker with `free` available slots.

    Attributes:
        occupied: slot use by kind and pool; None if the worker has only an overall limit.
        reserve: further slots, for exempt notifications.
        count: how many interchangeable workers it stands for when free slots are added up (`capacity_sample`).
        is_drained: it gets a notification only if no other worker can take it.
        has_new_suspect: this turn has assigned it a run that was lost twice in a row.
    """

    contact: Contact
    free: int
    occupied: Occupancy | None = None
    reserve: int = 0
    count: int = 1
    is_drained: bool = False
    has_new_suspect: bool = False

    def free_for(self, kind: Kind, pool: str, *, exempt: bool = False) -> int:
        """Return the free slots for a kind and pool; zero or less means none."""
        free = self.free if self.occupied is None else min(self.free, self.occupied.free(kind, pool))
        return max(free, 0) + self.reserve if exempt else free

    def occupy_slot(self, kind: Kind, pool: str, *, exempt: bool = False) -> None:
        """Take a slot as the worker will: from the reserve if possible, else under the limits of its kind and pool."""
        if exempt and self.reserve > 0:
            self.reserve -= 1
            return
        self.free -= 1
        if self.occupied is not None:
            self.occupied.add(kind, pool)

    def copy(self) -> WorkerCapacity:
        """Return a copy with independent slot counts and the same contact."""
        return replace(self, occupied=None if self.occupied is None else self.occupied.copy())


class Assignment(Struct, frozen=True, gc=False):
    """A claim to propose, and the namespace and group whose turn it uses."""

    namespace: str
    op: ClaimOp
    group: GroupKey | None = None


def worker_capacity(
    contact: Contact, attempts: AttemptsByWorker, results: Iterable[AttemptKey] = (), *, served_s: float, poll_s: float
) -> WorkerCapacity | None:
    """Return a worker's free slots and reserve; None if it has neither, or has not been seen recently.

    Open attempts missing from a worker's poll occupy slots too, since they may have been claimed after it was sent.
    Unresolved stops do not: the worker has abandoned them, and they may await attestation indefinitely.

    Args:
        results: the worker's attempts whose results this turn records.
    """
    if not is_fresh(contact, served_s=served_s, poll_s=poll_s):
        return None
    capacity = WorkerCapacity(contact, contact.slots, contact.occupancy(), contact.reserve)
    open_here = attempts.get(contact.worker)
    for key in open_here.differences(contact.held) if open_here else ():
        attempt = None if key in contact.reported else attempts[contact.worker].get(key)
        if attempt is not None and attempt.incarnation == contact.incarnation and not attempt.unresolved:
            capacity.occupy_slot(attempt.kind, attempt.authority, exempt=bool(attempt.exempt))
    if open_here and contact.slot_limits is not None:
        # A worker states a slot as free before its result is recorded. Refilled that early, the slot would have two
        # open permits, and losing the host would leave more Unknown runs than it has slots.
        unrecorded = open_here.count_in_slots(contact.incarnation, without=results)
        capacity.free = min(capacity.free, contact.slot_limits.total - unrecorded)
    return capacity if capacity.free > 0 or capacity.reserve > 0 else None


def is_fresh(contact: Contact, *, served_s: float, poll_s: float) -> bool:
    """Whether a worker has polled recently enough to get claims."""
    return served_s - contact.served_s <= FRESH_POLLS * poll_s


def most_free_first(capacities: Iterable[WorkerCapacity]) -> list[WorkerCapacity]:
    return sorted(capacities, key=lambda capacity: (-capacity.free, capacity.contact.worker))


def _first_run_of(spec: ScheduleSpec, new_run_id: str, target: Target, schedule_id: str) -> Claimable:
    lane = Lane.JOB if spec.is_job else Lane.SCHEDULE
    return claimable_with(new_run_id, spec.namespace, spec.pool, target, schedule_id, lane)


def claimable_with(
    run_id: str, namespace: str, pool: str, target: Target, schedule_id: str, lane: Lane = Lane.SCHEDULE
) -> Claimable:
    """Return the first attempt of a run that is not a webhook delivery."""
    call = target_bytes(target) if isinstance(target, TaskTarget) else None
    needs, extensions = required_capability(target), extensions_of(target)
    return Claimable(
        run_id,
        namespace,
        pool,
        1,
        needs,
        call,
        extensions=extensions,
        lane=lane,
        schedule_id=schedule_id,
        user=user_of(target),
    )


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
        if not _is_claimable_when_stored(row.spec):
            continue
        if op.moved:
            continue  # the next turn reads its moved time
        if op.after_ms != row.watermark_ms:
            continue  # the first part of a split plan takes the slot
        if row.spec.overlap == ALLOW:
            first, last = op.caught_up, len(op.due)  # catch-up runs are queued
        else:
            first, last = 0, int(row.slot_run_id is None)
        starts, target = op.starts_ms or op.due, default_target(row.spec)
        if _has_nested_arguments(target):
            continue
        for at_ms, start_ms in zip(op.due[first:last], starts[first:last], strict=True):
            is_former = row.splice is not None and at_ms <= row.splice.until_ms
            if is_former or offset_before_midnight_gap_s(row.spec.timezone, row.zone_offsets, at_ms) is not None:
                break  # the next turn finds its local date
            if start_ms <= now_ms:
                new_run_id = run_id(cluster_id, op.schedule_id, format_timestamp(at_ms), at_ms)
                first_run = _first_run_of(row.spec, new_run_id, target, op.schedule_id)
                offset_s = zone_offset_s(row.spec.timezone, row.zone_offsets, at_ms)
                predicted.append(structs.replace(first_run, utc_offset_s=offset_s))
    return predicted


def predict_job_runs(
    jobs: Iterable[Schedule], target_of: Callable[[str, str], Target | None], cluster_id: str
) -> list[Claimable]:
    """Predict the runs that starting these due one-off jobs will create, like `predict_new_runs`.

    Args:
        target_of: returns the target for a job's schedule ID and digest, or None if it is corrupt.
    """
    predicted = []
    for row in jobs:
        spec, at_ms = row.spec, row.watermark_ms
        if not _is_claimable_when_stored(spec) or at_times(spec.trigger) != (at_ms,):
            continue  # a rescheduled job's ID is older than its place in the queue
        if (target := target_of(row.schedule_id, row.digest)) is not None and not _has_nested_arguments(target):
            new_run_id = run_id(cluster_id, row.schedule_id, format_timestamp(at_ms), at_ms)
            predicted.append(_first_run_of(spec, new_run_id, target, row.schedule_id))
    return predicted


def predict_submitted_runs(submitted: Iterable[SubmitJob], cluster_id: str, now_ms: int) -> Iterator[Claimable]:
    """Predict the runs of these immediate jobs. A duplicate or refused submission creates none, so its claim is denied."""
    occurrence = format_timestamp(now_ms)
    for spec in (op.spec for op in submitted):
        new_run_id = run_id(cluster_id, spec.schedule_id, occurrence, now_ms)
        yield _first_run_of(spec, new_run_id, spec.target, spec.schedule_id)


def immediate_jobs_among(ops: Iterable[Op]) -> tuple[SubmitJob, ...]:
    """Return the submissions that create a run at once, which the same command can claim."""
    return tuple(op for op in ops if type(op) is SubmitJob and op.delay_ms == 0 and _is_claimable_when_stored(op.spec))


def _is_claimable_when_stored(spec: ScheduleSpec) -> bool:
    """Only a scan checks the limits of an endpoint or a group, so such a run waits for the next turn."""
    return spec.group is UNSET and not spec.is_delivery


def _has_nested_arguments(target: Target) -> bool:
    """Return whether the next turn must choose a version of the task (`task_versions`)."""
    return isinstance(target, TaskTarget) and any(isinstance(each, dict | list) for each in target.args.values())


def assign_runs(
    claimable: Iterable[Claimable],
    capacities: Iterable[WorkerCapacity],
    pools: Mapping[str, Pool],
    last_claims: Mapping[str, int],
    demand: SlotDemand = NO_COMPETITION,
    *,
    limit: int | None = None,
    overtakers: Overtakers | None = None,
    requesters: Mapping[str, str] | None = None,
    ungrouped_turns: Mapping[str, int] = frozendict(),
) -> list[Assignment]:
    """Assign runs, round-robin by namespace, to the eligible workers with the most free slots.

    Notifications go first, and `run_order` orders each namespace's runs. The namespace with the oldest last claim starts,
    with ties going to the oldest run. The last free slot is reserved for a namespace that has none (`sharing`).
    The checkpoint validates every claim again, except against rates and the limits of groups.

    Args:
        claimable: in any order.
        last_claims: the sequence number of each namespace's latest claim, if any.
        demand: the namespaces with scheduled or running work.
        limit: the maximum number of claims, if any.
        overtakers: the state of the jobs' turns, which this updates.
        requesters: by run ID, a worker that has reserved the run as an offer. It is preferred if it has a slot.
        ungrouped_turns: by namespace, the `GroupTurn.turn` of its runs without a group.
    """
    remaining = [each.copy() for each in capacities]
    workers, pool_capacity = WorkerSlotHolders(demand), pool_slots(pools, demand)
    assignments: list[Assignment] = []
    sending, starting = Counter[tuple[str, str | None]](), Counter[GroupKey | None]()

    def assign(run: Claimable) -> bool:
        pool = None if run.exempt else pool_capacity.get(run.pool)
        if not run.exempt and (pool is None or not pool.has_slot_for(run.namespace)):
            return False
        if run.endpoint_slots is not None and sending[run.namespace, run.endpoint] >= run.endpoint_slots:
            return False
        group = None if run.group is None else run.group.key
        if run.group is not None and starting[group] >= run.group.slots:
            return False
        requester = requesters.get(run.run_id) if requesters and run.attempt == 1 else None
        if (chosen := _choose_preferring(requester, run, remaining, workers)) is None:
            return False
        chosen.occupy_slot(run.kind, run.pool, exempt=run.exempt)
        chosen.has_new_suspect |= run.is_suspect
        sending[run.namespace, run.endpoint] += 1
        starting[group] += 1
        if pool is not None:
            workers.holders_for(chosen.contact, run.kind, run.pool).take(run.namespace)
            pool.take(run.namespace)
        assignments.append(Assignment(run.namespace, _claim_op(run, chosen.contact), group))
        return True

    oldest_first = sorted(claimable, key=lambda run: run.run_id)
    for notifying in (True, False):
        runs = (run for run in oldest_first if (run.lane == Lane.NOTIFICATION) is notifying)
        rotation = _namespace_queues(runs, last_claims, {} if overtakers is None else overtakers, ungrouped_turns)
        while rotation and len(assignments) != limit and (notifying or any(each.free > 0 for each in remaining)):
            queue = rotation.popleft()
            # Runs that do not fit are dropped, because capacity only shrinks within a turn.
            if (claimed := next(filter(assign, iter(queue.pop, None)), None)) is not None:
                queue.record_claim(claimed)
                rotation.append(queue)
    return assignments


def _choose_preferring(
    preferred: str | None, candidate: Claimable, remaining: Sequence[WorkerCapacity], workers: WorkerSlotHolders
) -> WorkerCapacity | None:
    """Return the preferred worker if the run would get it even as the only worker; otherwise choose among all."""
    if preferred is not None:
        alone = [each for each in remaining if each.contact.worker == preferred]
        if (chosen := _choose_worker(candidate, alone, workers)) is not None:
            return chosen
    return _choose_worker(candidate, remaining, workers)


def _choose_worker(
    candidate: Claimable, remaining: Iterable[WorkerCapacity], workers: WorkerSlotHolders
) -> WorkerCapacity | None:
    """Return the eligible worker with the most free slots; None if no slot is free or the last one is reserved.

    If the run has failed before, only the workers on which that happened longest ago, or never, are considered.
    """
    kind, pool = candidate.kind, candidate.pool
    eligible = [
        (free, each)
        for each in remaining
        if (free := each.free_for(kind, pool, exempt=candidate.exempt)) > 0 and can_run(each.contact, candidate)
    ]
    if candidate.is_suspect:
        eligible = [one for one in eligible if not one[1].has_new_suspect]
    if candidate.exempt:
        eligible = [one for one in eligible if not one[1].is_drained] or eligible
    for worker in candidate.failed_on:
        eligible = [one for one in eligible if one[1].contact.worker != worker] or eligible
    max_free, chosen = max(eligible, key=lambda one: one[0], default=(0, None))
    if max_free != 1 or candidate.exempt:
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


def _namespace_queues(
    oldest_first: Iterable[Claimable],
    last_claims: Mapping[str, int],
    overtakers: Overtakers,
    ungrouped_turns: Mapping[str, int],
) -> deque[NamespaceQueue | GroupRotation]:
    """Return the runs of each namespace, in the order in which the namespaces take turns."""
    waiting: dict[str, list[Claimable]] = {}
    for run in oldest_first:
        waiting.setdefault(run.namespace, []).append(run)
    names = sorted(waiting, key=lambda name: last_claims.get(name, 0))
    return deque(
        GroupRotation(waiting[name], overtakers, ungrouped_turns.get(name, 0))
        if any(run.group for run in waiting[name])
        else NamespaceQueue(waiting[name], overtakers)
        for name in names
    )


def can_run(contact: Contact, candidate: Claimable) -> bool:
    """Return whether the worker supports the run's target and serves its pool and namespace, ignoring slots."""
    if contact.worker in candidate.avoided:
        return False
    if contact.worker in candidate.occupied:
        return False
    if not candidate.extensions <= contact.extensions:
        return False
    if not contact.may_allow(candidate.user):
        return False
    if contact.code_version in candidate.rejected_by or contact.incarnation in candidate.rejected_by:
        return False
    needs, call = candidate.needs, candidate.call
    is_supported = contact.supports(candidate.kind, needs)
    if is_supported and needs is not None and call is not None:
        form = contact.tasks[needs]
        is_supported = form not in candidate.worse_forms and accepts_arguments(form, call)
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
        host=UNSET if contact.host is None or TARGET_KINDS[candidate.kind].runs_elsewhere else contact.host,
        worker_pod=contact.pod.encoded() if contact.pod and TARGET_KINDS[candidate.kind].runs_on_host else UNSET,
        utc_offset_s=UNSET if candidate.utc_offset_s is None else candidate.utc_offset_s,
    )
