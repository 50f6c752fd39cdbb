"""Counts the runs that wait for the pool slot of an attempt that awaits attestation."""

import sqlite3
from collections.abc import Iterable

from fencepost.cluster.http.auth import Principal
from fencepost.models.runs import PoolQueue
from fencepost.runner.checkpoint.records import Attempt
from fencepost.runner.checkpoint.states.attempt import is_attestable
from fencepost.runner.checkpoint.tables.pool_queue import pools_held_up_by
from fencepost.runner.management.api.run_totals import pending_by_pool


def pool_queues(db: sqlite3.Connection, principal: Principal, attempts: Iterable[Attempt]) -> dict[str, PoolQueue]:
    """Return the queue of each pool that these attempts hold up, by the pool's name."""
    if not (names := pools_held_up_by(db, filter(is_attestable, attempts))):
        return {}
    pending = pending_by_pool(db, principal.namespaces)
    return {name: PoolQueue(name, pending.get(name, 0)) for name in names}
