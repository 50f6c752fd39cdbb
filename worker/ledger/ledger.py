"""The ledger: a SQLite file of attempts, synced before any action that depends on it.

Rows follow only `row.TRANSITIONS`, so a restart can never make a consumed permit usable again.
"""

# ruff: noqa: S608 -- the names of the columns are constants; values are always bound

import asyncio
import os
from collections import ChainMap
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Final, Self

import msgspec
from msgspec.structs import replace

from fencepost.worker.capability import MINT, LaunchCapability
from fencepost.worker.engine import forks
from fencepost.worker.errors import LedgerBroken
from fencepost.worker.ledger import compact
from fencepost.worker.ledger.commit_plan import Commands, plan_commit
from fencepost.worker.ledger.database import LedgerDatabase
from fencepost.worker.ledger.disk_thread import DiskRunner, InlineRunner
from fencepost.worker.ledger.file import (
    COLUMNS,
    OpenLedgerFile,
    encode_row,
    open_file,
    update_metadata_checksum,
    write_witnessed,
)
from fencepost.worker.ledger.lineage import Lineage, advance
from fencepost.worker.ledger.retention import LedgerRetention
from fencepost.worker.ledger.row import (
    Command,
    Consume,
    Decision,
    Denied,
    Fence,
    Key,
    LedgerRow,
    RowState,
    StoreReceipt,
)
from fencepost.worker.ledger.syncer import Syncer
from fencepost.worker.outcome import Receipt
from fencepost.worker.ports import Clock, Randomness
from fencepost.worker.protocol.history import HistoryMark, RollbackProof, Witnessed

__all__ = ["Key", "Ledger"]

_Committed = tuple[list[Decision], int]
"""The decisions, and the number of the commit that must be durable before they are returned (0: none)."""

_UPSERT: Final = (
    f"INSERT INTO attempt ({COLUMNS}) VALUES (?, ?, ?, ?, ?, ?) ON CONFLICT (run_id, attempt) DO UPDATE SET"
    " state = excluded.state, answered_ms = excluded.answered_ms, body = excluded.body, sum = excluded.sum"
)
_UPDATE_OPEN: Final = "UPDATE attempt SET state = ?, body = ?, sum = ? WHERE run_id = ? AND attempt = ?"
"""For a row that stays unacknowledged. Assigning `answered_ms` would rewrite its index entry even if unchanged."""
_SELECT_BY_KEYS: Final = (
    f"SELECT {COLUMNS} FROM json_each(?) CROSS JOIN attempt"
    " WHERE run_id = json_extract(value, '$[0]') AND attempt = json_extract(value, '$[1]')"
)
_SELECT_BY_RUNS: Final = f"SELECT {COLUMNS} FROM json_each(?) CROSS JOIN attempt WHERE run_id = value"


