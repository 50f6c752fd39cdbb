"""Reads the data folders of release 0.0.1 without changing them, and selects the history to migrate."""

import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from fencepost.cluster.entry import INITIAL_INDEX, Entry
from fencepost.cluster.ports import Identity
from fencepost.cluster.storage import checkpoint_db_schema, high_water_mark, raft_db_schema
from fencepost.cluster.storage.high_water_mark import HighWaterMark, MarkFile
from fencepost.cluster.storage.rollback import was_rolled_back
from fencepost.cluster.storage.sqlite import UNREADABLE, open_unmodified
from fencepost.errors import Failure

CHECKPOINT_FORMAT: Final = 5
CATCH_UP: Final = (
    "start all voters with release 0.0.1, wait until `fencepost status` shows an owner, stop them, and migrate again"
)
REPAIR: Final = "copy the whole folder again, or replace this voter's disk with release 0.0.1 first"


@dataclass(frozen=True, slots=True)
class LegacyCheckpoint:
    """How far a checkpoint.db has applied the log. `path` is None if the voter has not created its tables."""

    path: Path | None = None
    index: int = INITIAL_INDEX
    term: int = 0
    digest: bytes = bytes(32)


@dataclass(frozen=True, slots=True)
class LegacyDisk:
    """One voter's data folder. The log is contiguous and not empty."""

    folder: Path
    identity: Identity
    log: Sequence[Entry]
    checkpoint: LegacyCheckpoint


@contextmanager
def open_legacy(path: Path) -> Iterator[sqlite3.Connection]:
    """Open a database read-only, including its WAL. Raises Failure if it or a value in it cannot be read."""
    try:
        with open_unmodified(path) as db:
            yield db
    except (*UNREADABLE, msgspec.MsgspecError) as error:
        raise Failure(f"{path}: cannot be read ({' '.join(str(error).split())}); {REPAIR}") from error


def is_legacy(folder: Path) -> bool:
    """Return whether the folder holds a raft.db in the format of release 0.0.1."""
    path = folder / raft_db_schema.FILE_NAME
    if not path.is_file():
        return False
    with open_legacy(path) as db:
        return bool(db.execute("SELECT format FROM identity").fetchone() == (raft_db_schema.LEGACY_FORMAT,))


def read_disk(folder: Path) -> LegacyDisk:
    """Read and verify a folder that the caller has locked. Raises Failure or Unfit if it is damaged or incomplete."""
    path = folder / raft_db_schema.FILE_NAME
    with open_legacy(path) as db:
        _check_integrity(path, db)
        identity = raft_db_schema.read_identity(path, db)
        rows = db.execute("SELECT command, idx, term FROM log ORDER BY idx").fetchall()
        log = [Entry(*row) for row in msgspec.convert(rows, list[tuple[bytes, int, int]])]
        state = db.execute("SELECT commit_index, syncs FROM standing").fetchone()
        commit_index, syncs = msgspec.convert(state, tuple[int, int])
    if not log or log[-1].index - log[0].index != len(log) - 1 or commit_index > log[-1].index:
        raise Failure(f"{path}: log entries are missing; {REPAIR}")
    with closing(HighWaterMark.open(folder / high_water_mark.FILE_NAME, MarkFile, identity.disk_id)) as mark:
        if was_rolled_back(mark.newest, syncs) or mark.newest.floor is not None:
            raise Failure(
                f"{path}: lacks entries that this voter acknowledged. If the folder is a copy, copy it again with its"
                f" -wal files; otherwise {CATCH_UP}"
            )
    return LegacyDisk(folder, identity, log, _read_checkpoint(folder / checkpoint_db_schema.FILE_NAME, identity))


def _read_checkpoint(path: Path, identity: Identity) -> LegacyCheckpoint:
    """Return the applied position and digest, or an empty checkpoint; raise `Failure` if corrupt or foreign."""
    if not path.exists():
        return LegacyCheckpoint()
    with open_legacy(path) as db:
        if not checkpoint_db_schema.tables_exist(db):
            return LegacyCheckpoint()
        _check_integrity(path, db)
        origin = db.execute("SELECT format, cluster_id, generation FROM cluster_applied").fetchone()
        if origin != (CHECKPOINT_FORMAT, identity.cluster_id, identity.generation):
            raise Failure(f"{path}: belongs to another cluster or release than raft.db; {REPAIR}")
        applied = db.execute("SELECT applied_index, applied_term, digest FROM cluster_applied").fetchone()
        return LegacyCheckpoint(path, *msgspec.convert(applied, tuple[int, int, bytes]))


def _check_integrity(path: Path, db: sqlite3.Connection) -> None:
    """Raise Failure if SQLite's `quick_check` finds damage."""
    if db.execute("PRAGMA quick_check(1)").fetchone() != ("ok",):
        raise Failure(f"{path}: the database is damaged; {REPAIR}")


def select_history(disks: Sequence[LegacyDisk]) -> tuple[LegacyCheckpoint, list[Entry]]:
    """Return the most advanced checkpoint of all voters, and the log entries that follow it.

    Neither checkpoint.db nor the commit index is synced on commit, so both can lag behind what clients were told. The
    log with the highest (last term, last index) holds every committed entry (Raft, section 5.4.1). All of it is kept,
    as it would be if its voter won the next election.

    Raises:
        Failure: the folders contradict each other.
    """
    base = max((disk.checkpoint for disk in disks), key=lambda checkpoint: checkpoint.index)
    newest = max(disks, key=lambda disk: (disk.log[-1].term, disk.log[-1].index))
    commands = {(entry.index, entry.term): entry.command for entry in newest.log}
    tail = [entry for entry in newest.log if entry.index > base.index]
    if (base.index, base.term) not in commands:
        raise Failure(
            f"{newest.folder}: the newest log does not continue the newest checkpoint (entry {base.index}); {CATCH_UP}"
        )
    for disk in disks:
        if disk.checkpoint.index == base.index and disk.checkpoint.digest != base.digest:
            raise Failure(f"{disk.checkpoint.path} and {base.path} differ at entry {base.index}; {CATCH_UP}")
        for entry in disk.log:  # entries of that release have no checksum, so compare the copies
            if entry.index > base.index and commands.get((entry.index, entry.term), entry.command) != entry.command:
                raise Failure(
                    f"the logs in {disk.folder} and {newest.folder} differ at entry {entry.index}; {CATCH_UP}"
                )
    return base, tail
