"""checkpoint.db: the state machine's tables, the applied index and the running digest.

This file may lag the log, because startup replays missing entries. Entries are applied in one long transaction, which
also serves reads. `commit()` closes it periodically without an fsync (`synchronous=NORMAL`; a crash leaves a prefix of
the commits). The log is compacted only up to `durable_index`. A missing file can be rebuilt only from a log that still
starts at 1.

Every voter applies each committed command, and again after a restart, so a command that raises would stop the cluster
permanently. The leader therefore applies each command as a `Trial` and rejects failures before they reach any log. The
effects of a command that passes wait behind a savepoint until Raft commits it; it is not applied twice.
"""

import hashlib
import sqlite3
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from threading import Lock
from typing import Final

import msgspec

from fencepost import fsync
from fencepost.cluster.entry import (
    COMPARE,
    CONFIGURE,
    INITIAL_INDEX,
    NO_OP,
    RAISE,
    Entry,
    decode_change,
    decode_version_raise,
)
from fencepost.cluster.errors import REPLACE_DISK, FailStop, Unfit, fail_stop_on_error
from fencepost.cluster.membership import configuration
from fencepost.cluster.membership.configuration import Configuration
from fencepost.cluster.ports import Identity, StateMachine
from fencepost.cluster.storage import checkpoint_db_schema, wal
from fencepost.cluster.storage.checkpoint_db_file import (
    QUARANTINE_FILE,
    is_quarantined,
    quarantine_file,
    remove_wal_and_checksums,
    verify_file,
)
from fencepost.cluster.storage.checkpoint_db_schema import BASE_VERSION, PLACEHOLDER_DIGEST
from fencepost.cluster.storage.checksum_file import Checksums
from fencepost.cluster.storage.contents import ContentsScan
from fencepost.cluster.storage.pinned_file import PinnedFile, Pins
from fencepost.cluster.storage.sqlite import INCREMENTAL, UNREADABLE, open_reader, open_writer, unusable_file_error
from fencepost.cluster.storage.trial import PackedResult, Trial, packed_result

DIGEST_EVERY: Final = 256  # all voters keep digests at these multiples, so they have indices to compare
DIGESTS_KEPT: Final = 64

IndexedDigest = tuple[int, bytes]  # an applied index, and the running digest there

_encoder: Final = msgspec.msgpack.Encoder(order="deterministic")


