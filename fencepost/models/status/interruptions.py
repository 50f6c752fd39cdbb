"""Words what stopped work before it had a result."""

from collections.abc import Iterable
from typing import Final

from fencepost.models.facts import Fact

LOST: Final = "lost"
"""Its worker or host was lost."""
RESTORE: Final = "restore"
"""The other causes are those of `Fact.stop_cause`."""
_CAUSES: Final[dict[str | None, str]] = {
    "timeout": "was interrupted by its timeout",
    "shutdown": "was interrupted by a shutdown of its worker, host or pod",
    "kill": "was killed by a signal",
    "hook": "was interrupted by an error in a hook, after its task had returned",
    "background": "was interrupted, because it did not wait for its background work",
    RESTORE: "was left without a result by a restore",
    LOST: "stopped without a result from its worker",
}


def describe_interruption(stop_cause: str | None) -> str:
    """Return the predicate of a sentence about the work. It names no cause that was not reported."""
    return _CAUSES.get(stop_cause, "was interrupted")


def reported_stop_cause(reports: Iterable[Fact]) -> str | None:
    """Return what cut an attempt short according to its own worker. Workers before 0.10.0 do not report that."""
    return next((each.stop_cause for each in reports if each.stop_cause and each.same_ledger is not False), None)
