"""Instruments a voter's real files to record I/O and simulate crashes."""

import sqlite3
from collections.abc import Callable
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, cast

from fencepost.cluster.entry import Entry
from fencepost.cluster.ports import Identity, StateMachine
from fencepost.cluster.storage.checkpoint_db import CheckpointStore
from fencepost.cluster.storage.checkpoint_db_file import QUARANTINE_FILE
from fencepost.cluster.storage.raft_db import LogStore
from fencepost.cluster.storage.wal_flush import WalFlush
from tests.explore.raft_faults.mark_file import SimulatedMark
from tests.explore.raft_faults.power import Content, Folder, write_out
from tests.explore.raft_faults.recording import (
    CHECKPOINT,
    CHECKPOINT_WAL,
    INCOMING,
    MARK,
    RAFT,
    RAFT_WAL,
    SUMS,
    SUMS_MARK,
    WATCHED,
    EntryApplied,
    Event,
    FileSynced,
    FolderSynced,
    History,
    LogWritten,
    Removed,
    Renamed,
    Started,
    StateFound,
    StateWritten,
    Swapped,
    log_view,
    state_of,
    state_view,
)

FILES = (RAFT, RAFT_WAL, MARK, CHECKPOINT, CHECKPOINT_WAL, INCOMING, SUMS, f"{SUMS}.new", SUMS_MARK, QUARANTINE_FILE)
WRITES_NOTHING = ("SELECT", "PRAGMA", "ROLLBACK")
NEEDS_NO_SPACE = ("SELECT", "WITH", "ROLLBACK", "RELEASE", "PRAGMA busy_timeout", "PRAGMA cache_spill")


class CrashingConnection:
    """A SQLite connection with crash points around every statement. Writes fail when the disk is full."""

    def __init__(self, db: sqlite3.Connection, point: Callable[[], None], has_space: Callable[[], bool]) -> None:
        self._db, self._point, self._has_space = db, point, has_space

    def execute(self, sql: str, *args: Any) -> sqlite3.Cursor:
        self._point()
        if not sql.lstrip().startswith(NEEDS_NO_SPACE) and sql != "BEGIN":
            self._demand_space()
        cursor = self._run(sql, *args)
        self._point()
        return cursor

    def _run(self, sql: str, *args: Any) -> sqlite3.Cursor:
        return self._db.execute(sql, *args)

    def executemany(self, sql: str, *args: Any) -> sqlite3.Cursor:
        self._point()
        self._demand_space()
        return self._db.executemany(sql, *args)

    def _demand_space(self) -> None:
        """Raise SQLite's disk-full error if the simulated disk has no space."""
        if not self._has_space():
            error = sqlite3.OperationalError("database or disk is full")
            error.sqlite_errorcode = sqlite3.SQLITE_FULL
            raise error

    @property
    def total_changes(self) -> int:
        self._point()
        return self._db.total_changes

    def close(self) -> None:
        self._db.close()


class Connection(CrashingConnection):
    """A connection that also records commits and syncs in the disk model and history."""

    def __init__(
        self,
        db: sqlite3.Connection,
        disk: Disk,
        name: str,
        point: Callable[[], None],
        has_space: Callable[[], bool],
    ) -> None:
        super().__init__(db, point, has_space)
        self._disk, self._name = disk, name

    def _run(self, sql: str, *args: Any) -> sqlite3.Cursor:
        """Execute a statement, and record the commit or WAL checkpoint that it causes."""
        copies = "wal_checkpoint" in sql
        if copies:
            self._disk.wal_synced(self._name)
        cursor = self._db.execute(sql, *args)
        if copies:
            self._disk.file_synced(self._name)
        elif sql.startswith("PRAGMA user_version =") and not self._db.in_transaction:  # restarts the WAL
            self._record_restart(syncs=self._db.execute("PRAGMA synchronous").fetchone() != (0,))
        elif not self._db.in_transaction and not sql.startswith(WRITES_NOTHING):
            self._committed()
        return cursor

    def _committed(self) -> None:
        """Record the database's committed state in the history, and any WAL restart in the durability model."""
        voter = self._disk.voter
        written: Event = (
            LogWritten(voter, log_view(self._db)) if self._name == RAFT else StateWritten(voter, state_view(self._db))
        )
        self._record_restart()
        self._disk.history.record(written)

    def _record_restart(self, *, syncs: bool = True) -> None:
        self._disk.header_syncs += self._disk.files.wal_restarted(f"{self._name}-wal", syncs=syncs)


class Flush(WalFlush):
    """The real flush of raft.db's WAL, with a crash point before and after it."""

    def __init__(self, path: Path, disk: Disk, point: Callable[[], None]) -> None:
        super().__init__(path)
        self._disk, self._point = disk, point

    def __call__(self) -> None:
        self._point()
        super().__call__()
        self._disk.wal_synced(RAFT)
        self._point()


