"""Which worker gets which run: claimable runs are matched with workers that have free places. Pure."""

from collections import deque
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, replace

from msgspec import Struct

from fencepost.runner.checkpoint.apply.overlap import ALLOW
from fencepost.runner.checkpoint.ops import ClaimOp, Materialise
from fencepost.runner.checkpoint.records import Pool, Schedule
from fencepost.runner.checkpoint.tables.claimable import Claimable
from fencepost.runner.checkpoint.tables.open_attempts import ByWorker
from fencepost.runner.ids import instant_text, run_id
from fencepost.runner.schedule_spec import needs_of
from fencepost.runner.workers.registry import Contact
from fencepost.runner.workers.sharing import ALONE, Tenants, WorkersShared, pools_shared
from fencepost.runner.workers.task_fit import takes
from fencepost.worker.protocol import TaskTarget, WebhookTarget
from fencepost.worker.protocol.frozen_target import target_bytes
from fencepost.worker.protocol.slots import Kind, Occupancy
from fencepost.worker.protocol.targets import extensions_of

# A worker that has not polled for two polls' time gets no new claims: they would only wait for their fence.
FRESH_POLLS = 2.0


@dataclass(slots=True)
class Room:
    """A worker that can take `free` more attempts.

    Attributes:
        occupied: which of its places are taken; None where all kinds and pools share them.
    """

    contact: Contact
    free: int
    occupied: Occupancy | None = None

    def free_for(self, kind: Kind, pool: str) -> int:
        """Return how many more attempts of a kind and a pool it can take; not above 0 for none."""
        return self.free if self.occupied is None else min(self.free, self.occupied.free(kind, pool))

    def take(self, kind: Kind, pool: str) -> None:
        """Count one more attempt."""
        self.free -= 1
        if self.occupied is not None:
            self.occupied.add(kind, pool)

    def copy(self) -> "Room":
        """Return the same, to give its places away."""
        return replace(self, occupied=None if self.occupied is None else self.occupied.copy())


class Match(Struct, frozen=True, gc=False):
    """A claim to propose, and whose turn it was."""

    namespace: str
    op: ClaimOp


def rooms(
    contacts: Iterable[Contact],
    attempts: ByWorker,
    barred: Collection[tuple[str, str]],
    *,
    served_s: float,
    poll_s: float,
) -> list[Room]:
    """Return who has room, most first, in view of the open `attempts`; `barred` lives are given none.

    A poll knows nothing of what was claimed after it was sent: open attempts of the same incarnation that it does not
    list take places too. Those whose stop is unresolved do not: a worker that does not list such a one has given it up,
    and it waits for a human, perhaps for ever.
    """
    found = []
    for contact in contacts:
        name = (contact.worker, contact.incarnation)
        open_here = attempts.get(contact.worker, {})
        unlisted = (open_here[key] for key in set(open_here).difference(contact.held))
        claimed = [each for each in unlisted if each.incarnation == contact.incarnation and not each.unresolved]
        free = contact.slots - len(claimed)
        if free > 0 and name not in barred and served_s - contact.served_s <= FRESH_POLLS * poll_s:
            occupied = contact.occupancy()
            if occupied is not None:
                for attempt in claimed:
                    occupied.add(attempt.kind, attempt.authority)
            found.append(Room(contact, free, occupied))
    return sorted(found, key=lambda room: (-room.free, room.contact.worker))


def taken_by(contacts: Iterable[Contact]) -> Callable[[Claimable], bool]:
    """Return what tells whether one of these workers takes a run, as far as its arguments and target extensions go."""
    kept = tuple(contacts)
    return lambda run: (run.call is None and not run.extensions) or any(_fits(contact, run) for contact in kept)


