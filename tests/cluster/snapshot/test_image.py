"""A snapshot image contains the whole checkpoint, and any corruption of it is detected."""

import io
import os
import sqlite3
import struct
import tracemalloc
import zlib
from collections.abc import Iterator
from compression import zstd
from contextlib import closing, suppress
from hashlib import sha256
from pathlib import Path

import msgpack
import pytest

from fencepost.cluster.snapshot import image
from fencepost.cluster.snapshot.copy import InvalidCopy
from fencepost.cluster.snapshot.image import End, Origin, Table
from fencepost.cluster.storage import checkpoint_db_schema
from tests.support.raft import identity

CREATED = (
    "CREATE TABLE deep (name TEXT PRIMARY KEY, spec BLOB, size INTEGER) STRICT, WITHOUT ROWID",
    "CREATE TABLE counted (one INTEGER PRIMARY KEY, count INTEGER NOT NULL) STRICT, WITHOUT ROWID",
    "CREATE TABLE bare (a INTEGER, b TEXT, PRIMARY KEY (b, a)) STRICT, WITHOUT ROWID",
    "CREATE INDEX deep_by_size ON deep (size) WHERE size > 3",
    "CREATE TRIGGER deep_counted AFTER INSERT ON deep BEGIN UPDATE counted SET count = count + 1; END",
)
ROWS = [(f"é{n:04}", None if n % 5 else bytes([n % 256]) * 3000, n - (1 << 62)) for n in range(1000)]
TOOK = 1_766_500_000_123


def filled(path: Path) -> sqlite3.Connection:
    db = sqlite3.connect(path, isolation_level=None)
    checkpoint_db_schema.create(db, identity())
    db.execute("UPDATE cluster_applied SET applied_index = 77, applied_term = 3")
    for statement in CREATED:
        db.execute(statement)
    db.execute("INSERT INTO counted VALUES (1, 0)")
    db.execute("BEGIN")
    db.executemany("INSERT INTO deep VALUES (?, ?, ?)", ROWS[::-1])
    db.execute("COMMIT")
    return db


@pytest.fixture
def source(tmp_path: Path) -> Iterator[sqlite3.Connection]:
    db = filled(tmp_path / "checkpoint.db")
    yield db
    db.close()


def written(db: sqlite3.Connection) -> bytes:
    out = io.BytesIO()
    image.write(db, out, voter="node2", taken_ms=TOOK)
    return out.getvalue()


def fault(content: bytes) -> str:
    with pytest.raises(InvalidCopy) as refused:
        list(image.read(io.BytesIO(content)))
    return str(refused.value)


def dump(db: sqlite3.Connection) -> list[str]:
    return [line for line in db.iterdump() if "cluster_" not in line]


def test_a_loaded_image_has_the_tables_rows_indexes_and_triggers_of_its_source(source: sqlite3.Connection) -> None:
    target = sqlite3.connect(":memory:", isolation_level=None)
    origin = image.load(io.BytesIO(written(source)), target)
    assert (origin.applied_index, origin.applied_term, origin.voter, origin.taken_ms) == (77, 3, "node2", TOOK)
    assert (origin.cluster_id, origin.generation, origin.cluster_version) == (identity().cluster_id, 1, 1)
    assert dump(target) == dump(source)
    assert target.execute("SELECT count FROM counted").fetchone() == (1000,)
    target.execute("INSERT INTO deep VALUES ('new', NULL, 1)")
    assert target.execute("SELECT count FROM counted").fetchone() == (1001,)
    target.close()


