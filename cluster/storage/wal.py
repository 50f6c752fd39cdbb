"""WAL checkpoints: a thread copies most frames, and the event loop copies the rest.

SQLite's automatic checkpoint would block the loop inside a commit. With passive checkpoints alone, a busy writer's WAL
would grow forever, because SQLite restarts a WAL only after copying all of it.
"""

import os
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Final

from fencepost.cluster.storage import fsync
from fencepost.cluster.storage.page_checksums import PAGE_BYTES
from fencepost.cluster.storage.sqlite import BUSY_MS, unusable_file_error

STEP_BYTES: Final = 32 << 20
"""How much of a WAL the event loop may copy or free at once. Freeing alone can take two seconds per GiB."""

_RETRY_LATER_CODES = frozenset({sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED, sqlite3.SQLITE_FULL})


def size(path: Path) -> int:
    """Return the size of a file's WAL in bytes; 0 if it has none."""
    try:
        return os.stat(f"{path}-wal").st_size  # noqa: PTH116 - runs in every tick, so avoid building a Path
    except FileNotFoundError:
        return 0


def sync_leftover(path: Path) -> None:
    """Sync a WAL left by the previous process, without modifying it. Call this before opening the database.

    A process killed between write and sync leaves a transaction that SQLite reads but never syncs, so a power loss
    could still undo it.

    Blocks: for two fsyncs, if there is a WAL.

    Raises:
        Unfit: the WAL or its directory cannot be synced.
    """
    leftover = path.with_name(path.name + "-wal")
    try:
        if leftover.exists():
            fsync.sync_file(leftover)
            fsync.sync_folder(path.parent)
    except OSError as error:
        raise unusable_file_error(path, error) from error


def backfill(path: Path) -> int:
    """Run a passive WAL checkpoint on a separate connection, for use in a thread.

    It neither waits for locks nor blocks readers and writers.

    Returns:
        The bytes that readers kept it from copying; the WAL's size if the checkpoint was postponed.

    Raises:
        sqlite3.Error: the disk failed. A full disk or a lock only postpones the checkpoint.
    """
    uri = path.absolute().as_uri()
    db = sqlite3.connect(f"{uri}?mode=rw", uri=True, isolation_level=None)
    try:
        db.execute("PRAGMA busy_timeout = 0")
        # Before SQLite 3.51.3, commits are lost if a writer resets the WAL while a checkpoint is starting ("The
        # WAL-Reset Bug" in https://sqlite.org/wal.html). An open read transaction rules that out: it either uses the
        # WAL, which blocks the reset, or only the database file, which blocks the checkpoint.
        with closing(sqlite3.connect(f"{uri}?mode=ro", uri=True, isolation_level=None, timeout=0)) as reader:
            reader.execute("BEGIN")
            reader.execute("PRAGMA schema_version").fetchall()
            ((busy, frames, copied),) = db.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchall()
    except sqlite3.OperationalError as error:
        if error.sqlite_errorcode not in _RETRY_LATER_CODES:
            raise
        return size(path)
    finally:
        db.close()
    return size(path) if busy else int(frames - copied) * PAGE_BYTES


def finish(db: sqlite3.Connection, wal_bytes: int = 0) -> tuple[bool, bool]:
    """Copy the rest of the WAL into the file and empty it, without waiting for readers.

    Args:
        db: the writer, outside of any transaction.
        wal_bytes: the WAL's size. A WAL over `STEP_BYTES` only shrinks by that much, and gains an empty commit.

    Returns:
        Whether all committed pages are in the file and synced; whether the WAL is empty now.

    Raises:
        sqlite3.Error: the disk failed; a full disk or a lock of others only postpones.
    """
    is_large = wal_bytes > STEP_BYTES
    db.execute("PRAGMA busy_timeout = 0")
    try:
        busy, frames, copied = db.execute(f"PRAGMA wal_checkpoint({'RESTART' if is_large else 'TRUNCATE'})").fetchone()
        if is_large and not busy:
            _shrink(db, wal_bytes - STEP_BYTES)
    except sqlite3.OperationalError as error:
        if error.sqlite_errorcode not in _RETRY_LATER_CODES:
            raise
        return False, False
    finally:
        db.execute(f"PRAGMA busy_timeout = {BUSY_MS}")
    return 0 <= frames == copied, not busy and not is_large


def _shrink(db: sqlite3.Connection, to_bytes: int) -> None:
    """Truncate a fully copied WAL by committing a write that changes nothing.

    SQLite applies `journal_size_limit` in the commit that restarts a WAL.
    """
    db.execute(f"PRAGMA journal_size_limit = {to_bytes}").fetchall()
    try:
        db.execute("PRAGMA user_version = 0")
    finally:
        db.execute("PRAGMA journal_size_limit = -1").fetchall()