class Ledger:
    """The attempts in `data_dir/ledger.db`, guarded by a lock on `data_dir/lock`.

    A commit survives a crash of the process at once, and a power loss after the next sync. A failed write or sync
    raises LedgerBroken in every waiting and later caller. Unacknowledged and lost rows are cached in memory. A change
    that `must_sync` reaches the cache, and so polls and reports, only once it is durable.

    Attributes:
        id: 32 random hex digits, generated when the file was created.
        worker: the name of the worker that owns the ledger.
        life: the start counter, including this start; it orders incarnations.
        lineage: the ledger's cluster and the highest generation seen.
        witnessed: the history seen in that generation. It is on disk before any launch that follows from it.
        retention: compacts and deletes acknowledged rows.
    """

    def __init__(self, file: OpenLedgerFile, clock: Clock, worker: str, runner: DiskRunner) -> None:
        """Take over an opened ledger file, and arrange for forked children to close its locks."""
        self.id = file.ledger_id
        self.worker = worker
        self.life = file.life
        self.lineage = self._stored_lineage = file.lineage
        self.witnessed = self._stored_witnessed = file.witnessed
        self._locks = list(file.locks)
        forks.close_in_children(self, Ledger._close_locks)
        self._clock = clock
        self._unanswered = {(row.binding.run_id, row.binding.attempt): row for row in file.unanswered}
        self._lost = {(row.binding.run_id, row.binding.attempt): row for row in file.lost}
        self._unsynced: dict[Key, LedgerRow] = {}  # committed, and withheld from the caches until they are durable
        self._queued: list[tuple[Commands, asyncio.Future[_Committed]]] = []
        self._must_store_metadata = False
        data_dir = Path(file.db.execute("PRAGMA database_list").fetchone()[2]).parent
        self._syncer = Syncer(data_dir / "ledger.db", runner, self._commit_queued)
        self._db = LedgerDatabase(file.db, data_dir, self._syncer)
        self.retention = LedgerRetention(self._db, self._syncer, ChainMap(self._unsynced, self._unanswered), self._lost)
        self._subscribers: list[set[Key]] = []

    @classmethod
    def open(
        cls,
        data_dir: Path,
        *,
        worker: str,
        clock: Clock,
        randomness: Randomness,
        is_copy: bool = False,
        runner: Callable[[], DiskRunner] = InlineRunner,
    ) -> Self:
        """Lock a data directory, open, migrate or create its ledger, and increment its start counter. Blocks.

        Args:
            runner: creates what runs the later syncs.

        Raises:
            Unfit: the directory is unusable or locked, or the file is invalid, has a newer format or belongs to another
                worker. No data was changed.
        """
        return cls(open_file(data_dir, worker, randomness, is_copy=is_copy), clock, worker, runner())

    def close(self, *, keep_lock: bool = False) -> None:
        """Close the database and release the lock; with `keep_lock`, hold it until the process exits. Idempotent."""
        self._syncer.close()
        self._db.connection.close()
        if not keep_lock:
            self._close_locks()

    async def aclose(self, *, keep_lock: bool = False) -> None:
        """Like `close`, but without blocking the event loop unless cancelled. Call it at most once."""
        try:
            await self._syncer.run_last(self._db.connection.close)
        finally:
            self.close(keep_lock=keep_lock)

    def hold_lock(self, descriptor: int) -> None:
        """Take over another lock's descriptor, and close it after the ledger's own."""
        self._locks.insert(0, descriptor)

    def _close_locks(self) -> None:
        """Close this process's descriptors of the data directory's lock files. Idempotent."""
        while self._locks:
            os.close(self._locks.pop())

    def row(self, run_id: str, attempt: int) -> LedgerRow | None:
        """Return an attempt's row, if any. A missing row does not prove that it was never launched."""
        known = self._unanswered.get((run_id, attempt))
        if known is not None:
            return known
        found = self._db.select_rows(
            f"SELECT {COLUMNS} FROM attempt WHERE run_id = ? AND attempt = ?", (run_id, attempt)
        )
        found = found or [row for row in self.retention.compact_rows_of([run_id]) if row.binding.attempt == attempt]
        return found[0] if found else None

    def rows_of_runs(self, run_ids: Iterable[str]) -> list[LedgerRow]:
        """Return the rows of all attempts of these runs."""
        listed = list(run_ids)
        full = self._db.select_rows(_SELECT_BY_RUNS, (msgspec.json.encode(listed).decode(),)) if listed else []
        return [*full, *self.retention.compact_rows_of(listed)]

    def is_empty(self) -> bool:
        """Return whether the file has no row, not even a corrupt one."""
        with self._db.reporting_failure() as db:
            return db.execute("SELECT 1 FROM attempt UNION ALL SELECT 1 FROM compact LIMIT 1").fetchone() is None

    def is_settled(self, key: Key) -> bool:
        """Return whether an attempt has nothing left to report, and is known to have stopped. True without a row."""
        lost = self._lost.get(key)
        return key not in self._unanswered and (lost is None or lost.quiet)

    def unanswered(self) -> Sequence[LedgerRow]:
        """Return the rows without a final acknowledgement, oldest first."""
        return tuple(self._unanswered.values())

    @property
    def unanswered_count(self) -> int:
        """The number of rows without a final acknowledgement."""
        return len(self._unanswered)

    def unanswered_row(self, key: Key) -> LedgerRow | None:
        """Return an attempt's row if it has no final acknowledgement yet, otherwise None."""
        return self._unanswered.get(key)

    def subscribe(self) -> set[Key]:
        """Subscribe to changes: return a set that receives the key of every row written. The subscriber clears it."""
        changed = set[Key]()
        self._subscribers.append(changed)
        return changed

    def lost(self) -> Sequence[LedgerRow]:
        """Return the rows whose outcome cannot be observed, acknowledged or not, oldest first."""
        return tuple(self._lost.values())

    async def step(self, run_id: str, attempt: int, command: Command) -> Decision:
        """Apply one command to one row (see `steps`)."""
        return (await self.steps([((run_id, attempt), command)]))[0]

    async def steps(self, commands: Commands) -> list[Decision]:
        """Apply commands in order, in one transaction; return their decisions once those that `must_sync` are durable.

        Concurrent calls share a commit and a sync. The commands take effect even if the caller is cancelled.
        """
        committed: asyncio.Future[_Committed] = asyncio.get_running_loop().create_future()
        self._queued.append((commands, committed))
        if len(self._queued) == 1:
            try:
                await asyncio.sleep(0)  # let other ready callers join this commit
            finally:
                self._commit_queued()
        decisions, commit = await committed
        await self._syncer.wait_synced(commit)
        return decisions

    async def sync(self) -> None:
        """Wait until every earlier change is durable and cached."""
        await self.steps([])
        self._syncer.start_sync()
        await self._syncer.wait_synced(self._syncer.written)

    def after_sync(self, callback: Callable[[], None]) -> None:
        """Call back once every commit so far is durable. At the latest, the next `consume` syncs them."""
        self._syncer.after_sync(callback)

    async def watch(self) -> None:
        """Raise LedgerBroken as soon as a write or sync fails, even if no caller waits for it."""
        await self._syncer.watch()

    async def consume(
        self, run_id: str, attempt: int, command: Consume, *, asked_mono_s: float, receipt: Receipt | None = None
    ) -> LaunchCapability | Denied:
        """Durably consume a reserved row's permit. This is the only source of launch capabilities.

        The capability expires `command.limit_s` after the permit request at `asked_mono_s`, however slow the commit.
        A `receipt` is stored in the same commit, unless the row remains unconsumed.
        """
        commands: list[Command] = [command] if receipt is None else [command, StoreReceipt(receipt)]
        decision, *_ = await self.steps([((run_id, attempt), each) for each in commands])
        if isinstance(decision, Denied):
            return decision
        expires_at_s = asked_mono_s + command.limit_s
        return LaunchCapability(run_id, attempt, command.token, mint=MINT, expires_at_s=expires_at_s)

    def adopt_lineage(self, lineage: Lineage, why: str) -> list[Key]:
        """Adopt the cluster ID and restore generation; bar older reservations from launching and return their keys.

        The fences precede every queued command, so that no such permit is consumed. Follow it with `sync`.
        """
        fenced = [
            key
            for key, row in (self._unanswered | self._unsynced).items()
            if row.state is RowState.RESERVED and row.binding.generation < lineage.generation
        ]
        if lineage.generation != self.lineage.generation:
            self.witnessed = Witnessed()
        self.lineage = lineage
        unawaited: asyncio.Future[_Committed] = asyncio.get_running_loop().create_future()
        unawaited.cancel()
        self._queued.insert(0, ([(key, Fence(why)) for key in fenced], unawaited))
        self._store_metadata()
        return fenced

    def record_position(self, *, epoch: int = 0, token: int = 0, mark: HistoryMark | None = None) -> None:
        """Raise `witnessed` to committed values. They are stored with the next write."""
        self.witnessed = advance(self.witnessed, self.lineage.generation, epoch=epoch, token=token, mark=mark)

    def store_witnessed(self) -> None:
        """Store `witnessed` if it has changed, without waiting for the sync."""
        if self.witnessed != self._stored_witnessed:
            self._store_metadata()

    def record_rollback(self, proof: RollbackProof) -> None:
        """Store the first proof that the cluster has lost history. It lasts until the next generation."""
        if self.witnessed.proof is None:
            self.witnessed = replace(self.witnessed, proof=proof)
            self._store_metadata()
            self._syncer.start_sync()

    def _store_metadata(self) -> None:
        """Commit `lineage` and `witnessed` now, or as soon as a running WAL checkpoint has finished."""
        self._must_store_metadata = True
        self._commit_queued()
        self._syncer.raise_if_failed()

    def _commit_queued(self) -> None:
        """Commit all queued commands and wake their callers. During a WAL checkpoint, this is deferred to its end."""
        if self._syncer.is_checkpointing:
            return
        queued, self._queued = self._queued, []
        try:
            answers = self._commit([commands for commands, _ in queued])
        except LedgerBroken as fault:
            self._syncer.fail(fault)
            for _, committed in queued:
                if not committed.done():
                    committed.set_exception(fault)
            return
        for (_, committed), answer in zip(queued, answers, strict=True):
            if not committed.done():
                committed.set_result(answer)

    def _commit(self, calls: Sequence[Commands]) -> list[_Committed]:
        """Carry out `plan_commit`: write its rows in one transaction, and start a sync if any is withheld."""
        self._syncer.raise_if_failed()
        now_ms = self._clock.wall_ms()
        acknowledged = self._load_acknowledged(key for commands in calls for key, _ in commands)
        rows, withheld, results = plan_commit(
            calls, lambda key: self._unanswered.get(key) or acknowledged.get(key), self._unsynced, now_ms=now_ms
        )
        if rows or self._must_store_metadata:
            self._write(rows, None if self.lineage == self._stored_lineage else self.lineage)
        commit = self._syncer.written
        self._publish({key: row for key, row in rows.items() if key not in withheld})
        if withheld:
            unsynced = {key: row for key, row in rows.items() if key in withheld}
            self._unsynced.update(unsynced)
            self._syncer.after_sync(partial(self._publish, unsynced))
            self._syncer.start_sync()
        return [(decisions, commit if awaits_sync else 0) for decisions, awaits_sync in results]

    def _load_acknowledged(self, keys: Iterable[Key]) -> dict[Key, LedgerRow]:
        """Read, in one query, the stored rows of those `keys` that are not cached."""
        uncached = [key for key in keys if key not in self._unanswered]
        found = self._db.select_rows(_SELECT_BY_KEYS, (msgspec.json.encode(uncached).decode(),)) if uncached else ()
        compacted = self.retention.compact_rows_of(run_id for run_id, _ in uncached)
        return {(row.binding.run_id, row.binding.attempt): row for row in (*compacted, *found)}

    def _write(self, rows: Mapping[Key, LedgerRow], lineage: Lineage | None = None) -> None:
        """Commit rows, `witnessed` and an optional lineage together."""
        with self._db.transaction() as db:
            if lineage is not None:
                metadata = [(lineage.cluster_id, "cluster_id"), (str(lineage.generation), "generation")]
                db.executemany("UPDATE ledger SET value = ? WHERE name = ?", metadata)
            if lineage is not None or self.witnessed != self._stored_witnessed:
                write_witnessed(db, (lineage or self.lineage).generation, self.witnessed)
                update_metadata_checksum(db)
            if compacted := [compact.encode(row) for row in rows.values() if row.is_compact]:
                db.executemany(compact.PUT, compacted)
            stored = [encode_row(*key, row) for key, row in rows.items() if not row.is_compact]
            was_open = rows.keys() <= self._unanswered.keys() and self._unsynced.keys().isdisjoint(rows)
            stay_open = was_open and all(row.answered_ms is None for row in rows.values())
            updates = ((state, body, checksum, *key) for *key, state, _, body, checksum in stored)
            if not stay_open or db.executemany(_UPDATE_OPEN, updates).rowcount != len(stored):
                db.executemany(_UPSERT, stored)
        self._stored_witnessed, self._stored_lineage, self._must_store_metadata = self.witnessed, self.lineage, False

    def _publish(self, rows: Mapping[Key, LedgerRow]) -> None:
        """Update the caches with committed rows, and notify subscribers."""
        for changed in self._subscribers:
            changed.update(rows)
        for key, row in rows.items():
            if self._unsynced.get(key) is row:
                del self._unsynced[key]
            self._lost.pop(key, None)
            if row.state is RowState.LOST:
                self._lost[key] = row
            if row.answered_ms is None:
                self._unanswered[key] = row
            else:
                self._unanswered.pop(key, None)
