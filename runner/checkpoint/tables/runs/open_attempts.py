"""An in-memory index of committed open attempts, for the owner's loop and worker polls."""

import sqlite3
from collections.abc import Collection, Container, Hashable, Iterable, Iterator, Mapping
from operator import attrgetter
from typing import Final

from fencepost.runner.checkpoint.records import Attempt, AttemptState
from fencepost.runner.checkpoint.states.former_holders import former_workers
from fencepost.runner.checkpoint.tables import queries
from fencepost.worker.protocol import Held

AttemptKey = tuple[str, int]
"""Run id and launch number."""
_LAUNCHED: Final = (AttemptState.ACCEPTED, AttemptState.ADMITTED)
_group_of: Final = attrgetter("incarnation", "kind", "is_delivery", "authority", "namespace", "exempt", "unresolved")


class HeldAttempts(dict[AttemptKey, Held]):
    """The attempts that a worker lists, and which of them `changed` since the list whose `stamp` is `base`."""

    __slots__ = ("base", "changed", "stamp")

    def __init__(self, earlier: Mapping[AttemptKey, Held] | None, changes: Iterable[Held]) -> None:
        """Apply a poll's changes to a copy of the earlier list, if there is one."""
        super().__init__(earlier or ())
        self.stamp, self.base = object(), earlier.stamp if isinstance(earlier, HeldAttempts) else None
        self.changed: list[AttemptKey] = []
        for row in changes:
            self.changed.append(key := (row.run_id, row.attempt))
            if row.phase == "gone":
                self.pop(key, None)
            else:
                self[key] = row


class WorkerAttempts(dict[AttemptKey, Attempt]):
    """One worker's open attempts, with the subsets that spare turns and polls a walk over all. Use `put` and `discard`.

    Attributes:
        unsettled: those that are claimed, being stopped or handed over.
    """

    __slots__ = ("_compared", "_differing", "_groups", "unsettled")

    def __init__(self) -> None:
        super().__init__()
        self.unsettled: dict[AttemptKey, Attempt] = {}
        self._groups: dict[Hashable, dict[AttemptKey, Attempt]] = {}
        self._compared: Mapping[AttemptKey, Held] | None = None
        self._differing: set[AttemptKey] = set()

    def put(self, attempt: Attempt) -> None:
        key, group = (attempt.run_id, attempt.n), _group_of(attempt)
        if (before := self.get(key)) is not None and _group_of(before) != group:
            self._leave_group(key, before)
        self[key] = self._groups.setdefault(group, {})[key] = attempt
        if attempt.handed_over_by is None and attempt.state in _LAUNCHED:
            self.unsettled.pop(key, None)
        else:
            self.unsettled[key] = attempt
        if before is None:
            self._compare(key)

    def discard(self, key: AttemptKey) -> None:
        if (before := self.pop(key, None)) is not None:
            self._leave_group(key, before)
            self.unsettled.pop(key, None)
            self._compare(key)

    def _compare(self, key: AttemptKey) -> None:
        if self._compared is None or (key in self) is (key in self._compared):
            self._differing.discard(key)
        else:
            self._differing.add(key)

    def _leave_group(self, key: AttemptKey, attempt: Attempt) -> None:
        members = self._groups[group := _group_of(attempt)]
        del members[key]
        if not members:
            del self._groups[group]

    def differences(self, held: Mapping[AttemptKey, Held]) -> Collection[AttemptKey]:
        """Return the attempts that are either open or listed, but not both. It examines only what has changed."""
        if held is not self._compared:
            changed, self._compared = _changes_between(self._compared, held), held
            if changed is None:
                self._differing = set(self).symmetric_difference(held)
            for key in changed or ():
                self._compare(key)
        return tuple(self._differing)

    def not_simply_running(self, held: Mapping[AttemptKey, Held], incarnation: str) -> set[AttemptKey]:
        """Return all but the launched attempts that this incarnation owns and lists. Webhooks are always included."""
        keys = self.unsettled.keys() | (self.keys() & self.differences(held))
        for members in self._groups.values():
            if (first := next(iter(members.values()))).is_delivery or first.incarnation != incarnation:
                keys.update(members)
        return keys

    def count_in_slots(self, incarnation: str, without: Iterable[AttemptKey]) -> int:
        """Return how many of them count against the slots of a worker process, apart from those in `without`."""
        groups = (
            members for members in self._groups.values() if _takes_slot(next(iter(members.values())), incarnation)
        )
        omitted = sum(key in self and _takes_slot(self[key], incarnation) for key in without)
        return sum(map(len, groups)) - omitted

    def examples(
        self, without: Container[AttemptKey], held: Container[AttemptKey], incarnation: str | None
    ) -> Iterator[Attempt]:
        """Yield one attempt for each way in which they occupy slots: if possible, one that the worker knows of."""
        for members in self._groups.values():
            remaining = ((key, each) for key, each in members.items() if key not in without)
            if (first := next(remaining, None)) is not None:
                is_known = incarnation in {None, first[1].incarnation} or first[0] in held
                yield first[1] if is_known else next((each for key, each in remaining if key in held), first[1])


