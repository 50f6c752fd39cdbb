"""Queries and transactions on an open ledger file. Every SQLite error becomes `LedgerBroken`."""

import sqlite3
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import msgspec

from fencepost.worker.errors import LedgerBroken
from fencepost.worker.ledger.file import decode_valid_rows, mark_if_corrupt, write_failure
from fencepost.worker.ledger.row import LedgerRow
from fencepost.worker.ledger.syncer import Syncer


class LedgerDatabase:
    """A connection whose commits are counted by the syncer."""

    def __init__(self, connection: sqlite3.Connection, data_dir: Path, syncer: Syncer) -> None:
        self.connection = connection
        self._data_dir = data_dir
        self._syncer = syncer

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
        """Begin and commit a write transaction. It never rolls back, because the worker exits after a failure."""
        self._syncer.raise_if_failed()
        with self.reporting_failure() as db:
            db.execute("BEGIN IMMEDIATE")
            yield db
            db.execute("COMMIT")
        self._syncer.record_commit()

    @contextmanager
    def reporting_failure(self) -> Iterator[sqlite3.Connection]:
        """Use the connection outside a transaction."""
        try:
            yield self.connection
        except sqlite3.Error as fault:
            raise write_failure(self._data_dir, fault) from fault
