"""An image that is written while its scratch copy is emptied."""

import io
import sqlite3
from contextlib import closing
from random import Random

from fencepost.cluster.snapshot import draining, image
from fencepost.cluster.storage import checkpoint_db_schema
from fencepost.cluster.storage.sqlite import enable_shrinking
from tests.support.raft import identity

SCHEMA = """
CREATE TABLE log (id INTEGER PRIMARY KEY, body BLOB);
CREATE TABLE pairs (a TEXT, b INTEGER, body BLOB, PRIMARY KEY (b, a)) WITHOUT ROWID;
CREATE TABLE scattered (name TEXT PRIMARY KEY, body BLOB);
CREATE TABLE tally (id INTEGER PRIMARY KEY, n INTEGER);
CREATE INDEX by_name ON pairs (a);
CREATE TRIGGER counted AFTER DELETE ON log BEGIN UPDATE tally SET n = n - 1; END;
INSERT INTO tally VALUES (1, 300);
"""


def test_it_equals_the_ordinary_image_and_needs_no_more_space_than_the_copy(tmp_path, monkeypatch):
    monkeypatch.setattr(draining, "STEP_ROWS", 7)
    monkeypatch.setattr(image, "ROWS_BYTES", 10_000)
    path, random, used = tmp_path / "copy", Random(1), []

    class MeasuredImage(io.BytesIO):
        def write(self, content):
            used.append(path.stat().st_size + self.tell() + len(content))
            return super().write(content)

    with closing(sqlite3.connect(path, isolation_level=None)) as db:
        enable_shrinking(db)
        db.executescript(f"PRAGMA synchronous = OFF; {SCHEMA} BEGIN;")
        checkpoint_db_schema.create(db, identity())
        for n in range(300):
            name = random.randbytes(8).hex()
            db.execute("INSERT INTO log VALUES (?, ?)", (n, random.randbytes(500)))
            db.execute("INSERT INTO pairs VALUES (?, ?, ?)", (name, n % 9, random.randbytes(100)))
            db.execute("INSERT INTO scattered VALUES (?, ?)", (name, random.randbytes(10_000)))
        db.execute("COMMIT")
        size, ordinary, drained = path.stat().st_size, io.BytesIO(), MeasuredImage()
        image.write(db, ordinary, voter="node1", taken_ms=1)
        image.write(db, drained, voter="node1", taken_ms=1, drain=True)
    assert drained.getvalue() == ordinary.getvalue()
    assert drained.tell() > 0.9 * size
    assert max(used) < 1.1 * size
