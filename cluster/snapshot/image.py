"""An image: all tables of a checkpoint in one file that any program can read; what `fencepost backup` writes.

An image is a stream of records. Each record is a msgpack array: the CRC-32 of some bytes, and these bytes, which are msgpack
too. So the published `msgpack` library reads an image in three lines (`docs/how-to/backup.md`). The records are, in this order:

- one `Origin`;
- for each table one `Table`, and then its rows in the order of their keys, some in each record;
- one `End`, which holds the sha256 of everything before it.

The tables of the state machine are in it. Those of the cluster itself are not, since they belong to disks.
"""

# ruff: noqa: S608 -- names of tables and columns come from the file's own schema; values are always bound

import hashlib
import sqlite3
import struct
import zlib
from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import chain
from typing import IO, Final

import msgspec
from msgspec import Raw, Struct

from fencepost.cluster.snapshot.copy import Unsound
from fencepost.cluster.storage import checkpoint_db_schema

FORMAT: Final = 1
ROWS_BYTES: Final = 1 << 18  # a record of rows ends with the row that reaches this
MAX_RECORD_BYTES: Final = 1 << 26  # more than any row takes; a changed length must not fill the memory

_HEAD: Final = struct.Struct(">BBIBI")  # an array of two, an integer of 32 bits, the length of bytes in 32 bits
_ARRAY_2, _UINT_32, _BIN_32 = 0x92, 0xCE, 0xC6

Rows = list[tuple[object, ...]]  # whole numbers, texts, bytes and None


class Origin(Struct, frozen=True, tag_field="record", tag="origin"):
    """What an image is of.

    Attributes:
        cluster_id: lower-case UUID of the cluster.
        generation: its restore generation.
        cluster_version: of commands, as of the applied index.
        applied_index: the last log entry applied in the tables.
        applied_term: the term of that entry.
        voter: whose tables they are.
        taken_ms: when the image was written, by the writer's wall clock; of a stopped voter, when its newest change was made.
        format: of the image.
    """

    cluster_id: str
    generation: int
    cluster_version: int
    applied_index: int
    applied_term: int
    voter: str
    taken_ms: int
    format: int = FORMAT


class Table(Struct, frozen=True, tag_field="record", tag="table"):
    """A table, whose rows follow.

    Attributes:
        name: of the table.
        columns: their names, in the order of a row's values.
        sql: the statement that creates the table, and then those for its indexes and triggers.
    """

    name: str
    columns: tuple[str, ...]
    sql: tuple[str, ...]


class End(Struct, frozen=True, tag_field="record", tag="end"):
    """The end of an image.

    Attributes:
        rows: how many rows each table has.
        sha256: of all bytes before this record.
    """

    rows: dict[str, int]
    sha256: bytes


Record = Origin | Table | Rows | End

_packed: Final = msgspec.msgpack.Encoder(order="deterministic").encode
_unpacked: Final = msgspec.msgpack.Decoder(Record).decode


def write(db: sqlite3.Connection, image: IO[bytes], *, voter: str, taken_ms: int) -> Origin:
    """Write an image of what a checkpoint.db holds, in one read transaction.

    Blocks: for as long as reading all rows takes; a live file's WAL cannot be emptied meanwhile.

    Args:
        db: a connection to the file, without a transaction; it may be read-only.
        image: takes the bytes; the caller makes them durable.

    Raises:
        Unsound: the tables cannot be read, or another version of this program wrote them; nothing of them is in the text.
        OSError: the image cannot be written.
    """
    try:
        return _write(db, image, voter, taken_ms)
    except sqlite3.Error as error:  # its own text may quote a row
        why = getattr(error, "sqlite_errorname", "a text in them is no UTF-8")
        raise Unsound(f"the tables cannot be read: {why}") from None


def _write(db: sqlite3.Connection, image: IO[bytes], voter: str, taken_ms: int) -> Origin:
    db.execute("BEGIN")
    try:
        known, cluster_id, generation, version, index, term, state = db.execute(
            "SELECT format, cluster_id, generation, cluster_version, applied_index, applied_term, digest FROM cluster_applied"
        ).fetchone()
        if known != checkpoint_db_schema.FORMAT:
            raise Unsound("the tables are of another version of this program; use the one that the voter runs")
        if state == checkpoint_db_schema.VOID:
            raise Unsound("this voter waits for a leader's copy of its tables; take it from another one")
        origin = Origin(cluster_id, generation, version, index, term, voter, taken_ms)
        digest, counts = hashlib.sha256(), Counter[str]()
        for record in chain([origin], _records(db, counts)):
            written = _sealed(record)
            digest.update(written)
            image.write(written)
        image.write(_sealed(End(dict(counts), digest.digest())))
    finally:
        if db.in_transaction:  # a disk that fails may have ended it
            db.execute("ROLLBACK")
    return origin


