"""Builds filters that limit a turn's scan to runs for which some worker has a free slot."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from fencepost.runner.checkpoint.records import Pool
from fencepost.runner.checkpoint.tables.runs.claimable import ServedScopes
from fencepost.runner.workers.assignment import WorkerCapacity
from fencepost.worker.protocol.kinds import TARGET_KINDS, Kind


@dataclass(frozen=True, slots=True)
class ClaimFilter:
    """A filter for runs that available workers can accept.

    Attributes:
        kinds: the kinds of target that it covers.
        served: the namespaces served in each pool that has capacity.
        capabilities: the `Run.needs` values that they satisfy; "" stands for commands.
        by_pool: free slots per pool.
    """

    kinds: Collection[Kind]
    served: ServedScopes
    capabilities: frozenset[str]
    by_pool: Mapping[str, int]


_DELIVERIES: Final = tuple(kind for kind, row in TARGET_KINDS.items() if row.is_delivery)
_COMMANDS: Final[tuple[Kind, ...]] = ("command",)
_RUNS: Final = tuple(kind for kind in TARGET_KINDS if kind not in _DELIVERIES)


def delivery_filter(capacities: Sequence[WorkerCapacity], pools: Mapping[str, Pool]) -> ClaimFilter:
    """Return the pools, namespaces and free slots for which workers can take webhook deliveries now."""
    return _build_filter(_DELIVERIES, capacities, pools)


def run_filters(capacities: Sequence[WorkerCapacity], pools: Mapping[str, Pool]) -> dict[Kind, ClaimFilter]:
    """Return the filters for runs other than webhooks, keyed by each scan's first kind.

    One scan normally covers all kinds. If a worker has per-kind limits, each kind is scanned separately, so that one
    kind's backlog cannot hide another's runs.
    """
    if _has_kind_limits(capacities):
        return {kind: _build_filter((kind,), capacities, pools) for kind in _RUNS}
    return {"command": _build_filter(_RUNS, capacities, pools)}


def group_filters(capacities: Sequence[WorkerCapacity], pools: Mapping[str, Pool]) -> list[ClaimFilter]:
    """Return the filters for runs that name a group, like `run_filters`, but including webhooks."""
    scans = [(kind,) for kind in TARGET_KINDS] if _has_kind_limits(capacities) else [tuple(TARGET_KINDS)]
    return [_build_filter(kinds, capacities, pools) for kinds in scans]


def _has_kind_limits(capacities: Iterable[WorkerCapacity]) -> bool:
    return any(each.occupied is not None and each.occupied.slot_limits.kinds for each in capacities)


def notification_filters(
    capacities: Sequence[WorkerCapacity], pools: Mapping[str, Pool]
) -> tuple[ClaimFilter, ClaimFilter]:
    """Return the filters for notification commands and webhooks, for which reserves and full pools count too."""
    return (
        _build_filter(_COMMANDS, capacities, pools, exempt=True),
        _build_filter(_DELIVERIES, capacities, pools, exempt=True),
    )


def _build_filter(
    kinds: Collection[Kind], capacities: Iterable[WorkerCapacity], pools: Mapping[str, Pool], *, exempt: bool = False
) -> ClaimFilter:
    """Combine the workers' scopes, capabilities and free slots for `kinds`, leaving out full pools."""
    open_pools = {name for name, pool in pools.items() if exempt or pool.free > 0}
    served: dict[str, frozenset[str] | None] = {}
    by_pool: dict[str, int] = {}
    capabilities = set[str]()
    for each in capacities:
        contact = each.contact
        launches = [kind for kind in kinds if contact.can_launch(kind)]
        for pool in open_pools if contact.pools is None else open_pools & contact.pools:
            free = {kind: count for kind in launches if (count := each.free_for(kind, pool, exempt=exempt)) > 0}
            if not free:
                continue
            before = served.get(pool, frozenset())
            served[pool] = None if before is None or contact.namespaces is None else before | contact.namespaces
            by_pool[pool] = by_pool.get(pool, 0) + max(free.values()) * each.count
            capabilities.update(*(contact.capabilities(kind) for kind in free))
    return ClaimFilter(kinds, served, frozenset(capabilities), by_pool)
