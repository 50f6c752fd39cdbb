"""Webhook endpoints, deliveries and notification rules."""

import sqlite3
from collections.abc import Callable
from functools import partial
from typing import Final

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.listener import Request
from fencepost.models.deliveries import REDELIVER, NotifyForm, RedeliverBody, RedeliveryForm
from fencepost.models.queries import LIST_DELIVERIES, LIST_ENDPOINTS, LIST_RULES, DeliveriesQuery, NamesQuery
from fencepost.runner.checkpoint.ops.management_ops import Redeliver
from fencepost.runner.checkpoint.records import RunState, Schedule
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.alerts.notifications import count_pending_notifications
from fencepost.runner.checkpoint.tables.cursors import RunCursor
from fencepost.runner.checkpoint.tables.schedules import schedule_lists
from fencepost.runner.management.advice.offers import requested_mark
from fencepost.runner.management.api import parameters
from fencepost.runner.management.api.access.permissions import require_visible_runs
from fencepost.runner.management.api.parameters import body_without_query, name_parts, parse_before
from fencepost.runner.management.api.request_kinds import Change, DeferredChange, Page, ParsedRequest, Read
from fencepost.runner.management.api.router import Router
from fencepost.runner.management.api.webhooks import deliveries
from fencepost.runner.management.forms.notify import notify_form
from fencepost.runner.management.forms.webhooks.endpoints import endpoint_form

router: Final = Router()


@router.get(LIST_ENDPOINTS)
def get_endpoints(request: Request, query: NamesQuery) -> ParsedRequest:
    return _read_page(list_endpoints, request, query)


@router.get(LIST_DELIVERIES)
def get_deliveries(request: Request, query: DeliveriesQuery) -> ParsedRequest:
    return Read.of_tables(
        partial(
            deliveries.list_deliveries,
            principal=request.principal,
            full_name=name_parts(query.endpoint),
            state=None if query.state is None else RunState(query.state),
            before=parse_before(query.before, RunCursor.parse),
            limit=query.limit,
        )
    )


@router.post(REDELIVER, preview=RedeliveryForm, precondition=require_visible_runs)
def post_redeliver(request: Request) -> ParsedRequest:
    """Parse a request to resend one webhook, or an endpoint's since a given time; only the latter has a dry run."""
    body = body_without_query(request, RedeliverBody)
    if body.run_id is not None and (body.endpoint, body.since, body.after, body.dry_run) == (None, None, None, False):
        run_ids, mark = (body.run_id,), requested_mark(body.mark)
        return Change(lambda operation, _: Redeliver(operation, run_ids, succeeded=body.delivered, mark=mark))
    if body.run_id is not None or body.endpoint is None or body.since is None:
        raise parameters.bad_request("Name one run, or an endpoint and since.")
    if body.mark is not None:
        raise parameters.bad_request("mark requires run_id; the redelivery of an endpoint has none.")
    name = parameters.split_name(body.endpoint, "endpoint")
    redelivery = deliveries.RedeliveryRequest(
        name, parameters.parse_timestamp(body.since, "since"), body.delivered, body.after or ""
    )
    if body.dry_run:
        return Read(partial(deliveries.preview, request=redelivery, principal=request.principal))
    return DeferredChange(
        lambda db, _: deliveries.prepare(db, redelivery, request.principal),
        retry=lambda *_: deliveries.prepare_retry(redelivery, request.principal),
    )


@router.get(LIST_RULES)
def get_notify(request: Request, query: NamesQuery) -> ParsedRequest:
    return _read_page(list_rules, request, query)


def _read_page(list_rows: Callable[..., Page], request: Request, query: NamesQuery) -> Read:
    after = name_parts(query.after) or ("", "")
    return Read.of_tables(partial(list_rows, principal=request.principal, after=after, limit=query.limit))


def list_endpoints(db: sqlite3.Connection, principal: Principal, after: tuple[str, str], limit: int) -> Page:
    """Return a page of visible endpoints with their health and backlog, ordered by namespace and name."""
    found = queries.endpoints(db, namespaces=principal.namespaces, after=after, limit=limit)
    rows = [
        endpoint_form(db, row, queries.count_pending_deliveries(db, row), used=queries.has_deliveries(db, row))
        for row in found
    ]
    return Page(rows, f"{rows[-1].namespace}/{rows[-1].name}" if len(rows) == limit else None)


def list_rules(db: sqlite3.Connection, principal: Principal, after: tuple[str, str], limit: int) -> Page:
    found = list(schedule_lists.page(db, namespaces=principal.namespaces, after=after, limit=limit, rules=True))
    rows = [_rule_form(db, row) for row in found]
    return Page(rows, f"{rows[-1].namespace}/{rows[-1].name}" if len(rows) == limit else None)


def undelivered_notifications(db: sqlite3.Connection, principal: Principal) -> list[NotifyForm]:
    """Return each enabled rule whose notifications may be undelivered."""
    found = schedule_lists.page(db, rules=True, namespaces=principal.namespaces)
    rows = (_rule_form(db, row) for row in found if row.enabled)
    return [row for row in rows if row.says]


def _rule_form(db: sqlite3.Connection, row: Schedule) -> NotifyForm:
    endpoint = queries.endpoint(db, row.spec.namespace, row.spec.endpoint) if row.spec.endpoint else None
    return notify_form(row, endpoint, *count_pending_notifications(db, row.schedule_id))