def read(image: IO[bytes]) -> Iterator[Record]:
    """Yield the records of an image; it is sound once they have ended, and not before.

    Raises:
        Unsound: it is no image, was changed or cut off, or a later version of this program wrote it.
        OSError: it cannot be read.
    """
    written, record = _next_record(image)
    if not isinstance(record, Origin):
        raise Unsound("it does not begin as an image does")
    if record.format != FORMAT:
        raise Unsound(f"it has format {record.format}, this program knows {FORMAT}; use the version that wrote it")
    digest, counts, table = hashlib.sha256(), Counter[str](), ""
    while not isinstance(record, End):
        yield record
        digest.update(written)
        written, record = _next_record(image)
        if isinstance(record, Table):
            table = record.name
            counts[table] = 0
        elif isinstance(record, list):
            counts[table] += len(record)
    if record.sha256 != digest.digest() or record.rows != counts or image.read(1):
        raise Unsound("records are missing, or there are others than those that were written")
    yield record


def load(image: IO[bytes], db: sqlite3.Connection) -> Origin:
    """Fill a database without tables from an image, inside the caller's transaction.

    A backup may come from a stranger, and whoever restores it may be root: its statements only create, in this database.
    Rows come before indexes and triggers, so that nothing counts them again. The caller adds the tables of the cluster
    itself (`storage.checkpoint_db_schema`).

    Raises:
        Unsound, OSError: as `read`; the caller takes its transaction back.
        sqlite3.Error: the database cannot take the tables.
    """
    later: list[str] = []
    insert = ""
    for record in read(image):
        match record:
            case Origin():
                origin = record
            case Table(sql=sql) if not all(statement.startswith("CREATE ") for statement in sql):
                raise Unsound("it holds statements that are no part of a table")
            case Table(name=name, columns=columns, sql=(create, *others)):
                db.execute(create)
                later += others
                insert = f'INSERT INTO "{name}" VALUES ({", ".join("?" * len(columns))})'
            case list():
                db.executemany(insert, record)
            case _:
                pass
    for statement in later:
        db.execute(statement)
    return origin


def _records(db: sqlite3.Connection, counts: Counter[str]) -> Iterator[Table | list[Raw]]:
    """Yield each table and its rows, and count them."""
    named = (
        "SELECT name FROM sqlite_schema WHERE type = 'table' AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\'"
        " AND name NOT LIKE 'cluster\\_%' ESCAPE '\\' ORDER BY name"
    )
    for (name,) in db.execute(named).fetchall():
        made = (
            "SELECT sql FROM sqlite_schema WHERE tbl_name = ? AND sql IS NOT NULL ORDER BY type != 'table', type, name"
        )
        found = db.execute("SELECT name, pk FROM pragma_table_info(?)", (name,)).fetchall()
        keys = [f'"{column}"' for rank, column in sorted((pk, column) for column, pk in found if pk)]
        yield Table(name, tuple(column for column, _ in found), tuple(sql for (sql,) in db.execute(made, (name,))))
        counts[name] = 0
        for rows in _some(db.execute(f'SELECT * FROM "{name}" ORDER BY {", ".join(keys)}')):
            counts[name] += len(rows)
            yield rows


def _some(rows: Iterable[tuple[object, ...]]) -> Iterator[list[Raw]]:
    some: list[Raw] = []
    size = 0
    for row in rows:
        packed = Raw(_packed(row))
        some.append(packed)
        size += len(packed)
        if size >= ROWS_BYTES:
            yield some
            some, size = [], 0
    if some:
        yield some


def _sealed(record: object) -> bytes:
    content = _packed(record)
    return _HEAD.pack(_ARRAY_2, _UINT_32, zlib.crc32(content), _BIN_32, len(content)) + content


def _next_record(image: IO[bytes]) -> tuple[bytes, Record]:
    """Return the next record, as it is written and as it is meant."""
    head = image.read(_HEAD.size)
    if len(head) < _HEAD.size:
        raise Unsound("it is cut off")
    *marks, length = _HEAD.unpack(head)
    if (marks[0], marks[1], marks[3]) != (_ARRAY_2, _UINT_32, _BIN_32) or length > MAX_RECORD_BYTES:
        raise Unsound("it holds something that is no record")
    content = image.read(length)
    if len(content) < length:
        raise Unsound("it is cut off")
    if zlib.crc32(content) != marks[2]:
        raise Unsound("it has changed since it was written")
    try:
        return head + content, _unpacked(content)
    except msgspec.DecodeError as error:
        raise Unsound(f"another version of this program wrote it: {error}") from error
