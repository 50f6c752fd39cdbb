"""Long work that proceeds a bounded slice at a time, so that its caller can let the event loop run in between.

Commands are applied between slices. A search therefore finds every row that matched throughout, and may or may not
find a row that changed meanwhile. Use it to choose rows, and then describe each of them in a single read.
"""

import heapq
import sqlite3
from collections.abc import Callable, Collection, Generator, Iterable, Iterator, Mapping
from itertools import islice
from typing import Any, Final, Literal, TypeAlias, TypeVar

from fencepost.runner.schedule_spec import FullName

T = TypeVar("T")

Pause: TypeAlias = Literal["long"] | None
LONG: Final = "long"
"""Yielded before a slice that can stall the event loop, so that an owner announces it to the other voters."""
Sliced: TypeAlias = Generator[Any, sqlite3.Connection, T]  # a type of `Pause` would make mypy reject a bare `yield`
"""Work that yields a `Pause` between slices, with no cursor open. A slice that reads begins with `db = yield`."""

SLICE_ROWS: Final = 250
"""For queries that take a few seeks for each row."""
INDEX_SLICE_ROWS: Final = 1_000
"""For queries that only test or count the entries of an index."""
AFTER_ALL: Final = "\U0010ffff"
"""Sorts after every name and ID."""


def advance[T](search: Sliced[T], db: sqlite3.Connection | None) -> tuple[T] | Pause:
    """Start a search if `db` is None, or else run its next slice. Return what it yields, or `(result,)` at its end."""
    try:
        pause: Pause = next(search) if db is None else search.send(db)
    except StopIteration as end:
        return (end.value,)
    return pause


def complete[T](db: sqlite3.Connection, search: Sliced[T]) -> T:
    """Read all slices at once. A running voter must use `Reader.scan` instead."""
    result = advance(search, None)
    while not isinstance(result, tuple):
        result = advance(search, db)
    return result[0]


def batches[T](items: Iterable[T], size: int = SLICE_ROWS) -> Iterator[list[T]]:
    rest = iter(items)
    while batch := list(islice(rest, size)):
        yield batch


def convert[T, U](items: Iterable[T], function: Callable[[T], U]) -> Sliced[list[U]]:
    """Apply a cheap function to any number of items."""
    results: list[U] = []
    for batch in batches(items, INDEX_SLICE_ROWS):
        results += map(function, batch)
        if len(batch) == INDEX_SLICE_ROWS:
            yield
    return results


def visit[T](items: Iterable[T], action: Callable[[T], None]) -> Sliced[None]:
    """Like `convert`, for a function without a result."""
    yield from convert(items, action)


def merge(sorted_parts: Iterable[Iterable[tuple[str, str, str]]]) -> Sliced[dict[FullName, str]]:
    """Merge sorted lists of namespace, name and ID. Sorting them all at once would be one long step."""
    merged: dict[FullName, str] = {}
    for batch in batches(heapq.merge(*sorted_parts), INDEX_SLICE_ROWS):
        merged.update(((namespace, name), schedule_id) for namespace, name, schedule_id in batch)
        yield
    return merged


class NameScan:
    """Reads an index of `schedules` that is ordered by namespace and name, a slice at a time.

    Args:
        index: SQL: its name, and a `WHERE` clause that fixes any columns before those two.
        namespaces: None for all.
        after: the name after which to start.
    """

    def __init__(
        self, index: str, namespaces: Collection[str] | None, after: FullName = ("", ""), rows: int = SLICE_ROWS
    ) -> None:
        self._source = f"FROM schedules INDEXED BY {index} AND (namespace, name) > (:after_namespace, :after_name)"
        self._source += " AND (namespace, name) <= (:last_namespace, :last_name)"
        self._rows = rows
        if namespaces is None:
            self._spans = [(after, (AFTER_ALL, AFTER_ALL))]
        else:
            remaining = sorted((each for each in namespaces if each >= after[0]), reverse=True)
            self._spans = [(max(after, (each, "")), (each, AFTER_ALL)) for each in remaining]

    @property
    def is_done(self) -> bool:
        return not self._spans

    def select(
        self, db: sqlite3.Connection, columns: str, condition: str = "TRUE", values: Mapping[str, object] | None = None
    ) -> list[Any]:
        """Return the columns, or aggregates, of the next slice's rows that meet a condition, ordered by name."""
        after, last = self._spans.pop()
        find_end = f"SELECT namespace, name {self._source} ORDER BY namespace, name LIMIT 1 OFFSET {self._rows - 1}"
        end = db.execute(find_end, _bounds(after, last)).fetchone()
        if end is not None:
            self._spans.append((end, last))
        query = f"SELECT {columns} {self._source} AND {condition} ORDER BY namespace, name"
        return db.execute(query, {**(values or {}), **_bounds(after, end or last)}).fetchall()

    def first(
        self, limit: int, columns: str, condition: str = "TRUE", values: Mapping[str, object] | None = None
    ) -> Sliced[list[Any]]:
        """Return the columns of the first rows that meet a condition."""
        found: list[Any] = []
        while not self.is_done and len(found) < limit:
            db = yield
            found += self.select(db, columns, condition, values)
        return found[:limit]


def _bounds(after: FullName, last: FullName) -> dict[str, str]:
    return {"after_namespace": after[0], "after_name": after[1], "last_namespace": last[0], "last_name": last[1]}
