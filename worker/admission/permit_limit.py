"""Keeps a worker's permits within its slots, which bounds the runs that losing its host can make Unknown."""

from collections.abc import Iterable

from fencepost.worker.ledger.ledger import Key
from fencepost.worker.protocol.slots import Occupancy


class PermitLimit:
    """Counts the attempts that have freed their slots, but whose permits are open until the owner has their reports."""

    def __init__(self, occupied: Occupancy) -> None:
        self._occupied = occupied
        self._unreported: set[Key] = set()

    def hold(self, key: Key) -> None:
        self._unreported.add(key)

    def release(self, keys: Iterable[Key]) -> None:
        self._unreported.difference_update(keys)

    @property
    def excess(self) -> int:
        """How many permit requests must wait, because they are for the slots of unreported attempts."""
        return max(len(self._unreported) - self._occupied.total_free, 0)
