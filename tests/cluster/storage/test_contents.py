"""The digest of checkpoint.db's contents on disk."""

import sqlite3
from pathlib import Path

import pytest

from fencepost.cluster.storage.contents import ROWS_PER_BATCH, ContentsScan

COUNT = 2 * ROWS_PER_BATCH + 1
ROWS = [(f"name{n}", n % 7, bytes([n % 256, 0, 255]), None if n % 3 else "é\n,") for n in range(COUNT)]


def made(path: Path, rows: list[tuple[object, ...]]) -> Path:
    db = sqlite3.connect(path, isolation_level=None)
    db.execute("PRAGMA journal_mode = WAL")
    db.execute("CREATE TABLE cluster_applied (one INTEGER PRIMARY KEY)")
    db.execute("CREATE TABLE wide (a TEXT, b INTEGER, c BLOB, d TEXT, PRIMARY KEY (b, a)) WITHOUT ROWID")
    db.execute("BEGIN")
    db.executemany("INSERT INTO wide VALUES (?, ?, ?, ?)", rows)
    db.execute("COMMIT")
    db.close()
    return path


def digest(path: Path) -> bytes:
    reading = ContentsScan(path, 9)
    while (read := reading.hash_next_slice()) is None:
        pass
    reading.stop()
    assert read[0] == 9
    return read[1]


@pytest.fixture
def whole(tmp_path: Path) -> bytes:
    return digest(made(tmp_path / "whole", ROWS))


def test_equal_rows_have_equal_digests_in_whatever_order_they_were_written(tmp_path: Path, whole: bytes) -> None:
    assert digest(made(tmp_path / "other", ROWS[::-1])) == whole


@pytest.mark.parametrize("n", [0, ROWS_PER_BATCH - 1, ROWS_PER_BATCH, COUNT - 1])
@pytest.mark.parametrize("change", ["a = 'Name'", "b = 99", "c = x'00'", "d = 'E'", "a = CAST(x'ff' AS TEXT)"])
def test_any_changed_row_changes_the_digest(tmp_path: Path, whole: bytes, n: int, change: str) -> None:
    path = made(tmp_path / "changed", ROWS)
    db = sqlite3.connect(path, isolation_level=None)
    key = sorted((row[1], row[0]) for row in ROWS)[n]
    assert db.execute(f"UPDATE wide SET {change} WHERE (b, a) = (?, ?)", key).rowcount == 1
    db.close()
    assert digest(path) != whole


def test_a_scan_sees_a_consistent_state_and_can_be_aborted(tmp_path: Path, whole: bytes) -> None:
    path = made(tmp_path / "busy", ROWS)
    reading = ContentsScan(path, 2)
    db = sqlite3.connect(path, isolation_level=None, timeout=0)
    db.execute("DELETE FROM wide")
    while (read := reading.hash_next_slice()) is None:
        pass
    assert read == (2, whole)
    assert db.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()[0] == 1, "it still holds the WAL"
    reading.stop()
    assert reading.hash_next_slice() is None
    assert db.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()[0] == 0
    db.close()


def test_new_empty_tables_and_null_columns_do_not_change_the_digest(tmp_path: Path, whole: bytes) -> None:
    path = made(tmp_path / "upgraded", ROWS)
    db = sqlite3.connect(path, isolation_level=None)
    db.execute("ALTER TABLE wide ADD COLUMN e INTEGER")
    db.execute("CREATE TABLE after_all (key TEXT PRIMARY KEY) WITHOUT ROWID")
    assert digest(path) == whole
    db.execute("UPDATE wide SET e = 0 WHERE a = 'name7'")
    assert digest(path) != whole
    db.execute("UPDATE wide SET e = NULL")
    db.execute("INSERT INTO after_all VALUES ('x')")
    assert digest(path) != whole
    db.close()
