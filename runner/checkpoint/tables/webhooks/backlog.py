"""Finds the unhealthy endpoints, and counts the deliveries and notifications that wait, a slice at a time."""

# ruff: noqa: S608 -- every statement is put together from constants of this package; values are always bound

from collections.abc import Collection
from typing import Final

from fencepost.runner.checkpoint.states.endpoint import FAILURE_THRESHOLD
from fencepost.runner.checkpoint.tables.slices import INDEX_SLICE_ROWS, Sliced
from fencepost.runner.schedule_spec import FullName

_NEXT_ENDPOINTS: Final = (
    f"SELECT namespace, name, off = 1 OR rests_until_ms IS NOT NULL OR failures >= {FAILURE_THRESHOLD}"
    " FROM endpoints WHERE (namespace, name) > (?, ?) ORDER BY namespace, name LIMIT ?"
)
_NEXT_PENDING: Final = "state = 'Pending' AND run_id > ? ORDER BY run_id LIMIT ?"
_COUNT_DELIVERIES: Final = (
    "SELECT COUNT(*), 0, MAX(run_id)"
    f" FROM (SELECT run_id FROM runs WHERE namespace = ? AND endpoint = ? AND {_NEXT_PENDING})"
)
_COUNT_NOTIFICATIONS: Final = (
    "SELECT COUNT(*), IFNULL(SUM(EXISTS (SELECT 1 FROM attempts WHERE attempts.run_id = slice.run_id)), 0), MAX(run_id)"
    f" FROM (SELECT run_id FROM runs INDEXED BY runs_of_schedule WHERE schedule_id = ? AND {_NEXT_PENDING}) AS slice"
)


def scan_unhealthy_endpoints(namespaces: Collection[str] | None) -> Sliced[list[FullName]]:
    """Return the names of the disabled and failing endpoints in some namespaces, or in all, in order."""
    found, after = list[FullName](), ("", "")
    while True:
        db = yield
        rows = db.execute(_NEXT_ENDPOINTS, (*after, INDEX_SLICE_ROWS)).fetchall()
        unhealthy = ((namespace, name) for namespace, name, is_unhealthy in rows if is_unhealthy)
        found += (each for each in unhealthy if namespaces is None or each[0] in namespaces)
        if len(rows) < INDEX_SLICE_ROWS:
            return found
        after = rows[-1][:2]


def count_deliveries(endpoint: FullName) -> Sliced[int]:
    """Count an endpoint's Pending deliveries."""
    pending, _ = yield from _count(_COUNT_DELIVERIES, *endpoint)
    return pending


def count_notifications(rule_id: str) -> Sliced[tuple[int, int]]:
    """Count a rule's Pending notifications, and those among them that were already attempted."""
    return _count(_COUNT_NOTIFICATIONS, rule_id)


def _count(query: str, *key: str) -> Sliced[tuple[int, int]]:
    pending, attempted, after = 0, 0, ""
    while True:
        db = yield
        rows, attempted_rows, after = db.execute(query, (*key, after, INDEX_SLICE_ROWS)).fetchone()
        pending, attempted = pending + rows, attempted + attempted_rows
        if rows < INDEX_SLICE_ROWS:
            return pending, attempted
