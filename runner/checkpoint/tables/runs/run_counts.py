"""Run counters per schedule and state, for metrics."""

from collections import Counter
from collections.abc import Mapping
from typing import Final

from fencepost.runner.checkpoint.records import RunState

COUNTED: Final = frozenset(
    {RunState.SUCCEEDED, RunState.FAILED, RunState.UNKNOWN, RunState.CANCELLED, RunState.QUIESCED, RunState.SKIPPED}
)
"""Terminal states and Unknown."""

RunCount = tuple[str, RunState]
"""A schedule id and a run state."""


class RunCounts:
    """Counts committed run transitions by schedule ID and state, in memory, which saves a write per run.

    The counters reset with the process and may miss transitions at a leader change. Use them for rates, not totals.
    """

    def __init__(self) -> None:
        self._committed: Counter[RunCount] = Counter()
        self._flushed: Counter[RunCount] = Counter()

    def flushed(self, deltas: Mapping[RunCount, int]) -> None:
        """Buffer the open transaction's count deltas; `read` includes them only after `committed`."""
        for key, delta in deltas.items():
            self._flushed[key] += delta

    def committed(self) -> None:
        """Add the buffered deltas to the counters that `read` returns, and clear the buffer."""
        for key, delta in self._flushed.items():
            self._committed[key] += delta
        self._flushed.clear()

    def discard_uncommitted(self) -> None:
        """Discard buffered changes after a rollback."""
        self._flushed.clear()

    def forget(self, schedule_id: str) -> None:
        """Drop a deleted schedule's counters. They are no longer exported, so a rollback need not restore them."""
        for state in COUNTED:
            self._committed.pop((schedule_id, state), None)
            self._flushed.pop((schedule_id, state), None)

    def read(self) -> Mapping[RunCount, int]:
        """Return the counters; callers must not modify them."""
        return self._committed
