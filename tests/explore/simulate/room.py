"""How much work each worker of a plan may have at once, counted by hand; the product says it in `worker/protocol/slots.py`."""

from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from tests.explore.simulate.plan import Plan

SMALL = "small"


class Task(NamedTuple):
    """What counts of some work: whether it is a delivery, and its pool."""

    delivers: bool
    pool: str


def limits(plan: "Plan", work: Task) -> Iterator[tuple[str, int]]:
    """Yield what limits such work on one worker: a name, and how many have it in common at most."""
    apart = bool(plan.webhooks) and work.delivers
    most = plan.webhooks if apart else plan.slots
    kind = "webhooks" if apart else "work" if not plan.webhooks else "commands"
    yield kind, most
    if plan.small:
        if work.pool == SMALL:
            yield f"work of pool {SMALL}", plan.small
        else:
            yield f"{kind} of other pools", max(1, most - plan.small)


def counted(plan: "Plan", at_work: Iterable[Task]) -> Mapping[str, tuple[int, int]]:
    """Return by each limit how much work there is, and how much there may be."""
    found: dict[str, tuple[int, int]] = {}
    for work in at_work:
        for name, most in limits(plan, work):
            found[name] = found.get(name, (0, 0))[0] + 1, most
    return found


def left(plan: "Plan", at_work: Iterable[Task], wanted: Task) -> int:
    """Return how many more such works a worker could take."""
    have = counted(plan, at_work)
    return max(0, min(most - have.get(name, (0, 0))[0] for name, most in limits(plan, wanted)))
