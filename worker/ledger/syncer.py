"""Group commit: makes the ledger's commits durable and checkpoints its WAL, off the event loop.

A commit only writes to the WAL (`synchronous=NORMAL`). It then survives a crash of the process, and after the next
fdatasync a power loss too. SQLite itself syncs only when it checkpoints or restarts the WAL, so both steps run in the
`DiskRunner`. In this module, a *job* is one blocking operation of that runner.
"""

import asyncio
import os
import sqlite3
from collections import deque
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Final

from fencepost import linux
from fencepost.worker.errors import LedgerBroken
from fencepost.worker.ledger.disk_thread import DiskRunner
from fencepost.worker.ledger.file import FORMAT, write_failure

LAZY_SYNC_S: Final = 0.1
"""How long a commit that no caller waits for may wait to share a sync."""
WAL_BYTES: Final = 4 << 20
"""A larger WAL is checkpointed. This much of the file is reused, because overwriting syncs faster than appending."""
_READER_WAIT_MS: Final = 20
"""Outlasts the worker's own queries. A checkpoint does not wait for other readers, such as a SQLite shell."""


class Syncer:
    """Numbers commits and tracks which are durable. One sync covers all earlier commits, and none is ever retried.

    Attributes:
        written: the number of the last commit.
        is_checkpointing: while true, the caller must not write.
    """

    def __init__(self, path: Path, runner: DiskRunner, after_checkpoint: Callable[[], None]) -> None:
        self._path, self._runner, self._after_checkpoint = path, runner, after_checkpoint
        self._wal = os.open(f"{path}-wal", os.O_RDONLY | os.O_CLOEXEC)  # SQLite holds no lock on this file
        self._max_wal_bytes = WAL_BYTES
        self._wal_bytes = self._pinned_bytes = 0  # pinned: what a reader kept the last checkpoint from reclaiming
        self.written = self._wanted = self._synced = 0
        self.is_checkpointing = self._is_busy = self._is_closed = self._must_truncate = False
        self._callbacks: deque[tuple[int, Callable[[], None]]] = deque()
        self._timer: asyncio.TimerHandle | None = None
        self._failure: LedgerBroken | None = None
        self._job_finished, self._failed = asyncio.Event(), asyncio.Event()

    def record_commit(self) -> None:
        """Count a commit, and sync it after `LAZY_SYNC_S` at the latest."""
        self.written += 1
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(LAZY_SYNC_S, self.start_sync)

    def start_sync(self) -> None:
        """Sync all commits now, or as soon as the running job has finished."""
        self._cancel_timer()
        self._wanted = self.written
        self._start_next_job()

    def after_sync(self, callback: Callable[[], None]) -> None:
        """Call back once all commits so far are durable, without hastening that; never after a failure or `close`."""
        if self._synced == self.written:
            callback()
        else:
            self._callbacks.append((self.written, callback))

    async def wait_synced(self, commit: int) -> None:
        """Wait until a commit is durable. Raises LedgerBroken."""
        while self._synced < commit:
            await self._wait_for_job()

    async def wait_writable(self) -> None:
        """Wait until no checkpoint is running. Raises LedgerBroken."""
        while self.is_checkpointing:
            await self._wait_for_job()

    async def truncate_wal(self) -> None:
        """Checkpoint and empty the WAL, unless another process is reading it. Raises LedgerBroken."""
        self._must_truncate = True
        self.start_sync()
        while self._must_truncate or self.is_checkpointing:
            await self._wait_for_job()

    async def watch(self) -> None:
        """Raise LedgerBroken as soon as a job fails, even if no caller waits for it."""
        await self._failed.wait()
        self.raise_if_failed()

    def fail(self, failure: LedgerBroken) -> None:
        """Record the first failure, and raise it in every waiting and later caller."""
        self._failure = self._failure or failure
        self._failed.set()
        self._job_finished.set()

    def raise_if_failed(self) -> None:
        if self._failure is not None:
            raise self._failure

    async def run_last(self, job: Callable[[], None]) -> None:
        """Stop syncing on demand, then sync the remaining commits and run `job` off the event loop."""
        self._stop()
        finished = asyncio.Event()
        self._runner.start(self._sync_remaining, lambda _: None)
        self._runner.start(job, lambda _: finished.set())
        await finished.wait()

    def close(self) -> None:
        """Block until the running job has finished and the remaining commits are synced. Idempotent."""
        self._stop()
        self._runner.close()
        self._sync_remaining()

    def _stop(self) -> None:
        self._is_closed = True
        self._cancel_timer()

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    async def _wait_for_job(self) -> None:
        self.raise_if_failed()
        await self._job_finished.wait()

    def _start_next_job(self) -> None:
        if self._is_busy or self._is_closed or self._failure is not None:
            return
        if self._must_truncate or self._wal_bytes > self._pinned_bytes + self._max_wal_bytes:
            job: Callable[[], None] = partial(self._checkpoint, "TRUNCATE" if self._must_truncate else "RESTART")
            self.is_checkpointing, self._must_truncate = True, False
        elif self._synced < self._wanted:
            job = self._sync
        else:
            return
        self._is_busy = True
        self._runner.start(job, partial(self._finish_job, self.written))

    def _finish_job(self, covered: int, fault: Exception | None) -> None:
        """Release what waits for the commits up to `covered`, which were written before the job started."""
        if self._is_closed:
            return
        was_checkpoint, self.is_checkpointing, self._is_busy = self.is_checkpointing, False, False
        if fault is not None:
            self.fail(write_failure(self._path.parent, fault))
        elif self._failure is None:
            self._synced = covered
            while self._callbacks and self._callbacks[0][0] <= covered:
                self._callbacks.popleft()[1]()
            self._job_finished.set()
            self._job_finished = asyncio.Event()
        if was_checkpoint:
            self._after_checkpoint()
        self._start_next_job()

    # The jobs, which block.

    def _sync(self) -> None:
        linux.fdatasync(self._wal)
        self._wal_bytes = os.fstat(self._wal).st_size

    def _checkpoint(self, mode: str) -> None:
        """Copy the WAL into the database, and make the first commit of the next WAL, which syncs its header."""
        with closing(sqlite3.connect(f"{self._path.as_uri()}?mode=rw", uri=True, isolation_level=None)) as db:
            db.execute("PRAGMA synchronous = NORMAL")
            db.execute(f"PRAGMA journal_size_limit = {self._max_wal_bytes}")
            (timeout_ms,) = db.execute("PRAGMA busy_timeout").fetchone()
            db.execute(f"PRAGMA busy_timeout = {_READER_WAIT_MS}")
            db.execute(f"PRAGMA wal_checkpoint({mode})").fetchall()
            db.execute(f"PRAGMA busy_timeout = {timeout_ms}")
            db.execute(f"PRAGMA user_version = {FORMAT}")
        self._sync()
        self._pinned_bytes = self._wal_bytes if self._wal_bytes > self._max_wal_bytes else 0

    def _sync_remaining(self) -> None:
        wal, self._wal = self._wal, -1
        if wal >= 0:
            with suppress(OSError):  # nothing has relied on these commits being durable
                if self._synced < self.written and self._failure is None:
                    linux.fdatasync(wal)
            os.close(wal)
