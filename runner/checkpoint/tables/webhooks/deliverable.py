"""Finds due webhook deliveries by endpoint, so that a busy or dead endpoint cannot starve the others.

A scan's cost depends on the endpoints that can be sent to. The others are set aside (`set_aside`). Deliveries that
name a group are left to `runner.owner.group_scan`.
"""

# ruff: noqa: S608 -- every statement is put together from constants of this package; values are always bound

import sqlite3
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import closing
from functools import partial
from itertools import islice
from typing import Any, Final

from msgspec.structs import replace

from fencepost.runner.checkpoint.records import Endpoint
from fencepost.runner.checkpoint.states import endpoint as endpoint_states
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.alerts.notifications import IN_ORDER
from fencepost.runner.checkpoint.tables.runs.claimable import (
    IN_RANGE,
    ONLY_NOTIFICATIONS,
    Claimable,
    Demand,
    Scan,
    Takers,
)
from fencepost.runner.checkpoint.tables.runs.set_aside import (
    ENDPOINTS,
    FIRST,
    LAST,
    Causes,
    Obstacle,
    Position,
    Queue,
    after,
    endpoint_position,
)
from fencepost.runner.checkpoint.tables.schema import (
    IS_DELIVERY,
    LANE,
    NEXT_ATTEMPT,
    NOT_HELD,
    TO_SEND,
    Lane,
    pending_in,
)
from fencepost.runner.checkpoint.tables.schema_groups import NO_GROUP

MAX_ENDPOINTS: Final = 200
"""Endpoints with ready deliveries per scan."""
MAX_PASSED_OVER: Final = 1_000
"""Deliveries of one endpoint that are examined for a probe, or for a retry ahead of its backoff."""

EndpointKey = tuple[str, str, str]
"""Pool, namespace and name of an endpoint."""

# The last value makes SQLite seek past an endpoint's whole backlog instead of scanning it.
_NEXT: Final = (
    f"SELECT namespace, endpoint, not_before_ms FROM runs {{}} AND {IS_DELIVERY} AND pool = ?"
    " AND (namespace, endpoint, not_before_ms) > (?, ?, ?) ORDER BY namespace, endpoint, not_before_ms LIMIT 1"
)
_BY_DUE_TIME: Final = f"INDEXED BY deliveries_by_due_time WHERE {TO_SEND}"
_BY_REVISION: Final = f"INDEXED BY deliveries_by_revision WHERE {TO_SEND}"
_TRIED: Final = "EXISTS (SELECT 1 FROM attempts WHERE attempts.run_id = runs.run_id)"
_FIELDS: Final = f"run_id, {NEXT_ATTEMPT}, {LANE}, schedule_id"
_SENDABLE: Final = f"FROM runs {{}} AND pool = ? AND namespace = ? AND endpoint = ? AND {NOT_HELD} AND {IN_ORDER}"
_WAITING: Final = f"SELECT {_TRIED}, {_FIELDS} {_SENDABLE}"
_DUE: Final = (
    f"SELECT not_before_ms, run_id, {NO_GROUP}, {NOT_HELD}, {IN_ORDER}, {_FIELDS} FROM runs {{}}"
    f" AND pool = :pool AND namespace = :namespace AND endpoint = :endpoint AND {IN_RANGE}"
)
# A Pending run's revision is that of its last attempt or its creation.
_TRIED_BEFORE: Final = f"{_WAITING} AND revision < ? ORDER BY revision LIMIT ?"
_LAST: Final = "(SELECT {} FROM attempts WHERE attempts.run_id = runs.run_id ORDER BY n DESC LIMIT 1)"
_PROBES: Final = (
    f"SELECT {_TRIED}, {_LAST.format('reason')}, {_LAST.format('http_status')}, revision, {_FIELDS} {_SENDABLE}"
    " AND not_before_ms <= ? ORDER BY not_before_ms {} LIMIT ?"
)


def find_deliverable(
    scan: Scan, demand: Demand, latest: EndpointKey | None, free_slots: Mapping[str, int]
) -> tuple[list[Claimable], EndpointKey | None]:
    """Return claimable deliveries, with their requirements, and the cursor for the next scan or None.

    Each endpoint is limited by its circuit breaker and its share of the slots. Each lane offers enough deliveries for
    that, and assignment chooses among them.

    Args:
        latest: the cursor from the previous scan, after which this one begins and wraps around.
        free_slots: by pool, how many deliveries its workers can take.
    """
    if not demand.served:
        return [], latest  # restarting would starve the later endpoints when slots are scarce
    found: list[Claimable] = []
    free, productive = dict(free_slots), 0
    for key, endpoint in _open_endpoints(scan, demand, latest):
        limit = min(endpoint.places, endpoint_slot_share(endpoint, free[key[0]])) - endpoint.held
        takers = demand.takers(*key[:2])
        if min(limit, takers.slots) > 0 and (
            runs := _ready_deliveries(scan, key, demand.lanes, endpoint, limit, takers)
        ):
            found += runs
            free[key[0]] -= min(len(runs), limit)
            if (productive := productive + 1) == MAX_ENDPOINTS:
                return found, key
    return found, None


def _among(lanes: Collection[Lane], all_deliveries: str) -> str:
    """Return the SQL that selects Pending runs. A scan for notifications must not read past other deliveries."""
    return pending_in(Lane.NOTIFICATION) if lanes == ONLY_NOTIFICATIONS else all_deliveries


