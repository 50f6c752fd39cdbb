"""WAL checkpoints: most frames are copied while commits continue, and the rest while they wait.

SQLite's automatic checkpoint would block the loop inside a commit. With passive checkpoints alone, a busy writer's WAL
would grow forever, because SQLite restarts a WAL only after copying all of it.

With `synchronous=NORMAL`, SQLite syncs in two places: a checkpoint syncs the WAL and then the database, and the write
that restarts a WAL syncs the new header.
"""

import os
import sqlite3
from contextlib import closing
from pathlib import Path
from threading import RLock
from typing import Final

from fencepost import fsync
from fencepost.cluster.storage.page_checksums import FRAME_BYTES, PAGE_BYTES, WAL_HEADER
from fencepost.cluster.storage.sqlite import BUSY_MS, open_reader, unusable_file_error

STEP_BYTES: Final = 32 << 20
"""How much of a WAL the event loop may copy or free at once. Freeing alone can take two seconds per GiB."""

_RETRY_LATER_CODES = frozenset({sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED, sqlite3.SQLITE_FULL})
_NEVER_SPILL_PAGES: Final = (1 << 31) - 1


class RestartGuard:
    """A read transaction that keeps the next commit from restarting a copied WAL, and so from syncing its header."""

    def __init__(self, path: Path) -> None:
        self._path, self._lock = path, RLock()
        self._reader: sqlite3.Connection | None = None

    def hold(self) -> None:
        """Move the transaction to the newest commit, from any thread. Later commits cannot be copied meanwhile."""
        with self._lock:
            self.release()
            self._reader = open_reader(self._path, any_thread=True)
            self._reader.execute("BEGIN")
            self._reader.execute("PRAGMA schema_version").fetchall()

    def release(self) -> None:
        """End the transaction, from any thread. Idempotent."""
        with self._lock:
            if self._reader is not None:
                self._reader.close()
                self._reader = None


def size(path: Path) -> int:
    """Return the size of a file's WAL in bytes; 0 if it has none."""
    try:
        return os.stat(f"{path}-wal").st_size  # noqa: PTH116 - runs in every tick, so avoid building a Path
    except FileNotFoundError:
        return 0


def growth_bytes(db: sqlite3.Connection, path: Path) -> int:
    """Return how much a file will grow when its writer's changes are copied into it. Many overwrite existing pages."""
    (total,) = db.execute("SELECT page_count * page_size FROM pragma_page_count, pragma_page_size").fetchone()
    return max(0, int(total) - path.stat().st_size)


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
        commit_one_frame(db)
    finally:
        db.execute("PRAGMA journal_size_limit = -1").fetchall()


def commit_one_frame(db: sqlite3.Connection) -> None:
    """Commit a write that changes nothing. It begins an empty WAL, and restarts a copied one that nobody reads."""
    db.execute("PRAGMA user_version = 0")


def begin_if_space(db: sqlite3.Connection) -> None:
    """Begin an empty WAL. A full disk leaves that to the next commit."""
    try:
        commit_one_frame(db)
    except sqlite3.OperationalError as error:
        if error.sqlite_errorcode != sqlite3.SQLITE_FULL:
            raise


def restart_unsynced(db: sqlite3.Connection, path: Path) -> bool:
    """Restart a fully copied WAL without syncing its new header; return False if it is empty or a reader uses it.

    SQLite syncs the header because a power loss could otherwise leave the old header and only some of the old frames,
    which recovery would replay over newer pages. This overwrites only the first frame, so that either all old frames
    stay valid or none does. After True, nothing more may be written until `sync_restarted` has returned: the caller
    must not commit, and a large transaction stays in memory until `allow_spills`.

    Args:
        db: the writer, with `synchronous=NORMAL` and outside of any transaction.
    """
    if not (old_header := _read_header(path)):  # a power loss could bring back the frames of a truncated WAL
        return False
    db.execute("PRAGMA synchronous = OFF")
    try:
        commit_one_frame(db)
    finally:
        db.execute("PRAGMA synchronous = NORMAL")
    if _read_header(path) == old_header:
        return False
    db.execute(f"PRAGMA cache_spill = {_NEVER_SPILL_PAGES}")
    return True


def sync_restarted(path: Path) -> None:
    """Sync the header that `restart_unsynced` wrote, then free up to `STEP_BYTES` of old frames; from any thread."""
    file = path.with_name(f"{path.name}-wal")
    fsync.sync_file(file)
    os.truncate(file, max(WAL_HEADER + FRAME_BYTES, size(path) - STEP_BYTES))


def allow_spills(db: sqlite3.Connection) -> None:
    """Let a transaction that outgrows the page cache write to the WAL again, as by default.

    Unlike `ON` and `OFF`, a number of pages takes effect within a transaction.
    """
    db.execute("PRAGMA cache_spill = 1")


def _read_header(path: Path) -> bytes:
    with path.with_name(f"{path.name}-wal").open("rb", buffering=0) as file:
        return file.read(WAL_HEADER)
