"""Bounds a voter's files with WAL checkpoints, log compaction and shrinking, and exchanges snapshots.

Slow work runs in an executor, on separate connections and files. Results are collected between ticks.
"""

import os
import sqlite3
from collections.abc import Iterator
from concurrent.futures import Executor, Future
from typing import Final

import structlog

from fencepost.cluster.errors import NotApplied, NotAppliedReason
from fencepost.cluster.messages import Frame, Matched, Piece, PieceKept
from fencepost.cluster.ports import Clock, Identity
from fencepost.cluster.raft.integrity import SMALL_WAL_BYTES, IntegrityMonitor
from fencepost.cluster.raft.log_sync import LogSync
from fencepost.cluster.raft.peers import Peers
from fencepost.cluster.raft.pysyncobj_shim import Post
from fencepost.cluster.raft.voter import Voter
from fencepost.cluster.raft.wal_checkpoints import WalCheckpoints
from fencepost.cluster.snapshot.compaction import Bounds, first_index_to_keep, has_excess_free_pages
from fencepost.cluster.snapshot.copy import (
    BACKUP_COPY,
    Copy,
    OpenCopy,
    freeing_in_background,
    make_open_copy,
    open_pinned,
)
from fencepost.cluster.snapshot.installer import install_steps
from fencepost.cluster.snapshot.receiver import SnapshotReceiver
from fencepost.cluster.snapshot.rewrite import rewrite_if_sparse
from fencepost.cluster.snapshot.sender import SnapshotSender
from fencepost.cluster.storage import wal
from fencepost.cluster.storage.checkpoint_db import CheckpointStore
from fencepost.cluster.storage.checkpoint_db_file import QUARANTINE_FILE
from fencepost.cluster.storage.disk_space import LOW_BYTES, RESERVE_BYTES, DiskSpace
from fencepost.cluster.storage.log_flush import DiskJob
from fencepost.cluster.storage.pinned_file import PinnedFile
from fencepost.cluster.storage.raft_db import LogStore

_log = structlog.get_logger("cluster.snapshot")

MOVABLE_BYTES: Final = RESERVE_BYTES // 2  # the disk reserve covers checkpointing this much WAL
MAX_UNSAVED_S: Final = 2.0
MAX_UNSAVED_BYTES: Final = 2 << 20
"""Keeps one commit below the disk reserve; startup replays unsaved entries.

A commit writes each changed page once: about 12 KiB per run if all runs belong to different schedules.
"""
MIN_UNSAVED_BYTES: Final = 32 << 10
"""This much plans 200 schedules, which changes over 1,000 pages once the tables are large."""
TARGET_STALL_S: Final = 0.08
"""A save that would block heartbeats for longer than this comes sooner instead (`next_save_bytes`)."""
MAX_SAVE_GROWTH: Final = 4
"""Over the last save, whose commands may have been much cheaper than those of a burst that follows."""
LARGE_SAVE_BYTES: Final = 128 << 10
"""Saving this much blocks a voter noticeably, so voters take turns (`staggered_save_delay_s`)."""
LONG_TICK_S: Final = 0.05
"""After this long on saving or on applying, a tick leaves the other to the next, so peers are answered in between."""
MAX_OPEN_BACKUPS: Final = 2  # backup copies open at once
PERIOD_S: Final = 0.1  # between WAL checks, since a reader may pin a WAL for a long time
SHRINK_PAGES: Final = 512  # moved per incremental vacuum
SHRINK_STEP_S: Final = 0.01
SHRINK_TURN_MS: Final = 2_000
"""Voters take turns by their wall clocks, so that only one is slowed down. Clock skew affects only latency."""
MAX_IDLE_PIN_S: Final = 60.0
"""A backup that is read from the live file is aborted after its client has read nothing for this long."""