def endpoint_slot_share(endpoint: Endpoint, free_slots: int) -> int:
    """Return the worker slots that one endpoint may use: half of those that others do not hold, but at least one.

    This leaves capacity for others while a dead endpoint's requests time out.
    """
    return max(1, (free_slots + endpoint.held) // 2)


def _ready_deliveries(
    scan: Scan, key: EndpointKey, lanes: Collection[Lane], endpoint: Endpoint, limit: int, takers: Takers
) -> Sequence[Claimable]:
    """Return up to `limit` deliveries per lane that are due or were last attempted before the endpoint recovered.

    With an open circuit breaker, that is only the probe.
    """

    def admitted(runs: Iterator[Claimable], count: int) -> list[Claimable]:
        verdicts = (takers.admit(run, scan.now_ms, Causes()) for run in runs)
        return list(islice((each for each in verdicts if not isinstance(each, Obstacle)), count))

    if endpoint.next_probe_ms is not None:
        return admitted(_probe_candidates(scan.db, key, _among(lanes, _BY_DUE_TIME), scan.now_ms), 1)
    found = {run.run_id: run for lane in lanes for run in islice(_due(scan, key, lane, limit, takers), limit)}
    if endpoint.recovered_revision and len(found) < limit:
        values = (*key, endpoint.recovered_revision, limit + MAX_PASSED_OVER)
        with closing(scan.db.execute(_TRIED_BEFORE.format(_among(lanes, _BY_REVISION)), values)) as rows:
            waited = admitted((_delivery(key, fields, limit) for tried, *fields in rows if tried), limit)
        found.update((run.run_id, run) for run in waited)
        return list(found.values())[:limit]
    return list(found.values())


def _due(scan: Scan, key: EndpointKey, lane: Lane, limit: int, takers: Takers) -> Iterator[Claimable]:
    """Yield an endpoint's due deliveries in one lane that a worker can take, those due longest first."""
    pool, namespace, name = key
    query, values = _DUE.format(pending_in(lane)), {"pool": pool, "namespace": namespace, "endpoint": name}

    def examine(
        start: Position, stop: Position, causes: Causes
    ) -> Iterator[tuple[Position, Claimable | Obstacle | None]]:
        for row in scan.read_range(query, values, start, stop, limit):
            at_ms, run_id, is_ungrouped, is_free, is_in_order, *fields = row
            run = _delivery(key, fields, limit)
            if not is_ungrouped:
                yield (at_ms, run_id), Obstacle()
            elif not is_free:
                causes.held.add(run.schedule_id)
                yield (at_ms, run_id), Obstacle()
            else:  # an alert that waits for an earlier one is not set aside, because its own row will not change
                yield (at_ms, run_id), takers.admit(run, at_ms, causes) if is_in_order else None

    queue = Queue(lane, pool, namespace, f"endpoint:{name}")
    entries: Iterator[tuple[Position, Claimable | None]] = scan.set_aside.scan(
        queue, examine, takers.audience, stop=scan.not_due
    )
    return (run for _, run in entries if run is not None)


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


def _open_endpoints(scan: Scan, demand: Demand, latest: EndpointKey | None) -> Iterator[tuple[EndpointKey, Endpoint]]:
    """Yield the served endpoints that may have a delivery to send, beginning after `latest` and wrapping around."""
    ranges = [(pool, FIRST, LAST) for pool in sorted(demand.served)]
    if latest is not None:
        middle = after(endpoint_position(*latest[1:]))
        later, earlier = (
            ([(latest[0], middle, LAST)], [(latest[0], FIRST, middle)]) if latest[0] in demand.served else ([], [])
        )
        ranges = [
            *later,
            *(each for each in ranges if each[0] > latest[0]),
            *(each for each in ranges if each[0] < latest[0]),
            *earlier,
        ]
    for pool, start, stop in ranges:
        examine = partial(_examine_endpoints, scan, _NEXT.format(_among(demand.lanes, _BY_DUE_TIME)), pool)
        queue, only = Queue(ENDPOINTS, pool, subject=str(demand.lanes)), demand.served[pool]
        for _, endpoint in scan.set_aside.scan(queue, examine, lambda _: None, start, stop):
            if only is None or endpoint.namespace in only:
                yield (pool, endpoint.namespace, endpoint.name), endpoint


def _examine_endpoints(
    scan: Scan, query: str, pool: str, start: Position, stop: Position, _: Causes
) -> Iterator[tuple[Position, Endpoint | Obstacle]]:
    """Yield each endpoint that has Pending deliveries in a pool, or else what keeps all of them waiting."""
    namespace, _space, name = start[1].partition(" ")
    latest = (namespace, name, FIRST[0])
    while (row := scan.db.execute(query, (pool, *latest)).fetchone()) is not None:
        namespace, name, due_ms = row
        if (position := endpoint_position(namespace, name)) >= stop:
            return
        latest, endpoint = (namespace, name, LAST[0]), queries.endpoint(scan.db, namespace, name)
        if endpoint is None or endpoint.held >= endpoint.places:
            yield position, Obstacle()
        elif endpoint_states.denial_reason(endpoint, scan.now_ms) is not None:
            rests_ms = endpoint.next_probe_ms
            yield position, Obstacle(rests_ms if rests_ms is not None and rests_ms > scan.now_ms else None)
        elif due_ms > scan.now_ms and not _has_waited_out_outage(scan.db, (pool, namespace, name), endpoint):
            yield position, Obstacle(due_ms)
        else:
            yield position, endpoint


def _has_waited_out_outage(db: sqlite3.Connection, key: EndpointKey, endpoint: Endpoint) -> bool:
    """Return whether a delivery has been waiting since before the endpoint recovered."""
    query = (
        f"SELECT 1 FROM runs {_BY_REVISION} AND pool = ? AND namespace = ? AND endpoint = ? AND revision < ? LIMIT 1"
    )
    return (
        endpoint.recovered_revision > 0
        and db.execute(query, (*key, endpoint.recovered_revision)).fetchone() is not None
    )
