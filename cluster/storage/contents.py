"""An incremental digest of all rows in checkpoint.db, as of one log entry.

Voters that applied the same entries have the same rows but not the same pages, so rows are hashed, in key order (NULL
counts as an empty string). SQLite concatenates them, which releases the GIL for the event loop.

During an upgrade, some voters have new tables and columns that stay empty until all are upgraded. Empty tables and
trailing empty columns therefore do not affect the digest.
"""

# ruff: noqa: S608 -- names of tables and columns come from the file's own schema; values are always bound

import hashlib
from collections.abc import Iterator
from pathlib import Path
from threading import Lock
from typing import Final

from fencepost.cluster.storage.sqlite import open_reader

ROWS_PER_BATCH: Final = 250  # bounds memory use: a row can be 64 KiB
SLICE_BYTES: Final = 1 << 21
"""Row text hashed per slice; about 20 ms of CPU time."""


class ContentsScan:
    """Hashes a read snapshot of the file without blocking its writer. It pins the WAL until stopped.

    Attributes:
        index: the applied index of the snapshot.
    """

    def __init__(self, path: Path, index: int) -> None:
        """Open a read transaction, so that the scan sees the database as it is now, at applied index `index`."""
        self.index: Final = index
        self._db = open_reader(path, any_thread=True)
        self._db.text_factory = bytes  # corrupt text may be invalid UTF-8
        self._db.execute("BEGIN")
        self._db.execute("SELECT 1 FROM cluster_applied").fetchone()  # the snapshot begins with the first read
        self._hash = hashlib.blake2b(digest_size=32)
        self._batches = self._all_rows()
        self._stopped, self._busy = False, Lock()

    def hash_next_slice(self) -> tuple[int, bytes] | None:
        """Hash about `SLICE_BYTES` of rows, from any thread; return the index and digest when finished, otherwise None.

        Raises:
            sqlite3.Error: the file cannot be read.
        """
        try:
            with self._busy:
                read = 0
                while read < SLICE_BYTES and not self._stopped:
                    text = next(self._batches, None)
                    if text is None:
                        return self.index, self._hash.digest()
                    self._hash.update(text)
                    read += len(text)
                return None
        finally:
            if self._stopped:
                self._close()

    def stop(self) -> None:
        """Close the file once the current slice finishes. Idempotent."""
        self._stopped = True
        self._close()

    def _close(self) -> None:
        """Close the connection, unless a slice is running and will close it afterwards."""
        if self._busy.acquire(blocking=False):
            self._db.close()
            self._busy.release()

    def _all_rows(self) -> Iterator[bytes]:
        """Yield the bytes to hash for every table except SQLite's own, in name order."""
        tables_query = "SELECT name FROM sqlite_schema WHERE type = 'table' AND name NOT LIKE 'sqlite_%' ORDER BY name"
        for (name,) in self._db.execute(tables_query).fetchall():
            yield from self._rows_of(name.decode())

    def _rows_of(self, table: str) -> Iterator[bytes]:
        """Yield a table's name, then its rows as text in primary key order, in batches; nothing if it is empty."""
        found = self._db.execute("SELECT name, type, pk FROM pragma_table_info(?)", (table,)).fetchall()
        columns = [(f'"{name.decode()}"', kind == b"BLOB", rank) for name, kind, rank in found]
        keys = ", ".join(name for name, _, rank in sorted(columns, key=lambda each: each[2]) if rank)
        values = ", ".join(f"hex({name})" if binary else name for name, binary, _ in columns)
        row = f"rtrim(printf('{'%s,' * len(columns)}', {values}), ',')"  # a third of the cost of joining them with ||
        after: tuple[object, ...] | None = ()
        while after is not None:
            placeholders = ", ".join("CAST(? AS TEXT)" if isinstance(part, bytes) else "?" for part in after)
            where = f"WHERE ({keys}) > ({placeholders})" if after else ""
            batch = f'SELECT {row} AS line, {keys} FROM "{table}" {where} ORDER BY {keys} LIMIT {ROWS_PER_BATCH}'
            (text,) = self._db.execute(f"SELECT group_concat(line, char(10)) FROM ({batch})", after).fetchone()
            if text is None:
                return
            if not after:
                yield table.encode()
            yield text
            end = f'SELECT {keys} FROM "{table}" {where} ORDER BY {keys} LIMIT 1 OFFSET {ROWS_PER_BATCH - 1}'
            after = self._db.execute(end, after).fetchone()
