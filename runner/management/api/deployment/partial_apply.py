"""A large apply prunes in steps, and stores a result only with the last. Its refusal may therefore follow an effect."""

import sqlite3
from typing import Final

from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.tables.access import events
from fencepost.runner.ids import uuid7_ms
from fencepost.runner.management.api.idempotency_key import SKEW_MS
from fencepost.runner.management.api.replies import partly_applied

MIN_STEP: Final = 50
"""How many deletions suggest a step. Even an apply of 1,000 schedules prunes fewer than this without one."""


def reject_partial_apply(db: sqlite3.Connection, *, key: str, refusal: OpResult) -> None:
    """Raise an error with an unknown outcome if any try of a refused apply may have pruned definitions."""
    if refusal.reason == "key_reused":
        return
    # The key has the time of the client's clock, which may be ahead.
    pruned = events.count_pruned_by_key(db, since_ms=(uuid7_ms(key) or 0) - SKEW_MS)
    if "already_pruned" in refusal.detail or key in pruned:
        raise partly_applied(refusal, "Earlier steps of this apply pruned definitions")
    # Deletions from before cluster version 7 have no key, so they may belong to any apply.
    if pruned.get(None, 0) >= MIN_STEP:
        raise partly_applied(refusal, "An earlier try of this apply may have pruned definitions")
