"""Compacts and deletes a ledger's old rows. `admission/pruning.py` decides when.

A row keeps its attempt from being reserved again, even if reverted voters have forgotten its permit. It is therefore
deleted only once the cluster no longer has its attempt, as after pruning. Until then it can be *compacted*: moved
to a table that keeps only a few fields. Both need a row that is *acknowledged* (`answered_ms` is set): the cluster has
its final report.

Each write first waits for any WAL checkpoint, which holds SQLite's write lock. It then runs without an `await`, so no
row can change between being checked and being written. If a power loss undoes such a write, it is simply repeated.
"""

# ruff: noqa: S608 -- the names of the columns are constants; values are always bound

from collections.abc import Container, Iterable
from typing import Final

import msgspec

from fencepost.worker.ledger import compact
from fencepost.worker.ledger.database import LedgerDatabase
from fencepost.worker.ledger.file import COLUMNS, update_metadata_checksum
from fencepost.worker.ledger.row import Key, LedgerRow
from fencepost.worker.ledger.syncer import Syncer

# The subquery skips the given number of newest acknowledgements, and returns the time of the next one.
_SELECT_EXCESS: Final = (
    f"SELECT {COLUMNS} FROM attempt WHERE state != 'lost' AND answered_ms <= (SELECT answered_ms FROM attempt"
    " WHERE answered_ms IS NOT NULL ORDER BY answered_ms DESC LIMIT 1 OFFSET ?) ORDER BY answered_ms LIMIT ?"
)
_DELETE: Final = "DELETE FROM attempt WHERE run_id = ? AND attempt = ?"


class LedgerRetention:
    """The old rows of one ledger.

    Attributes:
        has_compact_rows: False only if there is none.
    """

    def __init__(self, db: LedgerDatabase, syncer: Syncer, in_use: Container[Key], lost: dict[Key, LedgerRow]) -> None:
        """Share the state of an open `Ledger`.

        Args:
            in_use: a live view of the rows that are unacknowledged, or have a change that is not yet durable.
            lost: the ledger's cache of rows without a known result, from which deleted rows must be removed.
        """
        self._db = db
        self._syncer = syncer
        self._in_use = in_use
        self._lost = lost
        self.has_compact_rows = db.connection.execute("SELECT 1 FROM compact").fetchone() is not None

    def answered_rows(self, *, before_ms: int, limit: int) -> list[LedgerRow]:
        """Return up to `limit` rows that were last acknowledged before `before_ms`, oldest first.

        They are only candidates: one is deleted only if the cluster has answered that its attempt is gone.
        """
        query = f"SELECT {COLUMNS} FROM attempt WHERE answered_ms < ? ORDER BY answered_ms, run_id, attempt LIMIT ?"
        return self._db.select_rows(query, (before_ms, limit))

    async def compact_oldest(self, *, keep: int, limit: int) -> int:
        """Compact up to `limit` acknowledged rows beyond the `keep` newest; return how many.

        Lost rows stay whole: their result is unknown, and finding or reporting it later needs their fields. A row that
        is `in_use` may be compacted: if the ledger then writes it in full again, reads prefer the full row.
        Acknowledged rows that are not lost are final, so the fields that are dropped are never needed for a report.
        """
        await self._syncer.wait_writable()
        rows = self._db.select_rows(_SELECT_EXCESS, (keep, limit))
        if not rows:
            return 0
        # One transaction, so that a crash cannot leave an attempt in neither table.
        with self._db.transaction() as db:
            db.executemany(compact.PUT, map(compact.encode, rows))
            db.executemany(_DELETE, [(row.binding.run_id, row.binding.attempt) for row in rows])
        self.has_compact_rows = True
        return len(rows)

    def compact_rows(self, *, after: Key | None, limit: int) -> list[LedgerRow]:
        """Return up to `limit` compact rows that follow a key, or the first ones.

        The pass that `sweep` tracks pages through the table with this.
        """
        run_id, attempt = after or ("", 0)  # SQLite sorts the empty text before all other text, and before any blob
        query = "SELECT * FROM compact WHERE (run, attempt) > (?, ?) ORDER BY run, attempt LIMIT ?"
        return self._db.select_rows(query, (compact.run_key(run_id), attempt, limit), compact.decode_valid_rows)

    def compact_rows_of(self, run_ids: Iterable[str]) -> list[LedgerRow]:
        """Return the compact rows of all attempts of these runs.

        The ledger checks them before it reserves an attempt, so that a compacted one does not look new.
        """
        if not self.has_compact_rows:
            return []  # saves a query for each reservation
        query = "SELECT * FROM compact WHERE run = ?"
        rows = []
        for run_id in set(run_ids):
            rows += self._db.select_rows(query, (compact.run_key(run_id),), compact.decode_valid_rows)
        return rows

    def sweep(self) -> compact.Sweep:
        """Return the stored progress of the pass that asks the cluster which compact rows may be deleted."""
        with self._db.reporting_failure() as db:
            stored = db.execute("SELECT value FROM ledger WHERE name = 'sweep'").fetchone()
        if stored is None:
            return compact.Sweep()
        return msgspec.json.decode(stored[0], type=compact.Sweep)

    async def store_sweep(self, sweep: compact.Sweep) -> None:
        """Store the progress of the pass over the compact rows, so that it finishes despite frequent restarts."""
        await self._syncer.wait_writable()
        with self._db.transaction() as db:
            value = msgspec.json.encode(sweep).decode()
            db.execute("INSERT OR REPLACE INTO ledger VALUES ('sweep', ?)", (value,))
            update_metadata_checksum(db)  # or the next start would reject the file as corrupt

    async def delete_rows(self, keys: Iterable[Key]) -> None:
        """Delete the rows of attempts whose runs the cluster has pruned.

        Reverted voters also answer that a run is gone, so the caller deletes nothing once a rollback is known.
        """
        await self._syncer.wait_writable()
        # A row may have changed while the caller asked the cluster. Deleting it would drop a pending report.
        deletable = [key for key in keys if key not in self._in_use]
        with self._db.transaction() as db:
            db.executemany(_DELETE, deletable)
            compacted = [(compact.run_key(run_id), attempt) for run_id, attempt in deletable]
            db.executemany("DELETE FROM compact WHERE run = ? AND attempt = ?", compacted)
        for key in deletable:
            self._lost.pop(key, None)
        # The WAL still has old versions of the rows, and a result or traceback can quote the job's arguments.
        await self._syncer.truncate_wal()
