"""Startup verification of checkpoint.db against its page checksums.

A corrupt file is replaced by an empty, *void* one and kept until the leader's snapshot arrives. A single voter rebuilds
from its log instead, if that still starts at 1.
"""

import sqlite3
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from fencepost.cluster.ports import Identity
from fencepost.cluster.storage import checkpoint_db_schema, fsync, wal
from fencepost.cluster.storage.page_checksums import Checksums, PageChecksums
from fencepost.cluster.storage.sqlite import UNREADABLE, unusable

CHANGED: Final = "checkpoint.db.changed"


@dataclass(frozen=True, slots=True)
class Verification:
    """The result of verifying checkpoint.db.

    Attributes:
        altered: the file does not match its checksums.
        believed: there were no checksums, because the file is new or an operator removed them.
    """

    sums: PageChecksums
    altered: bool
    believed: bool


def verify_file(
    path: Path, identity: Identity, connect: Callable[[], sqlite3.Connection], known: "Checksums | None" = None
) -> Verification:
    """Checkpoint the WAL and verify every page. `connect` creates the file if it is missing.

    Updates the checksum file, and deletes a missing database's WAL. A blocked checkpoint skips the verification.

    Blocks: while reading the whole file, at least a second per GiB, unless it is a snapshot with `known` checksums.

    Raises:
        Unfit: the file is unreadable or belongs to another cluster.
    """
    if not path.is_file():
        remove_wal(path)
    try:
        sums = PageChecksums(path)
        believed = not sums.path.exists()
        with closing(connect()) as db:
            if checkpoint_db_schema.tables_exist(db):
                checkpoint_db_schema.read(path, db, identity)
            sums.record_commits()
            sums.sync()
            complete, _ = wal.finish(db)
        if not complete:  # another process reads it
            sums.load_unverified()
        return Verification(sums, altered=complete and not sums.check(known), believed=believed)
    except (*UNREADABLE, OSError) as error:
        raise unusable(path, error) from error


def is_quarantined(path: Path) -> bool:
    """Whether a corrupt file was moved aside and no snapshot has replaced it yet."""
    return path.with_name(CHANGED).exists()


def quarantine_file(path: Path, *, is_needed: bool) -> None:
    """Rename a closed, corrupt file if it `is_needed` as the only local copy of its rows; otherwise delete it.

    An earlier quarantined file is never replaced. The WAL and checksums are removed in either case.

    Raises:
        OSError: the disk failed.
    """
    if is_needed and not is_quarantined(path):
        path.replace(path.with_name(CHANGED))
    else:
        path.unlink()
    remove_wal(path)
    fsync.sync_folder(path.parent)


def remove_wal(path: Path) -> None:
    """Remove the WAL and checksums of a file that is being replaced. The caller syncs the directory.

    SQLite would otherwise replay the WAL into the new file.
    """
    for name in (f"{path.name}-wal", f"{path.name}-shm", f"{path.stem}.sums"):
        path.with_name(name).unlink(missing_ok=True)
