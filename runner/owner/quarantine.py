"""Own operations that cannot be applied, or not yet: not proposed again for a while."""

from dataclasses import dataclass, field
from typing import Final

from fencepost.runner.checkpoint.ops import (
    ClaimOp,
    CloseOp,
    ClusterTrouble,
    EndPause,
    FenceOp,
    LoseOp,
    Materialise,
    Op,
    Overdue,
    PinZone,
    Prune,
)
from fencepost.runner.checkpoint.tables.claimable import Claimable

ASIDE_S: Final = 60.0

Subject = tuple[str, ...]


def subject_of(op: Op) -> Subject:
    """Return what an operation is about, the same however often it is drafted anew: its kind and its row."""
    kind = type(op).__name__
    match op:
        case Materialise() | Prune() | Overdue() | PinZone() | EndPause():
            return (kind, op.schedule_id)
        case ClaimOp() | FenceOp() | LoseOp():
            return (kind, op.run_id, str(op.attempt))
        case ClusterTrouble():
            return (kind, op.kind, op.of)
        case CloseOp():
            return (kind, op.run_id)
        case _:
            return (kind,)


def plan_of(schedule_id: str) -> Subject:
    """Return the subject of a schedule's plan before it is drafted."""
    return (Materialise.__name__, schedule_id)


def prune_of(schedule_id: str) -> Subject:
    """Return the subject of what is to be forgotten of a schedule: one that cannot be pruned is in no other's way."""
    return (Prune.__name__, schedule_id)


def claim_of(candidate: Claimable) -> Subject:
    """Return the subject of a claim before it is drafted: a run that cannot be claimed takes no worker's room."""
    return (ClaimOp.__name__, candidate.run_id, str(candidate.attempt))


def claim_after(run_id: str, attempt: int) -> Subject:
    """Return the subject of the claim that would follow an attempt."""
    return (ClaimOp.__name__, run_id, str(attempt + 1))


@dataclass(slots=True, eq=False)
class Quarantine:
    """The owner's own operations that are left out for some served time: those that could not be applied, for a minute."""

    _until_s: dict[Subject, float] = field(default_factory=dict)

    def put(self, subject: Subject, served_s: float, for_s: float = ASIDE_S) -> bool:
        """Set aside for so many seconds; False if it was already."""
        if self.holds(subject, served_s):
            return False
        self._until_s = {one: until_s for one, until_s in self._until_s.items() if until_s > served_s}
        self._until_s[subject] = served_s + for_s
        return True

    def holds(self, subject: Subject, served_s: float) -> bool:
        """Return whether it is still set aside."""
        return self._until_s.get(subject, 0.0) > served_s