def newborn(
    planned: Iterable[Materialise], schedules: Mapping[str, Schedule], cluster_id: str, now_ms: int
) -> list[Claimable]:
    """Return the runs that these operations will make and that may be claimed in the same command, after them.

    Their ids are computed, so no turn has to read them first. If the checkpoint decides otherwise (the occurrence is on
    record, its place is taken), it makes no such run or denies the claim, and nothing is lost.

    Args:
        planned: what this turn proposes of the calendar.
        schedules: the rows that it was planned from, by id.
        cluster_id: whose runs they are.
        now_ms: the command's now.
    """
    found = []
    for op in planned:
        row = schedules[op.schedule_id]
        if isinstance(row.spec.target, WebhookTarget):
            continue  # how many its endpoint takes is for the next turn to see
        if row.spec.overlap == ALLOW:
            first, last = op.caught_up, len(op.due)  # what is caught up waits in line
        else:
            first, last = 0, int(row.slot_run_id is None)
        starts, target = op.starts_ms or op.due, row.spec.target
        call = target_bytes(target) if isinstance(target, TaskTarget) else None
        needs, extensions = needs_of(target), extensions_of(target)
        for at_ms, start_ms in zip(op.due[first:last], starts[first:last], strict=True):
            if start_ms <= now_ms:
                made = run_id(cluster_id, op.schedule_id, instant_text(at_ms), at_ms)
                found.append(Claimable(made, row.spec.namespace, row.spec.pool, 1, needs, call, extensions=extensions))
    return found


def match(
    claimable: Iterable[Claimable],
    room: Iterable[Room],
    pools: Mapping[str, Pool],
    last_claims: Mapping[str, int],
    shared: Tenants = ALONE,
) -> list[Match]:
    """Give runs to the fitting workers with most room left, one namespace after the other.

    A namespace's runs are offered oldest first. The namespaces take turns, so that one with very many runs delays no
    other; the one whose last claim is longest ago begins, the one with the oldest run among equals.
    The last free place is kept for a namespace that has none (`fencepost.runner.workers.sharing`).
    The checkpoint decides each claim again; what is spared here is only work that it would refuse.

    Args:
        claimable: what may be claimed now, in any order.
        room: who takes more.
        pools: limits, and what is held of them.
        last_claims: by namespace, a number that is higher the later its last claim was; none for never.
        shared: who plans work, and who has some open.
    """
    left = [each.copy() for each in room]
    workers, capacity = WorkersShared(shared), pools_shared(pools, shared)
    found: list[Match] = []
    line = _line(claimable, last_claims)
    while line and any(each.free > 0 for each in left):
        candidates = line.popleft()
        while candidates:
            candidate = candidates.popleft()
            pool = capacity.get(candidate.pool)
            if pool is None or not pool.has_one_for(candidate.namespace):
                continue  # nor will it fit later in this turn: room only shrinks
            taker = _taker(candidate, left, workers)
            if taker is None:
                continue
            taker.take(candidate.kind, candidate.pool)
            workers.of(taker.contact, candidate.kind, candidate.pool).take(candidate.namespace)
            pool.take(candidate.namespace)
            found.append(Match(candidate.namespace, _claim(candidate, taker.contact)))
            line.append(candidates)
            break
    return found


def _taker(candidate: Claimable, left: Iterable[Room], workers: WorkersShared) -> Room | None:
    """Return the fitting worker with most room for a run; None if it finds no place, or the last is kept for others."""
    kind, pool = candidate.kind, candidate.pool
    fitting = [
        (free, each)
        for each in left
        if each.free > 0 and _fits(each.contact, candidate) and (free := each.free_for(kind, pool)) > 0
    ]
    most, taker = max(fitting, key=lambda one: one[0], default=(0, None))
    if most != 1:
        return taker
    sharers = [workers.of(each.contact, kind, pool) for _, each in fitting]  # each has one place, perhaps the last
    return next(
        (
            each
            for (_, each), those in zip(fitting, sharers, strict=True)
            if sum(one is those for one in sharers) > 1 or those.leave_the_last_to(candidate.namespace)
        ),
        None,
    )


def _line(claimable: Iterable[Claimable], last_claims: Mapping[str, int]) -> deque[deque[Claimable]]:
    """Return the runs of each namespace, oldest first, in the order in which the namespaces take turns."""
    waiting: dict[str, deque[Claimable]] = {}
    for candidate in sorted(claimable, key=lambda one: one.run_id):
        waiting.setdefault(candidate.namespace, deque()).append(candidate)
    return deque(sorted(waiting.values(), key=lambda runs: last_claims.get(runs[0].namespace, 0)))


def _fits(contact: Contact, candidate: Claimable) -> bool:
    if not candidate.extensions <= contact.extensions:
        return False
    needs, call = candidate.needs, candidate.call
    has = contact.does("webhook") if candidate.endpoint is not None else contact.has(needs)
    if has and needs is not None and call is not None:
        has = takes(contact.tasks[needs], call)
    return has and contact.serves_place(candidate.pool, candidate.namespace)


def _claim(candidate: Claimable, contact: Contact) -> ClaimOp:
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
