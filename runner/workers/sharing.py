"""Fairness between namespaces: the last free slot is reserved for a namespace that has none.

One namespace's long-running jobs therefore cannot take every slot. No slot is reserved unless another namespace
schedules work for the same slots.
"""

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final

from fencepost.runner.checkpoint.records import Attempt, Pool
from fencepost.runner.checkpoint.tables.planned import Planned
from fencepost.runner.workers.registry import Contact
from fencepost.worker.protocol.slots import Group, Kind
from fencepost.worker.protocol.task_form import TaskForm

Scope = tuple[frozenset[str] | None, frozenset[str] | None, frozenset[str] | None, frozenset[TaskForm], Group]
"""Identifies interchangeable worker slots: pools, namespaces, kinds, task signatures and slot group."""


def scope_of(contact: Contact, kind: Kind, pool: str) -> Scope:
    """Return the scope of a worker's slots for a kind and pool."""
    tasks = frozenset(contact.tasks.values())
    return contact.pools, contact.namespaces, contact.serves, tasks, contact.group_of(kind, pool)


@dataclass(frozen=True, slots=True)
class Tenants:
    """The namespaces that compete for slots.

    Attributes:
        planned: each namespace's scheduled work.
        at_workers: namespaces with open attempts, by worker scope.
        in_pools: the same by pool.
    """

    planned: Collection[Planned] = ()
    at_workers: Mapping[Scope, Collection[str]] = field(default_factory=dict)
    in_pools: Mapping[str, Collection[str]] = field(default_factory=dict)


ALONE: Final = Tenants()


def tenants(
    planned: Collection[Planned], attempts: Iterable[Attempt], contact_of: Callable[[str], Contact | None]
) -> Tenants:
    """Determine which namespaces want and hold slots, from scheduled work and open attempts.

    Returns `ALONE` if at most one namespace has scheduled work.
    """
    if len({each.namespace for each in planned}) <= 1:
        return ALONE
    at_work: set[tuple[str, Kind, str, str]] = set()  # first, since many attempts share a scope
    in_pools: dict[str, set[str]] = {}
    for attempt in attempts:
        key = (attempt.worker, attempt.kind, attempt.authority, attempt.namespace)
        if key in at_work:
            continue
        in_pools.setdefault(attempt.authority, set()).add(attempt.namespace)
        contact = contact_of(attempt.worker)
        if contact is not None and _occupies_slot(contact, attempt):
            at_work.add(key)
    at_workers: dict[Scope, set[str]] = {}
    for worker, kind, pool, namespace in at_work:
        contact = contact_of(worker)
        assert contact is not None, "only workers with a contact were collected"
        at_workers.setdefault(scope_of(contact, kind, pool), set()).add(namespace)
    return Tenants(planned, at_workers, in_pools)


def _occupies_slot(contact: Contact, attempt: Attempt) -> bool:
    """Whether an attempt occupies one of this worker's slots. An unresolved stop does not."""
    is_known = attempt.incarnation == contact.incarnation or (attempt.run_id, attempt.n) in contact.held
    return is_known and not attempt.unresolved


class Sharers:
    """Tracks which namespaces hold any of a set of slots during one turn."""

    __slots__ = ("_having", "_without")

    def __init__(self, having: Iterable[str], planning: Iterable[str]) -> None:
        """`having` namespaces hold a slot; `planning` namespaces schedule work for one."""
        self._having = set(having)
        self._without = set(planning) - self._having

    def may_take_last(self, namespace: str) -> bool:
        """Whether a namespace may take the last free slot: it holds none, or every competing namespace holds one."""
        return namespace not in self._having or not self._without

    def take(self, namespace: str) -> None:
        """Record that a namespace holds a slot."""
        self._having.add(namespace)
        self._without.discard(namespace)


class PoolShared:
    """A pool's free slots during one turn."""

    __slots__ = ("_free", "_sharers")

    def __init__(self, free: int, sharers: Sharers) -> None:
        self._free = free
        self._sharers = sharers

    def has_slot_for(self, namespace: str) -> bool:
        """Whether a slot is free and not reserved for another namespace."""
        return self._free > 1 or (self._free == 1 and self._sharers.may_take_last(namespace))

    def take(self, namespace: str) -> None:
        """Assign a slot to a namespace."""
        self._free -= 1
        self._sharers.take(namespace)


def pools_shared(pools: Mapping[str, Pool], shared: Tenants) -> dict[str, PoolShared]:
    """Return each pool's free slots and competing namespaces."""
    planning: dict[str, set[str]] = {}
    for each in shared.planned:
        planning.setdefault(each.pool, set()).add(each.namespace)
    return {
        name: PoolShared(pool.limit - pool.held, Sharers(shared.in_pools.get(name, ()), planning.get(name, ())))
        for name, pool in pools.items()
    }


class WorkersShared:
    """The namespaces competing for each scope of worker slots during one turn."""

    def __init__(self, shared: Tenants) -> None:
        self._shared = shared
        self._by_scope: dict[Scope, Sharers] = {}
        self._known: dict[tuple[str, Kind, str], Sharers] = {}

    def of(self, contact: Contact, kind: Kind, pool: str) -> Sharers:
        """Return the tracker of namespaces competing for these slots, cached and shared by workers of one scope."""
        key = (contact.worker, kind, pool)
        if key not in self._known:
            scope = scope_of(contact, kind, pool)
            if scope not in self._by_scope:
                having = self._shared.at_workers.get(scope, ())
                self._by_scope[scope] = Sharers(having, self._planning(contact, scope[-1]))
            self._known[key] = self._by_scope[scope]
        return self._known[key]

    def _planning(self, contact: Contact, group: Group) -> set[str]:
        """Return the namespaces that schedule work for a worker's slot group."""
        return {
            each.namespace
            for each in self._shared.planned
            if contact.serves_scope(each.pool, each.namespace)
            and contact.does(each.kind)
            and contact.group_of(each.kind, each.pool) == group
        }