def test_the_published_library_reads_it(source: sqlite3.Connection) -> None:
    records = []
    for crc, content in msgpack.Unpacker(io.BytesIO(written(source))):
        assert crc == zlib.crc32(content)
        records.append(msgpack.unpackb(content))
    assert records[0]["record"] == "origin"
    deep = next(n for n, record in enumerate(records) if isinstance(record, dict) and record.get("name") == "deep")
    assert records[deep]["columns"] == ["name", "spec", "size"]
    rows = [tuple(row) for some in records[deep + 1 : -1] for row in some]
    assert rows == sorted(ROWS)
    assert len(records[deep + 1]) < len(ROWS), "a record never holds all rows of a large table"
    assert records[-1]["rows"] == {"bare": 0, "counted": 1, "deep": 1000}


def test_an_image_is_consistent_under_concurrent_writes(source: sqlite3.Connection, tmp_path: Path) -> None:
    source.execute("PRAGMA journal_mode = WAL")
    before = written(source)

    class Slow(io.BytesIO):
        def write(self, content: bytes) -> int:
            source.execute("DELETE FROM deep WHERE name = (SELECT max(name) FROM deep)")
            return super().write(content)

    reader, out = sqlite3.connect(tmp_path / "checkpoint.db", isolation_level=None), Slow()
    image.write(reader, out, voter="node2", taken_ms=TOOK)
    reader.close()
    assert out.getvalue() == before


def test_a_changed_byte_anywhere_is_noticed(source: sqlite3.Connection) -> None:
    source.execute("DELETE FROM deep WHERE size > ?", (3 - (1 << 62),))
    content = written(source)
    for offset in range(len(content)):
        for flip in (0x01, 0x80):
            changed = bytearray(content)
            changed[offset] ^= flip
            assert fault(bytes(changed))


def test_a_truncated_extended_or_spliced_image_is_rejected(source: sqlite3.Connection) -> None:
    source.execute("DELETE FROM deep WHERE size > ?", (3 - (1 << 62),))
    content = written(source)
    assert all(fault(content[:length]) == "the file is truncated" for length in range(len(content)))
    assert "added or modified" in fault(content + b"\0")
    parts = []
    while content:
        (length,) = struct.unpack(">I", content[7:11])
        parts.append(content[: 11 + length])
        content = content[11 + length :]
    for n in range(1, len(parts) - 1):
        assert "missing" in fault(b"".join(parts[:n] + parts[n + 1 :]))
    assert "header is missing" in fault(b"".join(parts[1:]))


def test_a_newer_format_is_reported(source: sqlite3.Connection, monkeypatch: pytest.MonkeyPatch) -> None:
    content = written(source)
    monkeypatch.setattr(image, "FORMAT", 0)
    assert fault(content) == "format 1, but this release supports 0; use the version that wrote it"


def test_records_decode_to_their_types(source: sqlite3.Connection) -> None:
    kinds = [type(record) for record in image.read(io.BytesIO(written(source)))]
    assert (kinds[0], kinds[-1], kinds.count(Table)) == (Origin, End, 3)


def test_invalid_utf8_is_reported_without_its_content(source: sqlite3.Connection) -> None:
    source.execute("INSERT INTO bare VALUES (1, CAST(x'7333637265742d' || x'ff' AS TEXT))")
    with pytest.raises(InvalidCopy, match="invalid UTF-8") as refused:
        written(source)
    assert "s3cret" not in str(refused.value)
    assert refused.value.__cause__ is None
    assert not source.in_transaction


def test_tables_of_another_version_are_refused(source: sqlite3.Connection) -> None:
    source.execute("UPDATE cluster_applied SET format = format + 1")
    with pytest.raises(InvalidCopy, match="another version"):
        written(source)


def test_missing_tables_produce_no_image(source: sqlite3.Connection) -> None:
    checkpoint_db_schema.mark_placeholder(source, 77, 3)
    with pytest.raises(InvalidCopy, match="back up another voter"):
        written(source)


