"""Status, metrics and health checks. Each voter answers these itself."""

import sqlite3
from itertools import islice
from typing import NamedTuple

from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.listener import Reply, Request
from fencepost.failover.probe import OwnerView
from fencepost.models.common import MAX_LISTED
from fencepost.models.outstanding.late import LateGroupForm
from fencepost.models.queries import MetricsQuery, NoQuery
from fencepost.models.recovery.restored import RestoredForm
from fencepost.models.status.cluster import Healthy, NotReady, Ready, StatusForm, TroubledForm
from fencepost.models.status.conditions import PausedForm, RetryingForm, plain_reason
from fencepost.runner.checkpoint.states.evidence import exception_class
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.slices import Sliced, batches
from fencepost.runner.checkpoint.tables.status import retrying
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.advice.outstanding.outstanding_items import with_outstanding
from fencepost.runner.management.advice.outstanding.restored_work import RestoredSearch
from fencepost.runner.management.api.access.permissions import visible_error, visible_error_of
from fencepost.runner.management.api.outstanding import late as late_work
from fencepost.runner.management.api.outstanding.outstanding_params import with_params
from fencepost.runner.management.api.parameters import decode_query
from fencepost.runner.management.api.recovery.unresolved import UnresolvedSearch
from fencepost.runner.management.api.replies import DISKS_LOW, json_reply
from fencepost.runner.management.api.service import UNAVAILABLE, Management
from fencepost.runner.management.api.status import schedule_problems
from fencepost.runner.management.api.status.measurements import leftover_work_forms, task_helper_forms
from fencepost.runner.management.api.status.metrics import (
    CONTENT_TYPE,
    certificate_series,
    cluster_series,
    load_series,
    schedule_series,
)
from fencepost.runner.management.api.status.pool_load import scan_pool_load
from fencepost.runner.management.api.status.run_totals import uncapped_counts
from fencepost.runner.management.api.status.voter_status import (
    DAY_MS,
    clock_offsets_s,
    status_form,
    with_conditions,
    with_schedules,
    with_unresolved,
)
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
    form = await tables.scan(scan_status(management, request.principal))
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


class _Lists(NamedTuple):
    """The lists of a status that take a search. Each item describes its schedule or task as one read found it."""

    troubled: list[TroubledForm]
    paused: list[PausedForm]
    late: list[LateGroupForm]


class _Found(NamedTuple):
    """The results of the searches that precede the last read of a status."""

    unresolved: UnresolvedSearch
    restored: RestoredForm | None
    lists: _Lists | None


def scan_status(management: Management, principal: Principal) -> Sliced[StatusForm]:
    """Search for the schedules that need attention, and then read the rest of the status at once."""
    db = yield
    now_ms = max(queries.head(db).now_ms, management.clock.wall_ms())
    namespaces = principal.namespaces
    management.failures.get(db, management.clock.wall_ms(), management.clock.mono_s())  # if it is slow, it is reused
    # The long searches go first, so that the descriptions are as recent as possible.
    maybe_troubled = yield from schedule_problems.scan_suspects(namespaces, now_ms, MAX_LISTED + 1)
    paused = yield from schedule_problems.scan_paused(namespaces, now_ms, MAX_LISTED + 1)
    late = yield from late_work.scan_late(management, namespaces, now_ms)
    troubled = yield from schedule_problems.scan_troubled(maybe_troubled, now_ms, MAX_LISTED + 1)
    form = yield from scan_overview(management, principal, lists=_Lists(troubled, paused, late))
    return (yield from scan_errors(form, principal))


