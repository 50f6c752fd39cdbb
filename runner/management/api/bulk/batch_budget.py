"""Limits the items that batches have in flight, so that small batches share commits and many cannot fill the queue.

Waiting batches are ordered by start-time fair queueing. Each credential's batches lie end to end on one axis, which
counts items, and the earliest start goes first. Credentials thus get equal numbers of items, whatever their batch sizes.
"""

import asyncio
from bisect import insort
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Final

from fencepost.models.common import MAX_BODY_BYTES
from fencepost.models.jobs import MAX_SUBMITTED

MAX_IN_FLIGHT: Final = 2 * MAX_SUBMITTED
"""Room for small batches beside a full one. More would lengthen the wait of a single request that queues behind them."""


def cost_of(items: int, body_bytes: int) -> int:
    """Return a batch's share of the budget. The queue also limits bytes, so the largest body counts as a full batch."""
    return max(1, items, MAX_SUBMITTED * min(body_bytes, MAX_BODY_BYTES) // MAX_BODY_BYTES)


@dataclass(slots=True, eq=False)
class _Batch:
    account: str
    start: int
    cost: int
    subjects: frozenset[str]
    admitted: asyncio.Event = field(default_factory=asyncio.Event)


class BatchBudget:
    """Admits batches while their costs add up to at most `MAX_IN_FLIGHT`."""

    def __init__(self) -> None:
        self._free = MAX_IN_FLIGHT
        self._subjects_in_flight: set[str] = set()
        self._waiting: list[_Batch] = []
        self._latest_start = 0
        self._end_by_account: dict[str, int] = {}

    @asynccontextmanager
    async def reserve(self, account: str, cost: int, subjects: Iterable[str]) -> AsyncIterator[None]:
        """Wait for room, and hold it during the block.

        Args:
            subjects: the idempotency keys and runs whose state the batch reads before it submits. Batches with a common
                subject never overlap. Otherwise a repeat could be refused as not done while its first try commits.
        """
        assert 0 < cost <= MAX_IN_FLIGHT, "the batch could never be admitted"
        start = max(self._latest_start, self._end_by_account.get(account, 0))
        self._end_by_account[account] = start + cost
        batch = _Batch(account, start, cost, frozenset(subjects))
        insort(self._waiting, batch, key=lambda each: each.start)
        try:
            self._admit_waiting()
            await batch.admitted.wait()
            yield
        finally:
            self._remove(batch)
            self._admit_waiting()

    def _admit_waiting(self) -> None:
        awaited: set[str] = set()
        for batch in tuple(self._waiting):
            if batch.subjects & self._subjects_in_flight or batch.subjects & awaited:
                awaited |= batch.subjects  # unrelated batches may pass it
                continue
            if batch.cost > self._free:
                return  # if smaller batches passed it, it might never fit
            self._waiting.remove(batch)
            self._free -= batch.cost
            self._subjects_in_flight |= batch.subjects
            self._latest_start = max(self._latest_start, batch.start)
            batch.admitted.set()

    def _remove(self, batch: _Batch) -> None:
        if batch.admitted.is_set():
            self._free += batch.cost
            self._subjects_in_flight -= batch.subjects
        else:
            self._waiting.remove(batch)
            self._refund(batch)
        if self._free == MAX_IN_FLIGHT and not self._waiting:
            self._end_by_account.clear()

    def _refund(self, withdrawn: _Batch) -> None:
        """Close the gap that a withdrawn batch leaves, or each timeout would put its caller's retry further back."""
        self._end_by_account[withdrawn.account] -= withdrawn.cost
        for batch in self._waiting:
            if batch.account == withdrawn.account and batch.start > withdrawn.start:
                batch.start -= withdrawn.cost
        self._waiting.sort(key=lambda each: each.start)
