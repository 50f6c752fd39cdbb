"""Chooses the narrowest of the indexes that cover a search, and reads its keys in the order of the list.

SQLite cannot make this choice, because its plans do not depend on how many rows have a value.
"""

# ruff: noqa: S608 -- statements are built from this package's constants

import heapq
import sqlite3
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from itertools import groupby
from typing import Any, Final, TypeAlias

FIRST_COUNTED: Final = 100
"""Scans are first compared up to this size, so that a narrow search does not pay for counting the wide ones."""
MAX_SORTED: Final = 5_000
"""The largest scan that is sorted for each page. Beyond it, an index in the list's order is read instead."""

Key: TypeAlias = tuple[Any, ...]
"""The columns by which a list is sorted. The last is the row's ID."""


@dataclass(frozen=True, slots=True)
class IndexRange:
    """Consecutive entries of an index.

    Attributes:
        source: SQL: a table with `INDEXED BY`.
        seek: SQL: the bounds of the range.
        join: SQL: joins the table that has the key, if `source` does not.
        rest: SQL: bounds of the page that this index cannot seek.
    """

    source: str
    seek: str
    values: Mapping[str, object]
    join: str = ""
    rest: str = "TRUE"


@dataclass(frozen=True, slots=True)
class Scan:
    """Index ranges that together contain every match. Unless it `is_ordered`, each page reads them whole."""

    ranges: Sequence[IndexRange]
    is_ordered: bool

    def including(self, ranges: Sequence[IndexRange]) -> Scan:
        return Scan([*self.ranges, *ranges], self.is_ordered)


def choose_scan(db: sqlite3.Connection, scans: Sequence[Scan], fills_page: Callable[[Scan], bool]) -> Scan:
    """Return the scan with the fewest entries, or the first ordered one if all are large.

    Args:
        fills_page: whether the first few entries of a scan have a page of matches. No other scan is then counted far
            or sorted, which for every page of a long list would be quadratic.
    """
    if len(scans) == 1:
        return scans[0]
    if (smallest := _smallest_scan(db, scans, FIRST_COUNTED)) is not None:
        return smallest
    ordered = next(scan for scan in scans if scan.is_ordered)
    return ordered if fills_page(ordered) else _smallest_scan(db, scans, MAX_SORTED) or ordered


def _smallest_scan(db: sqlite3.Connection, scans: Sequence[Scan], limit: int) -> Scan | None:
    """Return None if none has fewer than `limit` entries."""
    best, fewest = None, limit
    for scan in scans:
        if (count := _count_entries(db, scan, fewest)) < fewest:
            best, fewest = scan, count
    return best


def _count_entries(db: sqlite3.Connection, scan: Scan, limit: int) -> int:
    count = 0
    for each in scan.ranges:
        query = f"SELECT COUNT(*) FROM (SELECT 1 FROM {each.source} WHERE {each.seek} LIMIT :left)"
        count += db.execute(query, {**each.values, "left": limit - count}).fetchone()[0]
        if count == limit:
            break
    return count


@contextmanager
def reading_keys(
    db: sqlite3.Connection, scan: Scan, columns: Sequence[str], *, descending: bool, others: Sequence[Key] = ()
) -> Iterator[Iterator[Key]]:
    """Merge the keys of a scan's ranges and the sorted `others` lazily, so that the cost follows the keys taken."""
    order = ", ".join(f"{column} DESC" if descending else column for column in columns)
    with ExitStack() as stack:
        cursors = []
        for each in scan.ranges:
            rows = f"{each.source} {each.join} WHERE {each.seek} AND {each.rest}"
            cursor = db.execute(f"SELECT {', '.join(columns)} FROM {rows} ORDER BY {order}", each.values)
            cursors.append(stack.enter_context(closing(cursor)))
        yield (key for key, _ in groupby(heapq.merge(others, *cursors, reverse=descending)))  # ranges may overlap
