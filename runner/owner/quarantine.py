"""Temporarily suppresses the owner's own operations that cannot be applied yet."""

from dataclasses import dataclass, field
from typing import Final

from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.attempt_ops import ClaimOp, CloseOp, FenceOp, FollowEdit, LoseOp, RouteRun
from fencepost.runner.checkpoint.ops.schedule_ops import EndPause, Materialise, Overdue, PinZone, Prune, RequireByTask
from fencepost.runner.checkpoint.tables.runs.claimable import Claimable

QUARANTINE_S: Final = 60.0

QuarantineKey = tuple[str, ...]


def quarantine_key(op: Op) -> QuarantineKey:
    """Return an operation's quarantine key: its type and row, which are stable across turns."""
    kind = type(op).__name__
    match op:
        case Materialise() | Prune() | Overdue() | PinZone() | EndPause() | RequireByTask():
            return (kind, op.schedule_id)
        case ClaimOp() | FenceOp() | LoseOp():
            return (kind, op.run_id, str(op.attempt))
        case CloseOp() | FollowEdit() | RouteRun():
            return (kind, op.run_id)
        case _:
            return (kind,)


def plan_key(schedule_id: str) -> QuarantineKey:
    return (Materialise.__name__, schedule_id)


def prune_key(schedule_id: str) -> QuarantineKey:
    """Return the quarantine key for pruning a schedule, so that one failure does not block others."""
    return (Prune.__name__, schedule_id)


def claim_key(candidate: Claimable) -> QuarantineKey:
    """Return the quarantine key for a claim, so that an unclaimable run does not occupy a worker's slot."""
    return (ClaimOp.__name__, candidate.run_id, str(candidate.attempt))


def next_claim_key(run_id: str, attempt: int) -> QuarantineKey:
    """Return the quarantine key for the claim after `attempt`."""
    return (ClaimOp.__name__, run_id, str(attempt + 1))


@dataclass(slots=True, eq=False)
class Quarantine:
    """Operation keys that are suppressed until a deadline in served time."""

    _until_s: dict[QuarantineKey, float] = field(default_factory=dict)

    @property
    def is_empty(self) -> bool:
        """Whether no key is stored, not even an expired one."""
        return not self._until_s

    def put(self, key: QuarantineKey, served_s: float, for_s: float = QUARANTINE_S) -> bool:
        """Quarantine a key for `for_s` seconds and drop expired keys; return False, unchanged, if it already is."""
        if self.contains(key, served_s):
            return False
        self._until_s = {one: until_s for one, until_s in self._until_s.items() if until_s > served_s}
        self._until_s[key] = served_s + for_s
        return True

    def count(self, kind: type[Op], served_s: float) -> int:
        """Count the operations of a type that are still quarantined."""
        return sum(key[0] == kind.__name__ and until_s > served_s for key, until_s in self._until_s.items())

    def contains(self, key: QuarantineKey, served_s: float) -> bool:
        """Whether a key is still quarantined."""
        return self._until_s.get(key, 0.0) > served_s
