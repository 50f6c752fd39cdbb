"""The portable image format that `fencepost backup` writes.

An image is a stream of records. Each is a msgpack array of a CRC-32 and a msgpack payload, so the standard `msgpack`
library can read it (`docs/operate/backup.md`). The order is:

- one `Origin`;
- for each table, one `Table` and then batches of rows in key order;
- one `End`, with the SHA-256 of all preceding bytes.

From cluster version `COMPRESSED_SINCE`, the whole stream is compressed. Its checksums cover the uncompressed bytes.

It contains the state machine's tables. The cluster's own tables are disk-specific and left out.
"""

# ruff: noqa: S608 -- names of tables and columns come from the file's own schema; values are always bound

import hashlib
import io
import sqlite3
import struct
import zlib
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import nullcontext
from itertools import chain
from typing import IO, Final

import msgspec
from msgspec import Raw, Struct

from fencepost.cluster.snapshot import compressed, draining
from fencepost.cluster.snapshot.copy import InvalidCopy
from fencepost.cluster.snapshot.unpacking import MAX_RECORD_BYTES, unpack_record
from fencepost.cluster.storage import checkpoint_db_schema

FORMAT: Final = 1
COMPRESSED_SINCE: Final = 13
"""Below this cluster version, a voter may return to a release that restores only uncompressed images."""
MAX_SCHEMA_BYTES: Final = 1 << 20  # of all `Table` records, which readers keep in memory
ROWS_BYTES: Final = 1 << 18  # target size of a batch of rows

_HEAD: Final = struct.Struct(">BBIBI")  # an array of two, an integer of 32 bits, the length of bytes in 32 bits
_ARRAY_2, _UINT_32, _BIN_32 = 0x92, 0xCE, 0xC6
_SQL_TYPES: Final = frozenset({int, float, str, bytes, type(None)})

Rows = list[tuple[object, ...]]  # integers, strings, bytes and None