AttemptsByWorker = Mapping[str, WorkerAttempts]


def all_attempts(by_worker: AttemptsByWorker) -> list[Attempt]:
    return [attempt for of_worker in by_worker.values() for attempt in of_worker.values()]


def _takes_slot(attempt: Attempt, incarnation: str) -> bool:
    """An exempt notification has a reserve, and an unresolved stop may await attestation indefinitely."""
    return attempt.incarnation == incarnation and not attempt.exempt and not attempt.unresolved


def _changes_between(one: object, other: object) -> Iterable[AttemptKey] | None:
    """Return the changes between two lists of held attempts if they are consecutive, in either order; otherwise None."""
    if not (isinstance(one, HeldAttempts) and isinstance(other, HeldAttempts)):
        return None
    return other.changed if other.base is one.stamp else one.changed if one.base is other.stamp else None


class OpenAttempts:
    """Every attempt that has a deadline, by worker, exactly as the committed tables have it.

    Loaded once and then updated by each commit. Uncommitted changes are excluded, because they may be rolled back.
    """

    def __init__(self) -> None:
        """Start without an index; `read` caches one only after the first commit."""
        self._index: dict[str, WorkerAttempts] | None = None
        self._flushed: list[Attempt] = []
        self._may_cache = False

    def flushed(self, attempts: Iterable[Attempt]) -> None:
        """Buffer attempts that were written to the open transaction; `committed` moves them into the index."""
        self._flushed.extend(attempts)

    def committed(self) -> None:
        """Apply the buffered changes to the index, if it is loaded, clear them, and allow `read` to cache."""
        if self._index is not None:
            for attempt in self._flushed:
                _update_index(self._index, attempt)
        self._flushed.clear()
        self._may_cache = True

    def invalidate(self) -> None:
        """Invalidate the index until the next commit, which may include changes that are no longer buffered."""
        self._index, self._may_cache = None, False
        self._flushed.clear()

    def read(self, db: sqlite3.Connection) -> AttemptsByWorker:
        """Return open attempts by worker, read-only. A miss reads committed state from `db` and may cache it."""
        if self._index is not None:
            return self._index
        found: dict[str, WorkerAttempts] = {}
        for attempt in queries.open_attempts(db):
            _update_index(found, attempt)
        if self._may_cache:
            self._index = found
        return found


def _update_index(index: dict[str, WorkerAttempts], attempt: Attempt) -> None:
    """Index the attempt under its worker, or remove it from `index` if it is finished or Unknown."""
    key = (attempt.run_id, attempt.n)
    if attempt.adopted_from is not None:
        for worker in former_workers(attempt):
            _remove(index, worker, key)
    if attempt.ended_ms is None and attempt.state is not AttemptState.UNKNOWN:
        if attempt.worker not in index:
            index[attempt.worker] = WorkerAttempts()
        index[attempt.worker].put(attempt)
    else:
        _remove(index, attempt.worker, key)


def _remove(index: dict[str, WorkerAttempts], worker: str, key: AttemptKey) -> None:
    if worker in index:
        index[worker].discard(key)
        if not index[worker]:
            del index[worker]
