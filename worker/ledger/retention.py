"""Compacts and deletes a ledger's acknowledged rows. `admission/pruning.py` decides when."""

# ruff: noqa: S608 -- the names of the columns are constants; values are always bound

from collections.abc import Container, Iterable
from typing import Final

import msgspec

from fencepost.worker.ledger import compact
from fencepost.worker.ledger.database import LedgerDatabase
from fencepost.worker.ledger.file import COLUMNS, update_metadata_checksum
from fencepost.worker.ledger.row import Key, LedgerRow
from fencepost.worker.ledger.syncer import Syncer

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
        """`in_use` is a live view of the unacknowledged and unsynced rows, and `lost` the cache of lost rows."""
        self._db, self._syncer, self._in_use, self._lost = db, syncer, in_use, lost
        self.has_compact_rows = db.connection.execute("SELECT 1 FROM compact").fetchone() is not None

    def answered_rows(self, *, before_ms: int, limit: int) -> list[LedgerRow]:
        """Return up to `limit` rows that were last acknowledged before `before_ms`, oldest first."""
        query = f"SELECT {COLUMNS} FROM attempt WHERE answered_ms < ? ORDER BY answered_ms, run_id, attempt LIMIT ?"
        return self._db.select_rows(query, (before_ms, limit))

    async def compact_oldest(self, *, keep: int, limit: int) -> int:
        """Compact up to `limit` acknowledged rows beyond the `keep` newest, except lost ones; return how many."""
        await self._syncer.wait_writable()
        rows = self._db.select_rows(_SELECT_EXCESS, (keep, limit))
        if rows:
            with self._db.transaction() as db:
                db.executemany(compact.PUT, map(compact.encode, rows))
                db.executemany(_DELETE, [(row.binding.run_id, row.binding.attempt) for row in rows])
            self.has_compact_rows = True
        return len(rows)

    def compact_rows(self, *, after: Key | None, limit: int) -> list[LedgerRow]:
        """Return up to `limit` compact rows that follow a key, or the first ones."""
        run_id, attempt = after or ("", 0)
        query = "SELECT * FROM compact WHERE (run, attempt) > (?, ?) ORDER BY run, attempt LIMIT ?"
        return self._db.select_rows(query, (compact.run_key(run_id), attempt, limit), compact.decode_valid_rows)

    def compact_rows_of(self, run_ids: Iterable[str]) -> list[LedgerRow]:
        """Return the compact rows of all attempts of these runs."""
        runs = [(compact.run_key(run_id),) for run_id in set(run_ids)] if self.has_compact_rows else ()
        query = "SELECT * FROM compact WHERE run = ?"
        return [row for run in runs for row in self._db.select_rows(query, run, compact.decode_valid_rows)]

    def sweep(self) -> compact.Sweep:
        """Return the stored progress of the pass over the compact rows."""
        with self._db.reporting_failure() as db:
            (value,) = db.execute("SELECT value FROM ledger WHERE name = 'sweep'").fetchone() or ("{}",)
        return msgspec.json.decode(value, type=compact.Sweep)

    async def store_sweep(self, sweep: compact.Sweep) -> None:
        """Store the progress of the pass over the compact rows, so that it finishes despite frequent restarts."""
        await self._syncer.wait_writable()
        with self._db.transaction() as db:
            value = msgspec.json.encode(sweep).decode()
            db.execute("INSERT OR REPLACE INTO ledger VALUES ('sweep', ?)", (value,))
            update_metadata_checksum(db)

    async def delete_rows(self, keys: Iterable[Key]) -> None:
        """Delete rows, except those with an unacknowledged report, and their old versions in the WAL."""
        await self._syncer.wait_writable()
        deletable = [key for key in keys if key not in self._in_use]
        with self._db.transaction() as db:
            db.executemany(_DELETE, deletable)
            compacted = [(compact.run_key(run_id), attempt) for run_id, attempt in deletable]
            db.executemany("DELETE FROM compact WHERE run = ? AND attempt = ?", compacted)
        for key in deletable:
            self._lost.pop(key, None)
        await self._syncer.truncate_wal()
