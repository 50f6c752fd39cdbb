"""Queries and transactions on an open ledger file.

Every SQLite error becomes `LedgerBroken`, on which the worker exits, or closes the ledger if it is another instance's.
After a failed write it cannot know what the file holds, and a failed read must not pass for a missing row, which would
allow the attempt to be reserved again.

The *ledger* has a row for each attempt that the worker has *reserved*, the first step toward a launch. A row that fails
its checksum does read as missing. That repeats no work, because the cluster grants no second permit to launch.
"""

# ruff: noqa: S608 -- the names of the columns are constants; values are always bound

import sqlite3
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

import msgspec

from fencepost.worker.errors import LedgerBroken
from fencepost.worker.ledger.file import COLUMNS, Stored, decode_valid_rows, mark_if_corrupt, write_failure
from fencepost.worker.ledger.row import Key, LedgerRow
from fencepost.worker.ledger.syncer import Syncer

_SELECT_BY_KEY: Final = f"SELECT {COLUMNS} FROM attempt WHERE run_id = ? AND attempt = ?"
# These two take a JSON array. CROSS JOIN makes SQLite look up each element, instead of scanning the table.
_SELECT_BY_KEYS: Final = (
    f"SELECT {COLUMNS} FROM json_each(?) CROSS JOIN attempt"
    " WHERE run_id = json_extract(value, '$[0]') AND attempt = json_extract(value, '$[1]')"
)
_SELECT_BY_RUNS: Final = f"SELECT {COLUMNS} FROM json_each(?) CROSS JOIN attempt WHERE run_id = value"
_UPSERT: Final = (
    f"INSERT INTO attempt ({COLUMNS}) VALUES (?, ?, ?, ?, ?, ?) ON CONFLICT (run_id, attempt) DO UPDATE SET"
    " state = excluded.state, answered_ms = excluded.answered_ms, body = excluded.body, sum = excluded.sum"
)
_UPDATE_UNANSWERED: Final = "UPDATE attempt SET state = ?, body = ?, sum = ? WHERE run_id = ? AND attempt = ?"


class LedgerDatabase:
    """A connection whose commits the `Syncer` makes durable.

    A *full* row is one in the table `attempt`. Old rows move to the table `compact`, which `LedgerRetention` reads.
    """

    def __init__(self, connection: sqlite3.Connection, data_dir: Path, syncer: Syncer) -> None:
        self.connection = connection
        self._data_dir = data_dir
        self._syncer = syncer

    def full_row(self, key: Key) -> LedgerRow | None:
        """Return an attempt's full row, unless it is missing or corrupt."""
        found = self.select_rows(_SELECT_BY_KEY, key)
        return found[0] if found else None

    def full_rows(self, keys: Sequence[Key]) -> list[LedgerRow]:
        """Return the full rows of these attempts, in one query.

        A missing one may be compact, so the caller must check that table before it treats the attempt as new.
        """
        if not keys:
            return []
        return self.select_rows(_SELECT_BY_KEYS, (msgspec.json.encode(keys).decode(),))

    def full_rows_of_runs(self, run_ids: Sequence[str]) -> list[LedgerRow]:
        """Return the full rows of all attempts of these runs, in one query.

        The worker compares them with new assignments, to detect voters that have forgotten a launch.
        """
        if not run_ids:
            return []
        return self.select_rows(_SELECT_BY_RUNS, (msgspec.json.encode(run_ids).decode(),))

    def put_full_rows(self, rows: Sequence[Stored], *, stay_unanswered: bool) -> None:
        """Insert or replace full rows. Call it inside `transaction`.

        Args:
            stay_unanswered: every row is already stored, and its `answered_ms` is NULL before and after this write.
        """
        if stay_unanswered:
            # This only saves time: assigning `answered_ms` would rewrite its index entry, even with the same value.
            updates = ((state, body, checksum, run_id, attempt) for run_id, attempt, state, _, body, checksum in rows)
            updated = self.connection.executemany(_UPDATE_UNANSWERED, updates).rowcount
            if updated == len(rows):
                return
            # A row is missing from the file after all. Insert it, or its change would be lost without an error.
        self.connection.executemany(_UPSERT, rows)

    def delete_full_rows(self, keys: Sequence[Key]) -> None:
        """Delete full rows. Call it inside `transaction`."""
        if keys:
            self.connection.executemany("DELETE FROM attempt WHERE run_id = ? AND attempt = ?", keys)

    def select_rows(
        self, query: str, values: tuple[object, ...], decode: Callable[[Any], list[LedgerRow]] = decode_valid_rows
    ) -> list[LedgerRow]:
        """Run a query, logging and skipping corrupt rows."""
        try:
            return decode(self.connection.execute(query, values))
        except (sqlite3.Error, msgspec.MsgspecError) as fault:
            mark_if_corrupt(self._data_dir, fault)
            raise LedgerBroken(f"the ledger cannot be read: {fault}") from fault

    @contextmanager
    def transaction(self) -> Iterator[sqlite3.Connection]:
        """Begin and commit a write transaction. The commit survives a power loss only after the next sync.

        Callers share one connection, so the block must not await: others would read its uncommitted rows. It needs no
        rollback, because the ledger is closed after a failure, which discards an open transaction.
        """
        # A write that succeeded after an earlier failure could hide what that failure lost.
        self._syncer.raise_if_failed()
        with self.reporting_failure() as db:
            db.execute("BEGIN IMMEDIATE")
            yield db
            db.execute("COMMIT")
        self._syncer.record_commit()

    @contextmanager
    def reporting_failure(self) -> Iterator[sqlite3.Connection]:
        """Yield the connection, and raise LedgerBroken for any SQLite error in the block."""
        try:
            yield self.connection
        except sqlite3.Error as fault:
            raise write_failure(self._data_dir, fault) from fault


def by_key(rows: Iterable[LedgerRow]) -> dict[Key, LedgerRow]:
    """Index rows by run ID and attempt number. Of two rows for one attempt, the later wins."""
    return {(row.binding.run_id, row.binding.attempt): row for row in rows}
