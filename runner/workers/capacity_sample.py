"""Examines only as many interchangeable workers as a turn can use."""

from collections.abc import Callable, Iterable, Sequence
from functools import cached_property
from typing import Final

from fencepost.runner.checkpoint.tables.runs.claimable import Claimable
from fencepost.runner.workers.assignment import WorkerCapacity, most_free_first
from fencepost.runner.workers.contact import Contact
from fencepost.runner.workers.worker_groups import WorkerGroup

FIRST_SAMPLE: Final = 4
"""Workers per group that a turn examines before it knows how many runs are ready."""


class CapacitySample:
    """The workers with free slots during one turn, most free slots first.

    Attributes:
        first: a few of each group. Their `count` adds up to an upper bound of the whole group.
    """

    def __init__(self, groups: Sequence[WorkerGroup], capacity_of: Callable[[Contact], WorkerCapacity | None]) -> None:
        """`capacity_of` returns None for a worker that can take nothing now."""
        self._groups, self._capacity_of = groups, capacity_of
        self.first = self._sample(FIRST_SAMPLE)
        self._is_complete = all(each.count == 1 for each in self.first)

    @cached_property
    def complete(self) -> Sequence[WorkerCapacity]:
        """All of them."""
        return self.first if self._is_complete else self._sample(max(map(len, self._groups)))

    def for_runs(self, existing: Iterable[Claimable], claims: int) -> Sequence[WorkerCapacity]:
        """Return enough of them to spread this many claims as evenly as over all of them."""
        if self._is_complete:
            return self.first
        if any(run.needs_particular_workers for run in existing):
            return self.complete
        # With one to spare, no slot is mistaken for the last of its kind.
        return self.first if claims < FIRST_SAMPLE else self._sample(claims + 1)

    def _sample(self, per_group: int) -> list[WorkerCapacity]:
        """Return `per_group` workers of each group, and any before them whose offer was reduced by recent claims."""
        found = []
        for group in self._groups:
            missing = per_group
            for examined, contact in enumerate(group, 1):
                if (capacity := self._capacity_of(contact)) is None:
                    continue
                found.append(capacity)
                missing -= (capacity.free, capacity.reserve) == (contact.slots, contact.reserve)
                if not missing:
                    capacity.count += len(group) - examined
                    break
        return most_free_first(found)
