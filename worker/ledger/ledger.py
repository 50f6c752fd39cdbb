"""The ledger: a worker's SQLite file of attempts, synced before any action that depends on it.

An attempt is *reserved*, gets a permit from the cluster, and launches only after it has durably *consumed* that permit.
A *fence* closes a reservation instead. Rows change only by `row.TRANSITIONS`, which allows one of the two, once, so a
restart can never make a permit usable again. A row is *unanswered* until the cluster acknowledges its final report, and
*lost* if its result is unknown. Old answered rows are *compact*: they keep only a few fields, in a second table.

A change passes through three stages, all on the event loop:

1. Queued (`steps`), so that concurrent callers share a transaction.
2. Committed (`_commit`). It survives a crash of the process, but not yet a power loss.
3. Published (`_publish`) to the caches that polls and reports read. If a power loss must not undo the change
   (`row.must_sync`), it is *withheld* from this stage, and its caller waits, until a sync has made it durable.

The ledger also keeps the latest position that it has seen in the cluster's history. That exposes a *rollback*: voters
that were reverted to old data. A declared restore from a backup starts a new *generation* instead.
The failure model assumes that the ledger itself is never reverted, and that copies of it never run concurrently.
"""

import asyncio
import os
from collections import ChainMap
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Final, Self

from msgspec.structs import replace

