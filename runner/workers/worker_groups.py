"""Groups interchangeable workers, so that the cost of a turn or a submission does not grow with their number."""

from collections.abc import Callable, Collection, Hashable, Iterator
from functools import cached_property

from fencepost.runner.workers.contact import Contact
from fencepost.worker.protocol.task_form import TaskForm

WorkerGroup = Collection[Contact]
"""Workers with the same free slots that accept the same first attempts. Some may be silent, drained or just assigned."""


class WorkerGroups:
    """An index of the contacts by what they offer. Each group lists its members in the order in which they joined it."""

    def __init__(self) -> None:
        self._groups: dict[Hashable, dict[str, Contact]] = {}
        self._memberships: dict[str, tuple[Hashable, dict[str, Contact], frozenset[TaskForm]]] = {}

    def __iter__(self) -> Iterator[WorkerGroup]:
        """Yield a live view of each group. None is empty."""
        return (members.values() for members in self._groups.values())

    def put(self, contact: Contact) -> None:
        """Add or update a worker."""
        old_key, members, forms = self._memberships.get(contact.worker) or (None, {}, frozenset())
        if not members or members[contact.worker].tasks is not contact.tasks:
            forms = frozenset(contact.tasks.values())
        if (key := _offer_key(contact, forms)) != old_key:
            self.discard(contact.worker)
            members = self._groups.setdefault(key, {})
            self._memberships[contact.worker] = key, members, forms
        members[contact.worker] = contact

    def discard(self, worker: str) -> None:
        if (membership := self._memberships.pop(worker, None)) is not None:
            key, members, _ = membership
            del members[worker]
            if not members:
                del self._groups[key]

    def one_of_each(self, is_wanted: Callable[[Contact], bool]) -> tuple[Contact, ...]:
        """Return the newest wanted member of each group that has one."""
        found = (next(filter(is_wanted, reversed(members.values())), None) for members in self._groups.values())
        return tuple(each for each in found if each is not None)


def _offer_key(contact: Contact, forms: frozenset[TaskForm]) -> Hashable:
    """Return all that `assignment.can_run` and `WorkerCapacity` read, except what only a retry depends on."""
    slot_limits, table = contact.slot_limits, None
    if slot_limits is not None and (slot_limits.kinds or slot_limits.pools):
        table = (
            slot_limits.other,
            tuple(slot_limits.kinds.items()),
            tuple(slot_limits.pools.items()),
            tuple(contact.taken),
        )
    accepted = contact.pools, contact.namespaces, contact.serves, contact.extensions, contact.users, forms
    return contact.slots, contact.reserve, contact.leaves, contact.takes_nothing, table, accepted


class ConnectedWorkers(Collection[Contact]):
    """The workers in contact, by name. They are listed on first use.

    Attributes:
        distinct: one of each group.
    """

    def __init__(self, list_all: Callable[[], tuple[Contact, ...]], distinct: tuple[Contact, ...]) -> None:
        self._list_all, self.distinct = list_all, distinct

    @cached_property
    def _all(self) -> tuple[Contact, ...]:
        return self._list_all()

    def __iter__(self) -> Iterator[Contact]:
        return iter(self._all)

    def __len__(self) -> int:
        return len(self._all)

    def __contains__(self, contact: object) -> bool:
        return contact in self._all


def distinct_among(workers: Collection[Contact]) -> Collection[Contact]:
    """Return workers that can together run the same first attempts as all of these."""
    return workers.distinct if isinstance(workers, ConnectedWorkers) else workers
