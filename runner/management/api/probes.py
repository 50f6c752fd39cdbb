"""Status, metrics and health checks. Each voter answers these itself."""

import sqlite3
from collections.abc import Callable
from functools import partial
from typing import Final

from fencepost.cluster.http.listener import Reply, Request
from fencepost.models.cluster import Healthy, NotReady, Ready, StatusForm
from fencepost.models.queries import MetricsQuery, NoQuery
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.management.api.metrics import (
    CONTENT_TYPE,
    certificate_series,
    cluster_series,
    schedule_series,
)
from fencepost.runner.management.api.parameters import decode_query
from fencepost.runner.management.api.replies import DISKS_LOW, json_reply
from fencepost.runner.management.api.service import UNAVAILABLE, Management
from fencepost.runner.management.api.status import clock_offsets_s, status_form
from fencepost.runner.owner.successor import has_disk_space
from fencepost.runner.owner.trusted_time import ClockState

DAY_MS: Final = 86_400_000


async def get_status(management: Management, request: Request) -> Reply:
    """Respond with this voter's own view of the cluster, without asking the owner; 400 for any query parameter."""
    decode_query(request, NoQuery)
    return json_reply(await management.reader(request.principal).read(_status_query(management, request)))


async def get_metrics(management: Management, request: Request) -> Reply:
    """Respond with cluster, certificate and per-schedule Prometheus metrics; `?schedules=N` limits the last."""
    limit = decode_query(request, MetricsQuery).schedules
    status = _status_query(management, request)
    tables = management.reader(request.principal)
    form, drained = await tables.read(lambda db: (status(db), queries.drained_workers(db)))
    wall_ms, valid_workers = management.clock.wall_ms(), management.bearers.names_with_role("worker")
    body = cluster_series(form, drained, valid_workers, wall_ms) + certificate_series(management.certificates())
    body += await schedule_series(tables, management.memory.run_counts(), request.principal, limit, wall_ms)
    return Reply(body=body, content_type=CONTENT_TYPE)


def _status_query(management: Management, request: Request) -> Callable[[sqlite3.Connection], StatusForm]:
    """Capture this voter's status and return a query that completes the status form from the database."""
    now_ms = management.clock.wall_ms()
    build_form = partial(
        status_form,
        status=management.node.status(),
        owner=management.owner,
        timing=management.timing,
        certificates={name: (expiry_ms - now_ms) // DAY_MS for name, expiry_ms in management.certificates().items()},
        principal=request.principal,
        valid_workers=management.bearers.names_with_role("worker"),
    )
    # Compare clocks when the query runs, because it may have been queued.
    return lambda db: build_form(
        db,
        clock_offsets=clock_offsets_s(management.node.clocks(), management.clock.wall_ms(), management.clock.mono_s()),
    )


async def get_healthz(_: Request) -> Reply:
    """Respond with 200 while the process is serving."""
    return json_reply(Healthy(healthy=True))


async def get_readyz(management: Management, _: Request) -> Reply:
    """Respond with 200 if this voter is healthy and knows a leader, otherwise with 503 and the reason.

    An owner is not ready after a clock step, and no voter is while most disks are nearly full.
    """
    status = management.node.status()
    why = status.trouble or (None if status.leader is not None else "this voter knows of no leader")
    if why is None and management.owner.is_owner and management.owner.clock_state() == ClockState.STEPPED.value:
        why = "clock_stepped: planning is paused after a clock jump; fix the clocks or, if they are correct, run fencepost clock accept"
    if why is None and not has_disk_space(status):
        why = f"disks_low: {DISKS_LOW}"
    if why is None:
        assert status.leader is not None
        return json_reply(Ready(ready=True, leader=status.leader))
    return Reply(UNAVAILABLE, json_reply(NotReady(ready=False, leader=status.leader, why=why)).body)
