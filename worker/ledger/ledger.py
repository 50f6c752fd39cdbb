"""The worker's durable memory of attempts: one SQLite file, synced before anything that builds on it happens.

A restart can never turn a consumed reservation back into permission: rows only move along `row.MOVES`.
"""

# ruff: noqa: S608 -- the names of the columns are constants; values are always bound

import asyncio
import os
import sqlite3
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final, Self

import msgspec

from fencepost.worker.capability import MINT, LaunchCapability
from fencepost.worker.engine import forks
from fencepost.worker.errors import LedgerBroken
from fencepost.worker.ledger.file import COLUMNS, Opened, open_file, seal, sound, stored
from fencepost.worker.ledger.lineage import Lineage
from fencepost.worker.ledger.row import Command, Consume, Decision, Denied, Fence, LedgerRow, RowState, step
from fencepost.worker.ports import Clock, Randomness

Key = tuple[str, int]

_KEEP: Final = (
    f"INSERT INTO attempt ({COLUMNS}) VALUES (?, ?, ?, ?, ?, ?) ON CONFLICT (run_id, attempt) DO UPDATE SET"
    " state = excluded.state, answered_ms = excluded.answered_ms, body = excluded.body, sum = excluded.sum"
)


class Ledger:
    """Rows of attempts in `data_dir/ledger.db`, guarded by a lock on `data_dir/lock`.

    Every method returns only after its change is on disk. A write that fails raises LedgerBroken, for all that wait.
    The file is the truth; the rows that still have something to say are also kept in memory, as they stand on disk.

    Attributes:
        id: identity of this file, 32 hex digits drawn when it was made.
        worker: the worker that it belongs to.
        life: how often this file was opened to work with, this time included: orders the lives of one ledger.
        lineage: the cluster that it belongs to and the highest generation it heard of.
        answered: how many of its rows were finally answered.
    """

    def __init__(self, file: Opened, clock: Clock, worker: str) -> None:
        self.id = file.ledger_id
        self.worker = worker
        self.life = file.life
        self.lineage = file.lineage
        self.answered = file.answered
        self._db = file.db
        self._locks = list(file.locks)
        forks.close_in_children(self, Ledger._close_locks)
        self._clock = clock
        self._unanswered = {(row.binding.run_id, row.binding.attempt): row for row in file.unanswered}
        self._lost = {(row.binding.run_id, row.binding.attempt): row for row in file.lost}
        self._asked: list[tuple[Sequence[tuple[Key, Command]], asyncio.Future[list[Decision]]]] = []
        self._followers: list[set[Key]] = []

    @classmethod
    def open(cls, data_dir: Path, *, worker: str, clock: Clock, randomness: Randomness, is_copy: bool = False) -> Self:
        """Open the ledger of a data directory, or make it.

        Raises:
            Unfit: the directory cannot be used, another process uses it, or the ledger is another worker's, of a
                newer format, or not a ledger; nothing in it was changed.
        """
        return cls(open_file(data_dir, worker, randomness, is_copy=is_copy), clock, worker)

    def close(self, *, keep_lock: bool = False) -> None:
        """Close the file and let go of the lock, or keep that until this process has ended. Idempotent."""
        self._db.close()
        if not keep_lock:
            self._close_locks()

    def _close_locks(self) -> None:
        while self._locks:
            os.close(self._locks.pop())

    def row(self, run_id: str, attempt: int) -> LedgerRow | None:
        """Return one row, or None: then this ledger proves nothing of that attempt."""
        known = self._unanswered.get((run_id, attempt))
        if known is not None:
            return known
        found = self._read(f"SELECT {COLUMNS} FROM attempt WHERE run_id = ? AND attempt = ?", (run_id, attempt))
        return found[0] if found else None

    def unanswered(self) -> Sequence[LedgerRow]:
        """Return the rows whose last report was not finally answered, the oldest first."""
        return tuple(self._unanswered.values())

    @property
    def open_rows(self) -> int:
        """How many rows `unanswered` returns."""
        return len(self._unanswered)

    def open_row(self, key: Key) -> LedgerRow | None:
        """Return one of the rows that `unanswered` returns, or None."""
        return self._unanswered.get(key)

    def changes(self) -> set[Key]:
        """Return a set for one reader, who empties it: it gets the key of each row that is written, from now on."""
        changed = set[Key]()
        self._followers.append(changed)
        return changed

    def lost(self) -> Sequence[LedgerRow]:
        """Return the rows whose outcome is out of sight, finally answered or not, the oldest first."""
        return tuple(self._lost.values())

    async def step(self, run_id: str, attempt: int, command: Command) -> Decision:
        """Decide one command against one row (see `steps`)."""
        return (await self.steps([((run_id, attempt), command)]))[0]

    async def steps(self, commands: Sequence[tuple[Key, Command]]) -> list[Decision]:
        """Decide commands in order, and return once all results are on disk.

        Calls that wait at the same time share one commit; each list is in one commit as a whole.

        Blocks: for one write to the disk. Cancelled, the commands take effect all the same.
        """
        decided: asyncio.Future[list[Decision]] = asyncio.get_running_loop().create_future()
        self._asked.append((commands, decided))
        if len(self._asked) == 1:
            try:
                await asyncio.sleep(0)  # calls that are ready to write join now
            finally:
                self._commit()
        return await decided

    async def consume(self, run_id: str, attempt: int, command: Consume) -> LaunchCapability | Denied:
        """Durably use up the launch permission of a reserved row; the only place that makes a capability."""
        decision = await self.step(run_id, attempt, command)
        if isinstance(decision, Denied):
            return decision
        void_from_s = self._clock.mono_s() + command.limit_s - command.waited_s
        return LaunchCapability(run_id, attempt, command.token, mint=MINT, void_from_s=void_from_s)

    def adopt(self, lineage: Lineage, why: str) -> list[Key]:
        """Keep a lineage, and fence what earlier generations reserved and never consumed, in one commit.

        Synchronous, so that nothing is asked for or launched between hearing of a lineage and keeping it.

        Returns:
            The attempts that were fenced.
        """
        now_ms = self._clock.wall_ms()
        fenced: dict[Key, LedgerRow] = {}
        for key, row in self._unanswered.items():
            if row.state is RowState.RESERVED and row.binding.generation < lineage.generation:
                after, _ = step(row, Fence(why), now_ms=now_ms)
                assert after is not None, "a reserved row can be fenced"
                fenced[key] = after
        self._write(fenced, lineage)
        self.lineage = lineage
        return list(fenced)

    def settled(self, *, before_ms: int, limit: int) -> list[LedgerRow]:
        """Return at most `limit` rows that were finally answered, or last asked about, before an instant; oldest first."""
        query = f"SELECT {COLUMNS} FROM attempt WHERE answered_ms < ? ORDER BY answered_ms, run_id, attempt LIMIT ?"
        return self._read(query, (before_ms, limit))

    def forget(self, keys: Iterable[Key]) -> None:
        """Delete rows that were finally answered; a row with an open report stays."""
        named = [key for key in keys if key not in self._unanswered]
        with self._transaction():
            gone = self._db.executemany("DELETE FROM attempt WHERE run_id = ? AND attempt = ?", named)
        for key in named:
            self._lost.pop(key, None)
        self.answered -= gone.rowcount

    def _commit(self) -> None:
        """Decide all waiting commands in order, and return from no call before the last one is on disk."""
        asked, self._asked = self._asked, []
        now_ms = self._clock.wall_ms()
        rows: dict[Key, LedgerRow] = {}
        try:
            decisions = [[self._decide(rows, *each, now_ms) for each in commands] for commands, _ in asked]
            if rows:
                self._write(rows)
        except LedgerBroken as fault:
            for _, decided in asked[1:]:  # the first one called this, and sees the fault itself
                if not decided.done():
                    decided.set_exception(fault)
            raise
        for (_, decided), answer in zip(asked, decisions, strict=True):
            if not decided.done():
                decided.set_result(answer)

    def _decide(self, rows: dict[Key, LedgerRow], key: Key, command: Command, now_ms: int) -> Decision:
        """Decide one command against a row as the commands before it leave it, and keep what is to be written."""
        before = rows[key] if key in rows else self.row(*key)
        after, decision = step(before, command, now_ms=now_ms)
        if after is not None and after != before:
            rows[key] = after
        return decision

    def _write(self, rows: Mapping[Key, LedgerRow], lineage: Lineage | None = None) -> None:
        """Write rows, and the lineage if there is one, in one commit; only then is it what this ledger knows."""
        with self._transaction():
            if lineage is not None:
                kept = [(lineage.cluster_id, "cluster_id"), (str(lineage.generation), "generation")]
                self._db.executemany("UPDATE ledger SET value = ? WHERE name = ?", kept)
                seal(self._db)
            self._db.executemany(_KEEP, [stored(*key, row) for key, row in rows.items()])
        for changed in self._followers:
            changed.update(rows)
        for key, row in rows.items():
            before = self._lost.pop(key, None)
            if row.state is RowState.LOST:
                self._lost[key] = row
            if row.answered_ms is None:
                self.answered -= before is not None and before.answered_ms is not None
                self._unanswered[key] = row
            elif self._unanswered.pop(key, None) is not None:
                self.answered += 1

    def _read(self, query: str, values: tuple[object, ...]) -> list[LedgerRow]:
        try:
            return sound(self._db.execute(query, values))
        except (sqlite3.Error, msgspec.MsgspecError) as fault:
            raise LedgerBroken(f"the ledger cannot be read: {fault}") from fault

    @contextmanager
    def _transaction(self) -> Iterator[None]:
        try:
            self._db.execute("BEGIN IMMEDIATE")
            yield
            self._db.execute("COMMIT")
        except sqlite3.Error as fault:
            raise LedgerBroken(f"a write to the ledger failed: {fault}") from fault
