"""Counts occurrences per state and time bucket, at a cost independent of the number of retained runs."""

import sqlite3
from bisect import bisect_right
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from itertools import pairwise
from typing import Final

from fencepost.runner.checkpoint.records import RunState
from fencepost.runner.checkpoint.tables.cursors import RunCursor
from fencepost.runner.ids import MAX_TIMESTAMP_MS

MAX_COUNT: Final = 200
"""Cap on the count per state and bucket."""
MAX_ROWS_READ: Final = 1_000
"""Runs that are read at once."""
DELIBERATE_SKIPS: Final = ("excluded", "dst_gap", "shadow")
"""Reasons of deliberate skips."""
_COUNTED_STATES: Final = tuple(state.value for state in RunState if state is not RunState.SKIPPED)

Buckets = list[dict[str, int]]
"""Counts by state for each bucket, oldest first, without zeros."""


def count_buckets(
    db: sqlite3.Connection, since_ms: int, span_ms: int, spans: int, namespaces: Collection[str] | None
) -> list[tuple[dict[str, int], list[str]]]:
    """Count runs and skipped occurrences in `spans` buckets starting at `since_ms`.

    Each comes with the states whose count reached a cap. Deliberate skips are omitted.
    """
    edges = [RunCursor(since_ms + n * span_ms, 0, "").first_run_id for n in range(spans + 1)]
    namespace_filter, values = "", sorted(namespaces or ())
    if namespaces is not None:
        namespace_filter = f" AND namespace IN ({', '.join('?' * len(values))})"
    buckets: Buckets = [{} for _ in range(spans)]
    for state in _COUNTED_STATES:
        for span, count in _count_by_bucket(db, edges, state, namespace_filter, values).items():
            buckets[span][state] = min(count, MAX_COUNT)
    has_all_skips = _add_skips(db, buckets, since_ms, span_ms, namespace_filter, values)

    def is_capped(state: str, count: int) -> bool:
        return count == MAX_COUNT if state in _COUNTED_STATES else not has_all_skips

    return [(each, [state for state, count in each.items() if is_capped(state, count)]) for each in buckets]


def _count_by_bucket(
    db: sqlite3.Connection, edges: Sequence[str], state: str, namespace_filter: str, values: Collection[str]
) -> Mapping[int, int]:
    """Count one state's runs per bucket, in one query or, if there are many, one capped query per bucket."""
    within = f"SELECT run_id FROM runs WHERE state = ? AND run_id >= ? AND run_id < ?{namespace_filter} LIMIT"  # noqa: S608 -- constants
    ids = db.execute(f"{within} {MAX_ROWS_READ}", (state, edges[0], edges[-1], *values)).fetchall()
    if len(ids) < MAX_ROWS_READ:
        return Counter(bisect_right(edges, run_id) - 1 for (run_id,) in ids)
    each = (db.execute(f"{within} {MAX_COUNT}", (state, *span, *values)).fetchall() for span in pairwise(edges))
    return {n: len(some) for n, some in enumerate(each) if some}


def _add_skips(
    db: sqlite3.Connection,
    buckets: Buckets,
    since_ms: int,
    span_ms: int,
    namespace_filter: str,
    values: Collection[str],
) -> bool:
    """Add skipped occurrences to the buckets of `buckets`, spreading each range evenly over its duration.

    A range counts at most `MAX_COUNT` times. Beyond the newest `MAX_ROWS_READ` ranges, the earlier buckets share as
    many again, so that none of them looks empty. Returns whether neither limit was reached.
    """
    reasons = ", ".join(f"'{reason}'" for reason in DELIBERATE_SKIPS)
    query = (
        "SELECT first_ms, last_ms, count FROM skips WHERE last_ms >= ? AND last_ms < ?"  # noqa: S608 -- constants
        f" AND reason NOT IN ({reasons}){namespace_filter} ORDER BY last_ms DESC LIMIT ?"
    )
    ranges = db.execute(query, (since_ms, MAX_TIMESTAMP_MS + 1, *values, MAX_ROWS_READ)).fetchall()
    if len(ranges) == MAX_ROWS_READ:
        reached_ms, share = ranges[-1][1], max(MAX_ROWS_READ // len(buckets), 1)
        for start_ms in range(since_ms, reached_ms, span_ms)[: len(buckets)]:
            ranges += db.execute(query, (start_ms, min(start_ms + span_ms, reached_ms), *values, share))
    for first_ms, last_ms, count in ranges:
        shown = min(count, MAX_COUNT)
        for n in range(shown):
            at_ms = last_ms - n * (last_ms - first_ms) // max(1, shown - 1)
            span = (at_ms - since_ms) // span_ms
            if 0 <= span < len(buckets):
                buckets[span][RunState.SKIPPED.value] = buckets[span].get(RunState.SKIPPED.value, 0) + 1
    return len(ranges) < MAX_ROWS_READ and all(count <= MAX_COUNT for _, _, count in ranges)
