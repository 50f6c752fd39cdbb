"""Runs the WAL checkpoints of raft.db and checkpoint.db, so that a leader's event loop never waits for their syncs.

A background job copies most of both WALs while commits continue. The rest is copied while neither database commits:
on the loop by a follower or a single voter, which wait for their disks anyway, and in the flush thread by a leader.
"""

import sqlite3
from collections.abc import Callable, Iterator
from concurrent.futures import Executor, Future

from fencepost.cluster.errors import FailStop, fail_stop_on_error
from fencepost.cluster.ports import Clock
from fencepost.cluster.raft.log_sync import PATIENCE_S, LogSync
from fencepost.cluster.storage import wal
from fencepost.cluster.storage.checkpoint_db import CheckpointStore
from fencepost.cluster.storage.log_flush import DiskJob
from fencepost.cluster.storage.raft_db import LogStore


class WalCheckpoints:
    """Runs one checkpoint of both WALs at a time."""

    def __init__(
        self, log: LogStore, checkpoint: CheckpointStore, log_sync: LogSync, clock: Clock, executor: Executor
    ) -> None:
        self._log, self._checkpoint, self._log_sync = log, checkpoint, log_sync
        self._now_s, self._executor = clock.mono_s, executor
        self._backfill: Future[int] | None = None
        self._patience_s = PATIENCE_S
        self._is_copied = self._holds_spills = False

    @property
    def is_running(self) -> bool:
        """Whether a WAL checkpoint was started and `finish` has not been called."""
        return self._backfill is not None

    @property
    def can_finish(self) -> bool:
        return self._backfill is not None and self._backfill.done()

    def start(self) -> None:
        self._backfill = self._executor.submit(self._copy_wals)

    def _copy_wals(self) -> int:
        """Copy both WALs into their database files; return the bytes of checkpoint.db's WAL that readers pin."""
        if wal.size(self._checkpoint.path) > wal.STEP_BYTES:
            self._copy_checkpoint_wal()  # a slow first pass, so that `finish` need not copy what arrives during it
        self._log.restart_guard.hold()
        wal.backfill(self._log.path)
        return self._copy_checkpoint_wal()

    def _copy_checkpoint_wal(self) -> int:
        self._checkpoint.restart_guard.hold()
        return self._checkpoint.copy_wal()

    def finish(self, may_write: Callable[[], bool]) -> Iterator[DiskJob]:
        """Copy the rest of both WALs and restart them. Call it at the start of a tick, if the tables can be saved.

        A large remainder is left to the next background job: its reader may have finished since, and commits would
        then wait for all of it. Yields as `Replica.step` does.

        Args:
            may_write: whether the disk has space. It is asked again after each sync, during which the disk may fill.

        Raises:
            FailStop: the disk failed.
        """
        assert self._backfill is not None, "no checkpoint was started"
        done, self._backfill = self._backfill, None
        try:
            is_rest_small = done.result() <= wal.STEP_BYTES
        except (sqlite3.Error, OSError) as error:
            raise FailStop(f"checkpointing a WAL: {error}") from error
        if not may_write():
            return
        if self._log_sync.may_detach:
            yield from self._finish_off_loop(may_write, is_rest_small=is_rest_small)
            return
        self._log.finish_wal()
        if is_rest_small and may_write():
            self._checkpoint.finish_wal()

    def _finish_off_loop(self, may_write: Callable[[], bool], *, is_rest_small: bool) -> Iterator[DiskJob]:
        """Finish with every sync in the flush thread, or give up if copying takes too long.

        The WAL of checkpoint.db can restart only if nothing was applied since it was copied, so the tick waits for
        the copy. It waits twice as long as it did last time, so that even a slow disk eventually finishes in time.
        """
        is_restarted = False
        if is_rest_small:
            self._checkpoint.commit()
            began_s = self._now_s()
            is_in_time = yield from self._log_sync.run_job(DiskJob(self._copy_rest), self._patience_s)
            self._patience_s = max(PATIENCE_S, 2 * min(self._now_s() - began_s, self._patience_s))
            if not is_in_time or not may_write():
                return
            is_restarted = self._is_copied and self._checkpoint.restart_wal()
            self._holds_spills |= is_restarted
        yield from self._log_sync.run_job(DiskJob(lambda: self._sync_new_wals(is_restarted=is_restarted)))

    def _copy_rest(self) -> None:
        with fail_stop_on_error("checkpointing a WAL"):
            self._is_copied = self._copy_checkpoint_wal() == 0
            if self._is_copied:
                self._checkpoint.compact_checksums()

    def _sync_new_wals(self, *, is_restarted: bool) -> None:
        if is_restarted:
            with fail_stop_on_error("writing checkpoint.db"):
                wal.sync_restarted(self._checkpoint.path)
        self._log.finish_wal(begin_next=True)

    def end_restart_if_synced(self) -> None:
        """Let checkpoint.db write to its new WAL again, once no job is detached. Call it in every tick."""
        if self._holds_spills and self._checkpoint.may_commit:
            self._holds_spills = False
            self._checkpoint.allow_spills()
