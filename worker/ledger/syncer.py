"""Group commit: makes the ledger's commits durable and checkpoints its WAL, off the event loop.

The worker launches work only after the commit that records the launch is durable. This module must therefore never
count a commit as durable too early.

A commit only writes to SQLite's write-ahead log, the WAL (`synchronous=NORMAL`). It then survives a crash of the
process, and after the next fdatasync a power loss too. A *checkpoint* copies the WAL into the database file, so that
the WAL can be reused. Syncs and checkpoints block, so each runs in the `DiskRunner` as a *job*, one at a time.

The first failure is final. The kernel may drop the pages that it failed to write, so a second sync could succeed
although the data is lost. A sync that succeeds before any failure is assumed to be durable.
"""

import asyncio
import os
import sqlite3
from collections import deque
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from fencepost import linux
from fencepost.worker.errors import LedgerBroken
from fencepost.worker.ledger.disk_thread import DiskRunner
from fencepost.worker.ledger.file import FORMAT, write_failure

LAZY_SYNC_S: Final = 0.1
"""How long a commit that no caller waits for may wait to share a sync."""
WAL_BYTES: Final = 4 << 20
"""A larger WAL is checkpointed. This much of the file is reused, because overwriting syncs faster than appending."""
_CLOSED: Final = -1  # in place of a file descriptor
_READER_WAIT_MS: Final = 20
"""Outlasts the worker's own queries. A checkpoint does not wait for other readers, such as a SQLite shell."""


class _SyncCallback(NamedTuple):
    """A function to call once the commit with this number is durable."""

    commit: int
    call: Callable[[], None]


