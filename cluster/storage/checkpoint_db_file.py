"""Startup verification of checkpoint.db against its page checksums.

A corrupt file is replaced by an empty placeholder and kept until the leader's snapshot arrives. A single voter rebuilds
from its log instead, if that still starts at 1.
"""

import sqlite3
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from fencepost import fsync
from fencepost.cluster.ports import Identity
from fencepost.cluster.storage import checkpoint_db_schema, wal
from fencepost.cluster.storage.checksum_file import Checksums, sync_removal
from fencepost.cluster.storage.page_checksums import PageChecksums
from fencepost.cluster.storage.sqlite import UNREADABLE, unusable_file_error

QUARANTINE_FILE: Final = "checkpoint.db.changed"


@dataclass(frozen=True, slots=True)
class Verification:
    """The result of verifying checkpoint.db.

    Attributes:
        is_corrupt: the file does not match its checksums.
        is_unverified: there were no checksums, because the file is new or an operator removed them.
    """

    checksums: PageChecksums
    is_corrupt: bool
    is_unverified: bool


def verify_file(
    path: Path, identity: Identity, connect: Callable[[], sqlite3.Connection], known: Checksums | None = None
) -> Verification:
    """Checkpoint the WAL and verify every page. `connect` creates the file if it is missing.

    Updates the checksum file, and deletes a missing database's WAL. A blocked checkpoint skips the verification.

    Blocks: while reading the whole file, at least a second per GiB, unless it is a snapshot with `known` checksums.

    Raises:
        Unfit: the file is unreadable or belongs to another cluster.
    """
    if not path.is_file():
        remove_wal_and_checksums(path)
    try:
        checksums = PageChecksums(path)
        is_unverified = not checksums.path.exists()
        if is_unverified:
            sync_removal(checksums.path)
        # Before connecting: SQLite copies the WAL when the connection closes, even after an error.
        checksums.record_commits()
        checksums.sync()
        with closing(connect()) as db:
            if checkpoint_db_schema.tables_exist(db):
                checkpoint_db_schema.read_applied_state(path, db, identity)
            complete, _ = wal.finish(db)
        if not complete:  # another process reads it
            wal.sync_leftover(path)  # its header may be from `wal.restart_unsynced`
            checksums.load_unverified()
        return Verification(checksums, is_corrupt=complete and not checksums.check(known), is_unverified=is_unverified)
    except (*UNREADABLE, OSError) as error:
        raise unusable_file_error(path, error) from error


def is_quarantined(path: Path) -> bool:
    """Whether a corrupt file was moved aside and no snapshot has replaced it yet."""
    return path.with_name(QUARANTINE_FILE).exists()


def quarantine_file(path: Path, *, is_needed: bool) -> None:
    """Rename a closed, corrupt file if it `is_needed` as the only local copy of its rows; otherwise delete it.

    An earlier quarantined file is never replaced. The WAL and checksums are removed in either case.

    Raises:
        OSError: the disk failed.
    """
    if is_needed and not is_quarantined(path):
        path.replace(path.with_name(QUARANTINE_FILE))
    else:
        path.unlink()
    remove_wal_and_checksums(path)
    fsync.sync_folder(path.parent)


def remove_wal_and_checksums(path: Path) -> None:
    """Remove the WAL and checksums of a file that is being replaced. The caller syncs the directory.

    SQLite would otherwise replay the WAL into the new file.
    """
    for name in (f"{path.name}-wal", f"{path.name}-shm", f"{path.stem}.sums", f"{path.stem}.mark"):
        path.with_name(name).unlink(missing_ok=True)
