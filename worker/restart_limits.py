"""Decides when a worker should exit, so that its supervisor replaces it."""

from collections.abc import Sequence
from dataclasses import dataclass

from fencepost.worker.protocol.slots import Occupancy, Places


@dataclass(frozen=True, slots=True)
class RestartLimits:
    """The `exit_when_stuck` and `max_memory_mib` settings. Both are off by default."""

    exit_when_stuck: bool = False
    max_memory_mib: int | None = None

    def exceeded(self, *, blocked_pools: Sequence[str], memory_mib: int) -> str | None:
        """Return why the worker should exit, or None."""
        if self.exit_when_stuck and blocked_pools:
            return f"tasks that do not stop hold every slot for pool {', '.join(blocked_pools)}"
        if self.max_memory_mib is not None and memory_mib > self.max_memory_mib:
            return f"the worker uses {memory_mib} MiB of memory, and its limit is {self.max_memory_mib} MiB"
        return None


def find_blocked_pools(slots: Places, stuck_pools: Sequence[str]) -> list[str]:
    """Return the pools in which stuck tasks alone leave a task no slot. `stuck_pools` has the pool of each."""
    occupancy = Occupancy(slots)
    for pool in stuck_pools:
        occupancy.add("task", pool)
    return sorted(pool for pool in set(stuck_pools) if occupancy.free("task", pool) <= 0)
