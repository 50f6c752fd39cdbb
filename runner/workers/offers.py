"""What the owner remembers about offers (worker/DESIGN.md, Offers). None of it reserves a run or a slot."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Final, NamedTuple

from fencepost.worker.protocol.offers import MAX_OFFERS

OFFER_S: Final = 1.0
"""For this long, an offered run is not offered to another worker. It can still be claimed for one."""
MAX_LOOKAHEAD: Final = 4 * MAX_OFFERS


class _Offered(NamedTuple):
    run_ids: Sequence[str]
    served_s: float


class OfferBook:
    """The workers that are waiting for offers, and the runs that each was last offered.

    Attributes:
        wanted: how many offers each worker asks for, while its request is in progress.
    """

    def __init__(self) -> None:
        self.wanted: dict[str, int] = {}
        self._offered: dict[str, _Offered] = {}
        self._numbers: dict[str, int] = {}

    @contextmanager
    def requested(self, worker: str, count: int) -> Iterator[None]:
        """Let the turns during the block choose up to `count` offers for a worker, in place of its earlier ones."""
        self._offered.pop(worker, None)
        if count:
            self.wanted[worker] = min(count, MAX_OFFERS)
        try:
            yield
        finally:
            self.wanted.pop(worker, None)

    @property
    def lookahead(self) -> int:
        """How many ready runs a turn must read beyond the free slots, to find the wanted offers."""
        if not self.wanted:
            return 0
        offered = sum(len(each.run_ids) for each in self._offered.values())
        return min(offered + sum(self.wanted.values()), MAX_LOOKAHEAD)

    def put(self, worker: str, run_ids: Sequence[str], served_s: float) -> None:
        """Replace a worker's offers, and forget the expired offers of all workers."""
        self._offered = {name: each for name, each in self._offered.items() if served_s - each.served_s < OFFER_S}
        self._offered[worker] = _Offered(run_ids, served_s)

    def offered_to(self, worker: str) -> Sequence[str]:
        return self._offered[worker].run_ids if worker in self._offered else ()

    def offered_to_others(self, worker: str) -> dict[str, Sequence[str]]:
        return {name: each.run_ids for name, each in self._offered.items() if name != worker}

    def latest_number(self, worker: str) -> int:
        """Return the highest number that `record_message` has seen from a worker's current process, or 0."""
        return self._numbers.get(worker, 0)

    def record_message(self, worker: str, number: int) -> bool:
        """Record a message whose answer can make a worker discard an offer; return whether it is the newest one."""
        if number <= self.latest_number(worker):
            return False
        self._numbers[worker] = number
        return True

    def forget(self, worker: str) -> None:
        self._offered.pop(worker, None)
        self._numbers.pop(worker, None)
