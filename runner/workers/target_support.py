"""Matches pending runs against the workers that have a free slot, and names what the others wait for."""

import sqlite3
from collections.abc import Callable, Collection, Hashable, Mapping, Sequence
from functools import cache, cached_property
from typing import Final

from msgspec.structs import replace

from fencepost.runner.checkpoint.records import Pool
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.recovery import time_jumps
from fencepost.runner.checkpoint.tables.runs.claimable import Claimable
from fencepost.runner.checkpoint.tables.runs.set_aside import Causes, Obstacle
from fencepost.runner.workers.assignment import WorkerCapacity, can_run
from fencepost.runner.workers.attempt_history import AttemptHistory
from fencepost.runner.workers.capacity_sample import CapacitySample
from fencepost.runner.workers.contact import Contact
from fencepost.runner.workers.reported_settings import PoolOf
from fencepost.runner.workers.sharing import PoolSlots, SlotDemand, WorkerSlotHolders, pool_slots
from fencepost.runner.workers.task_versions import TaskVersions
from fencepost.worker.protocol.kinds import Kind, user_of
from fencepost.worker.protocol.targets import Target, extensions_of, supported_extensions

_REQUIREMENTS: Final = "SELECT schedule_id, digest FROM runs WHERE run_id = ?"


class Reservations:
    """Tells which free slots are reserved for other namespaces (`sharing`), so that no runs are read for them."""

    def __init__(
        self, demand: Callable[[], SlotDemand], pools: Mapping[str, Pool], capacities: Sequence[WorkerCapacity]
    ) -> None:
        self._demand, self._pools, self._capacities = demand, pools, capacities

    @cached_property
    def _holders(self) -> WorkerSlotHolders:
        return WorkerSlotHolders(self._demand())

    @cached_property
    def _pool_slots(self) -> Mapping[str, PoolSlots]:
        return pool_slots(self._pools, self._demand())

    def allow(self, capacity: WorkerCapacity, kind: Kind, pool: str, namespace: str) -> bool:
        """Return whether a namespace may get one of a worker's free slots. Assignment has the last word."""
        limits = self._pools[pool]
        if limits.limit - limits.held == 1 and not self._pool_slots[pool].has_slot_for(namespace):
            return False
        if capacity.free_for(kind, pool) > 1 or capacity.count > 1:
            return True
        holders = self._holders.holders_for(capacity.contact, kind, pool)
        return holders.may_take_last(namespace) or any(
            each.contact is not capacity.contact
            and each.free_for(kind, pool) > 0
            and self._holders.holders_for(each.contact, kind, pool) is holders
            for each in self._capacities
        )


class TargetSupport:
    """Finds what runs require of a worker during one read of the checkpoint.

    A target is loaded only if it may name a user or a worker is outdated, so most runs need no extra query.
    """

    def __init__(
        self,
        db: sqlite3.Connection,
        workers: CapacitySample,
        history: AttemptHistory,
        versions: TaskVersions,
        clocks_ms: int | None = None,
        pool_of: PoolOf = lambda *_: None,
    ) -> None:
        """`clocks_ms` is the median clock while it is behind cluster time."""
        self._clocks_ms, self.pool_of = clocks_ms, pool_of
        self._db, self.history, self._versions = db, history, versions
        self.workers = workers
        supported = supported_extensions()
        self._all_current = all(supported <= each.contact.extensions for each in workers.first)
        self._by_digest: dict[str, Target | None] = {}

    def takers(
        self, kinds: Collection[Kind], reservations: Reservations | None, *, exempt: bool = False
    ) -> Callable[[str, str], FreeWorkers]:
        """Return a function from a pool and namespace to the workers that have a slot there for one of these kinds."""

        @cache
        def in_scope(pool: str, namespace: str) -> FreeWorkers:
            def free_of(capacity: WorkerCapacity) -> dict[Kind, int]:
                contact = capacity.contact
                launched = filter(contact.can_launch, kinds) if contact.serves_scope(pool, namespace) else ()
                free = {kind: capacity.free_for(kind, pool, exempt=exempt) for kind in launched}
                return {
                    kind: slots
                    for kind, slots in free.items()
                    if slots > 0 and (reservations is None or reservations.allow(capacity, kind, pool, namespace))
                }

            return FreeWorkers(self, free_of)

        return in_scope

    def with_target(self, run: Claimable) -> Claimable:
        """Return the run with its target's user and extensions. A corrupt target requires nothing."""
        if self._all_current and not run.may_name_user:
            return run
        schedule_id, digest = self._db.execute(_REQUIREMENTS, (run.run_id,)).fetchone()
        if digest not in self._by_digest:
            self._by_digest[digest] = queries.verified_target(self._db, schedule_id, digest)
        target = self._by_digest[digest]  # a corrupt target is never sent to a worker
        if target is None:
            return run
        return replace(run, extensions=extensions_of(target), user=user_of(target))

    def with_routing(self, run: Claimable) -> Claimable:
        """Return the run with the workers and versions that it avoids."""
        run = self._versions.with_preference(self.history.with_history(run))
        run = self.history.with_avoided(run)  # after those, so that it waits only for a worker that meets them
        return self.history.with_losses(run)

    def early_until_ms(self, run: Claimable) -> int | None:
        """Return the run's due time if the clocks are behind it."""
        return None if self._clocks_ms is None else time_jumps.early_until_ms(self._db, run.run_id, self._clocks_ms)


