"""How much work each worker of a plan may have at once, counted by hand; the product says it in `worker/protocol/slots.py`."""

from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from tests.explore.simulate.plan import Plan

SMALL = "small"


class SlotDemand(NamedTuple):
    """What counts of some work: whether it is a delivery, and its pool."""

    delivers: bool
    pool: str


def limits(plan: "Plan", work: SlotDemand) -> Iterator[tuple[str, int]]:
    """Yield what limits such work on one worker: a name, and how many have it in common at most."""
    dedicated = bool(plan.webhooks) and work.delivers
    limit = plan.webhooks if dedicated else plan.slots
    kind = "webhooks" if dedicated else "work" if not plan.webhooks else "commands"
    yield kind, limit
    if plan.small:
        if work.pool == SMALL:
            yield f"work of pool {SMALL}", plan.small
        else:
            yield f"{kind} of other pools", max(1, limit - plan.small)


def slot_usage(plan: "Plan", running: Iterable[SlotDemand]) -> Mapping[str, tuple[int, int]]:
    """Return by each limit how much work there is, and how much there may be."""
    found: dict[str, tuple[int, int]] = {}
    for work in running:
        for name, limit in limits(plan, work):
            found[name] = found.get(name, (0, 0))[0] + 1, limit
    return found


def free_slots(plan: "Plan", running: Iterable[SlotDemand], wanted: SlotDemand) -> int:
    """Return how many more such works a worker could take."""
    have = slot_usage(plan, running)
    return max(0, min(limit - have.get(name, (0, 0))[0] for name, limit in limits(plan, wanted)))
