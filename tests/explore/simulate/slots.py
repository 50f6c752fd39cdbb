"""A model of worker slot limits, independent of `worker/protocol/slots.py`."""

from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from tests.explore.simulate.plan import Plan

SMALL = "small"
RESERVE = 4  # notifications that a worker may run beyond its slots


class SlotDemand(NamedTuple):
    """The properties that decide which slots a job uses: whether it is a webhook or a notification, and its pool."""

    delivers: bool
    pool: str
    notifies: bool = False


def limits(plan: Plan, work: SlotDemand) -> Iterator[tuple[str, int]]:
    """Yield the name and size of each per-worker limit that applies to a job."""
    dedicated = bool(plan.webhooks) and work.delivers
    limit = plan.webhooks if dedicated else plan.slots
    kind = "webhooks" if dedicated else "work" if not plan.webhooks else "commands"
    yield kind, limit
    if plan.small:
        if work.pool == SMALL:
            yield f"work of pool {SMALL}", plan.small
        else:
            yield f"{kind} of other pools", max(1, limit - plan.small)


def slot_usage(plan: Plan, running: Iterable[SlotDemand]) -> Mapping[str, tuple[int, int]]:
    """Return (slots used, limit) by limit name for one worker's running jobs."""
    found: dict[str, tuple[int, int]] = {}
    reserve = RESERVE
    for work in running:
        if work.notifies and reserve:
            reserve -= 1
            continue
        for name, limit in limits(plan, work):
            found[name] = found.get(name, (0, 0))[0] + 1, limit
    return found


def free_slots(plan: Plan, running: Iterable[SlotDemand], wanted: SlotDemand) -> int:
    """Return how many more jobs like `wanted` a worker could start."""
    have = slot_usage(plan, running)
    return max(0, min(limit - have.get(name, (0, 0))[0] for name, limit in limits(plan, wanted)))