class Syncer:
    """Numbers commits and tracks which are durable. One sync covers all commits made before it started.

    Attributes:
        written: the number of the last commit.
        is_checkpointing: while true, the caller must not write, or SQLite's write lock would block the event loop.
    """

    def __init__(self, path: Path, runner: DiskRunner, after_checkpoint: Callable[[], None]) -> None:
        """`path` is the open database. `after_checkpoint` is called when writes may continue."""
        self._path = path
        self._runner = runner
        self._after_checkpoint = after_checkpoint
        # Closing any descriptor of a file drops the process's POSIX locks on it, but SQLite holds none on the WAL.
        # SQLite deletes the WAL only when its last connection closes, so this stays the file that commits go to.
        self._wal = os.open(f"{path}-wal", os.O_RDONLY | os.O_CLOEXEC)

        self.written = 0
        self._requested = 0  # the last commit for which a sync was requested
        self._synced = 0  # the last commit that is durable
        self._callbacks: deque[_SyncCallback] = deque()  # in commit order
        self._timer: asyncio.TimerHandle | None = None  # syncs the commits that no caller waits for

        self.is_checkpointing = False
        self._must_truncate = False
        self._max_wal_bytes = WAL_BYTES
        self._wal_bytes = 0  # the WAL's size at the last sync
        self._pinned_bytes = 0  # what a reader kept the last checkpoint from reclaiming

        self._is_job_running = False
        self._job_finished = asyncio.Event()
        self._is_closed = False
        self._failure: LedgerBroken | None = None
        self._failed = asyncio.Event()

    def record_commit(self) -> None:
        """Count a commit, and request its sync after `LAZY_SYNC_S` at the latest."""
        self.written += 1
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(LAZY_SYNC_S, self.start_sync)

    def start_sync(self) -> None:
        """Sync all commits now, or as soon as the running job has finished."""
        self._cancel_timer()
        self._requested = self.written
        self._start_next_job()

    def after_sync(self, callback: Callable[[], None]) -> None:
        """Call back once all commits so far are durable, without hastening that.

        A failure or `close` drops the callbacks that still wait. A callback must not raise, or `_mark_synced` would
        not wake the waiters.
        """
        if self._synced == self.written:
            callback()
        else:
            self._callbacks.append(_SyncCallback(self.written, callback))

    async def wait_synced(self, commit: int) -> None:
        """Wait until a commit is durable. Raises LedgerBroken.

        This starts no sync; the timer of `record_commit` ensures one. After `close`, no sync releases a waiter.
        """
        # One job may not be enough: a sync that was already running does not cover this commit.
        while self._synced < commit:
            await self._wait_for_job()

    async def wait_writable(self) -> None:
        """Wait until no checkpoint is running. Another can start at the caller's next `await`.

        This also returns if the checkpoint fails. The caller's transaction then raises LedgerBroken.
        """
        while self.is_checkpointing:
            await self._wait_for_job()

    async def truncate_wal(self) -> None:
        """Checkpoint and empty the WAL, unless another process is reading it. `watch` reports a failure.

        That removes the old copies of deleted rows. No commit is lost: SQLite first copies them all to the database.
        """
        self._must_truncate = True
        self.start_sync()
        # The first flag is set until the checkpoint starts, and the second until it has finished.
        while self._must_truncate or self.is_checkpointing:
            await self._wait_for_job()

    async def watch(self) -> None:
        """Raise LedgerBroken as soon as a job fails, even if no caller waits for it."""
        await self._failed.wait()
        self.raise_if_failed()

    def fail(self, failure: LedgerBroken) -> None:
        """Record the first failure, and raise it in every waiting and later caller."""
        if self._failure is None:
            self._failure = failure
        self._failed.set()
        # Waiters wake, find that their commit is still not durable, and get the failure from `_wait_for_job`.
        self._job_finished.set()

    def raise_if_failed(self) -> None:
        """Raise any earlier failure. Writers check this, so that nothing builds on a commit that may be lost."""
        if self._failure is not None:
            raise self._failure

    async def run_last(self, job: Callable[[], None]) -> None:
        """Stop syncing on demand, then sync the remaining commits and run `job` off the event loop.

        `job` closes the database. Errors are ignored, because no waiter is told that these commits are durable.
        """
        self._stop()
        finished = asyncio.Event()
        # The runner keeps the order, so both follow any job that is still running.
        self._runner.start(self._sync_remaining, lambda _: None)
        self._runner.start(job, lambda _: finished.set())
        await finished.wait()

    def close(self) -> None:
        """Block until the running job has finished and the remaining commits are synced. Idempotent."""
        self._stop()
        self._runner.close()  # first, because a running job uses the descriptor that `_sync_remaining` closes
        self._sync_remaining()

    def _stop(self) -> None:
        """Start no more syncs or checkpoints, and release no more waiters."""
        self._is_closed = True
        self._cancel_timer()

    def _cancel_timer(self) -> None:
        """Cancel the delayed sync. The caller syncs those commits itself, at once or while closing."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    async def _wait_for_job(self) -> None:
        """Wait until a job finishes or fails. Only an earlier failure raises LedgerBroken, so callers check again."""
        self.raise_if_failed()
        await self._job_finished.wait()

    def _start_next_job(self) -> None:
        """Start a checkpoint or a sync if one is due. If a job is running, `_finish_job` calls this again."""
        if self._is_job_running or self._is_closed or self._failure is not None:
            return
        job: Callable[[], None]
        is_wal_full = self._wal_bytes > self._pinned_bytes + self._max_wal_bytes
        if self._must_truncate or is_wal_full:
            # A checkpoint goes first, or constant syncs would let the WAL grow forever. It ends with a sync of its own.
            mode = "TRUNCATE" if self._must_truncate else "RESTART"
            job = partial(self._checkpoint, mode)
            self.is_checkpointing = True
            self._must_truncate = False
        elif self._synced < self._requested:
            job = self._sync
        else:
            return
        self._is_job_running = True
        # Take the number now. A commit that is made while the sync runs may miss it, and must wait for the next.
        covered = self.written
        self._runner.start(job, partial(self._finish_job, covered))

    def _finish_job(self, covered: int, fault: Exception | None) -> None:
        """Handle the result of a job, on the event loop. `covered` is the last commit made before it started."""
        if self._is_closed:
            return  # the ledger may be unlocked by now, so nothing may act on it
        was_checkpoint = self.is_checkpointing
        self.is_checkpointing = False
        self._is_job_running = False
        if fault is not None:
            self.fail(write_failure(self._path.parent, fault))
        elif self._failure is None:  # a write may have failed while the job ran
            self._mark_synced(covered)
        if was_checkpoint:
            self._after_checkpoint()  # also after a failure, so that the deferred writers get the error
        self._start_next_job()

    def _mark_synced(self, covered: int) -> None:
        """Record that a successful sync made the commits up to `covered` durable, and release what waits for them."""
        self._synced = covered
        while self._callbacks and self._callbacks[0].commit <= covered:
            callback = self._callbacks.popleft()
            callback.call()
        # Every waiter wakes and checks its own condition. Those that need another job then wait on the new event.
        self._job_finished.set()
        self._job_finished = asyncio.Event()

    # The jobs, which block.

    def _sync(self) -> None:
        """Make all commits so far durable. Syncing the WAL is enough, because SQLite replays it after a crash."""
        linux.fdatasync(self._wal)
        self._wal_bytes = os.fstat(self._wal).st_size

    def _checkpoint(self, mode: str) -> None:
        """Copy the WAL into the database. The mode RESTART then reuses the WAL's file, and TRUNCATE empties it."""
        # This needs its own connection, because the event loop keeps reading through the ledger's.
        with closing(sqlite3.connect(f"{self._path.as_uri()}?mode=rw", uri=True, isolation_level=None)) as db:
            db.execute("PRAGMA synchronous = NORMAL")  # SQLite then syncs the database before it reuses the WAL
            db.execute(f"PRAGMA journal_size_limit = {self._max_wal_bytes}")
            # Every launch waits while this runs, so it waits only briefly for readers.
            (default_timeout_ms,) = db.execute("PRAGMA busy_timeout").fetchone()
            db.execute(f"PRAGMA busy_timeout = {_READER_WAIT_MS}")
            # A "busy" result needs no check: commits that were not copied stay in the WAL, which is synced below.
            db.execute(f"PRAGMA wal_checkpoint({mode})").fetchall()
            db.execute(f"PRAGMA busy_timeout = {default_timeout_ms}")
            # The first commit of a new WAL syncs its header. This one changes nothing, and spares the event loop that.
            db.execute(f"PRAGMA user_version = {FORMAT}")
        self._sync()
        # If a reader kept the WAL from shrinking, try again only after it has grown. Otherwise checkpoints would run
        # back to back for as long as that reader stays.
        is_pinned = self._wal_bytes > self._max_wal_bytes
        self._pinned_bytes = self._wal_bytes if is_pinned else 0

    def _sync_remaining(self) -> None:
        """Try to sync the last commits, and close the WAL's descriptor. Idempotent."""
        wal = self._wal
        if wal == _CLOSED:
            return
        self._wal = _CLOSED
        if self._synced < self.written and self._failure is None:
            with suppress(OSError):  # no caller has relied on these commits being durable
                linux.fdatasync(wal)
        os.close(wal)
