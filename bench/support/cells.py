"""A minimal state machine of versioned cells, updated by compare-and-set."""

import sqlite3
from collections.abc import Sequence
from typing import Final

import msgspec

ABSENT: Final = 0  # the version that a cell has before it is first set

_CREATE: Final = "INSERT INTO cell VALUES (?, 1, ?) ON CONFLICT DO NOTHING"
_CHANGE: Final = "UPDATE cell SET version = version + 1, value = ? WHERE key = ? AND version = ?"


class CompareAndSet(msgspec.Struct, frozen=True, array_like=True):
    """Set one cell, if its version is as expected.

    Attributes:
        expected: `ABSENT` to create the cell.
    """

    key: bytes
    expected: int
    value: bytes


_encoder: Final = msgspec.msgpack.Encoder()
_decoder: Final = msgspec.msgpack.Decoder(tuple[CompareAndSet, ...])


def encode(ops: Sequence[CompareAndSet]) -> bytes:
    """Encode operations as one command. They are applied independently, in order."""
    return _encoder.encode(ops)


class Cells:
    """A replicated table of cells. Results have one byte per operation: 1 for success, 0 for a version conflict."""

    version = 1
    lowest_version = 1

    def create(self, db: sqlite3.Connection) -> None:
        """Create the `cell` table."""
        db.execute(
            "CREATE TABLE cell (key BLOB PRIMARY KEY, version INTEGER NOT NULL, value BLOB NOT NULL) WITHOUT ROWID"
        )

    def upgrade_schema(self, db: sqlite3.Connection) -> None:
        """Do nothing: the schema never changes."""

    def apply(self, db: sqlite3.Connection, command: bytes) -> object:
        """Apply a command's compare-and-sets; return a byte for each, 1 if it wrote. Invalid input returns b''."""
        try:
            ops = _decoder.decode(command)
        except msgspec.MsgspecError:
            return b""
        return bytes(_set(db, op) for op in ops)

    def flush(self, db: sqlite3.Connection) -> None:
        """Do nothing: `apply` writes directly."""

    def committed(self) -> None:
        """Do nothing: there are no subscribers."""

    def clear_caches(self) -> None:
        """Do nothing: there is no cache."""


def _set(db: sqlite3.Connection, op: CompareAndSet) -> bool:
    """Write the cell if it has the expected version, or is absent as expected; return whether it was written."""
    if op.expected == ABSENT:
        return db.execute(_CREATE, (op.key, op.value)).rowcount == 1
    return db.execute(_CHANGE, (op.value, op.key, op.expected)).rowcount == 1
