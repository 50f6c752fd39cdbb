"""Freezes the cluster during an incident. Reports, fences, cancellations and attestations still apply."""

import sqlite3
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint.ops.attempt_ops import RecordRollback
from fencepost.runner.checkpoint.ops.management_ops import SetFrozen
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.tables import change_events
from fencepost.runner.checkpoint.tables.schema import OPEN
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit, Handlers

FROZEN: Final = "frozen"

_OPEN: Final = f"SELECT COUNT(*) FROM attempts WHERE {OPEN}"  # noqa: S608 -- a constant of this package
_NEWEST: Final = (
    "SELECT at_ms, actor, evidence FROM events WHERE op = 'freeze' ORDER BY revision DESC, ordinal DESC LIMIT 1"
)
_ENDED: Final = f"SELECT at_ms FROM events WHERE {change_events.CHANGES} AND op = 'unfreeze' AND revision > newest.revision ORDER BY revision LIMIT 1"  # noqa: S608 -- constants of this package
_OVERLAPS_LAST_FREEZE: Final = (
    f"SELECT at_ms <= :last AND :first <= ({_ENDED}) FROM"  # noqa: S608 -- constants of this package
    " (SELECT revision, at_ms FROM events WHERE op = 'freeze' ORDER BY revision DESC LIMIT 1) AS newest"
)
_INSERT_ROLLBACK: Final = (
    "INSERT OR IGNORE INTO rollbacks (generation, detected_ms, worker, evidence, keeps_freeze) VALUES (?, ?, ?, ?, ?)"
)
_ROLLBACK: Final = (
    "SELECT detected_ms, worker, evidence, keeps_freeze FROM rollbacks WHERE generation = (SELECT generation FROM head)"
)


@dataclass(frozen=True, slots=True)
class Rollback:
    """A worker's proof that this generation has lost history.

    Attributes:
        keeps_freeze: an operator also froze the cluster, so a restore leaves it frozen.
    """

    detected_ms: int
    worker: str
    evidence: str
    keeps_freeze: bool


@dataclass(frozen=True, slots=True)
class Freeze:
    """The time, principal and stated reason of a freeze, and the rollback if only a restore can lift it."""

    since_ms: int
    by: str
    because: str | None = None
    rollback: Rollback | None = None


def set_frozen(commit: Commit, op: SetFrozen) -> OpResult:
    """Freeze or unfreeze the cluster. While frozen, no run is created, claimed or permitted.

    A change is audited. Notifications are exempt from the freeze.
    Running attempts continue, and the result counts them. After an unfreeze, catch-up policies handle missed
    occurrences. After a rollback, an unfreeze is refused.
    """
    generation = (commit.head.generation,)
    if commit.tables.execute("SELECT 1 FROM rollbacks WHERE generation = ?", generation).fetchone():
        if not op.frozen:
            return OpResult("refused", "rollback")
        commit.tables.execute("UPDATE rollbacks SET keeps_freeze = 1 WHERE generation = ?", generation)
    open_attempts = commit.tables.execute(_OPEN).fetchone()[0]
    unchanged = commit.head.frozen is op.frozen
    if not unchanged:
        commit.head = replace(commit.head, frozen=op.frozen)
        commit.mark_changed("head")
        action = "freeze" if op.frozen else "unfreeze"
        commit.audit(Cause(op.operation.principal, action), to_state=FROZEN if op.frozen else "not frozen")
    return OpResult("done", detail={"frozen": op.frozen, "unchanged": unchanged, "open_attempts": open_attempts})


def record_rollback(commit: Commit, op: RecordRollback) -> OpResult:
    """Freeze the cluster for the rest of its generation, and audit the first proof."""
    row = (commit.head.generation, commit.now_ms, op.worker, op.evidence, commit.head.frozen)
    if commit.tables.execute(_INSERT_ROLLBACK, row).rowcount == 0:
        return OpResult("done", again=True)
    commit.head = replace(commit.head, frozen=True)
    commit.mark_changed("head")
    commit.audit(Cause(commit.voter, "freeze", fact=Fact("rollback", op.evidence, worker=op.worker)), to_state=FROZEN)
    return OpResult("done")


def current_rollback(db: sqlite3.Connection) -> Rollback | None:
    """Return the rollback that has halted this generation, or None."""
    found = db.execute(_ROLLBACK).fetchone()
    return None if found is None else Rollback(found[0], found[1], found[2], bool(found[3]))


def current_freeze(db: sqlite3.Connection) -> Freeze | None:
    """Return the freeze in force, or None."""
    frozen = db.execute("SELECT frozen FROM head").fetchone()[0]
    found = db.execute(_NEWEST).fetchone() if frozen else None
    return None if found is None else Freeze(found[0], found[1], found[2], current_rollback(db))


def overlaps_last_freeze(db: sqlite3.Connection, first_ms: int, last_ms: int) -> bool:
    """Return whether a time range overlaps the latest freeze, provided that freeze has ended."""
    found = db.execute(_OVERLAPS_LAST_FREEZE, {"first": first_ms, "last": last_ms}).fetchone()
    return found is not None and bool(found[0])


CHANGES: Final[Handlers] = {SetFrozen: set_frozen}
