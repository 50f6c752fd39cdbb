"""Batched INSERT and UPDATE statements that touch as few columns as possible.

SQLite rewrites every index that mentions an assigned column, even if the value is the same, and Python binds None
several times more slowly than an integer. Records are therefore grouped by the columns they need.
"""

# ruff: noqa: S608 -- table and column names are constants of this package; values are always bound

import sqlite3
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from enum import EnumType
from functools import lru_cache
from itertools import chain, compress, repeat
from operator import attrgetter, is_not, ne
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import astuple, fields

_STATEMENTS_KEPT: Final = 256
_ROWS_PER_STATEMENT: Final = (100, 20, 16, 12, 8, 4, 2, 1)
"""Each size is another statement to compile and cache. These write a typical commit's rows in one to three."""
_Names = tuple[str, ...]
_Mask = tuple[bool, ...]
"""Whether a statement writes each field of a record."""
_Statement = tuple[str, Callable[[Any], tuple[object, ...]]]
"""SQL, and the function that returns its parameters for a record."""


def execute_for_rows(db: sqlite3.Connection, template: str, rows: Sequence[Sequence[object]]) -> list[Any]:
    """Execute a statement with `VALUES {rows}` on several rows at a time, in order, and return what it selects.

    For each statement, SQLite opens every index of the table. With a trigger or several rows, it also copies each page
    that the statement changes to a statement journal. Rows that share a statement share both costs.
    """
    selected = []
    start = 0
    for size in _ROWS_PER_STATEMENT:
        while start + size <= len(rows):
            sql = _with_placeholders(template, size, len(rows[0]))
            values = list(chain.from_iterable(rows[start : start + size]))
            selected += db.execute(sql, values).fetchall()
            start += size
        if start == len(rows):
            break
    return selected


@lru_cache(_STATEMENTS_KEPT)
def _with_placeholders(template: str, rows: int, columns: int) -> str:
    row = f"({', '.join('?' * columns)})"
    return template.format(rows=", ".join([row] * rows))


class TableWriter[T: Struct]:
    """Writes records to a table whose columns have their fields' encoded names. Nullable columns must have no default."""

    def __init__(
        self, table: str, record: type[T], *, key: _Names = (), mutable: _Names = (), derived: _Names = ()
    ) -> None:
        """Describe the table.

        Args:
            key: the fields that identify the row to update.
            mutable: the only fields that an update writes.
            derived: fields that have no column.
        """
        self._table, self._key, self._mutable, self._derived = table, key, mutable, derived
        self._paths = {field.name: _bindable_path(field.name, field.type) for field in fields(record)}
        self._columns = {field.name: field.encode_name for field in fields(record)}
        self._insert_statement = lru_cache(_STATEMENTS_KEPT)(self._build_insert)
        self._update_statement = lru_cache(_STATEMENTS_KEPT)(self._build_update)

    def insert(self, db: sqlite3.Connection, records: Iterable[T]) -> None:
        """Insert records, in no particular order."""
        groups: dict[_Mask, list[T]] = defaultdict(list)
        for record in records:
            groups[tuple(map(is_not, astuple(record), repeat(None)))].append(record)
        for mask, group in groups.items():
            template, parameters = self._insert_statement(mask)
            # Records begin with their key, so sorting puts neighbours into one statement, where they share pages.
            execute_for_rows(db, template, sorted(map(parameters, group)))

    def update(self, db: sqlite3.Connection, changes: Iterable[tuple[T, T]]) -> None:
        """Write the mutable fields that differ within each pair of a stored record and its new version."""
        groups: dict[_Mask, list[T]] = defaultdict(list)
        for stored, record in changes:
            groups[tuple(map(ne, astuple(stored), astuple(record), strict=False))].append(record)
        for mask, group in groups.items():
            self._write_selected(db, mask, group)

    def overwrite(self, db: sqlite3.Connection, records: Iterable[T]) -> None:
        """Write all mutable fields of existing records."""
        self._write_selected(db, (True,) * len(self._paths), records)

    def _write_selected(self, db: sqlite3.Connection, mask: _Mask, records: Iterable[T]) -> None:
        """Update the mutable columns that `mask` selects, if any."""
        if (statement := self._update_statement(mask)) is not None:
            sql, parameters = statement
            db.executemany(sql, map(parameters, records))

    def _build_insert(self, mask: _Mask) -> _Statement:
        """Return the INSERT template for the masked, non-derived columns, and a function that reads their values."""
        names = [name for name in compress(self._paths, mask) if name not in self._derived]
        columns = [self._columns[name] for name in names]
        sql = f"INSERT INTO {self._table} ({', '.join(columns)}) VALUES {{rows}}"
        return sql, attrgetter(*(self._paths[name] for name in names))

    def _build_update(self, mask: _Mask) -> _Statement | None:
        """Return the UPDATE of the selected mutable columns; None if there are none."""
        names = [name for name in compress(self._paths, mask) if name in self._mutable]
        if not names:
            return None
        assignments = ", ".join(f"{self._columns[name]} = ?" for name in names)
        condition = " AND ".join(f"{self._columns[name]} = ?" for name in self._key)
        sql = f"UPDATE {self._table} SET {assignments} WHERE {condition}"
        return sql, attrgetter(*(self._paths[name] for name in (*names, *self._key)))


def _bindable_path(name: str, annotation: object) -> str:
    """Return the attribute path that reads a field as a plain int or str, which sqlite3 binds fastest."""
    if annotation is bool:
        return f"{name}.real"
    return f"{name}._value_" if isinstance(annotation, EnumType) else name
