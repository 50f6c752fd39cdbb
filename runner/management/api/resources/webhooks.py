"""Webhook endpoints, deliveries and notification rules."""

import sqlite3
from collections.abc import Callable
from functools import partial
from typing import Final

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.listener import Request
from fencepost.models.deliveries import (
    REDELIVER,
    DeliveryForm,
    EndpointForm,
    MissedRangeForm,
    NotifyForm,
    RedeliverBody,
    RedeliveryForm,
)
from fencepost.runner.checkpoint.ops.management_ops import Redeliver
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables import queries, schedule_lists
from fencepost.runner.checkpoint.tables.cursors import RunCursor
from fencepost.runner.management.api import deliveries, parameters
from fencepost.runner.management.api.parameters import (
    allow_only,
    cursor,
    number,
    plain_body,
    qualified_name,
    state,
)
from fencepost.runner.management.api.request_kinds import MOST_ROWS, Change, DeferredChange, Page, ParsedRequest, Read
from fencepost.runner.management.api.router import Router
from fencepost.runner.management.forms.endpoints import endpoint_form
from fencepost.runner.management.forms.notify import notify_form
from fencepost.worker.protocol import WebhookTarget

router: Final = Router()


@router.get("/v1/endpoints", EndpointForm)
def get_endpoints(request: Request) -> ParsedRequest:
    """Parse a request for a page of webhook endpoints."""
    return _by_name(request, endpoints)


@router.get("/v1/deliveries", DeliveryForm, MissedRangeForm)
def get_deliveries(request: Request) -> ParsedRequest:
    """Parse a request for a page of webhook deliveries, by default the undelivered ones."""
    allow_only(request, {"endpoint", "state", "before", "limit"})
    return Read(
        partial(
            deliveries.list_deliveries,
            principal=request.principal,
            named=qualified_name(request, "endpoint"),
            state=state(request),
            before=cursor(request, RunCursor.read),
            limit=number(request),
        )
    )


@router.post(REDELIVER, preview=RedeliveryForm, precondition=deliveries.check_redelivery)
def post_redeliver(request: Request) -> ParsedRequest:
    """Parse a request to resend one webhook, or an endpoint's since a given time; only the latter has a dry run."""
    body = plain_body(request, RedeliverBody)
    if body.run_id is not None and (body.endpoint, body.since, body.after, body.dry_run) == (None, None, None, False):
        run_ids = (body.run_id,)
        return Change(lambda operation, _: Redeliver(operation, run_ids, succeeded=body.delivered))
    if body.run_id is not None or body.endpoint is None or body.since is None:
        raise parameters.bad_request("Name one run, or an endpoint and since.")
    name = parameters.split_name(body.endpoint, "endpoint")
    asked = deliveries.RedeliveryRequest(
        name, parameters.parse_timestamp(body.since, "since"), body.delivered, body.after or ""
    )
    if body.dry_run:
        return Read(partial(deliveries.preview, asked=asked, principal=request.principal))
    again = Change(deliveries.empty_op)
    return DeferredChange(partial(deliveries.prepare, asked=asked, principal=request.principal), again=again)


@router.get("/v1/notify", NotifyForm)
def get_notify(request: Request) -> ParsedRequest:
    """Parse a request to list notification rules."""
    return _by_name(request, rules)


def _by_name(request: Request, query: Callable[..., Page]) -> Read:
    """Parse a request for a list that is ordered by namespace and name."""
    allow_only(request, {"after", "limit"})
    after, limit = qualified_name(request, "after") or ("", ""), number(request, default=MOST_ROWS)
    return Read(partial(query, principal=request.principal, after=after, limit=limit))


def endpoints(db: sqlite3.Connection, principal: Principal, after: tuple[str, str], limit: int) -> Page:
    """Return a page of visible endpoints with their health and backlog, ordered by namespace and name."""
    found = queries.endpoints(db, namespaces=principal.namespaces, after=after, limit=limit)
    rows = [endpoint_form(row, queries.waiting_for(db, row), used=queries.has_deliveries(db, row)) for row in found]
    return Page(rows, f"{rows[-1].namespace}/{rows[-1].name}" if len(rows) == limit else None)


def rules(db: sqlite3.Connection, principal: Principal, after: tuple[str, str], limit: int) -> Page:
    """Return notification rules, ordered by namespace and name."""
    found = list(schedule_lists.page(db, namespaces=principal.namespaces, after=after, limit=limit, rules=True))
    rows = [_rule_form(db, row) for row in found]
    return Page(rows, f"{rows[-1].namespace}/{rows[-1].name}" if len(rows) == limit else None)


def undelivered_notifications(db: sqlite3.Connection, principal: Principal) -> list[str]:
    """Describe each enabled rule whose notifications may be undelivered."""
    found = schedule_lists.page(db, rules=True, namespaces=principal.namespaces)
    rows = (_rule_form(db, row) for row in found if row.enabled)
    return [f"{row.namespace}/{row.name}: {row.says}" for row in rows if row.says]


def _rule_form(db: sqlite3.Connection, row: Schedule) -> NotifyForm:
    """Describe a notification rule, with its endpoint's health and its waiting notifications."""
    target = row.spec.target
    sent_to = queries.endpoint(db, row.spec.namespace, target.endpoint) if isinstance(target, WebhookTarget) else None
    return notify_form(row, sent_to, *queries.waiting_notices(db, row.schedule_id))
