"""Counts the work of each pool that needs a worker's slot, for autoscalers."""

import json
import sqlite3
from collections import Counter
from collections.abc import Collection
from typing import Final, NamedTuple

from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.runs.throttles import Throttles
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.management.api.status.run_totals import scan_pending
from fencepost.runner.owner.stranded import Survey

_RUNNING: Final = """
    SELECT pool, COUNT(*) FROM runs INDEXED BY runs_by_state WHERE state IN ('Active', 'Cancelling')
    AND (:namespaces IS NULL OR namespace IN (SELECT value FROM json_each(:namespaces))) GROUP BY pool"""


class PoolLoad(NamedTuple):
    """Numbers of runs, by pool.

    Attributes:
        startable: the Pending runs that more workers would start now; None without the owner's survey.
    """

    pending: dict[str, int]
    running: dict[str, int]
    startable: dict[str, int] | None


def scan_pool_load(survey: Survey | None, namespaces: Collection[str] | None) -> Sliced[PoolLoad]:
    """Count the runs of every pool; for a restricted caller, only its own, in the pools that have any."""
    pending = yield from scan_pending(namespaces)
    db = yield
    scope = None if namespaces is None else json.dumps(sorted(namespaces))
    running = dict.fromkeys(pending, 0)
    running.update(db.execute(_RUNNING, {"namespaces": scope}))
    if survey is None:
        return PoolLoad(pending, running, None)
    ready = _ready_by_pool(db, survey, namespaces)
    startable, throttles = {}, Throttles.as_stored(db)
    for pool in queries.pools(db):
        if pool.name in running:
            still_ready = min(ready[pool.name], pending.get(pool.name, 0))  # the survey is some seconds old
            startable[pool.name] = min(
                still_ready, max(0, min(pool.limit - pool.held, throttles.of_pool(pool.name).free))
            )
    return PoolLoad(pending, running, startable)


def _ready_by_pool(db: sqlite3.Connection, survey: Survey, namespaces: Collection[str] | None) -> Counter[str]:
    """Add up the survey's ready runs. Deliveries count only up to their endpoint's concurrency limit."""
    ready = Counter[str]()
    for (namespace, pool, endpoint_name), runs in survey.ready_runs.items():
        if namespaces is not None and namespace not in namespaces:
            continue
        if endpoint_name is None:
            ready[pool] += runs
        elif (endpoint := queries.endpoint(db, namespace, endpoint_name)) is not None:
            ready[pool] += min(runs, max(0, endpoint.places - endpoint.held))
    return ready
