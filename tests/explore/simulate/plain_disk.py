"""A voter's real files under process crashes only, so unsynced writes survive.

`tests/explore/raft_faults/disk.py` also simulates power loss, but is slower.
"""

import gc
import sqlite3
from collections.abc import Callable
from pathlib import Path
from typing import Any, Protocol, cast

from fencepost.cluster.ports import Identity, StateMachine
from fencepost.cluster.storage.checkpoint_db import CheckpointStore
from fencepost.cluster.storage.raft_db import LogStore
from fencepost.cluster.storage.wal_flush import WalFlush
from tests.explore.raft_faults.disk import CrashingConnection
from tests.explore.raft_faults.recording import CHECKPOINT, RAFT


class Closing(Protocol):
    """A resource to close when its process dies."""

    def close(self) -> None: ...


class Flush(WalFlush):
    """Replaces the WAL sync of raft.db with two crash points."""

    def __init__(self, path: Path, point: Callable[[], None]) -> None:
        super().__init__(path)
        self._point = point

    def __call__(self) -> None:
        self._point()
        self._point()


class Checkpoint(CheckpointStore):
    """The real checkpoint store, with crash injection on its connections."""

    def __init__(self, folder: Path, wrap: Callable[[sqlite3.Connection], CrashingConnection], *rest: Any) -> None:
        self._wrap = wrap
        super().__init__(folder / CHECKPOINT, *rest)

    def _connect(self) -> sqlite3.Connection:
        return cast("sqlite3.Connection", self._wrap(super()._connect()))


class PlainDisk:
    """A voter's data directory, which survives restarts unchanged."""

    def __init__(self, home: Path, voter: str) -> None:
        self.voter = voter
        self.folder = home / "0"
        self._open: list[Closing] = []
        self._checkpoint: Checkpoint | None = None

    def open(
        self, identity: Identity, machine: StateMachine, point: Callable[[], None], has_space: Callable[[], bool]
    ) -> tuple[LogStore, CheckpointStore]:
        """Open the log and checkpoint stores, with `point` as their crash point."""

        def wrap(db: sqlite3.Connection) -> CrashingConnection:
            """Track a connection for `die` and add crash injection to it."""
            self._open.append(db)
            return CrashingConnection(db, point, has_space)

        path = self.folder / RAFT
        log = LogStore(path)
        log._db = wrap(log._db)
        log._wal_flush = Flush(path, point)
        self._open.append(log._mark)
        self._checkpoint = Checkpoint(self.folder, wrap, identity, machine, log.first_index)
        return log, self._checkpoint

    def die(self, *, power: bool) -> None:
        """Close all files as a crash would, discarding open transactions and releasing locks.

        Also closes cursors, which the dead process's stack still references and which would keep a read lock.
        """
        assert not power, "this disk does not know what was synced"
        if self._checkpoint is not None:
            self._checkpoint.stop_scan()
            self._checkpoint._checksums.record_commits()  # SQLite copies the WAL as it is closed, which it would not if it were killed
        for each in gc.get_referrers(*self._open):
            if isinstance(each, sqlite3.Cursor):
                each.close()
        while self._open:
            self._open.pop().close()
