"""An in-memory SQLite database."""

import sqlite3
from functools import cache
from unittest.mock import patch

from fencepost.runner.checkpoint.tables import schema

CACHED_STATEMENTS = 512
"""As in a voter. It is not imported, because upgrade tests load this module with releases that lack the name."""


class InMemory(sqlite3.Connection):
    """A connection that closes itself when garbage-collected."""

    def __init__(self) -> None:
        super().__init__(":memory:", isolation_level=None, check_same_thread=False, cached_statements=CACHED_STATEMENTS)

    def __del__(self) -> None:
        self.close()


@cache
def _template(statements: tuple[str, ...]) -> InMemory:
    db = InMemory()
    for statement in statements:
        db.execute(statement)
    return db


def copy_schema(db: InMemory) -> None:
    """Give a new database the checkpoint's empty tables. Copying them is six times as fast as creating them."""
    _template(tuple(schema.STATEMENTS)).backup(db)


def create_checkpoint(machine, db: sqlite3.Connection) -> None:
    """Call `machine.create`, with copied tables if `db` is a plain `InMemory`. A subclass may alter statements."""
    if type(db) is not InMemory or db.in_transaction:
        machine.create(db)
        return
    copy_schema(db)
    with patch.object(schema, "STATEMENTS", ()):
        machine.create(db)