from fencepost.worker.capability import MINT, LaunchCapability
from fencepost.worker.engine.tracked_work import forks
from fencepost.worker.errors import LedgerBroken
from fencepost.worker.ledger import compact
from fencepost.worker.ledger.commit_plan import Commands, plan_commit
from fencepost.worker.ledger.database import LedgerDatabase, by_key
from fencepost.worker.ledger.disk_thread import DiskRunner, InlineRunner
from fencepost.worker.ledger.file import (
    OpenLedgerFile,
    encode_row,
    open_file,
    update_metadata_checksum,
    write_lineage,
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
"""One caller's decisions, and the number of the commit that must be durable before they are returned."""
_NO_COMMIT: Final = 0  # commits are numbered from 1, so waiting for this one returns at once


class Ledger:
    """The attempts in `data_dir/ledger.db`, guarded by a lock on `data_dir/lock` (`copy.lock` with `is_copy`).

    The lock makes this process the only writer, so its caches cannot go stale. After a failed `_commit` or sync the
    file's content is unknown, so every waiting and later writer gets LedgerBroken. The worker then exits; a *borrower*,
    which opened the ledger of an exited instance, only closes it.

    Attributes:
        id: 32 random hex digits, generated when the file was created.
        worker: the name of the worker that owns the ledger.
        start_count: the start counter, including this start; it orders incarnations.
        lineage: the ledger's cluster and the highest generation seen.
        witnessed: the history seen in that generation. It is on disk before any launch that follows from it.
        retention: compacts and deletes acknowledged rows.
    """

    def __init__(self, file: OpenLedgerFile, clock: Clock, worker: str, runner: DiskRunner) -> None:
        """Take over an opened ledger file and its locks."""
        self.id = file.ledger_id
        self.worker = worker
        self.start_count = file.start_count
        self._clock = clock
        self._locks = file.locks  # shared, so that a lock which `file.close` has closed is not closed again
        # A forked child that kept the locks could outlive this process, and lock its successor out.
        forks.close_in_children(self, Ledger._close_locks)

        # The metadata changes in memory first. The next write stores whatever differs from the file.
        self.lineage = file.lineage
        self.witnessed = file.witnessed
        self._stored_lineage = file.lineage
        self._stored_witnessed = file.witnessed
        self._must_store_metadata = False  # forces that write, even if no row changes

        self._queued: list[tuple[Commands, asyncio.Future[_Committed]]] = []
        self._unsynced: dict[Key, LedgerRow] = {}  # committed, and withheld from the two caches below
        self._unanswered = by_key(file.unanswered)
        self._lost = by_key(file.lost)
        self._subscribers: list[set[Key]] = []

        # SQLite's path is absolute, so it stays valid if a task changes the working directory.
        _, _, path = file.db.execute("PRAGMA database_list").fetchone()
        data_dir = Path(path).parent
        self._syncer = Syncer(data_dir / "ledger.db", runner, after_checkpoint=self._commit_queued)
        self._db = LedgerDatabase(file.db, data_dir, self._syncer)
        in_use = ChainMap(self._unsynced, self._unanswered)
        self.retention = LedgerRetention(self._db, self._syncer, in_use=in_use, lost=self._lost)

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
            is_copy: the worker is one of several instances that share a credential (`copies.py`).
            runner: creates what runs the later syncs.

        Raises:
            Unfit: the directory is unusable or locked, or the file is invalid, has a newer format or belongs to another
                worker. A file that fails validation is left unchanged.
        """
        file = open_file(data_dir, worker, randomness, is_copy=is_copy)
        with ExitStack() as on_failure:  # a borrower survives a failure, and would keep the ledger locked
            on_failure.callback(file.close)
            disk = runner()
            on_failure.callback(disk.close)
            ledger = cls(file, clock, worker, disk)
            on_failure.pop_all()
        return ledger

    def close(self, *, keep_lock: bool = False) -> None:
        """Sync and close the database, and only then release the lock. Idempotent.

        Args:
            keep_lock: hold the lock until a later `close` or the process's exit. While tasks still run in this process,
                that keeps a successor from opening the ledger and reporting them as stopped.
        """
        self._syncer.close()
        self._db.connection.close()
        if not keep_lock:
            self._close_locks()

    async def aclose(self, *, keep_lock: bool = False) -> None:
        """Like `close`, but sync and close in the `DiskRunner`, whose thread keeps the event loop free.

        If cancelled, this blocks until that work has finished, so the lock is never released during a write.
        Do not call it on a closed ledger: the thread has exited, and it would wait forever.
        """
        try:
            await self._syncer.run_last(self._db.connection.close)
        finally:
            self.close(keep_lock=keep_lock)

    def hold_lock(self, descriptor: int) -> None:
        """Take over a borrower's marker lock. It is closed last, so whoever waits for it finds the ledger unlocked."""
        self._locks.insert(0, descriptor)

    def _close_locks(self) -> None:
        """Close this process's descriptors of the data directory's lock files. Idempotent.

        It must not unlock them explicitly: a forked child calls it too, and would release its parent's lock.
        """
        while self._locks:
            os.close(self._locks.pop())

    def row(self, run_id: str, attempt: int) -> LedgerRow | None:
        """Return an attempt's row, if any. An uncached row comes from the file, and may not be durable yet.

        A missing row does not prove that the attempt was never launched: it may be corrupt, or have been deleted.
        """
        key = (run_id, attempt)
        # The cache goes first, because the file may already hold a change that is still withheld.
        found = self._unanswered.get(key) or self._db.full_row(key)
        if found is not None:
            return found
        compacted = self.retention.compact_rows_of([run_id])
        return by_key(compacted).get(key)

    def rows_of_runs(self, run_ids: Iterable[str]) -> list[LedgerRow]:
        """Return the rows of all attempts of these runs, including compact rows.

        The caller compares new assignments with the permits that these rows consumed. A cluster that has forgotten
        such a permit was rolled back, and could run the work again.
        """
        run_ids = list(run_ids)
        return self._db.full_rows_of_runs(run_ids) + self.retention.compact_rows_of(run_ids)

    def is_empty(self) -> bool:
        """Return whether the file has no row, not even a corrupt one, so that deleting it would forget no attempt."""
        with self._db.reporting_failure() as db:
            return db.execute("SELECT 1 FROM attempt UNION ALL SELECT 1 FROM compact LIMIT 1").fetchone() is None

    def is_settled(self, key: Key) -> bool:
        """Return whether an attempt has nothing left to report, and is known to have stopped. True without a row.

        Until then its output files are not evicted, because they may still be written, or hold its result.
        """
        if key in self._unanswered:
            return False
        # Lost work may still be running, unless its host has proved that it stopped (`quiet`).
        lost = self._lost.get(key)
        return lost is None or lost.quiet

    def unanswered(self) -> Sequence[LedgerRow]:
        """Return the rows without a final acknowledgement, oldest first.

        Recovery, polls and reports start from these. Withheld changes are not among them.
        """
        return tuple(self._unanswered.values())

    @property
    def unanswered_count(self) -> int:
        """The number of rows without a final acknowledgement. It limits how much more work the worker asks for."""
        return len(self._unanswered)

    def unanswered_row(self, key: Key) -> LedgerRow | None:
        """Return an attempt's row if it has no final acknowledgement yet, otherwise None.

        Unlike `row`, it never reads the file, so a poll or report that uses it cannot reveal a withheld change.
        """
        return self._unanswered.get(key)

    def subscribe(self) -> set[Key]:
        """Return a set that receives the key of every row that is published from now on. The subscriber clears it.

        Polls, reports and output retention each use one, so that they scan only at the start. Compacting or deleting
        a row does not publish it.
        """
        changed = set[Key]()
        self._subscribers.append(changed)
        return changed

    def lost(self) -> Sequence[LedgerRow]:
        """Return the rows without a known result, acknowledged or not, which the worker rechecks for late evidence."""
        return tuple(self._lost.values())

    async def step(self, run_id: str, attempt: int, command: Command) -> Decision:
        """Apply one command to one row (see `steps`)."""
        key = (run_id, attempt)
        decisions = await self.steps([(key, command)])
        return decisions[0]

    async def steps(self, commands: Commands) -> list[Decision]:
        """Apply commands in order, in one transaction; return their decisions once those that `must_sync` are durable.

        Concurrent calls share a commit and a sync. The commands take effect even if the caller is cancelled.
        """
        committed: asyncio.Future[_Committed] = asyncio.get_running_loop().create_future()
        self._queued.append((commands, committed))
        if len(self._queued) == 1:  # the first caller commits for all
            try:
                await asyncio.sleep(0)  # let other ready callers join this commit
            finally:
                self._commit_queued()  # even if this caller is cancelled, or the others would wait forever
        decisions, commit = await committed
        await self._syncer.wait_synced(commit)
        return decisions

    async def sync(self) -> None:
        """Wait until every earlier command and commit is durable and cached. `record_position` alone makes neither."""
        await self.steps([])  # returns once everything that was queued before it is committed
        self._syncer.start_sync()
        await self._syncer.wait_synced(self._syncer.written)

    def after_sync(self, callback: Callable[[], None]) -> None:
        """Call back once every commit so far is durable. A short timer or the next `consume` starts that sync.

        The caller can then discard its other copy of a stored result. If the sync fails, there is no call.
        """
        self._syncer.after_sync(callback)

    async def watch(self) -> None:
        """Raise LedgerBroken as soon as `_commit` or a sync fails, even if no caller waits for it."""
        await self._syncer.watch()

    async def consume(
        self, run_id: str, attempt: int, command: Consume, *, asked_mono_s: float, receipt: Receipt | None = None
    ) -> LaunchCapability | Denied:
        """Durably consume a reserved row's permit, and return the single-use capability that a launch requires.

        Nothing else creates capabilities, and a row is consumed only once, so an attempt launches at most once.
        The ledger cannot verify the permit: `Invocation` calls this only after the cluster has granted it.

        Args:
            asked_mono_s: when the permit was first requested, on the monotonic clock.
            receipt: the work's execution ID and start time, if the engine knows them before the launch. It is stored in
                the same commit, so it is durable before the launch: recovery takes an in-process task without a receipt
                as never called. Its decision needs no check: a newly consumed row accepts it, and an unconsumed one
                denies it.
        """
        key = (run_id, attempt)
        commands: list[tuple[Key, Command]] = [(key, command)]
        if receipt is not None:
            commands.append((key, StoreReceipt(receipt)))
        # This waits for the sync. A crash after it can lose the launch, but cannot repeat it.
        decisions = await self.steps(commands)
        consumption = decisions[0]
        if isinstance(consumption, Denied):
            return consumption
        # Counted from the request, so that a slow reply or sync cannot extend the permit beyond the cluster's deadline.
        expires_at_s = asked_mono_s + command.limit_s
        return LaunchCapability(run_id, attempt, command.token, mint=MINT, expires_at_s=expires_at_s)

    def adopt_lineage(self, lineage: Lineage, why: str) -> list[Key]:
        """Adopt a cluster ID and generation; fence the reservations of earlier generations and return their keys.

        A restored cluster may not know their permits, so it could not account for their launch. The fences share the
        generation's commit, so a crash cannot separate the two. Follow this with `sync`.

        Callers pass only a first or later generation of this ledger's cluster (`compare_lineages`). No `Reserve` can be
        queued and so miss its fence, because the poller finishes handling one reply before it starts on the next.
        """
        latest_rows = self._unanswered | self._unsynced
        fenced = [
            key
            for key, row in latest_rows.items()
            if row.state is RowState.RESERVED and row.binding.generation < lineage.generation
        ]
        if lineage.generation != self.lineage.generation:
            # A restore loses history by design. The old position would make it look like a rollback.
            self.witnessed = Witnessed()
        self.lineage = lineage

        fences = [(key, Fence(why)) for key in fenced]
        no_caller: asyncio.Future[_Committed] = asyncio.get_running_loop().create_future()
        no_caller.cancel()  # `_commit_queued` delivers no result to a cancelled future
        # The fences go first, because a `Consume` of one of these rows may already be queued.
        # Their decisions need no check: each finds its row still reserved, and such a row always accepts a fence.
        self._queued.insert(0, (fences, no_caller))
        self._store_metadata()
        return fenced

    def record_position(self, *, epoch: int = 0, token: int = 0, mark: HistoryMark | None = None) -> None:
        """Raise `witnessed` to a position that the cluster has committed. Any other could later look like a rollback.

        It is stored with the next write, so at the latest with the `consume` that precedes a launch.
        A late token of an earlier generation is harmless, because it is below every token of this one.
        """
        self.witnessed = advance(self.witnessed, self.lineage.generation, epoch=epoch, token=token, mark=mark)

    def store_witnessed(self) -> None:
        """Store `witnessed` if it has changed, without waiting for the sync.

        It is for polls that bring no work, and so no other write. No launch depends on it.
        """
        if self.witnessed != self._stored_witnessed:
            self._store_metadata()

    def record_rollback(self, proof: RollbackProof) -> None:
        """Record the first proof of a rollback, which bars all launches but notifications until the next generation.

        The ledger does not enforce the bar. `Witness` checks `witnessed.proof` before a reservation, and `Invocation`
        before `consume`, so an attempt that has passed both checks can still launch. This does not wait for the sync:
        a crash before then can lose the proof, and with it the bar, until the rollback is detected again.
        """
        if self.witnessed.proof is None:
            self.witnessed = replace(self.witnessed, proof=proof)
            self._store_metadata()
            self._syncer.start_sync()

    def _store_metadata(self) -> None:
        """Commit `lineage` and `witnessed` now, or as soon as a running WAL checkpoint has finished."""
        self._must_store_metadata = True
        self._commit_queued()
        self._syncer.raise_if_failed()  # `_commit_queued` passes a failure only to the callers in the queue

    def _commit_queued(self) -> None:
        """Commit all queued commands, and pass each caller its result or the failure."""
        if self._syncer.is_checkpointing:
            # A write would block the event loop on SQLite's lock. The syncer calls this again after the checkpoint.
            return
        calls = [commands for commands, _ in self._queued]
        futures = [committed for _, committed in self._queued]
        self._queued = []
        try:
            results = self._commit(calls)
        except LedgerBroken as fault:
            # The callers shared one transaction, so none of them may act as if its change were stored.
            self._syncer.fail(fault)
            for committed in futures:
                if not committed.done():
                    committed.set_exception(fault)
            return
        for committed, result in zip(futures, results, strict=True):
            if not committed.done():  # its caller may have been cancelled
                committed.set_result(result)

    def _commit(self, calls: Sequence[Commands]) -> list[_Committed]:
        """Apply several callers' commands, write the changed rows in one transaction, and publish or withhold each.

        Each command sees its row's newest version: from this transaction, else `_unsynced`, else the cache or file.
        A `Fence` is therefore denied after a `Consume` that is still withheld, and the reverse. Nothing here awaits,
        so no row can change between the decision and the write.
        """
        self._syncer.raise_if_failed()
        now_ms = self._clock.wall_ms()
        acknowledged = self._load_acknowledged(calls)

        def visible_row(key: Key) -> LedgerRow | None:
            return self._unanswered.get(key) or acknowledged.get(key)

        plan = plan_commit(calls, visible_row, self._unsynced, now_ms=now_ms)
        # The write precedes any change of the caches, so that a failure leaves them unchanged.
        if plan.rows or self._must_store_metadata:
            self._write(plan.rows)
        # If nothing was written, this is the previous commit, which covers any unsynced row that a decision rests on.
        commit = self._syncer.written

        self._publish({key: row for key, row in plan.rows.items() if key not in plan.withheld})
        if plan.withheld:
            withheld_rows = {key: row for key, row in plan.rows.items() if key in plan.withheld}
            self._unsynced.update(withheld_rows)
            self._syncer.after_sync(partial(self._publish, withheld_rows))
            self._syncer.start_sync()

        results = []
        for result in plan.results:
            awaited_commit = commit if result.awaits_sync else _NO_COMMIT
            results.append((result.decisions, awaited_commit))
        return results

    def _load_acknowledged(self, calls: Sequence[Commands]) -> dict[Key, LedgerRow]:
        """Read the rows that these commands name and the cache lacks, from both tables.

        An attempt whose row was overlooked would seem new, and could be reserved again. Only the cluster's refusal of
        a second permit would then prevent another launch.
        """
        uncached = []
        for commands in calls:
            for key, _ in commands:
                if key not in self._unanswered:
                    uncached.append(key)
        full = self._db.full_rows(uncached)
        compacted = self.retention.compact_rows_of(run_id for run_id, _ in uncached)
        return by_key(compacted + full)  # if an attempt has both, the full row wins

    def _write(self, rows: Mapping[Key, LedgerRow]) -> None:
        """Commit rows with any changed metadata, so that no launch is stored without the history that permitted it."""
        is_lineage_changed = self.lineage != self._stored_lineage
        with self._db.transaction() as db:
            if is_lineage_changed:
                write_lineage(db, self.lineage)
            if is_lineage_changed or self.witnessed != self._stored_witnessed:
                write_witnessed(db, self.lineage.generation, self.witnessed)
                update_metadata_checksum(db)
            compacted = [compact.encode(row) for row in rows.values() if row.is_compact]
            if compacted:
                db.executemany(compact.PUT, compacted)
            discarded = [key for key, row in rows.items() if row.state is RowState.DISCARDED]
            self._db.delete_full_rows(discarded)
            full = [encode_row(*key, row) for key, row in rows.items() if not row.is_compact and key not in discarded]
            self._db.put_full_rows(full, stay_unanswered=self._stay_unanswered(rows))
        self._stored_lineage = self.lineage
        self._stored_witnessed = self.witnessed
        self._must_store_metadata = False

    def _stay_unanswered(self, rows: Mapping[Key, LedgerRow]) -> bool:
        """Return whether all these rows are unanswered, in the file and as given. That allows a cheaper write."""
        for key, row in rows.items():
            if key in self._unsynced:
                return False  # the file is ahead of the cache, so the cache cannot tell
            if key not in self._unanswered or row.answered_ms is not None:
                return False
        return True

    def _publish(self, rows: Mapping[Key, LedgerRow]) -> None:
        """Show committed rows to polls, reports and subscribers. The rows must be durable, or not need to be.

        An older version never replaces a newer one: `plan_commit` withholds every change to a row in `_unsynced`, and
        the syncer calls back in commit order.
        """
        for changed in self._subscribers:
            changed.update(rows)
        for key, row in rows.items():
            # A later commit may have withheld a newer version, which must stay there until its own sync.
            if self._unsynced.get(key) is row:
                del self._unsynced[key]
            self._lost.pop(key, None)
            if row.state is RowState.LOST:
                self._lost[key] = row
            if row.answered_ms is None and row.state is not RowState.DISCARDED:
                self._unanswered[key] = row
            else:
                self._unanswered.pop(key, None)
