"""What the first page says first: the worst true thing, then the others. Pure."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from types import MappingProxyType
from typing import Any, Final, Literal

from fencepost.console.members import WorkerRow
from fencepost.runner.management.api.status import MOST_TROUBLED

Row = Mapping[str, Any]

NAMED: Final = 3
_TROUBLE: Final = MappingProxyType({"failed": "failed", "missed": "missed an instant", "overdue": "is overdue"})
"""What somebody has to hear of a schedule, the worst first; a run that is Unknown is a finding of its own."""


@dataclass(frozen=True, slots=True)
class Finding:
    """One thing that is not well.

    Attributes:
        lead: what is so, without a full stop.
        says: what that means.
        to: the page that says more, and `link` what it is called; "" for none.
    """

    mark: Literal["human", "failed", "cancelled"]
    lead: str
    says: str
    to: str = ""
    link: str = ""


def findings(status: Row, workers: Sequence[WorkerRow] | None, held: int, needs: Sequence[str]) -> Iterator[Finding]:
    """Yield what is not well, the worst first; nothing if all is.

    Args:
        status: what a voter says now.
        workers: None if nobody could be asked.
        held: how many runs wait for a human.
        needs: what of the cluster itself does, in words.
    """
    if status["owner"] is None:
        yield Finding("human", "Nobody decides", "Nothing new starts; what runs goes on.")
    if workers is not None and not any(each.well for each in workers):
        yield Finding("human", "No worker takes work", _idle(workers, status["runs"].get("Pending", 0)))
    if status["frozen"] is not None:
        says = "Nothing new starts until somebody lets it."
        yield Finding("cancelled", "The cluster is frozen", says, "cluster#freeze", "Let it start work again")
    if held or needs:
        yield _for_humans(held, needs)
    order = list(_TROUBLE)
    troubled = sorted(
        (each for each in status["troubled"] if each["by"] in _TROUBLE), key=lambda each: order.index(each["by"])
    )
    if troubled:
        yield _not_well(troubled)


def _idle(workers: Sequence[WorkerRow], waiting: int) -> str:
    named = ", ".join(f"{each.name}: {each.word.lower()}" for each in workers[:NAMED]) or "None has a credential yet"
    more = f" and {len(workers) - NAMED} more" if len(workers) > NAMED else ""
    waits = f" {waiting} {'run waits' if waiting == 1 else 'runs wait'}." if waiting else ""
    return f"{named}{more}.{waits}"


def _for_humans(held: int, needs: Sequence[str]) -> Finding:
    count = held + len(needs)
    what = f"{'thing' if needs else 'run'}{' needs' if count == 1 else 's need'} a human"
    says = ["A run that nobody can vouch for is held, and not retried."] if held else []
    return Finding("human", f"{count} {what}", " ".join([*says, *needs[:1]]))


def _not_well(troubled: Sequence[Row]) -> Finding:
    first, more = troubled[0], len(troubled) - 1
    lead = f"{first['name']} {_TROUBLE[first['by']]}"
    if not more:
        return Finding("failed", lead, "No success has followed yet.", f"schedules/{first['name']}", "What happened")
    count = f"{more} more {'schedule is' if more == 1 else 'schedules are'}"
    lead += f", and {count if len(troubled) < MOST_TROUBLED else 'many more schedules are'} not well"
    return Finding("failed", lead, "No success has followed yet.", "schedules?only=troubled", "All of them")
