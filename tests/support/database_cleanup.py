"""Closes the databases of abandoned in-process voters, as the kernel would on process exit."""

import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from unittest.mock import patch
from weakref import WeakSet


class TrackedConnection(sqlite3.Connection):
    """A connection that supports weak references and tracks whether it is open."""

    is_open = True

    def close(self) -> None:
        super().close()
        self.is_open = False


@contextmanager
def closing_databases() -> Iterator[None]:
    """On exit, close every SQLite connection that was opened in the block and is still open."""
    opened, connect = WeakSet[TrackedConnection](), sqlite3.connect

    def tracked_connect(*args: Any, **kwargs: Any) -> TrackedConnection:
        connection = connect(*args, factory=TrackedConnection, **kwargs)
        opened.add(connection)
        return connection

    with patch.object(sqlite3, "connect", tracked_connect):
        yield
    for each in opened:
        if each.is_open:
            each.close()
