"""Finds due webhook deliveries by endpoint, so that a busy or dead endpoint cannot starve the others.

A scan's cost depends on the number of endpoints, not on their backlog.
"""

# ruff: noqa: S608 -- every statement is put together from constants of this package; values are always bound

import sqlite3
from bisect import bisect
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import closing
from itertools import islice
from typing import Any, Final

from msgspec.structs import replace

from fencepost.runner.checkpoint.records import Endpoint
from fencepost.runner.checkpoint.states import endpoint as endpoint_states
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.claimable import ALL_LANES, ONLY_NOTIFICATIONS, Claimable, ServedScopes
from fencepost.runner.checkpoint.tables.notifications import IN_ORDER
from fencepost.runner.checkpoint.tables.schema import (
    IS_DELIVERY,
    LANE,
    NEXT_ATTEMPT,
    NOT_HELD,
    TO_SEND,
    Lane,
    pending_in,
)

MAX_ENDPOINTS: Final = 200
"""Endpoints examined per scan."""
MAX_PASSED_OVER: Final = 1_000
"""Deliveries of one endpoint that a scan passes over because no available worker supports their target."""

EndpointKey = tuple[str, str, str]
"""Pool, namespace and name of an endpoint."""

_NEVER: Final = 1 << 62
# The last value makes SQLite seek past the endpoint's whole backlog instead of scanning it.
_NEXT: Final = (
    f"SELECT pool, namespace, endpoint FROM runs {{}} AND {IS_DELIVERY}"
    f" AND (pool, namespace, endpoint, not_before_ms) > (?, ?, ?, {_NEVER})"
    " ORDER BY pool, namespace, endpoint, not_before_ms LIMIT 1"
)
_BY_DUE_TIME: Final = f"INDEXED BY runs_to_send WHERE {TO_SEND}"
_BY_REVISION: Final = f"INDEXED BY runs_tried WHERE {TO_SEND}"
_TRIED: Final = "EXISTS (SELECT 1 FROM attempts WHERE attempts.run_id = runs.run_id)"
_FIELDS: Final = f"run_id, {NEXT_ATTEMPT}, {LANE}, schedule_id"
_SENDABLE: Final = f"FROM runs {{}} AND pool = ? AND namespace = ? AND endpoint = ? AND {NOT_HELD} AND {IN_ORDER}"
_WAITING: Final = f"SELECT {_TRIED}, {_FIELDS} {_SENDABLE}"
_DUE: Final = f"{_WAITING} AND not_before_ms <= ? ORDER BY not_before_ms LIMIT ?"
# A Pending run's revision is that of its last attempt or its creation.
_TRIED_BEFORE: Final = f"{_WAITING} AND revision < ? ORDER BY revision LIMIT ?"
_LAST: Final = "(SELECT {} FROM attempts WHERE attempts.run_id = runs.run_id ORDER BY n DESC LIMIT 1)"
_PROBES: Final = (
    f"SELECT {_TRIED}, {_LAST.format('reason')}, {_LAST.format('http_status')}, revision, {_FIELDS} {_SENDABLE}"
    " AND not_before_ms <= ? ORDER BY not_before_ms {} LIMIT ?"
)


def find_deliverable(
    db: sqlite3.Connection,
    served: ServedScopes,
    now_ms: int,
    after: EndpointKey | None,
    free_slots: Mapping[str, int],
    *,
    is_runnable: Callable[[Claimable], bool] = lambda _: True,
    lanes: Collection[Lane] = ALL_LANES,
) -> tuple[list[Claimable], EndpointKey | None]:
    """Return claimable deliveries and the cursor for the next scan, or None to start over.

    A scan covers at most `MAX_ENDPOINTS` endpoints, each limited by its circuit breaker and its share of the slots.

    Args:
        served: pools with capacity and a worker that sends webhooks.
        after: the cursor from the previous scan.
        free_slots: by pool, how many deliveries its workers can take.
        is_runnable: whether an available worker supports a delivery.
        lanes: each offers enough deliveries for an endpoint's free slots; assignment chooses among them.
    """
    if not served:
        return [], after  # restarting would starve the later endpoints when slots are scarce
    found: list[Claimable] = []
    free = dict(free_slots)
    for seen, key in enumerate(_waiting_endpoints(db, _among(lanes, _BY_DUE_TIME), served, after), 1):
        pool, namespace, name = key
        endpoint = queries.endpoint(db, namespace, name)
        if endpoint is not None and endpoint_states.denial_reason(endpoint, now_ms) is None:
            limit = min(endpoint.places, _endpoint_slot_share(endpoint, free[pool])) - endpoint.held
            runs = _ready_deliveries(db, key, lanes, endpoint, now_ms, limit, is_runnable) if limit > 0 else ()
            found += runs
            free[pool] -= min(len(runs), max(limit, 0))
        if seen == MAX_ENDPOINTS:
            return found, key
    return found, None


