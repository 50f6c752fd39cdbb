"""Counts the runs that wait for the pool slot of an attempt that awaits attestation."""

import sqlite3
from collections.abc import Iterable, Mapping
from functools import partial

from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.models.runs import PoolQueue, ShowForm, UnknownForm
from fencepost.runner.checkpoint.records import Attempt
from fencepost.runner.checkpoint.states.attempt import is_attestable
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.recovery.pool_queue import pools_held_up_by
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.management.api.status.run_totals import scan_pending


def uncounted_queues(db: sqlite3.Connection, attempts: Iterable[Attempt]) -> dict[str, PoolQueue]:
    """Return the queue of each pool that these attempts hold up, by the pool's name. `count_queues` completes them."""
    names = pools_held_up_by(db, filter(is_attestable, attempts), partial(queries.pool, db))
    return {name: PoolQueue(name, 0) for name in names}


def count_queues[F: (ShowForm, UnknownForm)](principal: Principal, forms: list[F]) -> Sliced[list[F]]:
    """Count the runs in the forms' pool queues, which may be very long."""
    if not any(form.pool_queue for form in forms):
        return forms
    pending = yield from scan_pending(principal.namespaces)
    return [_with_count(form, pending) for form in forms]


def _with_count[F: (ShowForm, UnknownForm)](form: F, pending: Mapping[str, int]) -> F:
    if not (queue := form.pool_queue):
        return form
    return replace(form, pool_queue=PoolQueue(queue.pool, pending.get(queue.pool, 0)))
