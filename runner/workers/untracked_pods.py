"""The owner's list of job pods whose attempt is not on record. It is kept in memory, and nothing is replicated."""

from collections.abc import Iterable, Sequence
from typing import Final

from fencepost.runner.checkpoint.records import Attempt
from fencepost.runner.checkpoint.states.attempt import TERMINAL
from fencepost.runner.checkpoint.states.attempt_numbers import find_attempt
from fencepost.worker.protocol.adoption import Sighting

LISTED_S: Final = 30.0
"""How long a sighting counts. Workers repeat theirs every 10 s, with their next poll."""
MAX_PODS: Final = 1_000


def is_untracked(attempt: int, recorded: Sequence[Attempt]) -> bool:
    """Return whether no record depends on the pod of an attempt, given the recorded attempts of its run."""
    if find_attempt(recorded, attempt) is not None:
        return False
    # After a restore, one Unknown attempt stands for all the lost ones. Their pods are evidence until it is attested.
    return all(each.state in TERMINAL for each in recorded)


class UntrackedPods:
    """The latest sighting of each untracked pod. Times are served time."""

    def __init__(self) -> None:
        self._seen: dict[str, tuple[Sighting, float]] = {}

    def record(self, sightings: Iterable[Sighting], now_s: float) -> None:
        self._seen = {each.execution_id: self._seen[each.execution_id] for each in self.current(now_s)}
        for each in sightings:
            if each.execution_id in self._seen or len(self._seen) < MAX_PODS:
                self._seen[each.execution_id] = (each, now_s)

    def current(self, now_s: float) -> list[Sighting]:
        return [sighting for sighting, seen_s in self._seen.values() if now_s - seen_s < LISTED_S]
