"""Replay recorded logs through the state machine. Runs under the current build and under any release."""

import lzma
import sqlite3
from contextlib import closing
from functools import cache
from pathlib import Path
from typing import Any, Literal

import msgspec

from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.apply.machine import Checkpoint
from tests.support.checkpoint import Restore, restore  # the release's own, wherever it keeps that
from tests.support.in_memory import InMemory

Step = tuple[Literal["command", "restore"], bytes]
Rows = dict[str, list[dict[str, Any]]]


class Log(msgspec.Struct):
    """A recorded log, with the result of each step (in the bytes that voters hash) and the final rows."""

    cluster_id: str
    steps: list[Step]
    results: list[bytes] = []
    rows: Rows = {}

    def operations(self) -> set[str]:
        """Return the names of the operation types that took effect at least once."""
        return {
            type(op).__name__
            for (kind, step), result in zip(self.steps, self.results, strict=True)
            if kind == "command"
            for op, answer in zip(ops.decode(step).ops, msgspec.msgpack.decode(result)["results"], strict=False)
            if answer["kind"] not in {"refused", "denied", "no_such_run"}
        }


def load_logs(folder: Path) -> dict[str, Log]:
    return msgspec.msgpack.decode(lzma.decompress((folder / "logs.msgpack.xz").read_bytes()), type=dict[str, Log])


def save_logs(folder: Path, logs: dict[str, Log]) -> None:
    (folder / "logs.msgpack.xz").write_bytes(lzma.compress(msgspec.msgpack.encode(logs)))


def replay(log: Log) -> Log:
    """Return the log with the results and rows that this build produces."""
    machine, results = Checkpoint(log.cluster_id), []
    db = _empty_checkpoint(log.cluster_id)
    db.execute("BEGIN")
    try:
        for kind, step in log.steps:
            if kind == "command":
                result = machine.apply(db, step)
                machine.flush(db)
            else:
                result = restore(db, msgspec.msgpack.decode(step, type=Restore))
                machine.clear_caches()
            results.append(msgspec.msgpack.encode(result, order="deterministic"))
        return Log(log.cluster_id, log.steps, results, rows_of(db))
    finally:
        db.execute("ROLLBACK")


@cache
def _empty_checkpoint(cluster_id: str) -> sqlite3.Connection:
    """Return a shared database: creating tables and preparing statements costs more than replaying a log."""
    db = InMemory()
    Checkpoint(cluster_id).create(db)
    return db


def rows_of(db: sqlite3.Connection) -> Rows:
    """Return the state machine's rows in key order, without NULL values and empty tables."""
    tables = "SELECT name, sql FROM sqlite_schema WHERE type = 'table' AND name NOT LIKE 'cluster%'"
    found = {}
    for table, definition in db.execute(tables).fetchall():
        cursor = db.execute(_select_in_key_order(table, definition))
        names = [column[0] for column in cursor.description]
        if rows := [
            {name: value for name, value in zip(names, row, strict=True) if value is not None} for row in cursor
        ]:
            found[table] = rows
    return found


@cache
def _select_in_key_order(table: str, definition: str) -> str:
    with closing(sqlite3.connect(":memory:")) as db:
        db.execute(definition)
        keys = [name for (name,) in db.execute("SELECT name FROM pragma_table_info(?) WHERE pk ORDER BY pk", (table,))]
    return f"SELECT * FROM {table} ORDER BY {', '.join(keys)}"
