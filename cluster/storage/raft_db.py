"""raft.db: one voter's log, term, vote, commit index and identity.

Changes stay in memory until `sync()`, which the replica calls before sending acknowledgements, votes or terms. The
whole retained log is cached. Its first row is the last compacted entry, whose index and term Raft still needs.
Transactions that change the log, term or vote are counted in the high-water mark.

A snapshot installation is recorded here first, so that startup can complete or discard an interrupted one.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from fencepost.cluster.entry import CONFIGURE, NO_OP, Entry
from fencepost.cluster.errors import REPLACE_DISK, FailStop, Unfit, fail_stop_on_error
from fencepost.cluster.storage import raft_db_schema, rollback, wal
from fencepost.cluster.storage.high_water_mark import FILE_NAME as MARK_NAME
from fencepost.cluster.storage.high_water_mark import HighWaterMark, MarkFile
from fencepost.cluster.storage.log_flush import DiskJob, flush_log
from fencepost.cluster.storage.raft_db_schema import entry_checksum, state_checksum
from fencepost.cluster.storage.rollback import Floor, Mark
from fencepost.cluster.storage.sqlite import open_writer
from fencepost.cluster.storage.wal_flush import WalFlush

_CACHE_KIB: Final = 2_048  # reads are served from `entries`, so a larger page cache would only hold a second copy
_SET_STATE: Final = "UPDATE raft_state SET term = ?, voted_for = ?, commit_index = ?, syncs = ?, doubt = ?, sum = ?"


class LogStore:
    """Raft's persistent state: log, term and vote.

    Attributes:
        entries: contiguous, oldest first.
        config_entries: the retained configuration entries, oldest first.
        floor: the log position before a rollback, if any. The voter has no voting rights until it is past it again.
        corrupt_indices: indices of corrupt entries. `recover_stores` drops them before they can be read.
        corruption: why checkpoint.db is considered corrupt, or None.
        synced_index: the last entry that is durable.
        detached: a flush or other job that outlasted its tick. Later changes stay in memory until it is collected.
    """

    def __init__(self, path: Path, open_mark: Callable[[Path], MarkFile] = MarkFile) -> None:
        """Load the file and its high-water mark, and sync any writes left by the previous process.

        Neither file is modified before `persist_startup_state()`.

        Raises:
            Unfit: a file cannot be read or synced, or the log is invalid.
        """
        # A killed process can leave a transaction that is readable but not durable. This one would acknowledge it, and
        # lose it in a power loss.
        wal.sync_leftover(path)
        self._db = open_writer(path, "NORMAL", any_thread=True)  # a commit reaches the WAL, `flush` makes it durable
        self._db.execute(f"PRAGMA cache_size = -{_CACHE_KIB}")
        self.path = path
        self._wal_flush = WalFlush(path)
        self.restart_guard = wal.RestartGuard(path)
        try:
            stored = raft_db_schema.read_raft_state(path, self._db)
            term, voted_for, self.commit_index, self._syncs, self.corruption = stored
            rows, self.corrupt_indices = raft_db_schema.read_log(path, self._db, term, self.commit_index)
            self.entries = [Entry(*row) for row in rows]
            identity = raft_db_schema.read_identity(path, self._db)
            self.alone = len(identity.members) == 1
            self._mark = HighWaterMark.open(path.with_name(MARK_NAME), open_mark, raft_db_schema.mark_seed(identity))
        except BaseException:
            self._db.close()
            raise

        mark = self._mark.newest
        syncs = self._syncs
        # Checksums cannot show that the last rows are gone. The voter would vote without entries that it acknowledged.
        if mark.syncs == syncs and mark.last_index != self.last_index:
            self.close()
            raise Unfit(f"{path}: the end of the log is missing; {REPLACE_DISK}")
        state = rollback.state_at_start(mark, syncs=syncs, term=term, voted_for=voted_for, name=identity.name)
        self.term = state.term
        self.voted_for = state.voted_for
        self.floor = state.floor

        self.config_entries = [entry for entry in self.entries if entry.command[:1] == CONFIGURE]
        self.synced_index = self.last_index
        self.synced_term = self.term
        self.detached: DiskJob | None = None
        self._written_index = self.last_index  # above `synced_index` only while a flush is detached
        self._truncated_from: int | None = None  # the next write deletes the rows from this index on
        self._compacted = False  # the next write deletes the rows before `first_index`
        # After a rollback, the file lacks the term and vote that were derived from the mark.
        was_rolled_back = rollback.was_rolled_back(mark, syncs)
        self._unsynced = was_rolled_back
        self._term_or_vote_unsynced = was_rolled_back

    def drop_corrupt_entries(self, applied_index: int, applied_term: int) -> None:
        """Drop corrupt entries from memory. Call `persist_startup_state()` next.

        Applied entries are no longer needed; the caller starts the log after them. The log is truncated at the first
        corrupt unapplied entry. The voter may have acknowledged those entries, so it loses its voting rights until a
        leader has resent them.
        """
        if applied_index in self.corrupt_indices:
            self.entries[self._offset_of(applied_index)] = Entry(NO_OP, applied_index, applied_term)
        lost = min((index for index in self.corrupt_indices if index > applied_index), default=None)
        if lost is not None:
            floor = Floor(self.term, self.last_index)
            self.floor = floor if self.floor is None else max(self.floor, floor)
            self.commit_index = min(self.commit_index, lost - 1)
            self.truncate_from(lost)

    def persist_startup_state(self) -> None:
        """Sync the high-water mark. If writes were lost, also persist the position to regain, the term and the vote.

        Blocks: for one fsync, or three after a rollback.

        Raises:
            FailStop: the disk failed.
        """
        if not self._unsynced:
            with fail_stop_on_error("writing raft.mark"):
                self._mark.put(self._current_mark(), durably=True)
            return
        mark = self._mark.newest
        # The floor must be durable first. Once raft.db has caught up with the mark's count, nothing else shows the
        # loss, and a restart would restore this voter's voting rights.
        with fail_stop_on_error("writing raft.mark"):
            self._mark.put(replace(mark, floor=self.floor), durably=True)
        self._syncs = max(mark.syncs, self._syncs)
        self.sync()

    # ---- reads, served from memory

    @property
    def first_index(self) -> int:
        """The index of the oldest retained entry, which is committed and applied."""
        return self.entries[0].index

    @property
    def last_index(self) -> int:
        return self.entries[-1].index

    @property
    def last_term(self) -> int:
        return self.entries[-1].term

    @property
    def term_or_vote_unsynced(self) -> bool:
        """Whether the term or vote is unsynced, in which case no message may be sent."""
        return self._term_or_vote_unsynced

    @property
    def is_ahead_of_disk(self) -> bool:
        """Whether a job is detached, or the log has entries or a term that are not durable."""
        return self.detached is not None or self.synced_index < self.last_index or self._term_or_vote_unsynced

    @property
    def may_vote(self) -> bool:
        """Whether the log permits voting: False after it lost synced entries, until a leader has resent them."""
        return self.floor is None

    @property
    def problem(self) -> str | None:
        """The message for operators while the log is missing entries that it had synced; otherwise None."""
        return None if self.floor is None else rollback.describe_rollback(self.floor, alone=self.alone)

    def entry(self, index: int) -> Entry:
        """Return the entry at an index from `first_index` to `last_index`."""
        return self.entries[self._offset_of(index)]

    def entries_after(self, index: int, limit: int) -> Sequence[Entry]:
        """Return at most `limit` entries after `index`."""
        offset = self._offset_of(index) + 1
        return self.entries[offset : offset + limit]

    def _offset_of(self, index: int) -> int:
        """Return the position of a log index in `entries`; raise FailStop if it was compacted away."""
        offset = index - self.first_index
        if offset < 0:  # a negative offset would silently count from the end
            raise FailStop(f"entry {index} was requested, but the log starts at {self.first_index}")
        return offset

    # ---- changes, kept in memory until `sync()`

    def append(self, command: bytes, index: int, term: int) -> None:
        """Add one entry at the end, in memory until `sync()`.

        Raises:
            FailStop: it would leave a gap, or its term is below the last one.
        """
        # Entries are found by their offset, so a gap would return the wrong ones.
        is_next = index == self.last_index + 1
        # Elections compare logs by their last term, which must therefore be their highest.
        is_term_in_order = self.last_term <= term <= self.term
        if not (is_next and is_term_in_order):
            raise FailStop(f"entry {index} of term {term} does not follow {self.last_index} of term {self.last_term}")
        entry = Entry(command, index, term)
        self.entries.append(entry)
        if command[:1] == CONFIGURE:
            self.config_entries.append(entry)
        self._unsynced = True

    def truncate_from(self, index: int) -> None:
        """Drop the entries from an index on, in memory until `sync()`.

        Raises:
            FailStop: one of them is committed.
        """
        if index <= self.commit_index:
            raise FailStop(f"truncating from {index} would drop committed entries (up to {self.commit_index})")
        del self.entries[self._offset_of(index) :]
        # A disk assignment takes effect when it is appended, and would otherwise outlive its entry.
        self.config_entries = [entry for entry in self.config_entries if entry.index < index]
        # The rows of a detached flush are in the file too, although they do not count as synced yet.
        if index <= self._written_index:
            if self._truncated_from is None or index < self._truncated_from:
                self._truncated_from = index
            self._written_index = index - 1
            self.synced_index = min(self.synced_index, index - 1)
            self._unsynced = True

    def append_from_leader(self, new_entries: Iterable[Entry], truncate_from: int | None) -> None:
        """Append a leader's entries; first truncate our own that conflict with them.

        Raises:
            FailStop: as `truncate_from` and `append`.
        """
        if truncate_from is not None:
            self.truncate_from(truncate_from)
        for entry in new_entries:
            self.append(entry.command, entry.index, entry.term)

    def clear_floor_if_recovered(self, leader_term: int, matched: int, committed: int) -> None:
        """Restore voting rights after lost writes, once the log matches the leader's past its old end (`floor`).

        Args:
            matched: the index up to which the logs match.
            committed: the leader's commit index, as sent over the current link.
        """
        if self.floor is None or matched < self.first_index:
            return
        matched_term = self.entry(matched).term
        if rollback.has_recovered(
            self.floor, leader_term=leader_term, matched=matched, matched_term=matched_term, committed=committed
        ):
            self.floor = None
            # Without a sync, a restart would find the floor again and take the voting rights back.
            self._unsynced = True

    def set_term(self, term: int, voted_for: str | None) -> None:
        """Set the term and the vote in it, in memory until `sync()`.

        Raises:
            FailStop: the term goes back, or the one vote of a term would change.
        """
        # Either would allow two votes in one term, and so two leaders. This backs up `Elections.decide_vote`.
        lowers_term = term < self.term
        changes_vote = term == self.term and self.voted_for not in {None, voted_for}
        if lowers_term or changes_vote:
            raise FailStop(f"term {self.term} (vote {self.voted_for}) cannot become {term} (vote {voted_for})")
        if (term, voted_for) != (self.term, self.voted_for):
            self.term = term
            self.voted_for = voted_for
            self._unsynced = True
            self._term_or_vote_unsynced = True

    def set_corruption(self, why: str | None) -> None:
        """Record why checkpoint.db is considered corrupt, or None once it is replaced. Durable after `sync()`."""
        if why != self.corruption:
            self.corruption = why
            self._unsynced = True

    def set_commit(self, index: int) -> None:
        """Set the commit index; it is saved by the next sync.

        Raises:
            FailStop: the index decreases or is beyond the log.
        """
        if not self.commit_index <= index <= self.last_index:
            raise FailStop(f"commit index {self.commit_index} cannot become {index} in a log of {self.last_index}")
        # A lost commit index is normally learned again from the next leader. But a new disk's voting rights depend on
        # it, and electing that leader may need the disk's vote.
        commits_assignment = any(self.commit_index < entry.index <= index for entry in self.config_entries)
        if commits_assignment:
            self._unsynced = True
        self.commit_index = index

    def compact_to(self, index: int) -> None:
        """Drop the entries before an index; the disk follows with the next sync.

        The caller has made sure that checkpoint.db holds the effects of all entries up to that index on disk.

        Raises:
            FailStop: that entry is not committed and synced.
        """
        if index > min(self.commit_index, self.synced_index):
            raise FailStop(f"cannot compact to {index}: committed {self.commit_index}, synced {self.synced_index}")
        if index > self.first_index:
            del self.entries[: self._offset_of(index)]
            self._compacted = True

    # ---- snapshot installation, synced immediately

    def start_at(self, index: int, term: int) -> None:
        """Durably restart the log at a checkpoint's last entry, keeping later entries if that entry matches.

        Blocks: for one fsync.

        Raises:
            FailStop: the checkpoint predates the log or contradicts a committed entry, or the write failed.
        """
        has_entry = self.first_index <= index <= self.last_index and self.entry(index).term == term
        contradicts_commit = not has_entry and index <= self.commit_index
        if index < self.first_index or term > self.term or contradicts_commit:
            raise FailStop(f"a snapshot of {index}, term {term}, contradicts the log (committed {self.commit_index})")
        # Entries after a matching one may have been counted toward a commit. After any other, they cannot be committed.
        kept = self.entries[self._offset_of(index) + 1 :] if has_entry else []
        self.entries[:] = [Entry(NO_OP, index, term), *kept]
        self.config_entries = [entry for entry in kept if entry.command[:1] == CONFIGURE]
        self.commit_index = max(self.commit_index, index)
        with fail_stop_on_error("writing raft.db"):
            self._db.execute("BEGIN IMMEDIATE")
            self._db.execute("DELETE FROM log WHERE idx <= ? OR ?", (index, not has_entry))
            self._db.execute(
                "INSERT INTO log VALUES (?, ?, ?, ?)", (index, term, NO_OP, entry_checksum(index, term, NO_OP))
            )
            self._db.execute("DELETE FROM installing")
            self._commit()
        self.flush()
        self.synced_index = self.last_index
        self._written_index = self.last_index

    def record_install_intent(self, index: int, term: int) -> None:
        """Durably record the intent to install a snapshot.

        Blocks: for one fsync.

        Raises:
            FailStop: the write failed, or there are unsynced changes.
        """
        if self._unsynced:
            raise FailStop("cannot install a snapshot while the log is not synced")
        with fail_stop_on_error("writing raft.db"):
            self._db.execute("BEGIN IMMEDIATE")
            self._db.execute("INSERT OR REPLACE INTO installing VALUES (1, ?, ?)", (index, term))
            self._db.execute("COMMIT")
        self.flush()

    def pending_install(self) -> tuple[int, int] | None:
        """Return index and term of a snapshot whose installation was not finished, or None."""
        with fail_stop_on_error("reading raft.db"):
            row = self._db.execute("SELECT idx, term FROM installing").fetchone()
        return None if row is None else (int(row[0]), int(row[1]))

    def clear_install_intent(self) -> None:
        """Durably delete the record of a snapshot installation that never replaced checkpoint.db."""
        with fail_stop_on_error("writing raft.db"):
            self._db.execute("DELETE FROM installing")
        self.flush()

    # ---- persistence

    def growth_bytes(self) -> int:
        """Return an upper bound on how much the file will grow when its WAL is copied into it."""
        if self.detached is not None:
            return wal.size(self.path)  # the job may be using the connection
        return wal.growth_bytes(self._db, self.path)

    def finish_wal(self, *, begin_next: bool = False) -> None:
        """Empty the WAL, or shrink a large one by one step, as far as readers allow. Between ticks or in a `DiskJob`.

        With `begin_next`, this also syncs the next WAL's header, which the next `write` would otherwise do.
        """
        with fail_stop_on_error("writing raft.db"):
            self.restart_guard.release()
            _, emptied = wal.finish(self._db, wal.size(self.path))
            if emptied and begin_next:
                wal.begin_if_space(self._db)

    def sync(self) -> None:
        """Write and sync all pending changes, with at most one WAL fsync.

        Raises:
            FailStop: the write failed, so memory is ahead of the disk.
        """
        if self.write():
            self.flush()
            self.mark_flushed()

    def write(self) -> bool:
        """Write pending changes; return whether `flush` is needed. Raises `FailStop` on failure."""
        assert self.detached is None, "the flush would be credited with changes that it does not cover"
        if not self._unsynced:
            return False
        # One transaction, so that a crash cannot separate a truncation from its new entries, or leave a commit index
        # beyond the log's end.
        with fail_stop_on_error("writing raft.db"):
            self._db.execute("BEGIN IMMEDIATE")
            if self._truncated_from is not None:
                self._db.execute("DELETE FROM log WHERE idx >= ?", (self._truncated_from,))
            if self._compacted:
                self._db.execute("DELETE FROM log WHERE idx < ?", (self.first_index,))
            unsynced = self.entries[self._offset_of(self.synced_index) + 1 :]
            rows = ((entry.index, entry.term, entry.command) for entry in unsynced)
            self._db.executemany("INSERT INTO log VALUES (?, ?, ?, ?)", ((*row, entry_checksum(*row)) for row in rows))
            self._commit()
        return True

    def flush(self) -> None:
        """Make what was written durable. Raises `FailStop`."""
        self.prepare_flush()()

    def prepare_flush(self) -> DiskJob:
        """Return the flush of what was just written. It syncs the mark too if the term, vote or floor changed."""
        # After a rollback, the mark is the only record of the last term and the floor. If it lost the term, this voter
        # could vote twice. Its index may lag (see `rollback.py`), which spares most ticks a second fsync.
        durably = self._term_or_vote_unsynced or self.floor != self._mark.newest.floor
        # The log can grow during a detached flush, and the mark must not describe entries that the flush does not
        # cover.
        mark = self._current_mark()
        return DiskJob(partial(flush_log, self._wal_flush, self._mark, mark, durably=durably))

    def mark_flushed(self) -> None:
        """Mark the in-memory state as durable. It must not have changed since `write`."""
        self.synced_index = self.last_index
        self.synced_term = self.term
        self._mark_written()
        self._term_or_vote_unsynced = False

    def detach(self, flush: DiskJob) -> None:
        """Let the in-memory state change while the flush of the last `write` is still running."""
        self.detached = flush
        self._mark_written()

    def collect_detached(self) -> None:
        """Count the entries that the finished detached flush covers as durable; raise `FailStop` if it failed."""
        assert self.detached is not None, "no flush is detached"
        assert self.detached.is_done, "the tick was resumed before its flush had finished"
        self.detached.raise_if_failed()
        self.detached = None
        # Entries that were appended during the flush are only in memory, and must not count toward a commit.
        self.synced_index = self._written_index

    def _mark_written(self) -> None:
        self._written_index = self.last_index
        self._truncated_from = None
        self._compacted = False
        self._unsynced = False

    def _commit(self) -> None:
        """Store the term, vote, commit index, corruption flag and next sync count, and commit without an fsync."""
        self._syncs += 1
        # A voter that forgot its vote could elect a second leader in the term. One that forgot its term could follow a
        # deposed leader.
        row = (self.term, self.voted_for, self.commit_index, self._syncs, self.corruption)
        self._db.execute(_SET_STATE, (*row, state_checksum(row)))
        self._db.execute("COMMIT")

    def _current_mark(self) -> Mark:
        return Mark(self._syncs, self.term, self.last_index, self.floor)

    def close(self) -> None:
        """Close the files; unsynced changes are lost, as after a crash."""
        self._wal_flush.close()
        self.restart_guard.release()
        self._db.close()
        self._mark.close()
