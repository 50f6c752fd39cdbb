"""Slot accounting by kind of work and by pool. The worker and the owner enforce the same limits."""

from collections import Counter
from collections.abc import Iterable
from typing import Annotated, Final, Self

from msgspec import Meta, Struct

MAX_SLOTS: Final = 10_000
"""The maximum number of slots per worker, across all kinds."""
MAX_POOLS: Final = 100
NOTIFICATION_RESERVE: Final = 4
"""Slots that every worker has beyond its own, for notifications only. Two hanging endpoints still leave one free."""

KindName = Annotated[str, Meta(max_length=64)]
"""A kind in messages and ledgers, where newer releases may use unknown ones."""

SlotGroup = tuple[str | None, str | None]
"""A kind and a pool with dedicated slots; None stands for all kinds or pools without them."""

SlotCount = Annotated[int, Meta(ge=0, le=MAX_SLOTS)]
PoolName = Annotated[str, Meta(max_length=64)]


class Places(Struct, frozen=True):
    """A worker's slots. An attempt takes a slot of its kind, and one of its pool if the pool has dedicated slots.

    Attributes:
        other: slots shared by all kinds without dedicated slots.
        kinds: dedicated slots per kind.
        pools: dedicated slots per pool. Each number is both a limit and a reservation within every kind's slots; at
            least one slot of each kind stays unreserved.
    """

    other: SlotCount
    kinds: Annotated[dict[KindName, SlotCount], Meta(max_length=64)] = {}
    pools: Annotated[dict[PoolName, SlotCount], Meta(max_length=MAX_POOLS)] = {}

    @property
    def total(self) -> int:
        """The total number of slots."""
        return self.other + sum(self.kinds.values())

    def of_kind(self, kind: str | None) -> int:
        """Return a kind's slot count; the shared count for None or a kind without dedicated slots."""
        return self.other if kind is None else self.kinds.get(kind, self.other)

    def group_of(self, kind: str, pool: str) -> SlotGroup:
        """Return (kind, pool), with None in place of either one that has no dedicated slots."""
        return kind if kind in self.kinds else None, pool if pool in self.pools else None


class Taken(Struct, frozen=True):
    """The number of active attempts of one kind and pool."""

    kind: KindName
    pool: PoolName
    count: Annotated[int, Meta(ge=1, lt=1 << 31)]


class Occupancy:
    """Holds a worker's slot limits and counts its active attempts by kind and pool, to find free slots."""

    __slots__ = ("_by_kind", "_by_pool", "_counts", "_reserved", "_unreserved_by_kind", "slot_limits")

    def __init__(self, slot_limits: Places, taken: Iterable[Taken] = ()) -> None:
        """Count the `taken` slots, which may exceed the limit if that was lowered while work was running."""
        self.slot_limits = slot_limits
        self._reserved = sum(slot_limits.pools.values())
        self._counts = Counter[tuple[str, str]]()
        self._by_kind = Counter[str | None]()
        self._by_pool = Counter[str | None]()
        self._unreserved_by_kind = Counter[str | None]()
        for each in taken:
            self.add(each.kind, each.pool, each.count)

    @property
    def taken(self) -> list[Taken]:
        """The number of active attempts by kind and pool."""
        return [Taken(kind, pool, count) for (kind, pool), count in sorted(self._counts.items()) if count > 0]

    @property
    def total_free(self) -> int:
        """The number of free slots across all kinds."""
        return sum(
            max(0, self.slot_limits.of_kind(kind) - self._by_kind[kind]) for kind in (*self.slot_limits.kinds, None)
        )

    @property
    def free_by_group(self) -> dict[SlotGroup, int]:
        """The free slots of each (kind, pool) pair; None stands for those without dedicated slots."""
        kinds, pools = (*self.slot_limits.kinds, None), (*self.slot_limits.pools, None)
        return {(kind, pool): max(self._free_in_group((kind, pool)), 0) for kind in kinds for pool in pools}

    def copy(self) -> Self:
        return type(self)(self.slot_limits, self.taken)

    def free(self, kind: str, pool: str) -> int:
        """Return how many more attempts of this kind and pool fit; zero or less if none does."""
        return self._free_in_group(self.slot_limits.group_of(kind, pool))

    def add(self, kind: str, pool: str, count: int = 1) -> None:
        """Occupy slots, or release them if `count` is negative."""
        of_kind, of_pool = self.slot_limits.group_of(kind, pool)
        self._counts[kind, pool] += count
        self._by_kind[of_kind] += count
        self._by_pool[of_pool] += count
        if of_pool is None:
            self._unreserved_by_kind[of_kind] += count

    def _free_in_group(self, group: SlotGroup) -> int:
        """Return a group's free slots: the smaller of what its kind and its pool have left.

        Pools without dedicated slots share the kind's limit minus all pool reservations, but at least one slot.
        """
        kind, pool = group
        limit = self.slot_limits.of_kind(kind)
        if pool is None:
            pool_free = max(limit - self._reserved, 1) - self._unreserved_by_kind[kind]
        else:
            pool_free = self.slot_limits.pools[pool] - self._by_pool[pool]
        return min(limit - self._by_kind[kind], pool_free)
