"""What a turn looks for among the runs that wait: only what some worker has a free place for. Pure."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from fencepost.runner.checkpoint.records import Pool
from fencepost.runner.checkpoint.tables.claimable import Served
from fencepost.runner.workers.assignment import Room
from fencepost.worker.protocol.slots import Kind


@dataclass(frozen=True, slots=True)
class Wanted:
    """Runs that workers can take.

    Attributes:
        served: the pools with room of which they take work, each with the namespaces that they take it of.
        does: what they have of `Run.needs`, and "" if one of them runs commands.
        room: how many runs they can take.
        by_pool: likewise of each pool.
    """

    served: Served
    does: frozenset[str]
    room: int
    by_pool: Mapping[str, int]


_DELIVERIES: Final[tuple[Kind, ...]] = ("webhook",)
_RUNS: Final[tuple[Kind, ...]] = ("command", "task", "remote")


def wanted_deliveries(rooms: Sequence[Room], pools: Mapping[str, Pool]) -> Wanted:
    """Return which webhooks to look for."""
    return _wanted(_DELIVERIES, rooms, pools)


def wanted_runs(rooms: Sequence[Room], pools: Mapping[str, Pool]) -> dict[Kind, Wanted]:
    """Return what to look for beside deliveries, by the first kind of each look.

    One look is for all kinds. But where a worker gives one places of its own, each kind has a look for itself: the many
    runs of a kind that has few places left hide none of another one.
    """
    if any(each.occupied is not None and each.occupied.places.kinds for each in rooms):
        return {kind: _wanted((kind,), rooms, pools) for kind in _RUNS}
    return {"command": _wanted(_RUNS, rooms, pools)}


def _wanted(kinds: Collection[Kind], rooms: Iterable[Room], pools: Mapping[str, Pool]) -> Wanted:
    roomy = {name for name, pool in pools.items() if pool.held < pool.limit}
    served: dict[str, frozenset[str] | None] = {}
    by_pool: dict[str, int] = {}
    does, room = set[str](), 0
    for each in rooms:
        contact, most = each.contact, 0
        launches = [kind for kind in kinds if contact.launches(kind)]
        for pool in roomy if contact.pools is None else roomy & contact.pools:
            free = {kind: count for kind in launches if (count := each.free_for(kind, pool)) > 0}
            if not free:
                continue
            before = served.get(pool, frozenset())
            served[pool] = None if before is None or contact.namespaces is None else before | contact.namespaces
            by_pool[pool] = by_pool.get(pool, 0) + max(free.values())
            most = max(most, *free.values())
            does.update(*(contact.needs_met(kind) for kind in free))
        room += most
    return Wanted(served, frozenset(does), room, by_pool)
