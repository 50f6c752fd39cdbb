"""Webhook endpoints, deliveries and notification rules."""

import sqlite3
from collections.abc import Callable
from functools import partial
from typing import Final

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.listener import Request
from fencepost.models import changes
from fencepost.models.deliveries import DeliveryForm, EndpointForm, MissedRangeForm, NotifyForm, RedeliveryForm
from fencepost.models.requests import (
    RedeliverBody,
    ScheduleName,
)
from fencepost.runner.checkpoint.ops import (
    DeleteEndpoint,
    EnableEndpoint,
)
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables import queries, schedule_lists
from fencepost.runner.checkpoint.tables.cursors import RunMark
from fencepost.runner.management.api import deliveries, parameters
from fencepost.runner.management.api.parameters import (
    known,
    mark,
    named,
    namespaced_body,
    number,
    plain_body,
    state,
)
from fencepost.runner.management.api.permissions import (
    require_visible_runs,
)
from fencepost.runner.management.api.request_kinds import (
    MOST_ROWS,
    Change,
    DeferredChange,
    Page,
    ParsedRequest,
    Read,
)
from fencepost.runner.management.api.router import Router
from fencepost.runner.management.forms.endpoints import endpoint_form
from fencepost.runner.management.forms.notify import notify_form
from fencepost.worker.protocol import WebhookTarget

router: Final = Router()


@router.get("/v1/endpoints", EndpointForm)
def get_endpoints(request: Request) -> ParsedRequest:
    return _by_name(request, endpoints)


@router.post("/v1/endpoints/delete", ScheduleName, changes.EndpointDeleted)
def post_delete_endpoint(request: Request) -> ParsedRequest:
    name = namespaced_body(request, ScheduleName)
    return Change(lambda operation, _: DeleteEndpoint(operation, name.namespace, name.name))


@router.post("/v1/endpoints/enable", ScheduleName, changes.EndpointEnabled)
def post_enable_endpoint(request: Request) -> ParsedRequest:
    name = namespaced_body(request, ScheduleName)
    return Change(lambda operation, _: EnableEndpoint(operation, name.namespace, name.name))


@router.get("/v1/deliveries", DeliveryForm, MissedRangeForm)
def get_deliveries(request: Request) -> ParsedRequest:
    known(request, {"endpoint", "state", "before", "limit"})
    return Read(
        partial(
            deliveries.listed,
            principal=request.principal,
            named=named(request, "endpoint"),
            state=state(request),
            before=mark(request, RunMark.read),
            limit=number(request),
        )
    )


@router.post("/v1/redeliver", RedeliverBody, changes.Redelivered, RedeliveryForm, precondition=require_visible_runs)
def post_redeliver(request: Request) -> ParsedRequest:
    body = plain_body(request, RedeliverBody)
    if body.run_id is not None and (body.endpoint, body.since, body.dry_run) == (None, None, False):
        of_run = partial(deliveries.one_run, run_id=body.run_id, principal=request.principal, delivered=body.delivered)
        return DeferredChange(of_run, again=Change(deliveries.nothing))
    if body.run_id is not None or body.endpoint is None or body.since is None:
        raise parameters.bad("Name one run, or an endpoint and since.")
    name = parameters.pair(body.endpoint, "endpoint")
    asked = deliveries.Again(name, parameters.moment_of(body.since, "since"), body.delivered)
    if body.dry_run:
        return Read(partial(deliveries.rehearsed, asked=asked, principal=request.principal))
    again = Change(deliveries.nothing)
    return DeferredChange(partial(deliveries.deferred, asked=asked, principal=request.principal), again=again)


@router.get("/v1/notify", NotifyForm)
def get_notify(request: Request) -> ParsedRequest:
    return _by_name(request, rules)


def _by_name(request: Request, query: Callable[..., Page]) -> Read:
    """Parse a request for a list that is ordered by namespace and name."""
    known(request, {"after", "limit"})
    after, limit = named(request, "after") or ("", ""), number(request, default=MOST_ROWS)
    return Read(partial(query, principal=request.principal, after=after, limit=limit))


def endpoints(db: sqlite3.Connection, principal: Principal, after: tuple[str, str], limit: int) -> Page:
    """Return endpoints, by namespace and name."""
    found = queries.endpoints(db, namespaces=principal.namespaces, after=after, limit=limit)
    rows = [endpoint_form(row, queries.waiting_for(db, row), used=queries.has_deliveries(db, row)) for row in found]
    return Page(rows, f"{rows[-1].namespace}/{rows[-1].name}" if len(rows) == limit else None)


def rules(db: sqlite3.Connection, principal: Principal, after: tuple[str, str], limit: int) -> Page:
    """Return notification rules, ordered by namespace and name."""
    found = list(schedule_lists.each(db, namespaces=principal.namespaces, after=after, limit=limit, rules=True))
    rows = [_rule(db, row) for row in found]
    return Page(rows, f"{rows[-1].namespace}/{rows[-1].name}" if len(rows) == limit else None)


def untold(db: sqlite3.Connection, principal: Principal) -> list[str]:
    """Describe each enabled rule whose notifications may be undelivered."""
    found = schedule_lists.each(db, rules=True, namespaces=principal.namespaces)
    rows = (_rule(db, row) for row in found if row.enabled)
    return [f"{row.namespace}/{row.name}: {row.says}" for row in rows if row.says]


def _rule(db: sqlite3.Connection, row: Schedule) -> NotifyForm:
    target = row.spec.target
    sent_to = queries.endpoint(db, row.spec.namespace, target.endpoint) if isinstance(target, WebhookTarget) else None
    return notify_form(row, sent_to, *queries.waiting_notices(db, row.schedule_id))