def staggered_save_delay_s(rank: int, wall_ms: int) -> float:
    """Return the time until the next save of a busy voter, the `rank`th by name; at most `MAX_UNSAVED_S`.

    A saving follower cannot acknowledge, so voters take turns. They avoid whole seconds, when most runs fall due.
    Clock skew affects only latency.
    """
    offset_s = 0.15 + rank % 2 + 0.3 * (rank // 2)
    return MAX_UNSAVED_S - (wall_ms / 1000 - offset_s) % MAX_UNSAVED_S


def next_save_bytes(saved_bytes: int, rows_s: float, pages_s: float) -> int:
    """Return the size of commands at which to save next, to take `TARGET_STALL_S` at the rate of the last save.

    The rate depends on the tables. The larger they are, the fewer changes share a page. Saving sooner than necessary
    costs CPU time, because a run's rows and pages are then written in several saves.

    Args:
        rows_s: how long the last save took to write the cached rows into the tables.
        pages_s: how long it then took to write the changed pages to the WAL.
    """
    stall_s = rows_s + 2 * pages_s  # a follower may copy those pages from the WAL in the same tick
    if stall_s <= 0:
        return MAX_UNSAVED_BYTES
    return max(round(saved_bytes * min(TARGET_STALL_S / stall_s, MAX_SAVE_GROWTH)), MIN_UNSAVED_BYTES)


def _is_still_open(job: Future[OpenCopy]) -> bool:
    """Return whether a finished backup copy succeeded and its file has not been closed yet."""
    return not job.cancelled() and job.exception() is None and not job.result().file.closed


class Maintenance:
    """A replica's storage work in each tick: table saves, WAL checkpoints, log compaction, snapshots and backups.

    Attributes:
        snapshots_installed: snapshots installed since the start.
    """

    def __init__(
        self,
        identity: Identity,
        log: LogStore,
        checkpoint: CheckpointStore,
        voter: Voter,
        post: Post,
        *,
        clock: Clock,
        executor: Executor,
        bounds: Bounds,
        disk_space: DiskSpace,
        peers: Peers,
        integrity: IntegrityMonitor,
        log_sync: LogSync,
    ) -> None:
        """Set up snapshot transfer, delete temporary files of an earlier process, and rewrite a sparse old file."""
        self.snapshots_installed = 0
        self._log, self._checkpoint, self._voter = log, checkpoint, voter
        self._post, self._executor, self._bounds = post, executor, bounds
        self._disk_space, self._peers, self._integrity = disk_space, peers, integrity
        self._sender = SnapshotSender(checkpoint.path, clock, executor, bounds)
        self._receiver = SnapshotReceiver(checkpoint.path.parent, identity, checkpoint.supported_version, executor)
        self._now_s = clock.mono_s
        self._wals = WalCheckpoints(log, checkpoint, log_sync, clock, executor)
        self._copying: Future[OpenCopy] | None = None
        self._backups: list[Future[OpenCopy]] = []
        checkpoint.path.with_name(BACKUP_COPY).unlink(missing_ok=True)  # left by a killed process
        self._wall_ms, self._rank = clock.wall_ms, sorted(identity.members).index(identity.name)
        self._saved_mono_s, self._saved_wall_ms = clock.mono_s(), clock.wall_ms()
        self._not_before_mono_s = self._tick_began_s = clock.mono_s()
        self._is_save_postponed = False
        self._save_at_bytes = MIN_UNSAVED_BYTES
        self._rows_s = 0.0  # spent on writing cached rows for the next save
        # At the last WAL check: the last and applied indices, whether the WAL was pinned, and whether the disk was full.
        self._wal_checked_at: tuple[int, int, bool, bool] | None = None
        self._voters, self._shrink_at_s, self._is_truncation_due = len(identity.members), clock.mono_s(), False
        self._oversized: Piece | None = None  # the start of a snapshot that fits only in place of the tables
        self._backup_pins: dict[PinnedFile, tuple[int, float]] = {}  # read count, and when it last changed
        if not integrity.is_corrupt:
            rewrite_if_sparse(checkpoint, disk_space, bounds)

    # ---- between ticks: memory and disk agree

    def before_tick(self) -> Iterator[DiskJob]:
        """Finish a WAL checkpoint or postponed save, and install a verified snapshot or discard it if the disk is full.

        Yields as `Replica.step` does.

        Raises:
            FailStop: the disk failed.
        """
        self._tick_began_s = self._now_s()
        yield from self._finish_wal_checkpoint()
        self._wals.end_restart_if_synced()
        if self._is_save_postponed:
            self._commit_if_due()
        if self._is_long_tick:
            self._checkpoint.idle_requested = True
        self._release_harmful_pins()
        if self._disk_space.full:
            self._receiver.discard_unless_verifying()
            return
        copy = self._receiver.verified_copy()
        is_in_use = self._sender.copying or self._wals.is_running or self._backup_in_progress
        if is_in_use or not self._checkpoint.may_commit:
            return
        if copy is not None:
            self._install_snapshot(copy)
            self._disk_space.recheck()
        elif self._oversized is not None:
            self._discard_tables_for(self._oversized)

    @property
    def _is_long_tick(self) -> bool:
        return self._now_s() >= self._tick_began_s + LONG_TICK_S

    def _finish_wal_checkpoint(self) -> Iterator[DiskJob]:
        """After a background WAL checkpoint, finish both WALs and compact the log; raise `FailStop` if it failed."""
        checkpoint = self._checkpoint
        if self._wals.can_finish and checkpoint.may_commit and checkpoint.request_idle():
            self._wal_checked_at = None
            yield from self._wals.finish(self._may_write_after_recheck)
            if self._disk_space.recheck():
                self._compact_log()

    def _compact_log(self) -> None:
        """Drop old log entries within the bounds, keeping those not yet durably applied or pinned by a snapshot."""
        pin = self._sender.pinned_index
        durable = self._checkpoint.durable_index
        start = first_index_to_keep(self._log.entries, durable if pin is None else min(pin, durable), self._bounds)
        self._log.compact_to(start)

    def _install_snapshot(self, copy: Copy) -> None:
        """Install a verified snapshot if it is newer than the applied index and this voter does not lead.

        Installation waits for a later tick if the WAL cannot be emptied. Success is acknowledged to the leader.
        Discard it while the voters' state digests disagree: installing one side's state would destroy the evidence of
        which side is wrong.
        """
        stale = not self._integrity.wants_snapshot(copy.index) or self._voter.role == "leader"
        if stale or self._integrity.dispute is not None:
            self._receiver.reset()
            return
        if not self._empty_wal():
            return
        self._log.sync()  # the corruption flag may be unsaved, and an installation needs a synced log
        path, executor = self._checkpoint.path, self._executor
        with freeing_in_background(path, executor), freeing_in_background(path.with_name(QUARANTINE_FILE), executor):
            for step in install_steps(self._log, self._checkpoint, copy):
                step()
        self._receiver.reset()
        self._voter.on_snapshot_installed()
        self._integrity.on_snapshot_installed()
        self.snapshots_installed += 1
        _log.info("snapshot installed", index=copy.index, bytes=copy.total)
        leader = self._voter.leader
        if leader is not None:
            self._post(leader, self._voter.term, Matched(copy.index))

    def _empty_wal(self) -> bool:
        """Stop this process's readers and empty the WAL; False if it is large or still held, so that a later tick must."""
        self._checkpoint.stop_scan()
        self._checkpoint.pins.release("this voter is installing a snapshot")
        return self._checkpoint.finish_wal()

    # ---- disk space

    def may_write(self) -> bool:
        """Return whether the disk has space, or a WAL checkpoint will provide it."""
        return not self._disk_space.full or self._is_full_of_own_wal()

    def _may_write_after_recheck(self) -> bool:
        return self._disk_space.recheck() or self._is_full_of_own_wal()

    def _fits_only_in_place_of_tables(self, piece: Piece) -> bool:
        """Return whether this follower should delete its tables to receive a snapshot.

        That costs the cluster nothing only if it cannot lead anyway: its tables are corrupt, or its log lacks the
        snapshot's committed entry.
        """
        if self._voter.role != "follower" or self._integrity.dispute or not self._integrity.wants_snapshot(piece.index):
            return False
        has_entry = piece.index <= self._log.last_index and self._log.entry(piece.index).term == piece.term
        if (has_entry and not self._integrity.is_corrupt) or self._disk_space.has_space_for(piece.total):
            return False
        files = self._checkpoint.path, self._checkpoint.path.with_name(QUARANTINE_FILE)
        return self._disk_space.has_space_for(piece.total - sum(each.stat().st_size for each in files if each.exists()))

    def _discard_tables_for(self, piece: Piece) -> None:
        """Replace the tables with a placeholder, like corrupt ones, so that the leader's next try fits."""
        if not self._fits_only_in_place_of_tables(piece):
            self._oversized = None
        elif self._empty_wal():
            self._oversized, path = None, self._checkpoint.path
            if not self._checkpoint.is_placeholder:
                _log.warning("deleting the outdated checkpoint.db to make room for a snapshot", bytes=piece.total)
                self._integrity.mark_discarded()
                self._log.sync()
                with freeing_in_background(path, self._executor):
                    self._checkpoint.close()
                    self._checkpoint.discard((self._log.first_index, self._log.entries[0].term))
                self._voter.on_snapshot_installed()
            # Empty the file instead of deleting it: its existence tells a restart that the tables were discarded.
            self._executor.submit(os.truncate, path.with_name(QUARANTINE_FILE), 0)

    def _has_space_for_copy(self) -> bool:
        path = self._checkpoint.path
        return self._disk_space.has_space_for(path.stat().st_size + wal.size(path) + LOW_BYTES - RESERVE_BYTES)

    def _growth_bytes(self) -> int:
        """Return how much both files grow in a WAL checkpoint. A large WAL may mostly overwrite existing pages."""
        return self._log.growth_bytes() + self._checkpoint.growth_bytes()

    def _has_space_to_copy_wals(self, wal_bytes: int) -> bool:
        disk = self._disk_space
        if disk.has_space_for(wal_bytes - MOVABLE_BYTES):
            return True
        return not disk.full and disk.has_space_for(self._growth_bytes() - MOVABLE_BYTES)

    def _is_full_of_own_wal(self) -> bool:
        """Return whether a WAL checkpoint fits in the reserve of a full disk, and frees enough to resume."""
        disk = self._disk_space
        # The log's WAL can be the larger one: where SQLite overwrites deleted rows, compaction writes them all again.
        size = wal.size(self._log.path) + wal.size(self._checkpoint.path)
        if not disk.can_recover(freed_bytes=size) or self._is_wal_pinned:
            return False
        growth = self._growth_bytes()
        needed = growth + MOVABLE_BYTES
        return disk.can_recover(freed_bytes=size - growth, needed_bytes=needed)

    @property
    def _is_wal_pinned(self) -> bool:
        return self._checkpoint.scan is not None or bool(self._checkpoint.pins.held)

    def _release_harmful_pins(self) -> None:
        """Abort reads of the live file before the WAL that they pin outgrows the disk, and backups that nobody reads."""
        if not self._checkpoint.pins.held:
            self._backup_pins.clear()
            return
        if (size := wal.size(self._checkpoint.path)) > SMALL_WAL_BYTES and not self._disk_space.has_space_for(size):
            why = "too little free disk space for the writes made meanwhile"
            _log.warning("snapshot or backup aborted", why=why)
            self._checkpoint.pins.release(why)
        for pinned, (reads, since_s) in self._backup_pins.items():
            if pinned.reads != reads or self._backup_in_progress:
                self._backup_pins[pinned] = pinned.reads, self._now_s()
            elif self._now_s() >= since_s + MAX_IDLE_PIN_S:
                pinned.release("the client stopped reading")

    def _shrink_if_due(self) -> bool:
        """Return some of checkpoint.db's excess free pages to the file system, if it is this voter's turn.

        Not below the lowest cluster version: an old release may come back, and take the shorter file for a corrupt one.

        Returns:
            Whether it did.
        """
        checkpoint, size = self._checkpoint, self._checkpoint.path.stat().st_size
        if (
            size <= self._bounds.spare_bytes
            or self._wall_ms() // SHRINK_TURN_MS % self._voters != self._rank
            or checkpoint.cluster_version < checkpoint.lowest_version
            or self._disk_space.full
            or self._is_wal_pinned
            or not checkpoint.may_commit
            or self._integrity.is_corrupt
            or wal.size(checkpoint.path) >= self._bounds.wal_bytes
            or not has_excess_free_pages(size, checkpoint.reusable_bytes(), self._bounds)
            or not checkpoint.can_shrink()
        ):
            return False
        if not checkpoint.request_idle():
            self._shrink_at_s = self._now_s()  # retry as soon as no trial is open
            return False
        if not self._disk_space.recheck():
            return False
        until_s = self._now_s() + SHRINK_STEP_S
        checkpoint.release_free_pages(SHRINK_PAGES, lambda: self._now_s() >= until_s)
        self._is_truncation_due, self._wal_checked_at = True, None
        return True

    # ---- backups

    def start_backup_copy(self) -> Future[OpenCopy]:
        """Commit the tables and start copying or, if no copy fits, verifying them in a thread. It needs `may_commit` and no open trial.

        Raises:
            NotApplied: the tables may be corrupt, the disk is full, or too many copies are in progress.
            FailStop: the disk failed.
        """
        self._disk_space.recheck()
        if (why := self._integrity.problem or self._disk_space.problem) is not None:
            raise NotApplied(NotAppliedReason.NO_COPY, why)
        if self._backup_in_progress:
            raise NotApplied(NotAppliedReason.NO_COPY, "another copy is in progress")
        self._backups = [each for each in self._backups if _is_still_open(each)]
        if len(self._backups) >= MAX_OPEN_BACKUPS:
            why = f"{MAX_OPEN_BACKUPS} other backups are still downloading and use disk space; wait for them or cancel them"
            raise NotApplied(NotAppliedReason.NO_COPY, why)
        self._checkpoint.commit()
        if self._has_space_for_copy():
            self._copying = self._executor.submit(make_open_copy, self._checkpoint.path)
        else:
            try:
                pinned = self._checkpoint.pin()
            except (sqlite3.Error, OSError) as error:
                raise NotApplied(NotAppliedReason.NO_COPY, str(error)) from error
            self._backup_pins[pinned] = pinned.reads, self._now_s()
            self._copying = self._executor.submit(open_pinned, pinned, self._checkpoint.path)
            self._copying.add_done_callback(lambda job: pinned.release() if job.cancelled() else None)
        self._backups.append(self._copying)
        return self._copying

    @property
    def _backup_in_progress(self) -> bool:
        """Whether a backup copy is queued or being written. A finished one that is being downloaded does not count."""
        return self._copying is not None and not self._copying.done()

    # ---- within a tick

    def handle_frame(self, peer: str, frame: Frame) -> None:
        """Handle a snapshot chunk or acknowledgement from a peer's current link; ignore other frames.

        Chunks never change the commit index, log or term. Frames from another term are dropped.
        A follower stores and acknowledges a chunk only from its leader, if it needs the snapshot and has space for it.
        """
        message, current = frame.message, frame.term == self._voter.term
        match message:
            case Piece():
                is_wanted = self._integrity.wants_snapshot(message.index) and message.term <= frame.term
                stored = self._receiver.stored_bytes(message)
                fits = self._disk_space.has_space_for(message.total - max(message.offset, stored))
                if current and not fits and message.offset == 0:
                    if self._voter.leader == peer and is_wanted and not self._receiver.has_file:
                        self._oversized = message
                    self._receiver.discard_partial()  # it may occupy the space that the next retry needs
                if current and is_wanted and fits and self._voter.leader == peer and self._voter.role == "follower":
                    answer = self._receiver.store_chunk(peer, message)
                    if answer is not None:
                        self._post(peer, frame.term, answer)
            case PieceKept():
                if current and self._voter.role == "leader":
                    self._sender.record_ack(peer, message)
            case _:
                pass

    def link_down(self, peer: str) -> None:
        """Suspend the snapshot transfer to a disconnected peer. A partly received snapshot is kept."""
        self._sender.suspend_transfer(peer)

    def after_commit(self) -> None:
        """Save, scan, send snapshots and checkpoint WALs as due, after the tick's commit and before its messages.

        Outgoing snapshots are aborted if this voter does not lead or the voters' digests are in dispute.
        """
        self._is_save_postponed = self._is_long_tick
        if not self._is_save_postponed:
            self._commit_if_due()
        self._integrity.advance_scan(self._disk_space)
        if self._voter.role == "leader" and self._integrity.dispute is None:
            self._send_snapshots()
        else:
            self._sender.stop()
        if not self._wals.is_running and self._now_s() >= self._shrink_at_s and not self._is_long_tick:
            self._shrink_at_s = self._now_s() + PERIOD_S
            if self._shrink_if_due():
                return
        state = self._log.last_index, self._checkpoint.applied_index, self._is_wal_pinned, self._disk_space.full
        is_idle = not self._wals.is_running and self._log.detached is None  # a detached job may be working on a WAL
        # A full voter's indices stand still, while the free space that a WAL checkpoint needs may appear at any time.
        may_be_due = state != self._wal_checked_at or self._disk_space.full
        if is_idle and may_be_due and self._now_s() >= self._not_before_mono_s:
            self._wal_checked_at, self._not_before_mono_s = state, self._now_s() + PERIOD_S
            if self._wal_checkpoint_due():
                self._is_truncation_due = False
                self._wals.start()

    def _commit_if_due(self) -> None:
        """Commit checkpoint.db once the unsaved changes reach their size or age limit; large saves are staggered.

        A full disk, a detached flush or an open trial postpones the commit. So does a long write of the cached rows.
        """
        unsaved_bytes, now_s, wall_ms = self._checkpoint.unsaved_bytes, self._now_s(), self._wall_ms()
        is_large = unsaved_bytes >= LARGE_SAVE_BYTES
        delay_s = staggered_save_delay_s(self._rank, self._saved_wall_ms) if is_large else MAX_UNSAVED_S
        if unsaved_bytes == 0:
            self._saved_mono_s, self._saved_wall_ms = now_s, wall_ms
        elif (
            (unsaved_bytes >= min(self._save_at_bytes, MAX_UNSAVED_BYTES) or now_s >= self._saved_mono_s + delay_s)
            and not self._disk_space.full
            and self._checkpoint.may_commit
            and self._checkpoint.request_idle()
            and self._disk_space.recheck()
        ):
            has_cached_rows = self._checkpoint.needs_flush
            self._checkpoint.write()
            written_s = self._now_s()
            self._rows_s += written_s - now_s
            if has_cached_rows and self._is_long_tick:
                self._is_save_postponed = True
                return
            self._checkpoint.commit()
            self._saved_mono_s, self._saved_wall_ms = now_s, wall_ms
            self._save_at_bytes = next_save_bytes(unsaved_bytes, self._rows_s, self._now_s() - written_s)
            self._rows_s = 0.0

    def _send_snapshots(self) -> None:
        """Send snapshots to peers that need one; mark our tables corrupt if the copy is corrupt."""
        saved, last = self._checkpoint.durable_index, self._log.last_index
        writable, first = self._peers.with_disk_space(), self._log.first_index
        linked = self._voter.followers.positions
        progress = {name: linked[name] for name in writable if name in linked}
        corrupt = self._peers.with_corrupt_tables()
        lagging = [name for name, (_, next_index) in progress.items() if next_index <= first or name in corrupt]
        matched = {name: match for name, (match, _) in progress.items()}
        pin_file = self._checkpoint.pin if lagging and not self._has_space_for_copy() else None
        self._sender.update_transfers(lagging, matched, saved, last, pin_file=pin_file)
        self._sender.send_chunks(lambda peer, piece: self._post(peer, self._voter.term, piece))
        if (corruption := self._sender.take_corruption()) is not None:
            self._integrity.mark_corrupt(corruption)

    def _wal_checkpoint_due(self) -> bool:
        """Return whether enough entries or WAL bytes have accumulated, and the disk has space to copy them.

        While a reader pins the WAL of checkpoint.db, only the log's counts. Each attempt would force a commit, which
        makes the pinned WAL grow faster.
        """
        sizes = wal.size(self._log.path), wal.size(self._checkpoint.path)
        if not self._has_space_to_copy_wals(sum(sizes)):
            return self._is_full_of_own_wal()
        if self._is_wal_pinned:
            return sizes[0] >= self._bounds.wal_bytes
        behind = self._checkpoint.applied_index - self._checkpoint.durable_index
        return self._is_truncation_due or behind >= self._bounds.every_entries or max(sizes) >= self._bounds.wal_bytes
