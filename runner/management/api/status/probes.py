"""Status, metrics and health checks. Each voter answers these itself."""

import sqlite3

from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.listener import Reply, Request
from fencepost.conditions import find_conditions
from fencepost.failover.probe import OwnerView
from fencepost.models.common import MAX_LISTED
from fencepost.models.queries import MetricsQuery, NoQuery
from fencepost.models.status.cluster import Healthy, NotReady, Ready, StatusForm
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.slices import Sliced, batches
from fencepost.runner.management.api.access.permissions import visible_error
from fencepost.runner.management.api.outstanding import late as late_work
from fencepost.runner.management.api.parameters import decode_query
from fencepost.runner.management.api.recovery.unresolved import UnresolvedSearch
from fencepost.runner.management.api.replies import DISKS_LOW, json_reply
from fencepost.runner.management.api.service import UNAVAILABLE, Management
from fencepost.runner.management.api.status.measurements import leftover_work_forms, task_helper_forms
from fencepost.runner.management.api.status.metrics import (
    CONTENT_TYPE,
    certificate_series,
    cluster_series,
    load_series,
    schedule_series,
)
from fencepost.runner.management.api.status.outstanding_work import scan_advice
from fencepost.runner.management.api.status.pool_load import scan_pool_load
from fencepost.runner.management.api.status.run_totals import uncapped_counts
from fencepost.runner.management.api.status.voter_status import (
    DAY_MS,
    clock_offsets_s,
    status_form,
    with_measurements,
    with_undelivered,
    with_unresolved,
)
from fencepost.runner.management.api.status.work_account import WorkAccount
from fencepost.runner.management.api.webhooks.webhook_routes import (
    scan_blocked_endpoints,
    scan_undelivered_notifications,
)
from fencepost.runner.owner.problems import parse_ms
from fencepost.runner.owner.successor import has_disk_space
from fencepost.runner.owner.trusted_time import ClockState


async def get_owner(management: Management, request: Request) -> Reply:
    """Respond with the owner that this voter knows, without reading its tables; 400 for any query parameter."""
    decode_query(request, NoQuery)
    status = management.node.status()
    return json_reply(OwnerView(status.name, status.leader, status.term))


async def get_status(management: Management, request: Request) -> Reply:
    """Respond with this voter's own view of the cluster, without asking the owner; 400 for any query parameter."""
    decode_query(request, NoQuery)
    return json_reply(await management.reader(request.principal).scan(scan_status(management, request.principal)))


async def get_metrics(management: Management, request: Request) -> Reply:
    """Respond with cluster, certificate and per-schedule Prometheus metrics; `?schedules=N` limits the last."""
    limit = decode_query(request, MetricsQuery).schedules
    tables = management.reader(request.principal)
    form = await tables.scan(scan_problems(management, request.principal))
    drained = await tables.read(queries.drained_workers)
    if (namespaces := request.principal.namespaces) is not None:  # a gauge cannot be marked as a lower bound
        form = replace(form, runs=await uncapped_counts(tables, form.runs, namespaces))
    wall_ms, valid_workers = management.clock.wall_ms(), management.bearers.names_with_role("worker")
    body = cluster_series(form, drained, valid_workers, wall_ms) + certificate_series(management.certificates())
    survey = None if form.survey is None else management.owner.last_survey()
    load = await tables.scan(scan_pool_load(survey, namespaces))
    body += load_series(load, form.survey, wall_ms, management.dropped_log_lines())
    body += await schedule_series(tables, management.memory.run_counts(), request.principal, limit, wall_ms)
    return Reply(body=body, content_type=CONTENT_TYPE)


def scan_status(management: Management, principal: Principal) -> Sliced[StatusForm]:
    form = yield from scan_problems(management, principal)
    form = yield from scan_advice(form, principal, management.owner.is_still_running)
    return (yield from scan_errors(form, principal))


def scan_problems(management: Management, principal: Principal) -> Sliced[StatusForm]:
    """Read a status without advice and errors, which no condition depends on."""
    form = yield from scan_overview(management, principal)
    account = WorkAccount(management, principal, parse_ms(form.checked_at or form.now), form.clock in {None, "ok"})
    form = yield from account.scan_first(form)
    yield
    return replace(form, conditions=[each.form() for each in find_conditions(form)])


def scan_overview(
    management: Management, principal: Principal, limit: int = MAX_LISTED, *, unresolved: UnresolvedSearch | None = None
) -> Sliced[StatusForm]:
    """Read the status of the cluster and its unconfirmed runs, without conditions and the lists of other failed work.

    Args:
        unresolved: a new search, if the caller needs more of its results than a status lists.
    """
    unresolved = unresolved or UnresolvedSearch(principal)
    db = yield
    now_ms = max(queries.head(db).now_ms, management.clock.wall_ms())
    yield from management.failures.refresh(now_ms, management.clock.mono_s())
    endpoints = yield from scan_blocked_endpoints(principal, limit + 1)
    rules = yield from scan_undelivered_notifications(principal)
    db = yield
    while not unresolved.advance(db):
        db = yield
    return with_undelivered(_read_status(db, management, principal, limit, unresolved), endpoints, rules, limit)


def _read_status(
    db: sqlite3.Connection, management: Management, principal: Principal, limit: int, unresolved: UnresolvedSearch
) -> StatusForm:
    wall_ms, mono_s = management.clock.wall_ms(), management.clock.mono_s()
    form = status_form(
        db,
        status=management.node.status(),
        clock_offsets=clock_offsets_s(management.node.clocks(), wall_ms, mono_s),
        owner=management.owner,
        timing=management.timing,
        certificates={name: (expiry_ms - wall_ms) // DAY_MS for name, expiry_ms in management.certificates().items()},
        principal=principal,
        valid_workers=management.bearers.principals_with_role("worker"),
        unresolved=unresolved,
        limit=limit,
    )
    form = replace(form, ca=management.ca, consoles=management.consoles(), in_kubernetes=management.in_kubernetes)
    form = replace(form, refused_definitions=management.refusal_reports.sources(principal, mono_s))
    form = with_unresolved(db, form, unresolved)
    form = late_work.with_required_work(db, form, principal.namespaces)
    form = replace(form, leftover_work=list(leftover_work_forms(db, management.memory.open_attempts(db), principal)))
    form = replace(form, task_helpers=list(task_helper_forms(db, principal, wall_ms)))
    limited = {name: management.job_quotas.of(name) for name in management.bearers.scoped_namespaces("operator")}
    return with_measurements(db, form, principal, management.failures.found, limited, wall_ms=wall_ms)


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


def scan_errors(form: StatusForm, principal: Principal) -> Sliced[StatusForm]:
    """Add the errors of the failed runs that a status names, if the principal may read them."""
    run_ids = {schedule.run_id for schedule in form.troubled}
    run_ids.update(jobs.run_id for jobs in form.unsuccessful_jobs)
    run_ids.update(group.latest.run_id for group in form.outstanding_groups)
    errors = {}
    for batch in batches(sorted(filter(None, run_ids)), MAX_LISTED):
        db = yield
        for run_id in batch:
            run = queries.run(db, run_id)
            if run is not None and (error := visible_error(db, principal, run)):
                errors[run_id] = error
    return replace(form, errors=errors)
