"""Keyset pagination of checkpoint tables."""

import base64
import binascii
import sqlite3
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import msgspec

MAX_ROWS: Final = 1_000
MAX_PAGE_BYTES: Final = 1 << 20
MAX_CURSOR_CHARS: Final = 2_048

_KEY: Final = msgspec.msgpack.Decoder(list[int | str | tuple[bytes]])  # a union cannot tell bytes from text

Value = int | str | bytes | float | None


class BadCursor(ValueError):
    """The cursor is invalid for this table."""


@dataclass(frozen=True, slots=True)
class Page:
    """Rows in key order.

    Attributes:
        columns: names, in the order of the values in each row.
        rows: up to the limit asked for; fewer if they exceed `MAX_PAGE_BYTES`.
        next: cursor of the page after this one, or None at the end.
    """

    columns: tuple[str, ...]
    rows: tuple[tuple[Value, ...], ...]
    next: str | None


def read_page(db: sqlite3.Connection, table: str, *, after: str | None, limit: int) -> Page:
    """Read the rows after a cursor. The cursor is the last row's key, so inserts and deletes never shift a page.

    A page stops short of `limit` once it exceeds `MAX_PAGE_BYTES`.

    Args:
        table: an existing table.
        after: the previous page's `next`, or None for the first page.
        limit: 1 to `MAX_ROWS`.

    Raises:
        BadCursor: `after` is invalid for this table.
    """
    key = _key_columns(db, table)
    where = ""
    values: tuple[Value, ...] = ()
    if after is not None:
        values = _decode_cursor(after, len(key))
        where = f"WHERE ({', '.join(key)}) > ({', '.join('?' * len(key))})"
    # Only names of existing tables and columns are put into the text; values are bound.
    sql = f"SELECT {', '.join(key)}, * FROM {_quote_identifier(table)} {where} ORDER BY {', '.join(key)} LIMIT ?"  # noqa: S608 - see above
    cursor = db.execute(sql, (*values, limit + 1))
    columns = tuple(name for name, *_ in cursor.description[len(key) :])
    rows: list[tuple[Value, ...]] = []
    last: Sequence[Value] = ()
    size = 0
    for row in cursor:
        if len(rows) == limit or (rows and size > MAX_PAGE_BYTES):
            return Page(columns, tuple(rows), _encode_cursor(last))
        last, row_values = row[: len(key)], row[len(key) :]
        rows.append(row_values)
        size += sum(len(value) if isinstance(value, str | bytes) else 8 for value in row_values)
    return Page(columns, tuple(rows), None)


def _key_columns(db: sqlite3.Connection, table: str) -> tuple[str, ...]:
    """Return the primary key of a WITHOUT ROWID table, whose columns are never null, or else the rowid."""
    (without_rowid,) = db.execute(
        "SELECT wr FROM pragma_table_list WHERE schema = 'main' AND name = ?", (table,)
    ).fetchone()
    if not without_rowid:
        return ("rowid",)
    found = db.execute("SELECT name FROM pragma_table_info(?) WHERE pk > 0 ORDER BY pk", (table,))
    return tuple(_quote_identifier(name) for (name,) in found)


def _encode_cursor(key: Sequence[Value]) -> str:
    """Encode a row's key as msgpack in URL-safe base64."""
    packed = msgspec.msgpack.encode([(value,) if isinstance(value, bytes) else value for value in key])
    return base64.urlsafe_b64encode(packed).decode("ascii")


def _decode_cursor(cursor: str, length: int) -> tuple[Value, ...]:
    """Return the primary key in a cursor; raise BadCursor unless it is valid and has `length` columns."""
    if len(cursor) > MAX_CURSOR_CHARS:
        raise BadCursor("too long")
    try:
        packed = base64.b64decode(cursor.encode("ascii"), altchars=b"-_", validate=True)
        key = _KEY.decode(packed)
    except (UnicodeError, binascii.Error, msgspec.MsgspecError) as error:
        raise BadCursor("not a cursor") from error
    if len(key) != length or any(isinstance(value, int) and not _fits_int64(value) for value in key):
        raise BadCursor("a cursor of another table")
    return tuple(value[0] if isinstance(value, tuple) else value for value in key)


def _fits_int64(value: int) -> bool:
    return -(1 << 63) <= value < 1 << 63


def _quote_identifier(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'
