"""A minimal write-behind state machine that exposes lost, repeated and reordered commands."""

import sqlite3

from fencepost.cluster.errors import FailStop


class AppendMachine:
    """Appends each command to a list and returns its position and text.

    Writes are deferred and the table is reread only after `clear_caches`, so a missing or misordered call by the store
    produces different tables or exposes uncommitted state.

    To exercise the leader's trial application, a `poison` command always raises partway through, and a `rival`
    command raises if it follows another. `fill` writes about 100 KB to another table, and `empty` turns them into free pages.

    Attributes:
        committed_position: the position at the last `committed` call; None if there was none since `clear_caches`.
        calls: every command passed to `apply`, in order.
    """

    version = 1
    lowest_version = 1

    def __init__(self) -> None:
        self.committed_position: int | None = None
        self.calls: list[bytes] = []
        self._buffered: list[tuple[int, str]] = []
        self._last: tuple[int, str] | None = None
        self._flushed = 0

    def create(self, db: sqlite3.Connection) -> None:
        db.execute("CREATE TABLE appended (position INTEGER PRIMARY KEY, op TEXT NOT NULL)")

    def upgrade_schema(self, db: sqlite3.Connection) -> None:
        """The schema never changes."""

    def apply(self, db: sqlite3.Connection, command: bytes) -> object:
        self.calls.append(command)
        position, before = self._last or _last(db)
        self._last = (position + 1, command.decode())
        self._buffered.append(self._last)
        if command.startswith(b"poison"):
            self.flush(db)  # a state machine may flush at any time
            raise FailStop("an unknown kind of command")
        if command.startswith(b"rival") and before.startswith("rival"):
            raise ValueError("two rivals in a row")
        if command.startswith(b"fill"):
            db.execute("CREATE TABLE IF NOT EXISTS ballast (position INTEGER PRIMARY KEY, content BLOB)")
            db.execute("INSERT INTO ballast VALUES (?, zeroblob(100000))", (position,))
        if command.startswith(b"empty"):
            db.execute("DELETE FROM ballast")
        return list(self._last)

    def flush(self, db: sqlite3.Connection) -> None:
        if self._buffered:
            db.executemany("INSERT INTO appended VALUES (?, ?)", self._buffered)
            self._flushed = self._buffered[-1][0]
            self._buffered = []

    def committed(self) -> None:
        """Assert that all writes were flushed, and record the flushed position as committed."""
        assert not self._buffered, "committed before buffered writes were flushed"
        self.committed_position = self._flushed or None

    def clear_caches(self) -> None:
        self._buffered, self._last, self._flushed, self.committed_position = [], None, 0, None

    def disagrees_with(self, committed: int) -> bool:
        """Return whether the cached commit position disagrees with the one that readers see."""
        return self.committed_position != committed and (self.committed_position is not None or self._flushed > 0)


def _last(db: sqlite3.Connection) -> tuple[int, str]:
    """Return the last stored position and command, or (0, "") if there is none."""
    row = db.execute("SELECT position, op FROM appended ORDER BY position DESC LIMIT 1").fetchone()
    return row or (0, "")


def last_position(db: sqlite3.Connection) -> int:
    """Return how many commands are applied."""
    return _last(db)[0]


def appended(db: sqlite3.Connection) -> list[str]:
    """Return everything applied, in order."""
    return [op for (op,) in db.execute("SELECT op FROM appended ORDER BY position")]
