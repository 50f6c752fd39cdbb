"""Freezes the cluster during an incident. Reports, fences, cancellations and attestations still apply."""

import sqlite3
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from fencepost.runner.checkpoint.ops.management_ops import SetFrozen
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.tables import schema
from fencepost.runner.checkpoint.tables.schema import OPEN
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit, Handlers

FROZEN: Final = "frozen"

_OPEN: Final = f"SELECT COUNT(*) FROM attempts WHERE {OPEN}"  # noqa: S608 -- a constant of this package
_NEWEST: Final = (
    "SELECT at_ms, actor, evidence FROM events WHERE op = 'freeze' ORDER BY revision DESC, ordinal DESC LIMIT 1"
)
_ENDED: Final = f"SELECT at_ms FROM events WHERE {schema.CHANGES} AND op = 'unfreeze' AND revision > newest.revision ORDER BY revision LIMIT 1"  # noqa: S608 -- constants of this package
_OVERLAPS_LAST_FREEZE: Final = (
    f"SELECT at_ms <= :last AND :first <= ({_ENDED}) FROM"  # noqa: S608 -- constants of this package
    " (SELECT revision, at_ms FROM events WHERE op = 'freeze' ORDER BY revision DESC LIMIT 1) AS newest"
)


@dataclass(frozen=True, slots=True)
class Freeze:
    """The time, principal and stated reason of a freeze."""

    since_ms: int
    by: str
    because: str | None = None


def set_frozen(commit: Commit, op: SetFrozen) -> OpResult:
    """Freeze or unfreeze the cluster. While frozen, no run is created, claimed or permitted.

    A change is audited. Notifications are exempt from the freeze.
    Running attempts continue, and the result counts them. After an unfreeze, catch-up policies handle missed
    occurrences.
    """
    open_attempts = commit.tables.execute(_OPEN).fetchone()[0]
    unchanged = commit.head.frozen is op.frozen
    if not unchanged:
        commit.head = replace(commit.head, frozen=op.frozen)
        commit.mark_changed("head")
        action = "freeze" if op.frozen else "unfreeze"
        commit.audit(Cause(op.operation.principal, action), to_state=FROZEN if op.frozen else "not frozen")
    return OpResult("done", detail={"frozen": op.frozen, "unchanged": unchanged, "open_attempts": open_attempts})


def current_freeze(db: sqlite3.Connection) -> Freeze | None:
    """Return the freeze in force, or None."""
    frozen = db.execute("SELECT frozen FROM head").fetchone()[0]
    found = db.execute(_NEWEST).fetchone() if frozen else None
    return None if found is None else Freeze(*found)


def overlaps_last_freeze(db: sqlite3.Connection, first_ms: int, last_ms: int) -> bool:
    """Return whether a time range overlaps the latest freeze, provided that freeze has ended."""
    found = db.execute(_OVERLAPS_LAST_FREEZE, {"first": first_ms, "last": last_ms}).fetchone()
    return found is not None and bool(found[0])


CHANGES: Final[Handlers] = {SetFrozen: set_frozen}
