"""Creates, identifies and locks a data directory. The identity is checked before any file is opened for writing."""

import os
import sys
from collections.abc import Collection
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Self

from fencepost import fsync
from fencepost.cluster.entry import INITIAL_INDEX, TABLES_INDEX
from fencepost.cluster.errors import RESTORE, Unfit
from fencepost.cluster.ports import Identity
from fencepost.cluster.storage import checkpoint_db_schema, raft_db_schema
from fencepost.cluster.storage.sqlite import UNREADABLE, open_reader, open_unmodified, open_writer, unusable_file_error
from fencepost.manual import cite

if sys.platform != "win32":  # there, this module is imported only to print help
    import fcntl

LOCK_NAME: Final = "lock"
RETIRED_RAFT: Final = "raft.db.retired"  # in the old folder that `fencepost migrate` keeps
GROWN: Final = "grown"
"""Marks a single voter that `fencepost grow` converted; stages the new voters' files until they are moved."""


@dataclass(frozen=True, slots=True)
class Tables:
    """The initial state of a restored or grown cluster.

    Attributes:
        path: a database with the state machine's tables. It must have no writer.
        version: the cluster version that the tables require.
    """

    path: Path
    version: int


def create_disk(data_dir: Path, identity: Identity, tables: Tables | None = None) -> None:
    """Create a voter's data directory, with raft.db holding its identity, term 0 and a no-op entry.

    raft.db is renamed into place only after it, the high-water mark and any checkpoint.db are durable.

    Args:
        data_dir: must be missing or empty.
        tables: the initial checkpoint.db, the same for all voters. The log then starts after the initial entry, so that
            startup can never rebuild empty tables instead.

    Raises:
        Unfit: the directory is not empty or not writable, or the identity is inconsistent.
    """
    if identity.members.get(identity.name) != identity.disk_id:
        raise Unfit(f"the member list lacks {identity.name} or its disk ID; run `fencepost init` again")
    path = data_dir / raft_db_schema.FILE_NAME
    try:
        data_dir.mkdir(parents=True, exist_ok=True)
        if any(data_dir.iterdir()):
            raise Unfit(f"{data_dir}: the directory is not empty; specify a new one")
        if tables is not None:
            _copy_tables(tables, data_dir / checkpoint_db_schema.FILE_NAME, identity)
        fresh = path.with_name(path.name + ".new")
        raft_db_schema.create(fresh, identity, INITIAL_INDEX if tables is None else TABLES_INDEX)
        fresh.rename(path)
        (data_dir / LOCK_NAME).touch()
        fsync.sync_folder(data_dir)
    except OSError as error:
        raise unusable_file_error(path, error) from error


def _copy_tables(tables: Tables, target: Path, identity: Identity) -> None:
    """Copy the database to `target`, reset the copy for a new cluster with `identity`, and fsync it."""
    try:
        with closing(open_reader(tables.path)) as source, closing(open_writer(target, "FULL", create=True)) as copy:
            source.backup(copy)
            checkpoint_db_schema.reset_for_new_cluster(copy, identity, tables.version)
            copy.execute("PRAGMA journal_mode = DELETE")  # everything in one file
    except UNREADABLE as error:
        raise unusable_file_error(target, error) from error
    fsync.sync_file(target)


def replacement_identity(
    *, cluster_id: str, name: str, disk_id: str, members: Collection[str], generation: int = 1
) -> Identity:
    """Return the identity of a disk that replaces a lost one.

    Args:
        disk_id: a new random ID.
        members: all voter names. Their disk IDs are learned through replication.
    """
    disks = {member: disk_id if member == name else "" for member in members}
    return Identity(cluster_id=cluster_id, generation=generation, name=name, disk_id=disk_id, members=disks)


def migration_draft(data_dir: Path) -> Path:
    """Return where `fencepost migrate` builds the replacement of a data folder. A mount point has it inside."""
    real = Path(os.path.realpath(data_dir))
    return real.parent / f".{real.name}.migrating"