class CheckpointStore:
    """The state produced by the committed commands up to `applied_index`.

    Attributes:
        applied_index: the last entry applied, even if not yet saved to the file.
        digest: SHA-256 over all applied entries and their results; equal on all voters at the same index.
        durable_index: the applied index at this process's last complete WAL checkpoint.
        cluster_version: the highest command version that every voter can apply.
        configuration: disk assignments as of the applied index.
        needs_flush: the state machine may have cached rows that `write()` has yet to put in the tables.
        unsaved_bytes: size of the commands applied since the last `commit()`.
        kept_digests: (index, digest) at the latest multiples of `DIGEST_EVERY`, oldest first.
        idle_requested: the next batch must wait: a reader or maintenance needs the committed state, or the tick is long.
        may_commit: False while the applied entries may be ahead of the synced log, which this file must never be.
        scan: the contents scan started by the latest comparison entry, unless it was stopped.
        pins: commits that snapshots and backups are reading from the live file.
        is_corrupt: the file is corrupt; the only valid next call is `discard()`.
        is_unverified: the file had no checksums, so it was not verified.
    """

    _trial: Trial | None

    def __init__(self, path: Path, identity: Identity, machine: StateMachine, log_start: int = INITIAL_INDEX) -> None:
        """Open the file, or create it if it is missing and the log can rebuild it.

        Args:
            log_start: the log's first index; entries up to there cannot be replayed.

        Raises:
            Unfit: the file is unusable, belongs to another cluster or version, or is missing or older than the log's
                start.
        """
        self._machine, self.path, self._identity = machine, path, identity
        self._log_start = log_start
        self._in_transaction, self.needs_flush, self._trial = False, False, None
        self.unsaved_bytes = 0
        self.idle_requested, self.may_commit = False, True
        self.scan: ContentsScan | None = None
        self.pins, self.restart_guard = Pins(path), wal.RestartGuard(path)
        self.cluster_version, self.configuration = BASE_VERSION, Configuration()
        self.kept_digests: deque[IndexedDigest] = deque(maxlen=DIGESTS_KEPT)
        self._checksum_lock = Lock()
        if log_start > INITIAL_INDEX and not path.is_file() and not is_quarantined(path):
            raise self._cannot_rebuild_error("the file is missing")
        self._open()

    def _open(self, placeholder_at: tuple[int, int] | None = None, known: Checksums | None = None) -> None:
        """Verify, open and load the database, resetting the state machine's cache, durable index and digests."""
        self._machine.clear_caches()
        found = verify_file(self.path, self._identity, self._connect, known)
        self._checksums, self.is_corrupt, self.is_unverified = found.checksums, found.is_corrupt, found.is_unverified
        self._db = self._connect()
        try:
            self._load(placeholder_at)
        except BaseException:
            self._db.close()
            raise
        self.durable_index = INITIAL_INDEX
        self.kept_digests.clear()  # they describe the previous file

    def _connect(self) -> sqlite3.Connection:
        """Open the checkpoint for writing; create it only if the log is uncompacted or the file was quarantined."""
        create = self._log_start == INITIAL_INDEX or is_quarantined(self.path)
        return open_writer(self.path, "NORMAL", create=create, shrinks=True)

    def _cannot_rebuild_error(self, what: str) -> Unfit:
        """Return the startup error for a file with the defect `what`, which the compacted log cannot rebuild."""
        return Unfit(
            f"{self.path}: {what} and cannot be rebuilt, because raft.db is compacted up to entry"
            f" {self._log_start}; {REPLACE_DISK}"
        )

    def _load(self, placeholder_at: tuple[int, int] | None) -> None:
        """Create or validate the tables, upgrade their schema and read the applied state.

        Raises `Unfit` if they are unusable, too new or behind the log's start; after a quarantine, tables that are
        behind set `is_corrupt` instead.
        """
        try:
            if not checkpoint_db_schema.tables_exist(self._db):
                if self._log_start > INITIAL_INDEX and not is_quarantined(self.path):
                    raise self._cannot_rebuild_error("the file is empty")
                self._create(placeholder_at)
            row = checkpoint_db_schema.read_applied_state(self.path, self._db, self._identity)
        except UNREADABLE as error:
            raise unusable_file_error(self.path, error) from error
        self.cluster_version, self.applied_index, self.applied_term, self.digest = row
        if self.cluster_version > self._machine.version:
            raise Unfit(
                f"{self.path}: the cluster version is {self.cluster_version}, but this release supports only"
                f" {self._machine.version}; start a newer release"
            )
        if self.applied_index < self._log_start:
            if not is_quarantined(self.path):
                raise self._cannot_rebuild_error(f"the file stops at entry {self.applied_index}")
            self.is_corrupt = True  # a crash interrupted `discard`
        elif not self.is_corrupt:
            with fail_stop_on_error("upgrading the schema of checkpoint.db"):
                self._db.execute("BEGIN IMMEDIATE")
                self._machine.upgrade_schema(self._db)
                self._db.execute("COMMIT")
                self._checksums.record_commits()
        self.configuration = configuration.read_configuration(self._db, self._identity)

    def _create(self, placeholder_at: tuple[int, int] | None) -> None:
        """Create all tables in one transaction, then record their page checksums.

        With `placeholder_at`, a log index and term, mark them as a placeholder that a snapshot must fill.
        A crash before the commit leaves an empty file, which the next start fills.
        """
        self._db.execute("BEGIN IMMEDIATE")
        checkpoint_db_schema.create(self._db, self._identity)
        self._machine.create(self._db)
        if placeholder_at is not None:
            checkpoint_db_schema.mark_placeholder(self._db, *placeholder_at)
        self._db.execute("COMMIT")
        self._checksums.record_commits()

    def discard(self, placeholder_at: tuple[int, int] | None) -> None:
        """Replace a corrupt file with empty tables. With `placeholder_at`, the first such file is kept in quarantine.

        Args:
            placeholder_at: index and term of the log's first entry if a snapshot must fill the tables; None to replay the log.

        Raises:
            FailStop: the disk failed.
        """
        self._db.close()
        with fail_stop_on_error("moving the corrupt checkpoint.db aside"):
            quarantine_file(self.path, is_needed=placeholder_at is not None)
            self._open(placeholder_at)

    @property
    def is_placeholder(self) -> bool:
        """Whether the tables are an empty placeholder for a corrupt file, awaiting a snapshot."""
        return self.digest == PLACEHOLDER_DIGEST

    def apply(self, entry: Entry) -> object:
        """Apply the next committed entry in the open transaction and return the state machine's result.

        This extends the state digest. A comparison entry also commits the tables and starts a scan, if `may_commit`.
        An entry that passed its trial is not applied again. Apply a whole batch before calling `commit()`.

        Raises:
            FailStop: the entry is out of order, or the state machine raised.
        """
        if entry.index != self.applied_index + 1:
            raise FailStop(f"entry {entry.index} cannot be applied after {self.applied_index}")
        with fail_stop_on_error(f"applying entry {entry.index}"):
            result, packed = self._apply_or_reuse_trial(entry)
            step = _encoder.encode((self.digest, entry.index, entry.term, entry.command, packed))
            self.digest = hashlib.sha256(step).digest()
        self.applied_index, self.applied_term = entry.index, entry.term
        self.unsaved_bytes += len(entry.command)
        if entry.index % DIGEST_EVERY == 0:
            self.kept_digests.append((entry.index, self.digest))
        if entry.command == COMPARE and not self._trial and self.may_commit:
            self.stop_scan()
            self.commit()
            with suppress(Unfit, sqlite3.Error):  # the next comparison entry retries
                self.scan = ContentsScan(self.path, entry.index)
        return result

    def _apply_or_reuse_trial(self, entry: Entry) -> PackedResult:
        """Return an entry's speculative result, ending the trial after its last one; without one, apply the entry."""
        if self._trial:
            tried = self._trial.pop_result(entry.command)
            if not self._trial:
                self._end_trial()
            if tried is not None:
                return tried
        self._begin()
        return packed_result(self._apply_command(entry.command, entry.index))

    def _begin(self) -> None:
        """Begin a transaction unless one is open."""
        if not self._in_transaction:
            self._db.execute("BEGIN")
            self._in_transaction = True

    def _apply_command(self, command: bytes, index: int) -> object:
        """Apply a log command: a no-op, version raise, disk change or state machine command. Return its result."""
        if command in {NO_OP, COMPARE}:
            return None
        if command[:1] == RAISE:
            return self._raise_version(decode_version_raise(command))
        if command[:1] == CONFIGURE:
            change = decode_change(command[len(CONFIGURE) :])
            configuration.store_change(self._db, index, change)
            self.configuration = self.configuration.with_change(index, change)
            return [change.name, change.disk_id]
        self.needs_flush = True
        return self._machine.apply(self._db, command[1:])

    def _raise_version(self, version: int) -> int:
        """Store and return the cluster version, never lowering it; raise `FailStop` if it is unsupported."""
        if version > self._machine.version:
            raise FailStop(
                f"cluster version {version} is required, but this release supports only {self._machine.version}; upgrade it"
            )
        self.cluster_version = max(self.cluster_version, version)
        self._db.execute("UPDATE cluster_applied SET cluster_version = ?", (self.cluster_version,))
        return self.cluster_version

    def commit(self) -> None:
        """Save the applied changes, index and digest to the file. Not allowed during a trial.

        Raises:
            FailStop: the commit failed.
        """
        assert not self._trial, "a trial may still be rolled back"
        assert self.may_commit, "the log may lack the applied entries"
        if not self._in_transaction:
            return
        self.write()
        with fail_stop_on_error("writing checkpoint.db"), self._checksum_lock:
            if self.unsaved_bytes > 0:
                self._db.execute(
                    "UPDATE cluster_applied SET applied_index = ?, applied_term = ?, digest = ?",
                    (self.applied_index, self.applied_term, self.digest),
                )
            self._db.execute("COMMIT")
            self._in_transaction, self.unsaved_bytes = False, 0
            self._checksums.record_commits()

    def write(self) -> None:
        """Flush cached rows into the open transaction and publish them as committed; raise `FailStop` on failure."""
        if self.needs_flush:
            with fail_stop_on_error("writing checkpoint.db"):
                self._machine.flush(self._db)
            self._machine.committed()
            self.needs_flush = False

    @property
    def supported_version(self) -> int:
        """The highest cluster version that this program can apply."""
        return self._machine.version

    @property
    def lowest_version(self) -> int:
        """The lowest cluster version at which this program runs."""
        return self._machine.lowest_version

    def digests(self) -> tuple[IndexedDigest, ...]:
        """Return the kept digests and the current one, each with its index."""
        return (*self.kept_digests, (self.applied_index, self.digest))

    @contextmanager
    def trial(self) -> Iterator[Trial]:
        """Yield a `Trial`, which applies uncommitted commands behind a savepoint until `apply()` confirms them all.

        Reads and commits are not allowed meanwhile. `roll_back_trial()` undoes the trial.
        """
        self._begin()
        self.write()
        self._db.execute("SAVEPOINT trial")
        self._trial = Trial(self._db, self._machine)
        yield self._trial  # an error here terminates the process, so no cleanup is needed
        if not self._trial:
            self._end_trial()

    def _end_trial(self) -> None:
        """Release the speculative batch's savepoint, keeping its changes, and publish them as committed."""
        self._db.execute("RELEASE trial")
        self._trial = None
        self._machine.committed()

    @property
    def entries_in_trial(self) -> int:
        """The number of entries applied speculatively that `apply()` has not yet confirmed."""
        return len(self._trial or ())

    def roll_back_trial(self) -> None:
        """Undo the speculatively applied entries, if any, and clear the state machine's caches."""
        if self._trial:
            with fail_stop_on_error("rolling back a trial"):
                self._db.execute("ROLLBACK TO trial")
                self._machine.clear_caches()
                self._end_trial()

    def read[T](self, query: Callable[[sqlite3.Connection], T]) -> T:
        """Run a read-only query on a consistent view of the tables. Not allowed during a trial.

        Raises:
            FailStop: the query modified a table, or a disk error may have aborted the open transaction.
        """
        assert not self._trial, "a trial may still be rolled back"
        try:
            self._begin()  # keeps an accidental write out of the file
            changes = self._db.total_changes
            result = query(self._db)
            changed = self._db.total_changes != changes
        except sqlite3.OperationalError as error:
            raise FailStop(f"reading checkpoint.db: {error}") from error
        if changed:
            raise FailStop("a query has changed the checkpoint's tables")
        return result

    def request_idle(self) -> bool:
        """Return True if no speculative batch is open; otherwise set `idle_requested`, which delays the next batch."""
        self.idle_requested = self.entries_in_trial > 0
        return not self.idle_requested

    def reusable_bytes(self) -> int:
        """Return the total size of the file's free pages."""
        (pages,), (size,) = (self._db.execute(f"PRAGMA {name}").fetchone() for name in ("freelist_count", "page_size"))
        return int(pages) * int(size)

    def growth_bytes(self) -> int:
        """Return how much the file will grow when all applied changes are copied into it."""
        return wal.growth_bytes(self._db, self.path)

    def can_shrink(self) -> bool:
        """Return whether the file was created with the bookkeeping that `release_free_pages` needs."""
        return bool(self._db.execute("PRAGMA auto_vacuum").fetchone()[0] == INCREMENTAL)

    def release_free_pages(self, limit: int, is_out_of_time: Callable[[], bool]) -> None:
        """Commit, then move up to `limit` pages from the file's end into free pages; raise `FailStop` on failure.

        No row changes. The next complete WAL checkpoint truncates the file.
        """
        self.commit()
        with fail_stop_on_error("shrinking checkpoint.db"):
            self._begin()
            for _ in range(limit):
                self._db.execute("PRAGMA incremental_vacuum(1)").fetchall()
                if is_out_of_time():
                    break
        self.commit()

    def pin(self) -> PinnedFile:
        """Pin the last commit for reading. Raises `OSError` or `sqlite3.Error` if the file cannot be read."""
        with self._checksum_lock:
            return self.pins.add(self._checksums.last_commit())

    def finish_wal(self) -> bool:
        """Commit, empty the WAL as far as readers allow, and update `durable_index`. Between ticks only.

        Returns:
            Whether the WAL is empty. One over `wal.STEP_BYTES` takes several calls.

        Raises:
            FailStop: the disk failed.
        """
        self.commit()
        with fail_stop_on_error("writing checkpoint.db"):
            self.restart_guard.release()
            self._checksums.record_commits()
            self._checksums.sync()
            complete, emptied = wal.finish(self._db, wal.size(self.path))
            if emptied:
                self._checksums.compact()
            else:
                self._checksums.record_commits()  # shrinking commits a page
        if complete:
            self.durable_index = self.applied_index
        return emptied

    def copy_wal(self) -> int:
        """Copy most of the WAL into the file, from any thread; return the bytes that readers held back.

        Raises:
            sqlite3.Error, OSError: the disk failed.
        """
        with closing(open_reader(self.path)) as reader:
            with self._checksum_lock:  # this reader holds back later frames, whose checksums may not be recorded yet
                reader.execute("BEGIN")
                reader.execute("SELECT 1 FROM cluster_applied").fetchone()
            self._checksums.sync()
            return wal.backfill(self.path)

    def compact_checksums(self) -> None:
        """Rewrite a long checksum file, from any thread. The WAL must be fully copied, and nothing may commit."""
        self._checksums.compact()

    def restart_wal(self) -> bool:
        """After `copy_wal` has copied every applied entry, update `durable_index` and call `wal.restart_unsynced`."""
        assert self.unsaved_bytes == 0, "entries were applied after the copy"
        self.commit()  # a read may have begun a transaction
        self.durable_index = self.applied_index
        with fail_stop_on_error("writing checkpoint.db"), self._checksum_lock:
            self.restart_guard.release()
            is_restarted = wal.restart_unsynced(self._db, self.path)
            self._checksums.record_commits()
        return is_restarted

    def allow_spills(self) -> None:
        """End the restriction of `restart_wal`."""
        wal.allow_spills(self._db)

    def stop_scan(self) -> None:
        """Abort the background hash of all tables, whose read transaction pins the WAL. Idempotent."""
        if self.scan is not None:
            self.scan.stop()
            self.scan = None

    def close_for_replacement(self) -> None:
        """Close the file and remove its empty WAL, so that a snapshot can replace it. Call `reopen()` next.

        Its checksums and any quarantined corrupt file are deleted too, durably. Raises `FailStop` on failure.
        """
        self.close()
        with fail_stop_on_error("removing the WAL of checkpoint.db"):
            remove_wal_and_checksums(self.path)
            self.path.with_name(QUARANTINE_FILE).unlink(missing_ok=True)
            fsync.sync_folder(self.path.parent)

    def reopen(self, page_checksums: Checksums | None = None) -> None:
        """Open the snapshot that replaced the file. Without its `page_checksums`, this reads all of it."""
        with fail_stop_on_error("reopening checkpoint.db"):
            self._open(known=page_checksums)
        self.durable_index = self.applied_index

    def close(self) -> None:
        """Close the file; entries that were not committed to it are applied again after the next start.

        This stops any scan and syncs the page checksums, or deletes them if that fails.
        """
        self.stop_scan()
        self.pins.release("the file was closed")
        self.restart_guard.release()
        try:
            self._checksums.record_commits()
            self._checksums.sync()
        except OSError:
            self._checksums.path.unlink(
                missing_ok=True
            )  # stale checksums would miss the pages that SQLite copies on close
        self._db.close()
        self.pins.close()
