"""Stores targets by digest."""

import sqlite3
from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import Final

import msgspec

from fencepost.worker.protocol import Target

_STORE: Final = "INSERT OR IGNORE INTO payloads (digest, target) VALUES (?, ?)"
_UNUSED: Final = (
    "DELETE FROM payloads WHERE digest = :digest AND NOT EXISTS (SELECT 1 FROM runs WHERE digest = :digest)"
    " AND NOT EXISTS (SELECT 1 FROM schedules WHERE digest = :digest)"
)
_MAX_CACHED_BYTES: Final = 4_096

_decode = msgspec.json.Decoder(Target).decode
_decode_cached = lru_cache(maxsize=4_096)(_decode)  # most runs of a schedule have the same target


def decode_target(encoded: bytes) -> Target:
    """Decode a stored target. Large ones are not cached: those of one-off jobs would take half a gigabyte."""
    target: Target = _decode_cached(encoded) if len(encoded) <= _MAX_CACHED_BYTES else _decode(encoded)
    return target


def store(db: sqlite3.Connection, digest: str, target: bytes) -> None:
    """Store a target's bytes under their digest, once."""
    db.execute(_STORE, (digest, target))


def store_all(db: sqlite3.Connection, targets: Mapping[str, bytes]) -> None:
    """Store targets by digest, each once."""
    db.executemany(_STORE, targets.items())


def delete_unused(db: sqlite3.Connection, digest: str) -> None:
    """Delete a target unless a run or schedule refers to it."""
    db.execute(_UNUSED, {"digest": digest})


def replace_all(db: sqlite3.Connection, targets: Mapping[str, bytes], replaced: Iterable[str]) -> None:
    """Store targets by digest, and delete those with the `replaced` digests that nothing refers to."""
    store_all(db, targets)
    db.executemany(_UNUSED, ({"digest": each} for each in replaced))
