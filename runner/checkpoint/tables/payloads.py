"""Stores targets by digest."""

import sqlite3
from typing import Final

_UNUSED: Final = (
    "DELETE FROM payloads WHERE digest = ?1 AND NOT EXISTS (SELECT 1 FROM runs WHERE digest = ?1)"
    " AND NOT EXISTS (SELECT 1 FROM schedules WHERE digest = ?1)"
)


def store(db: sqlite3.Connection, digest: str, target: bytes) -> None:
    """Store a target's bytes under their digest, once."""
    db.execute("INSERT OR IGNORE INTO payloads (digest, target) VALUES (?, ?)", (digest, target))


def delete_unused(db: sqlite3.Connection, digest: str) -> None:
    """Delete a target unless a run or schedule refers to it."""
    db.execute(_UNUSED, (digest,))
