"""How namespaces share places: the last one that is free is kept for a namespace that has none. Pure.

So the work of one namespace never takes all places for itself, however long it lasts. Without another namespace that plans
work for the same places, nothing is kept.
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
"""Which work shares places of a worker: pools, namespaces, kinds, the tasks of its program with what they take, and the kind
and pool that have places of their own there. Workers of one scope are as good as one with all their places."""


def scope_of(contact: Contact, kind: Kind, pool: str) -> Scope:
    """Return which work shares the places that a worker has for a kind and a pool."""
    tasks = frozenset(contact.tasks.values())
    return contact.pools, contact.namespaces, contact.serves, tasks, contact.group_of(kind, pool)


@dataclass(frozen=True, slots=True)
class Tenants:
    """Who plans work, and who has some open.

    Attributes:
        planned: what namespaces plan.
        at_workers: the namespaces that have an attempt open on a worker of each scope.
        in_pools: likewise of each pool.
    """

    planned: Collection[Planned] = ()
    at_workers: Mapping[Scope, Collection[str]] = field(default_factory=dict)
    in_pools: Mapping[str, Collection[str]] = field(default_factory=dict)


ALONE: Final = Tenants()


def tenants(
    planned: Collection[Planned], attempts: Iterable[Attempt], contact_of: Callable[[str], Contact | None]
) -> Tenants:
    """Return who shares the places, from what is planned and which attempts are open."""
    if len({each.namespace for each in planned}) <= 1:
        return ALONE
    at_work: set[tuple[str, Kind, str, str]] = set()  # first, since many attempts share a scope
    in_pools: dict[str, set[str]] = {}
    for attempt in attempts:
        in_pools.setdefault(attempt.authority, set()).add(attempt.namespace)
        contact = contact_of(attempt.worker)
        if contact is not None and _is_at(contact, attempt):
            at_work.add((attempt.worker, attempt.kind, attempt.authority, attempt.namespace))
    at_workers: dict[Scope, set[str]] = {}
    for worker, kind, pool, namespace in at_work:
        contact = contact_of(worker)
        assert contact is not None, "it was there a moment ago"
        at_workers.setdefault(scope_of(contact, kind, pool), set()).add(namespace)
    return Tenants(planned, at_workers, in_pools)


def _is_at(contact: Contact, attempt: Attempt) -> bool:
    """Return whether an attempt takes a place of a worker; one whose stop is unresolved was given up by it."""
    is_known = attempt.incarnation == contact.incarnation or (attempt.run_id, attempt.n) in contact.held
    return is_known and not attempt.unresolved


class Sharers:
    """The namespaces that share some places, while a turn gives them away."""

    __slots__ = ("_having", "_without")

    def __init__(self, having: Iterable[str], planning: Iterable[str]) -> None:
        """Begin with who has a place, and who plans work for one."""
        self._having = set(having)
        self._without = set(planning) - self._having

    def leave_the_last_to(self, namespace: str) -> bool:
        """Return whether a namespace may take the last free place."""
        return namespace not in self._having or not self._without

    def take(self, namespace: str) -> None:
        """Give a place to a namespace."""
        self._having.add(namespace)
        self._without.discard(namespace)


class PoolShared:
    """What is free of a pool, and who shares it, while a turn gives it away."""

    __slots__ = ("_free", "_sharers")

    def __init__(self, free: int, sharers: Sharers) -> None:
        self._free = free
        self._sharers = sharers

    def has_one_for(self, namespace: str) -> bool:
        """Return whether a namespace may take a place."""
        return self._free > 1 or (self._free == 1 and self._sharers.leave_the_last_to(namespace))

    def take(self, namespace: str) -> None:
        """Give a place to a namespace."""
        self._free -= 1
        self._sharers.take(namespace)


def pools_shared(pools: Mapping[str, Pool], shared: Tenants) -> dict[str, PoolShared]:
    """Return the places of each pool."""
    planning: dict[str, set[str]] = {}
    for each in shared.planned:
        planning.setdefault(each.pool, set()).add(each.namespace)
    return {
        name: PoolShared(pool.limit - pool.held, Sharers(shared.in_pools.get(name, ()), planning.get(name, ())))
        for name, pool in pools.items()
    }


class WorkersShared:
    """Who shares the places of workers, while a turn gives them away."""

    def __init__(self, shared: Tenants) -> None:
        self._shared = shared
        self._by_scope: dict[Scope, Sharers] = {}
        self._known: dict[tuple[str, Kind, str], Sharers] = {}

    def of(self, contact: Contact, kind: Kind, pool: str) -> Sharers:
        """Return who shares the places that a worker has for a kind and a pool."""
        key = (contact.worker, kind, pool)
        if key not in self._known:
            scope = scope_of(contact, kind, pool)
            if scope not in self._by_scope:
                having = self._shared.at_workers.get(scope, ())
                self._by_scope[scope] = Sharers(having, self._planning(contact, scope[-1]))
            self._known[key] = self._by_scope[scope]
        return self._known[key]

    def _planning(self, contact: Contact, group: Group) -> set[str]:
        """Return the namespaces that plan work for these places."""
        return {
            each.namespace
            for each in self._shared.planned
            if contact.serves_place(each.pool, each.namespace)
            and contact.does(each.kind)
            and contact.group_of(each.kind, each.pool) == group
        }