def scan_overview(
    management: Management,
    principal: Principal,
    limit: int = MAX_LISTED,
    *,
    lists: _Lists | None = None,
    unresolved: UnresolvedSearch | None = None,
) -> Sliced[StatusForm]:
    """Summarize the uncertain runs, and read the rest of the status with their last slice, which is usually the only one.

    Without `lists`, it lists no schedules, and no outstanding or late work.

    Args:
        unresolved: a new search, if the caller needs more of its results than a status lists.
    """
    unresolved = unresolved or UnresolvedSearch(principal)
    db = yield
    restored = None
    if (head := queries.head(db)).generation > 1:
        search = RestoredSearch(principal, head)
        while not search.advance(db):
            db = yield
        now_ms = max(head.now_ms, management.clock.wall_ms())
        restored = search.summary(db, now_ms)
    while not unresolved.advance(db):
        db = yield
    return _read_status(db, management, principal, limit, _Found(unresolved, restored, lists))


def _read_status(
    db: sqlite3.Connection, management: Management, principal: Principal, limit: int, found: _Found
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
        unresolved=found.unresolved,
        limit=limit,
    )
    form = replace(form, ca=management.ca, consoles=management.consoles(), in_kubernetes=management.in_kubernetes)
    form = replace(form, refused_definitions=management.refusal_reports.sources(principal, mono_s))
    form = with_unresolved(db, form, found.unresolved)
    if found.restored is not None:
        form = replace(form, restored=found.restored)
    if (lists := found.lists) is not None:
        form = with_schedules(form, lists.troubled, lists.paused)
        form = with_outstanding(db, form, principal.namespaces, wall_ms, management.owner.is_still_running)
        form = replace(form, outstanding=[with_params(db, principal, each) for each in form.outstanding])
        form = late_work.with_late(form, lists.late)
    form = late_work.with_required_work(db, form, principal.namespaces)
    form = with_retrying(db, form, principal, wall_ms)
    form = replace(form, leftover_work=list(leftover_work_forms(db, management.memory.open_attempts(db), principal)))
    form = replace(form, task_helpers=list(task_helper_forms(db, principal, wall_ms)))
    failures = management.failures.get(db, wall_ms, mono_s)
    limited = {name: management.job_quotas.of(name) for name in management.bearers.scoped_namespaces("operator")}
    return with_conditions(db, form, principal, failures, limited, wall_ms=wall_ms)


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
    for batch in batches(sorted(filter(None, run_ids))):
        db = yield
        for run_id in batch:
            run = queries.run(db, run_id)
            if run is not None and (error := visible_error(db, principal, run)):
                errors[run_id] = error
    return replace(form, errors=errors)


def with_retrying(db: sqlite3.Connection, form: StatusForm, principal: Principal, wall_ms: int) -> StatusForm:
    """Add the work that is being retried: every task, because each may page, and the first schedules."""
    now_ms = max(wall_ms, queries.head(db).now_ms)
    tasks = retrying.groups(db, "task", principal.namespaces)
    schedules = list(islice(retrying.groups(db, "schedule", principal.namespaces), MAX_LISTED + 1))
    if len(schedules) > MAX_LISTED:
        form = replace(form, truncated=sorted([*form.truncated, "retrying"]))
    found = (_retrying_form(db, principal, group, now_ms) for group in (*tasks, *schedules[:MAX_LISTED]))
    return replace(form, retrying=[each for each in found if each is not None])


def _retrying_form(db: sqlite3.Connection, principal: Principal, group: str, now_ms: int) -> RetryingForm | None:
    latest = retrying.latest_error(db, group)
    if latest is None:
        return None
    run, attempt = latest
    count = retrying.count(db, group, retrying.MAX_COUNTED + 1)
    return RetryingForm(
        namespace=run.namespace,
        task=run.needs if run.is_job else None,
        schedule=None if run.is_job else run.schedule,
        count=min(count, retrying.MAX_COUNTED),
        has_more=count > retrying.MAX_COUNTED,
        keeps_failing=run.is_job and retrying.keeps_failing(db, f"{run.namespace}/{run.needs}", now_ms),
        run_id=run.run_id,
        reason=plain_reason(attempt.reason),
        exit_code=attempt.exit_code,
        exception=exception_class(attempt),
        error=visible_error_of(principal, run, attempt),
        ended_at=None if attempt.ended_ms is None else format_timestamp(attempt.ended_ms),
    )