def require_disk(data_dir: Path) -> None:
    """Raise `Unfit`, with cause and fix, if the directory has no raft.db or was retired by `fencepost grow`."""
    if (data_dir / GROWN).exists():
        raise Unfit(
            f"{data_dir}: this voter has grown into a cluster of three and cannot start again; start the new voters, or"
            " rerun `fencepost grow` if it was interrupted"
        )
    if not (data_dir / raft_db_schema.FILE_NAME).is_file():
        if (data_dir / RETIRED_RAFT).exists():
            raise Unfit(f"{data_dir}: `fencepost migrate` has retired this folder; start the migrated one instead")
        draft = migration_draft(data_dir)
        if draft.exists() or (data_dir / draft.name).exists():
            raise Unfit(f"{data_dir}: a migration was interrupted; run `fencepost migrate DIR` again")
        raise Unfit(
            f"{data_dir}: not a voter's data directory (no raft.db). For a new cluster, run `fencepost init`."
            f" If this voter has lost its disk, use `fencepost voter prepare`; if a majority has, {RESTORE}"
        )


def read_identity(data_dir: Path) -> Identity:
    """Read the disk identity without modifying the directory.

    Raises:
        Unfit: raft.db is missing, unreadable or in an unsupported format.
    """
    require_disk(data_dir)
    path = data_dir / raft_db_schema.FILE_NAME
    try:
        with open_unmodified(path) as db:
            (found,) = db.execute("SELECT format FROM identity").fetchone() or (None,)
            if found == raft_db_schema.LEGACY_FORMAT:
                raise Unfit(
                    f"{path}: written by release 0.0.1; stop all voters and run `fencepost migrate DIR`"
                    f" (see {cite('docs/operate/upgrade-from-0.0.1.md')})"
                )
            if found != raft_db_schema.FORMAT:
                raise Unfit(
                    f"{path}: format {found}, but this release supports {raft_db_schema.FORMAT}; start the version that wrote it"
                )
            return raft_db_schema.read_identity(path, db)
    except UNREADABLE as error:
        raise unusable_file_error(path, error) from error


def check_identity(identity: Identity, data_dir: Path, *, name: str, cluster_id: str, members: Collection[str]) -> None:
    """Raise `Unfit` if the disk identity differs from the configuration."""
    for what, on_disk, configured in (
        ("cluster", identity.cluster_id, cluster_id),
        ("voter", identity.name, name),
        ("members", ", ".join(sorted(identity.members)), ", ".join(sorted(members))),
    ):
        if on_disk != configured:
            raise Unfit(
                f"{data_dir}: {what} mismatch: {on_disk} on disk, {configured} in the configuration; correct one of them"
            )


def lock_holder(folder: Path) -> int | None:
    """Return the PID that has locked a data directory, or None. Raises OSError.

    Reads /proc/locks, because taking the lock could make a concurrent start fail.
    """
    inode = f":{(folder / LOCK_NAME).stat().st_ino} "
    lines = (line for line in Path("/proc/locks").read_text().splitlines() if "FLOCK" in line and inode in line)
    return next((int(line.split()[-4]) for line in lines), None)


class FolderLock:
    """An exclusive lock on a data folder, held until `release()` or the end of the process."""

    def __init__(self, descriptor: int) -> None:
        """Take ownership of an already locked descriptor; see `take`."""
        self._descriptor = descriptor

    @classmethod
    def take(cls, data_dir: Path) -> Self:
        """Lock the folder without waiting, creating its lock file if needed.

        Raises:
            Unfit: another process holds it, or the folder cannot be written.
        """
        path = data_dir / LOCK_NAME
        try:
            descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
        except OSError as error:
            raise unusable_file_error(path, error) from error
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError as error:
            os.close(descriptor)
            if not isinstance(error, BlockingIOError | PermissionError):  # a lock emulated by fcntl may give EACCES
                raise Unfit(f"{data_dir} cannot be locked: {error.strerror}; use a local file system") from error
            raise Unfit(f"{data_dir}: another process is using this directory; stop it first") from error
        return cls(descriptor)

    def release(self) -> None:
        """Release the folder. Idempotent."""
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1