class Origin(Struct, frozen=True, tag_field="record", tag="origin"):
    """The image header.

    Attributes:
        generation: the cluster's restore generation.
        cluster_version: as of the applied index.
        voter: the voter that supplied the tables.
        taken_ms: the writer's wall clock; for a stopped voter, the time of its latest change.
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

_encode: Final = msgspec.msgpack.Encoder(order="deterministic").encode


def write(db: sqlite3.Connection, image: IO[bytes], *, voter: str, taken_ms: int, drain: bool = False) -> Origin:
    """Write an image of checkpoint.db in one read transaction, which pins a live file's WAL.

    Args:
        db: must have no open transaction; may be read-only.
        image: the caller syncs it.
        drain: `db` is a writable scratch copy, which is destroyed to make room for the image.

    Raises:
        InvalidCopy: the tables are unreadable or have another format. The message never quotes their contents.
        OSError: the image cannot be written.
    """
    try:
        return _write_image(db, image, voter, taken_ms, drain=drain)
    except sqlite3.Error as error:  # its message may quote a row
        why = getattr(error, "sqlite_errorname", "invalid UTF-8 in a text value")
        raise InvalidCopy(f"the tables cannot be read: {why}") from None


def _write_image(db: sqlite3.Connection, image: IO[bytes], voter: str, taken_ms: int, *, drain: bool) -> Origin:
    """Write a checksummed image; raise `InvalidCopy` for a placeholder or another format."""
    if not drain:
        db.execute("BEGIN")
    try:
        file_format, cluster_id, generation, version, index, term, state = db.execute(
            "SELECT format, cluster_id, generation, cluster_version, applied_index, applied_term, digest FROM cluster_applied"
        ).fetchone()
        if file_format != checkpoint_db_schema.FORMAT:
            raise InvalidCopy(
                "the tables were written by another version of Fencepost; use the version that the voter runs"
            )
        if state == checkpoint_db_schema.PLACEHOLDER_DIGEST:
            raise InvalidCopy("this voter is waiting for a snapshot from the leader; back up another voter")
        origin = Origin(cluster_id, generation, version, index, term, voter, taken_ms)
        digest, counts = hashlib.sha256(), Counter[str]()
        with compressed.compressing(image) if version >= COMPRESSED_SINCE else nullcontext(image) as stream:
            for record in chain([origin], _table_records(db, counts, drain=drain)):
                written = _encode_record(record)
                digest.update(written)
                stream.write(written)
            stream.write(_encode_record(End(dict(counts), digest.digest())))
    finally:
        if db.in_transaction:  # a disk error may have aborted it
            db.execute("ROLLBACK")
    return origin


def read(image: IO[bytes]) -> Iterator[Record]:
    """Yield an image's records. The image is verified only once iteration completes.

    Raises:
        InvalidCopy: it is invalid, corrupt, truncated or from a later version.
        OSError: it cannot be read.
    """
    with compressed.decompressing(image) as content:
        yield from _read_records(content)


def _read_records(image: io.BufferedIOBase) -> Iterator[Record]:
    written, record = _next_record(image)
    if not isinstance(record, Origin):
        raise InvalidCopy("the backup header is missing")
    if record.format != FORMAT:
        raise InvalidCopy(f"format {record.format}, but this release supports {FORMAT}; use the version that wrote it")
    digest, counts, table, width = hashlib.sha256(), Counter[str](), "", 0
    schema_bytes = 0
    while not isinstance(record, End):
        yield record
        digest.update(written)
        written, record = _next_record(image)
        if isinstance(record, Table):
            table, width = record.name, len(record.columns)
            counts[table] = 0
            schema_bytes += len(written)
            if schema_bytes > MAX_SCHEMA_BYTES:
                raise InvalidCopy(f"invalid record (the table definitions exceed {MAX_SCHEMA_BYTES >> 20} MiB)")
        elif isinstance(record, list):
            _check_rows(record, width)
            counts[table] += len(record)
    if record.sha256 != digest.digest() or record.rows != counts or image.read(1):
        raise InvalidCopy("records are missing, added or modified")
    yield record


def load(image: IO[bytes], db: sqlite3.Connection) -> Origin:
    """Load an image into an empty database, in the caller's transaction.

    The backup may be untrusted and the user may be root, so only CREATE statements are accepted. Rows are inserted
    before indexes and triggers exist, so that triggers do not count them again. The caller adds the cluster's own
    tables (`storage.checkpoint_db_schema`).

    Raises:
        InvalidCopy, OSError: as for `read`; the caller rolls back.
        sqlite3.Error: the tables cannot be written.
    """
    deferred_sql: list[str] = []
    insert = ""
    for record in read(image):
        match record:
            case Origin():
                origin = record
            case Table(sql=sql) if not all(statement.startswith("CREATE ") for statement in sql):
                raise InvalidCopy("it contains SQL other than CREATE statements")
            case Table(name=name, columns=columns, sql=(create, *others)):
                _execute_create(db, create)
                deferred_sql += others
                insert = f'INSERT INTO "{name}" VALUES ({", ".join("?" * len(columns))})'
            case list():
                try:
                    db.executemany(insert, record)
                except OverflowError as error:
                    raise InvalidCopy("invalid record (an integer is out of range)") from error
            case _:
                pass
    for statement in deferred_sql:
        _execute_create(db, statement)
    return origin


def _table_records(db: sqlite3.Connection, counts: Counter[str], *, drain: bool) -> Iterator[Table | list[Raw]]:
    """Yield each state machine table's schema, then its rows in batches; store the row totals in `counts`."""
    tables = list(_list_tables(db))
    if drain:
        draining.prepare(db)
    for table, keys in tables:
        yield table
        name = table.name
        counts[name] = 0
        found = draining.take_rows(db, name, keys) if drain else db.execute(f'SELECT * FROM "{name}" ORDER BY {keys}')
        for rows in _batch_rows(found):
            counts[name] += len(rows)
            yield rows