class FreeWorkers:
    """Some of the workers with free slots. Implements `claimable.Takers`."""

    def __init__(
        self, support: TargetSupport, free_of: Callable[[WorkerCapacity], dict[Kind, int]], *, is_sampled: bool = True
    ) -> None:
        """`free_of` returns a worker's free slots by kind, and nothing for a worker that does not belong.

        Args:
            is_sampled: it treats interchangeable workers alike, so a few can stand for their group.
        """
        self._support, self._free_of, self._is_sampled = support, free_of, is_sampled
        among = support.workers.first if is_sampled else support.workers.complete
        free = [(each, by_kind) for each in among if (by_kind := free_of(each))]
        self._sample = [(each.contact, by_kind) for each, by_kind in free]
        self.slots = sum(max(by_kind.values()) * each.count for each, by_kind in free)

    @cached_property
    def _everyone(self) -> list[Contact]:
        return [each.contact for each in self._support.workers.complete if self._free_of(each)]

    def supports(self, needs: str) -> bool:
        return any(needs in contact.capabilities(kind) for contact, kinds in self._sample for kind in kinds)

    def admit(self, run: Claimable, ready_ms: int, causes: Causes) -> Claimable | Obstacle:
        """Return a run with its requirements if one of the workers can take it. Otherwise, add to the causes."""
        support = self._support
        if (due_ms := support.early_until_ms(run)) is not None:
            return Obstacle(due_ms, by_clocks=True)
        if support.pool_of(run.needs, run.pool, run.namespace):
            return Obstacle()  # until it has moved to its task's pool
        run = support.with_target(run)
        if not self._accepts(run):
            causes.needs.add(run.needs or "")
            return Obstacle()
        routed = support.with_routing(run)
        if routed is run or self._accepts(routed):
            return routed
        causes.needs.add(run.needs or "")
        causes.has_suspects |= routed.is_suspect
        causes.routed.add(run.needs or "")
        if routed.needs_particular_workers:
            causes.workers.update(support.history.awaited(routed))
        return Obstacle(support.history.avoids_until_ms(ready_ms) if routed.avoided else None)

    def _accepts(self, run: Claimable) -> bool:
        if run.needs_particular_workers:
            return any(can_run(contact, run) for contact in self._everyone)
        kind = run.kind
        return any(kind in kinds and can_run(contact, run) for contact, kinds in self._sample)

    def audience(self, causes: Causes) -> Hashable:
        """Return what the workers accept of the causes' tasks and kinds, and which of the awaited workers are free."""
        accepted = frozenset(
            (kind, needs, contact.tasks.get(needs), contact.users, contact.extensions)
            for contact, kinds in self._sample
            for kind in kinds
            for needs in causes.needs.intersection(contact.capabilities(kind))
        )
        awaited = (
            frozenset(each.worker for each in self._everyone if each.worker in causes.workers)
            if causes.workers
            else None
        )
        return (
            accepted,
            awaited or None,
            self._support.history.describe_fleet(frozenset(causes.routed)) if causes.routed else None,
            self._support.history.workers_with_suspects() if causes.has_suspects else None,
        )

    def unused_by(self, runs: Sequence[Claimable]) -> FreeWorkers | None:
        """Return the workers that can take none of these runs, if any."""
        free_of = self._free_of

        def free_if_unused(capacity: WorkerCapacity) -> dict[Kind, int]:
            return {} if any(can_run(capacity.contact, run) for run in runs) else free_of(capacity)

        is_sampled = self._is_sampled and not any(run.needs_particular_workers for run in runs)
        unused = FreeWorkers(self._support, free_if_unused, is_sampled=is_sampled)
        return unused if unused.slots else None
