"""Webhook endpoints, deliveries and notification rules."""

import sqlite3
from collections.abc import Callable
from functools import partial
from typing import Final

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.listener import Request
from fencepost.models.deliveries import REDELIVER, EndpointForm, NotifyForm, RedeliverBody, RedeliveryForm
from fencepost.models.queries import LIST_DELIVERIES, LIST_ENDPOINTS, LIST_RULES, DeliveriesQuery, NamesQuery
from fencepost.runner.checkpoint.ops.management_ops import Redeliver
from fencepost.runner.checkpoint.records import RunState, Schedule
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.alerts.notifications import count_pending_notifications
from fencepost.runner.checkpoint.tables.cursors import RunCursor
from fencepost.runner.checkpoint.tables.schedules import schedule_lists
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.management.advice.offers import requested_mark
from fencepost.runner.management.api import parameters
from fencepost.runner.management.api.access.permissions import require_visible_runs
from fencepost.runner.management.api.full_pages import fill_page
from fencepost.runner.management.api.parameters import body_without_query, name_parts, parse_before
from fencepost.runner.management.api.request_kinds import Change, DeferredChange, ParsedRequest, Read
from fencepost.runner.management.api.router import Router
from fencepost.runner.management.api.webhooks import deliveries
from fencepost.runner.management.forms.notify import notify_form
from fencepost.runner.management.forms.webhooks.endpoints import endpoint_form
from fencepost.runner.schedule_spec import FullName

router: Final = Router()


@router.get(LIST_ENDPOINTS)
def get_endpoints(request: Request, query: NamesQuery) -> ParsedRequest:
    return _read_page(_endpoint_forms, request, query)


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
    return _read_page(_rule_forms, request, query)


def _read_page[F: (EndpointForm, NotifyForm)](
    describe: Callable[[sqlite3.Connection, Principal, FullName, int], list[F]], request: Request, query: NamesQuery
) -> Read:
    def read_part(after: FullName, limit: int) -> Sliced[tuple[list[F], FullName | None]]:
        forms = describe((yield), request.principal, after, limit)
        return forms, (forms[-1].namespace, forms[-1].name) if len(forms) == limit else None

    first = name_parts(query.after) or ("", "")
    return Read(lambda *_: fill_page(read_part, first, query.limit))


def _endpoint_forms(db: sqlite3.Connection, principal: Principal, after: FullName, limit: int) -> list[EndpointForm]:
    """Return the next visible endpoints with their health and backlog, ordered by namespace and name."""
    return [
        endpoint_form(db, row, queries.count_pending_deliveries(db, row), used=queries.has_deliveries(db, row))
        for row in queries.endpoints(db, namespaces=principal.namespaces, after=after, limit=limit)
    ]


def _rule_forms(db: sqlite3.Connection, principal: Principal, after: FullName, limit: int) -> list[NotifyForm]:
    found = list(schedule_lists.page(db, namespaces=principal.namespaces, after=after, limit=limit, rules=True))
    return [_rule_form(db, row) for row in found]


def undelivered_notifications(db: sqlite3.Connection, principal: Principal) -> list[NotifyForm]:
    """Return each enabled rule whose notifications may be undelivered."""
    found = schedule_lists.page(db, rules=True, namespaces=principal.namespaces)
    rows = (_rule_form(db, row) for row in found if row.enabled)
    return [row for row in rows if row.says]


def _rule_form(db: sqlite3.Connection, row: Schedule) -> NotifyForm:
    endpoint = queries.endpoint(db, row.spec.namespace, row.spec.endpoint) if row.spec.endpoint else None
    return notify_form(row, endpoint, *count_pending_notifications(db, row.schedule_id))