def _list_tables(db: sqlite3.Connection) -> Iterator[tuple[Table, str]]:
    """Yield each state machine table, with its key columns as SQL."""
    tables_query = (
        "SELECT name FROM sqlite_schema WHERE type = 'table' AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\'"
        " AND name NOT LIKE 'cluster\\_%' ESCAPE '\\' ORDER BY name"
    )
    schema_query = (
        "SELECT sql FROM sqlite_schema WHERE tbl_name = ? AND sql IS NOT NULL ORDER BY type != 'table', type, name"
    )
    for (name,) in db.execute(tables_query).fetchall():
        found = db.execute("SELECT name, pk FROM pragma_table_info(?)", (name,)).fetchall()
        keys = [f'"{column}"' for rank, column in sorted((pk, column) for column, pk in found if pk)]
        statements = tuple(sql for (sql,) in db.execute(schema_query, (name,)))
        yield Table(name, tuple(column for column, _ in found), statements), ", ".join(keys)


def _batch_rows(rows: Iterable[tuple[object, ...]]) -> Iterator[list[Raw]]:
    """Yield the rows, encoded as msgpack, in batches of about ROWS_BYTES."""
    batch: list[Raw] = []
    size = 0
    for row in rows:
        packed = Raw(_encode(row))
        batch.append(packed)
        size += len(packed)
        if size >= ROWS_BYTES:
            yield batch
            batch, size = [], 0
    if batch:
        yield batch


def _encode_record(record: object) -> bytes:
    """Encode a record as msgpack behind a header with its CRC-32 and length."""
    content = _encode(record)
    return _HEAD.pack(_ARRAY_2, _UINT_32, zlib.crc32(content), _BIN_32, len(content)) + content


def _next_record(image: io.BufferedIOBase) -> tuple[bytes, Record]:
    """Read the next record and return its raw bytes and value; raise `InvalidCopy` if it is truncated or invalid."""
    head = image.read(_HEAD.size)
    if len(head) < _HEAD.size:
        raise InvalidCopy("the file is truncated")
    *fields, length = _HEAD.unpack(head)
    if (fields[0], fields[1], fields[3]) != (_ARRAY_2, _UINT_32, _BIN_32):
        raise InvalidCopy("invalid record header")
    if length > MAX_RECORD_BYTES:
        raise InvalidCopy(f"invalid record header (larger than {MAX_RECORD_BYTES >> 20} MiB)")
    content = image.read(length)
    if len(content) < length:
        raise InvalidCopy("the file is truncated")
    if zlib.crc32(content) != fields[2]:
        raise InvalidCopy("the file is corrupt (checksum mismatch)")
    try:
        return head + content, msgspec.convert(unpack_record(content), Record, builtin_types=[bytes])
    except (ValueError, msgspec.ValidationError) as error:
        cause = "the file is malformed, or from another version of Fencepost"
        raise InvalidCopy(f"invalid record ({str(error)[:100]}); {cause}") from error


def _check_rows(rows: Rows, width: int) -> None:
    """Raise InvalidCopy unless there are rows and each has `width` values of SQLite types."""
    if set(map(len, rows)) != {width} or not set(map(type, chain.from_iterable(rows))) <= _SQL_TYPES:
        raise InvalidCopy("invalid record (the table of these rows is missing or does not match)")


def _execute_create(db: sqlite3.Connection, statement: str) -> None:
    """Execute a CREATE statement, except `CREATE TABLE … AS SELECT`, which could run forever."""
    db.set_authorizer(lambda action, *_: sqlite3.SQLITE_DENY if action == sqlite3.SQLITE_SELECT else sqlite3.SQLITE_OK)
    try:
        db.execute(statement)
    finally:
        db.set_authorizer(None)
