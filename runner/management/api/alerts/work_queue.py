"""Orders the schedules and tasks that await an examination by `work_tracker.py`."""

import heapq
from collections import Counter, OrderedDict
from collections.abc import Collection, Container
from hashlib import blake2b

Lane = tuple[str, str]
"""The condition that work is suspected of, and its namespace."""


class WorkQueue:
    """Its lanes take turns, so that an outage delays no other namespace or condition.

    Each owner has another order within a lane. In a fixed one, a series of short-lived owners would never reach the end.
    """

    def __init__(self, epoch: int) -> None:
        self._epoch = epoch
        # A heap also has the entries of work that has moved to another lane since.
        self._heaps = OrderedDict[Lane, list[tuple[bytes, str]]]()
        self._lane_of: dict[str, Lane] = {}
        self._sizes = Counter[Lane]()

    @property
    def lanes(self) -> Collection[Lane]:
        """Those that are not empty."""
        return self._heaps

    def lane_of(self, work: str) -> Lane | None:
        return self._lane_of.get(work)

    def next_lane(self, skipped: Container[Lane] = ()) -> Lane | None:
        return next((each for each in self._heaps if each not in skipped), None)

    def add(self, work: str, lane: Lane) -> None:
        """Queue work, unless it is queued already."""
        if work not in self._lane_of:
            self.move(work, lane)

    def move(self, work: str, lane: Lane) -> None:
        """Queue work in this lane, and in no other."""
        if self._lane_of.get(work) == lane:
            return
        self.discard(work)
        self._lane_of[work] = lane
        self._sizes[lane] += 1
        rank = blake2b(f"{self._epoch} {work}".encode(), digest_size=8).digest()
        heapq.heappush(self._heaps.setdefault(lane, []), (rank, work))

    def discard(self, work: str) -> None:
        if (lane := self._lane_of.pop(work, None)) is None:
            return
        self._sizes[lane] -= 1
        if not self._sizes[lane]:
            del self._sizes[lane], self._heaps[lane]

    def pop(self, lane: Lane) -> str | None:
        """Take a lane's turn. Return None if its first entry was of work that has left it."""
        self._heaps.move_to_end(lane)
        _, work = heapq.heappop(self._heaps[lane])
        if self._lane_of.get(work) != lane:
            return None
        self.discard(work)
        return work