class Checkpoint(CheckpointStore):
    """The real checkpoint store, with crash injection and event recording on every connection that it opens."""

    def __init__(
        self,
        disk: Disk,
        identity: Identity,
        machine: StateMachine,
        log_start: int,
        point: Callable[[], None],
        has_space: Callable[[], bool],
    ) -> None:
        self._disk, self._point, self._has_space = disk, point, has_space
        super().__init__(disk.folder / CHECKPOINT, identity, machine, log_start)

    def _open(self, void_at: tuple[int, int] | None = None, known=None) -> None:
        super()._open(void_at, known)
        if self.is_corrupt:
            return  # it is replaced immediately
        self._disk.history.record(StateFound(self._disk.voter, state_view(self._db)))

    def _connect(self) -> sqlite3.Connection:
        connection = super()._connect()
        self._disk.files.named_and_synced(CHECKPOINT)  # if it was made now: its first page and its name
        wrapped = Connection(connection, self._disk, CHECKPOINT, self._point, self._has_space)
        return cast("sqlite3.Connection", wrapped)

    def apply(self, entry: Entry) -> object:
        result = super().apply(entry)
        self._disk.history.record(EntryApplied(self._disk.voter, entry.index, entry.term, self.digest))
        return result


class Disk:
    """A voter's data directory. Each crash moves it to a new copy containing the surviving data."""

    def __init__(self, home: Path, voter: str, random: Random, history: History) -> None:
        self._home, self._random, self._lives, self._power = home, random, 0, False
        self._left: Content = {}
        self.voter, self.history = voter, history
        self.folder = home / "0"
        self.disk_id = ""  # as its identity says, once there is one
        self.changed = False  # corruption was injected
        self.header_syncs = 0  # by commits that restarted a WAL

    def open(
        self, identity: Identity, machine: StateMachine, point: Callable[[], None], has_space: Callable[[], bool]
    ) -> tuple[LogStore, CheckpointStore]:
        """Open the log and checkpoint stores with `point` as their crash point, and start recording their I/O."""
        self._detect_swapped_files()
        synced: list[str] = []  # syncs during startup, recorded after the Started event
        WATCHED[self.folder] = lambda what, path: synced.append(path.name) if what == "file synced" else None
        path = self.folder / RAFT
        log = LogStore(path, partial(SimulatedMark, point=point, synced=self.file_synced))
        self.history.record(Started(self.voter, log_view(log._db), self._power))
        WATCHED[self.folder] = self._on_file_operation
        for name in synced:
            self.files.named_and_synced(name)
            self.history.record(FileSynced(self.voter, name))
        log._db = Connection(log._db, self, RAFT, point, has_space)  # type: ignore[assignment]  # stands in for it
        log._wal_flush = Flush(path, self, point)
        return log, Checkpoint(self, identity, machine, log.first_index, point, has_space)

    def _detect_swapped_files(self) -> None:
        """Reset the durability model at genesis, on a new disk, or after a test has modified the files."""
        there = Folder(self.folder, FILES)
        if there.now() != self._left or self.history.opened.get(self.voter) is not self:
            self.files = there
            self.history.record(Swapped(self.voter))
        self.history.opened[self.voter] = self

    # ---- durability model; tests/processes checks it against SQLite's system calls

    def wal_synced(self, name: str) -> None:
        """Record that the WAL of the database `name` and its directory entry are durable."""
        self.files.named_and_synced(f"{name}-wal")
        self.history.record(FileSynced(self.voter, f"{name}-wal"))

    def file_synced(self, name: str) -> None:
        """Record that a file's content is durable. This does not cover the truncation of its WAL."""
        self.files.file_synced(name)
        self.history.record(FileSynced(self.voter, name))

    def _on_file_operation(self, what: str, path: Path) -> None:
        """Apply an operation reported by `files_watched` to the durability model and the history."""
        match what:
            case "file synced" | "WAL copied":
                self.file_synced(path.name)
            case "copying a WAL":
                self.wal_synced(path.name)
            case "folder synced":
                self.files.folder_synced()
                self.history.record(FolderSynced(self.voter))
            case "removed":
                self.files.renamed_or_removed()
                self.history.record(Removed(self.voter, path.name))
            case _:
                self.files.renamed_or_removed()
                if path.name == CHECKPOINT:
                    self.history.record(Renamed(self.voter, state_of(path)))

    # ---- crashes

    def die(self, *, power: bool) -> None:
        """Move to a new folder with all written data, or after a `power` loss the synced data and a random part of the rest."""
        WATCHED.pop(self.folder)
        self._lives += 1
        self._power = power
        self._left = left = self.files.after_power_loss(self._random) if power else self.files.now()
        self.folder = self._home / str(self._lives)
        write_out(left, self.folder)
        self.files.moved_to(self.folder, survived=not power)


class Unsynced:
    """Stands in for `fencepost.fsync` where its syncs are left out."""

    sync_file = staticmethod(lambda _: None)
    sync_folder = sync_file