def _among(lanes: Collection[Lane], all_deliveries: str) -> str:
    """Return the SQL that selects Pending runs. A scan for notifications must not read past other deliveries."""
    return pending_in(Lane.NOTIFICATION) if lanes == ONLY_NOTIFICATIONS else all_deliveries


def _endpoint_slot_share(endpoint: Endpoint, free_slots: int) -> int:
    """Return the worker slots that one endpoint may use: half of those that others do not hold, but at least one.

    This leaves capacity for others while a dead endpoint's requests time out.
    """
    return max(1, (free_slots + endpoint.held) // 2)


def _ready_deliveries(
    db: sqlite3.Connection,
    key: EndpointKey,
    lanes: Collection[Lane],
    endpoint: Endpoint,
    now_ms: int,
    limit: int,
    is_runnable: Callable[[Claimable], bool],
) -> Sequence[Claimable]:
    """Return up to `limit` deliveries per lane that are due or were last attempted before the endpoint recovered.

    With an open circuit breaker, that is only the probe.
    """

    def fetch_runnable(query: str, bound: int, count: int) -> list[tuple[Claimable, bool]]:
        """Return up to `count` runs of `query` that a worker can take, each with whether it was tried before.

        `bound` is the query's time or revision limit. At most `MAX_PASSED_OVER` extra rows are examined.
        """
        with closing(db.execute(query, (*key, bound, count + MAX_PASSED_OVER))) as rows:
            runs = ((_delivery(key, fields, limit), tried) for tried, *fields in rows)
            return list(islice(((run, tried) for run, tried in runs if is_runnable(run)), count))

    if endpoint.rests_until_ms is not None:
        return list(islice(filter(is_runnable, _probe_candidates(db, key, _among(lanes, _BY_DUE_TIME), now_ms)), 1))
    found = {
        run.run_id: run for lane in lanes for run, _ in fetch_runnable(_DUE.format(pending_in(lane)), now_ms, limit)
    }
    if endpoint.back_revision and len(found) < limit:
        waited = fetch_runnable(_TRIED_BEFORE.format(_among(lanes, _BY_REVISION)), endpoint.back_revision, limit)
        found.update((run.run_id, run) for run, was_tried in waited if was_tried)
        return list(found.values())[:limit]
    return list(found.values())


def _delivery(key: EndpointKey, fields: Sequence[Any], slots: int) -> Claimable:
    (pool, namespace, name), (run_id, n, lane, schedule_id) = key, fields
    return Claimable(
        run_id, namespace, pool, n, endpoint=name, lane=lane, schedule_id=schedule_id, endpoint_slots=slots
    )


def _probe_candidates(db: sqlite3.Connection, key: EndpointKey, among: str, now_ms: int) -> Iterator[Claimable]:
    """Yield due deliveries: untried ones, then those that the receiver failed, then unsent and rejected ones.

    Within each group, the longest waiting come first. Only the first and last `MAX_PASSED_OVER` to fall due are examined.
    """
    values = (*key, now_ms, MAX_PASSED_OVER)
    ranked = {
        (was_tried, endpoint_states.is_delivery_fault(reason, http_status), revision, *fields)
        for order in ("ASC", "DESC")
        for was_tried, reason, http_status, revision, *fields in db.execute(_PROBES.format(among, order), values)
    }
    return (replace(_delivery(key, fields, 1), is_probe=True) for _, _, _, *fields in sorted(ranked))


def _waiting_endpoints(
    db: sqlite3.Connection, among: str, served: ServedScopes, after: EndpointKey | None
) -> Iterator[EndpointKey]:
    """Yield the served endpoints that have Pending deliveries, in order."""
    latest, pools = after or ("", "", ""), sorted(served)
    while pools and (found := db.execute(_NEXT.format(among), latest).fetchone()) is not None:
        pool, namespace, _ = latest = found
        if pool in served:
            only = served[pool]
            if only is None or namespace in only:
                yield found
        elif (later := bisect(pools, pool)) < len(pools):
            latest = (pools[later], "", "")
        else:
            return
