"""An in-memory SQLite database."""

import sqlite3


class InMemory(sqlite3.Connection):
    """A connection that closes itself when garbage-collected."""

    def __init__(self) -> None:
        super().__init__(":memory:", isolation_level=None, check_same_thread=False)

    def __del__(self) -> None:
        self.close()
