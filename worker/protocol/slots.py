"""How many attempts a worker takes at once, by kind of work and by pool. The worker and the owner both keep to it. Pure."""

from collections import Counter
from collections.abc import Iterable
from typing import Annotated, Final, Literal, Self

from msgspec import Meta, Struct

MAX_PLACES: Final = 10_000
"""A worker has so many places at most, over all kinds of work."""
MAX_POOLS: Final = 100

Kind = Literal["command", "webhook", "task", "remote"]
"""What a target can be. Each kind has an engine of its own."""
KINDS: Final[tuple[Kind, ...]] = ("command", "webhook", "task", "remote")
KindName = Annotated[str, Meta(max_length=64)]
"""A kind as messages and ledgers name it: a later program may know more of them than this one."""

Group = tuple[str | None, str | None]
"""A kind and a pool that have places of their own; None stands for all that have none."""

PlaceCount = Annotated[int, Meta(ge=0, le=MAX_PLACES)]
PoolName = Annotated[str, Meta(max_length=64)]


class Places(Struct, frozen=True):
    """A worker's slots. An attempt takes a slot of its kind, and one of its pool if the pool has dedicated slots.

    Attributes:
        other: slots shared by all kinds without dedicated slots.
        kinds: dedicated slots per kind.
        pools: dedicated slots per pool. Each number is both a limit and a reservation within every kind's slots; at
            least one slot of each kind stays unreserved.
    """

    other: PlaceCount
    kinds: Annotated[dict[KindName, PlaceCount], Meta(max_length=64)] = {}
    pools: Annotated[dict[PoolName, PlaceCount], Meta(max_length=MAX_POOLS)] = {}

    @property
    def in_all(self) -> int:
        """How many attempts it takes at once, whatever they are."""
        return self.other + sum(self.kinds.values())

    def of_kind(self, kind: str | None) -> int:
        """Return how many places a kind has; None stands for what the others share."""
        return self.other if kind is None else self.kinds.get(kind, self.other)

    def group_of(self, kind: str, pool: str) -> Group:
        """Return with what an attempt shares its places."""
        return kind if kind in self.kinds else None, pool if pool in self.pools else None


class Taken(Struct, frozen=True):
    """The number of active attempts of one kind and pool."""

    kind: KindName
    pool: PoolName
    count: Annotated[int, Meta(ge=1, lt=1 << 31)]


class Occupancy:
    """Which places of a worker are taken, while attempts come and go."""

    __slots__ = ("_by_kind", "_by_pool", "_counts", "_kept", "_of_the_rest", "places")

    def __init__(self, places: Places, taken: Iterable[Taken] = ()) -> None:
        """Begin with what is at work; that may be more than there are places, if those were more before."""
        self.places = places
        self._kept = sum(places.pools.values())
        self._counts = Counter[tuple[str, str]]()
        self._by_kind = Counter[str | None]()
        self._by_pool = Counter[str | None]()
        self._of_the_rest = Counter[str | None]()
        for each in taken:
            self.add(each.kind, each.pool, each.count)

    @property
    def taken(self) -> list[Taken]:
        """What is at work, by kind and pool."""
        return [Taken(kind, pool, count) for (kind, pool), count in sorted(self._counts.items()) if count > 0]

    @property
    def free_in_all(self) -> int:
        """How many places are free, of whatever kind."""
        return sum(max(0, self.places.of_kind(kind) - self._by_kind[kind]) for kind in (*self.places.kinds, None))

    @property
    def full(self) -> frozenset[Group]:
        """What finds no place now."""
        kinds, pools = (*self.places.kinds, None), (*self.places.pools, None)
        return frozenset((kind, pool) for kind in kinds for pool in pools if self._free((kind, pool)) <= 0)

    def copy(self) -> Self:
        """Return the same, to try out what would fit."""
        return type(self)(self.places, self.taken)

    def free(self, kind: str, pool: str) -> int:
        """Return how many more attempts of a kind and a pool find a place; not above 0 if none does."""
        return self._free(self.places.group_of(kind, pool))

    def add(self, kind: str, pool: str, count: int = 1) -> None:
        """Take places, or give them back with a count below 0."""
        of_kind, of_pool = self.places.group_of(kind, pool)
        self._counts[kind, pool] += count
        self._by_kind[of_kind] += count
        self._by_pool[of_pool] += count
        if of_pool is None:
            self._of_the_rest[of_kind] += count

    def _free(self, group: Group) -> int:
        kind, pool = group
        most = self.places.of_kind(kind)
        if pool is None:
            own = max(most - self._kept, 1) - self._of_the_rest[kind]
        else:
            own = self.places.pools[pool] - self._by_pool[pool]
        return min(most - self._by_kind[kind], own)