@pytest.mark.parametrize("first", [True, False])
def test_an_untrusted_image_cannot_run_sql_beyond_its_tables(tmp_path: Path, *, first: bool) -> None:
    beyond = tmp_path / "beyond"
    sql = ["CREATE TABLE a (x)", "COMMIT", f"ATTACH '{beyond}' AS b", "CREATE TABLE b.c AS SELECT 'evil'", "BEGIN"]
    records = [Origin("c", 1, 1, 1, 1, "node1", 1), Table("a", ("x",), tuple(sql[1:] if first else sql))]
    content = b"".join(map(image._encode_record, records))
    content += image._encode_record(End({"a": 0}, sha256(content).digest()))
    with closing(sqlite3.connect(":memory:", isolation_level=None)) as db:
        db.execute("BEGIN")
        with pytest.raises(InvalidCopy, match="other than CREATE"):
            image.load(io.BytesIO(content), db)
    assert not beyond.exists()


def at_version(db, version):
    db.execute("UPDATE cluster_applied SET cluster_version = ?", (version,))
    return written(db)


@pytest.fixture
def small(source):
    """A small compressed image."""
    source.execute("DELETE FROM deep WHERE size > ?", (3 - (1 << 62),))
    return at_version(source, 13)


def test_an_image_is_compressed_from_cluster_version_13(source):
    plain, packed = at_version(source, 12), at_version(source, 13)
    assert len(packed) < len(plain) / 6
    before, after = (list(msgpack.Unpacker(io.BytesIO(each))) for each in (plain, zstd.decompress(packed)))
    assert before[1:-1] == after[1:-1]
    covered = zstd.decompress(packed)[: -11 - len(after[-1][1])]
    assert msgpack.unpackb(after[-1][1])["sha256"] == sha256(covered).digest()
    with closing(sqlite3.connect(":memory:", isolation_level=None)) as target:
        image.load(io.BytesIO(packed), target)
        assert dump(target) == dump(source)


def test_a_compressed_image_is_read_from_a_pipe(small):
    reader, writer = os.pipe()
    os.write(writer, small)
    os.close(writer)
    with os.fdopen(reader, "rb") as pipe:
        assert list(image.read(pipe))[-1].rows == {"bare": 0, "counted": 1, "deep": 4}


def test_a_truncated_or_extended_compressed_image_is_rejected(small):
    assert {fault(small[:length]) for length in range(len(small))} == {"the file is truncated"}
    for extra in (b"\0", b"\n", b"garbage" * 100, small[:1], small[:4], small[:-1], small, zstd.compress(b"\0")):
        assert fault(small + extra)


def test_a_changed_bit_of_a_compressed_image_is_rejected_unless_it_changes_no_content(small):
    """Zstandard has unused bits, and several encodings of one content."""
    accepted = []
    for offset in range(len(small)):
        for bit in range(8):
            changed = bytearray(small)
            changed[offset] ^= 1 << bit
            with suppress(InvalidCopy):
                list(image.read(io.BytesIO(changed)))
                accepted.append(changed)
    assert all(zstd.decompress(each) == zstd.decompress(small) for each in accepted)
    assert len(accepted) < len(small) * 8 / 100


@pytest.mark.parametrize(
    "repeated",
    [bytes(1 << 20), image._encode_record(Table("t", ("a",), ("CREATE TABLE t (a)", "CREATE " + " " * 500_000)))],
    ids=["zeros", "tables"],
)
def test_an_image_that_expands_to_gigabytes_is_rejected_within_little_memory(repeated):
    origin = image._encode_record(Origin("c", 1, 13, 1, 1, "node1", 1))
    content = zstd.compress(origin) + zstd.compress(repeated) * 10_000
    tracemalloc.start()
    try:
        assert "invalid record" in fault(content)
        assert tracemalloc.get_traced_memory()[1] < 8 << 20
    finally:
        tracemalloc.stop()


def test_a_compressed_image_cannot_ask_for_a_large_window(small):
    compressor = zstd.ZstdCompressor(options={zstd.CompressionParameter.window_log: 24})
    assert "corrupt" in fault(compressor.compress(zstd.decompress(small)) + compressor.flush())
