"""Fairness between namespaces: the last free slot is reserved for a namespace that has none.

One namespace's long-running jobs therefore cannot take every slot. No slot is reserved unless another namespace
schedules work for the same slots.
"""

from collections.abc import Callable, Collection, Container, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import islice
from typing import Final

from fencepost.runner.checkpoint.records import Attempt, Pool
from fencepost.runner.checkpoint.tables.runs.open_attempts import AttemptKey, AttemptsByWorker
from fencepost.runner.checkpoint.tables.schedules.planned import WorkScope, group_namespaces
from fencepost.runner.workers.contact import Contact
from fencepost.worker.protocol.kinds import Kind
from fencepost.worker.protocol.slots import SlotGroup
from fencepost.worker.protocol.task_form import TaskForm

SlotScope = tuple[frozenset[str] | None, frozenset[str] | None, frozenset[str] | None, frozenset[TaskForm], SlotGroup]
"""Identifies interchangeable worker slots: pools, namespaces, kinds, task signatures and slot group."""


def slot_scope(contact: Contact, kind: Kind, pool: str) -> SlotScope:
    """Return the key that workers share if their slots for this kind and pool are interchangeable."""
    tasks = frozenset(contact.tasks.values())
    return contact.pools, contact.namespaces, contact.serves, tasks, contact.slot_group(kind, pool)


@dataclass(frozen=True, slots=True)
class SlotDemand:
    """The namespaces that compete for slots.

    Attributes:
        planned: the namespaces with scheduled work, by pool and kind.
        at_workers: namespaces with open attempts, by worker scope.
        in_pools: the same by pool.
    """

    planned: Mapping[tuple[str, Kind], frozenset[str]] = field(default_factory=dict)
    at_workers: Mapping[SlotScope, Collection[str]] = field(default_factory=dict)
    in_pools: Mapping[str, Collection[str]] = field(default_factory=dict)


NO_COMPETITION: Final = SlotDemand()


def slot_demand(
    planned: Collection[WorkScope], attempts: Iterable[Attempt], contact_of: Callable[[str], Contact | None]
) -> SlotDemand:
    """Determine which namespaces want and hold slots, from scheduled work and open attempts.

    Returns `NO_COMPETITION` if at most one namespace has scheduled work.
    """
    namespaces = group_namespaces(frozenset(planned))
    if len({name for names in namespaces.values() for name in islice(names, 2)}) <= 1:
        return NO_COMPETITION
    occupied: set[tuple[str, Kind, str, str]] = set()  # first, since many attempts share a scope
    in_pools: dict[str, set[str]] = {}
    for attempt in attempts:
        key = (attempt.worker, attempt.kind, attempt.authority, attempt.namespace)
        if key in occupied or attempt.exempt:
            continue
        in_pools.setdefault(attempt.authority, set()).add(attempt.namespace)
        contact = contact_of(attempt.worker)
        if contact is not None and _occupies_slot(contact, attempt):
            occupied.add(key)
    at_workers: dict[SlotScope, set[str]] = {}
    for worker, kind, pool, namespace in occupied:
        contact = contact_of(worker)
        assert contact is not None, "only workers with a contact were collected"
        at_workers.setdefault(slot_scope(contact, kind, pool), set()).add(namespace)
    return SlotDemand(namespaces, at_workers, in_pools)


def representative_attempts(
    attempts: AttemptsByWorker, without: Container[AttemptKey], contact_of: Callable[[str], Contact | None]
) -> Iterator[Attempt]:
    """Yield a few of each worker's open attempts, for which `slot_demand` gives the same result as for all."""
    for worker, of_worker in attempts.items():
        contact = contact_of(worker)
        yield from of_worker.examples(
            without, *(((), None) if contact is None else (contact.held, contact.incarnation))
        )


def _occupies_slot(contact: Contact, attempt: Attempt) -> bool:
    """Whether an attempt occupies one of this worker's slots. An unresolved stop does not."""
    is_known = attempt.incarnation == contact.incarnation or (attempt.run_id, attempt.n) in contact.held
    return is_known and not attempt.unresolved


class SlotHolders:
    """Tracks which namespaces hold any of a set of slots during one turn."""

    __slots__ = ("_holding", "_waiting")

    def __init__(self, holding: Iterable[str], competing: Iterable[str]) -> None:
        """`holding` namespaces hold a slot; `competing` namespaces schedule work for one."""
        self._holding = set(holding)
        self._waiting = set(competing) - self._holding

    def may_take_last(self, namespace: str) -> bool:
        """Whether a namespace may take the last free slot: it holds none, or every competing namespace holds one."""
        return namespace not in self._holding or not self._waiting

    def take(self, namespace: str) -> None:
        """Record that a namespace holds a slot."""
        self._holding.add(namespace)
        self._waiting.discard(namespace)


class PoolSlots:
    """A pool's free slots and permits during one turn, and the namespaces that compete for its last slot."""

    __slots__ = ("_free", "_holders", "_permits")

    def __init__(self, pool: Pool, holders: SlotHolders) -> None:
        self._free = pool.limit - pool.held
        self._permits = self._free if pool.permits is None else pool.permits
        self._holders = holders

    def has_slot_for(self, namespace: str) -> bool:
        """Whether a slot is free, within the pool's rate, and not reserved for another namespace."""
        if self._permits <= 0:
            return False
        return self._free > 1 or (self._free == 1 and self._holders.may_take_last(namespace))

    def take(self, namespace: str) -> None:
        """Decrement the free slot count, and record that the namespace holds a slot."""
        self._free -= 1
        self._permits -= 1
        self._holders.take(namespace)


def pool_slots(pools: Mapping[str, Pool], demand: SlotDemand) -> dict[str, PoolSlots]:
    """Return each pool's free slots and competing namespaces."""
    competing: dict[str, set[str]] = {}
    for (pool, _), namespaces in demand.planned.items():
        competing.setdefault(pool, set()).update(namespaces)
    return {
        name: PoolSlots(pool, SlotHolders(demand.in_pools.get(name, ()), competing.get(name, ())))
        for name, pool in pools.items()
    }


class WorkerSlotHolders:
    """The namespaces competing for each scope of worker slots during one turn."""

    def __init__(self, demand: SlotDemand) -> None:
        self._demand = demand
        self._by_scope: dict[SlotScope, SlotHolders] = {}
        self._by_worker: dict[tuple[str, Kind, str], SlotHolders] = {}

    def holders_for(self, contact: Contact, kind: Kind, pool: str) -> SlotHolders:
        """Return the tracker of namespaces competing for these slots, cached and shared by workers of one scope."""
        key = (contact.worker, kind, pool)
        if key not in self._by_worker:
            scope = slot_scope(contact, kind, pool)
            if scope not in self._by_scope:
                holding = self._demand.at_workers.get(scope, ())
                self._by_scope[scope] = SlotHolders(holding, self._competing_namespaces(contact, scope[-1]))
            self._by_worker[key] = self._by_scope[scope]
        return self._by_worker[key]

    def _competing_namespaces(self, contact: Contact, group: SlotGroup) -> set[str]:
        """Return the namespaces that schedule work for a worker's slot group."""
        found: set[str] = set()
        for (pool, kind), namespaces in self._demand.planned.items():
            is_served = (contact.pools is None or pool in contact.pools) and contact.accepts_kind(kind)
            if is_served and contact.slot_group(kind, pool) == group:
                found |= namespaces
        return found if contact.namespaces is None else found & contact.namespaces
