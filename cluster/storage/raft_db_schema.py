"""Creates the tables of raft.db and validates them at startup. Entries, term and vote have checksums."""

import sqlite3
import zlib
from pathlib import Path
from typing import Any, Final

from fencepost.cluster.entry import INITIAL_INDEX, NO_OP, TABLES_INDEX
from fencepost.cluster.errors import REPLACE_DISK, Unfit
from fencepost.cluster.ports import Identity
from fencepost.cluster.storage import high_water_mark
from fencepost.cluster.storage.sqlite import UNREADABLE, open_writer, unusable_file_error

FORMAT: Final = 4
LEGACY_FORMAT: Final = 2  # release 0.0.1; `fencepost migrate` converts it
FILE_NAME: Final = "raft.db"

_SCHEMA: Final = """
CREATE TABLE log (
  idx INTEGER PRIMARY KEY, term INTEGER NOT NULL, command BLOB NOT NULL, sum INTEGER NOT NULL);
CREATE TABLE raft_state (
  one INTEGER PRIMARY KEY CHECK (one = 1), term INTEGER NOT NULL, voted_for TEXT, commit_index INTEGER NOT NULL,
  syncs INTEGER NOT NULL, doubt TEXT, sum INTEGER NOT NULL);
CREATE TABLE installing (one INTEGER PRIMARY KEY CHECK (one = 1), idx INTEGER NOT NULL, term INTEGER NOT NULL);
CREATE TABLE identity (
  one INTEGER PRIMARY KEY CHECK (one = 1), format INTEGER NOT NULL, cluster_id TEXT NOT NULL,
  generation INTEGER NOT NULL, name TEXT NOT NULL, disk_id TEXT NOT NULL);
CREATE TABLE member (name TEXT PRIMARY KEY, disk_id TEXT NOT NULL) WITHOUT ROWID;
"""

_EXPECTED_SCHEMA: Final = frozenset(statement.strip().encode() for statement in _SCHEMA.split(";") if statement.strip())

Row = tuple[bytes, int, int]  # command, index, term
State = tuple[int, str | None, int, int, str | None]
"""Term, vote, commit index, transaction count, and why the tables are in doubt."""


def entry_checksum(index: int, term: int, command: bytes) -> int:
    """Return the CRC-32 of a log entry's index, term and command."""
    return zlib.crc32(command, zlib.crc32(b"%d/%d" % (index, term)))


def state_checksum(state: State) -> int:
    """Return the CRC-32 that is stored with the term, vote and counters in the `raft_state` row."""
    return zlib.crc32(repr(state).encode())


def mark_seed(identity: Identity) -> str:
    """Return the checksum seed that ties a high-water mark to this disk identity."""
    members = sorted(identity.members.items())
    return repr((identity.cluster_id, identity.generation, identity.name, identity.disk_id, members))


def create(path: Path, identity: Identity, first_index: int = INITIAL_INDEX) -> None:
    """Create a new disk's mark, then its raft.db with the identity, term 0 and the first entry.

    Raises:
        Unfit: the file cannot be written.
        OSError: the mark cannot be written.
    """
    high_water_mark.create(path.with_name(high_water_mark.FILE_NAME), mark_seed(identity), first_index)
    db = open_writer(path, "FULL", create=True)
    try:
        db.executescript(f"BEGIN IMMEDIATE; {_SCHEMA}")
        db.execute("INSERT INTO log VALUES (?, 0, ?, ?)", (first_index, NO_OP, entry_checksum(first_index, 0, NO_OP)))
        state: State = (0, None, first_index, 0, None)
        db.execute("INSERT INTO raft_state VALUES (1, ?, ?, ?, ?, ?, ?)", (*state, state_checksum(state)))
        identity_row = (FORMAT, identity.cluster_id, identity.generation, identity.name, identity.disk_id)
        db.execute("INSERT INTO identity VALUES (1, ?, ?, ?, ?, ?)", identity_row)
        db.executemany("INSERT INTO member VALUES (?, ?)", sorted(identity.members.items()))
        db.execute("COMMIT")
    except UNREADABLE as error:
        raise unusable_file_error(path, error) from error
    finally:
        db.close()


def read_identity(path: Path, db: sqlite3.Connection) -> Identity:
    """Return the identity of the disk.

    Raises:
        Unfit: the file cannot be read or holds none.
    """
    try:
        row: tuple[Any, ...] | None = db.execute(
            "SELECT cluster_id, generation, name, disk_id FROM identity"
        ).fetchone()
        members = dict(db.execute("SELECT name, disk_id FROM member ORDER BY name"))
    except UNREADABLE as error:
        raise unusable_file_error(path, error) from error
    cluster_id, generation, name, disk_id = row or (None,) * 4
    strings = (cluster_id, name, disk_id, *members, *members.values())
    if not (isinstance(generation, int) and all(isinstance(each, str) for each in strings)):
        raise Unfit(f"{path}: the disk identity is missing or corrupt; {REPLACE_DISK}")
    return Identity(cluster_id, generation, name, disk_id, members)


def read_raft_state(path: Path, db: sqlite3.Connection) -> State:
    """Verify the schema and return the stored term, vote and counters.

    Raises:
        Unfit: the file is unreadable or corrupt.
    """
    try:
        schema = {sql for (sql,) in db.execute("SELECT CAST(sql AS BLOB) FROM sqlite_schema WHERE sql IS NOT NULL")}
        if schema != _EXPECTED_SCHEMA or db.execute("PRAGMA quick_check(1)").fetchone() != ("ok",):
            raise Unfit(f"{path}: its tables are damaged; {REPLACE_DISK}")  # a later write would crash the voter
        row = db.execute("SELECT term, voted_for, commit_index, syncs, doubt, sum FROM raft_state").fetchone()
    except UNREADABLE as error:
        raise unusable_file_error(path, error) from error
    if row is None:
        raise Unfit(f"{path}: the term is missing; {REPLACE_DISK}")
    state: State = row[:-1]
    if row[-1] != state_checksum(state):
        raise Unfit(f"{path}: the term and vote are corrupt (checksum mismatch); {REPLACE_DISK}")
    return state


def read_log(path: Path, db: sqlite3.Connection, term: int, commit_index: int) -> tuple[list[Row], frozenset[int]]:
    """Return the log rows and the indices of corrupt entries, whose rows are replaced by no-ops of term 0.

    Raises:
        Unfit: the file is unreadable, or the log is inconsistent with the term and commit index.
    """
    try:
        found = db.execute("SELECT command, idx, term, sum FROM log ORDER BY idx").fetchall()
    except UNREADABLE as error:
        raise unusable_file_error(path, error) from error
    corrupt = frozenset(
        index for command, index, term, checksum in found if not _matches_checksum(command, index, term, checksum)
    )
    rows: list[Row] = [(NO_OP, row[1], 0) if row[1] in corrupt else row[:3] for row in found]
    _, first, previous = rows[0] if rows else (b"", 0, 0)
    of_genesis = first == INITIAL_INDEX or (first == TABLES_INDEX and previous == 0)  # no later entry has term 0
    if not rows or (of_genesis != (previous == 0) and first not in corrupt):
        raise Unfit(f"{path}: the start of the log is missing; {REPLACE_DISK}")
    for position, (_, index, entry_term) in enumerate(rows, start=first):
        if index != position or (entry_term < previous and index not in corrupt):
            raise Unfit(f"{path}: the log is damaged at entry {position}; {REPLACE_DISK}")
        previous = previous if index in corrupt else entry_term
    if previous > term or not first <= commit_index < first + len(rows):
        raise Unfit(f"{path}: the term or commit index is inconsistent with the log; {REPLACE_DISK}")
    return rows, corrupt


def _matches_checksum(command: bytes, index: int, term: int, checksum: int) -> bool:
    """Whether an entry matches its checksum. Corruption can also change a value's type."""
    try:
        return entry_checksum(index, term, command) == checksum
    except TypeError:
        return False
