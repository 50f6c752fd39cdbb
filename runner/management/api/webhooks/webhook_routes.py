"""Webhook endpoints, deliveries and notification rules."""

from collections.abc import Callable
from functools import partial
from typing import Final

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.listener import Request
from fencepost.models.deliveries import REDELIVER, EndpointForm, NotifyForm, RedeliverBody, RedeliveryForm
from fencepost.models.queries import LIST_DELIVERIES, LIST_ENDPOINTS, LIST_RULES, DeliveriesQuery, NamesQuery
from fencepost.models.status.cluster import HeldUpForm
from fencepost.runner.checkpoint.ops.management_ops import Redeliver
from fencepost.runner.checkpoint.records import RunState
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.cursors import RunCursor
from fencepost.runner.checkpoint.tables.schedules import schedule_lists
from fencepost.runner.checkpoint.tables.slices import SLICE_ROWS, Sliced
from fencepost.runner.checkpoint.tables.webhooks import backlog
from fencepost.runner.management.advice.offers import requested_mark
from fencepost.runner.management.api import parameters
from fencepost.runner.management.api.access.permissions import require_visible_runs
from fencepost.runner.management.api.full_pages import fill_page
from fencepost.runner.management.api.parameters import body_without_query, name_parts, parse_before
from fencepost.runner.management.api.request_kinds import Change, DeferredChange, ParsedRequest, Read
from fencepost.runner.management.api.router import Router
from fencepost.runner.management.api.webhooks import deliveries
from fencepost.runner.management.forms.notify import notify_form
from fencepost.runner.management.forms.webhooks.endpoints import describe_endpoint_problem, endpoint_form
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
    describe: Callable[[Principal, FullName, int], Sliced[list[F]]], request: Request, query: NamesQuery
) -> Read:
    def read_part(after: FullName, limit: int) -> Sliced[tuple[list[F], FullName | None]]:
        forms = yield from describe(request.principal, after, limit)
        return forms, (forms[-1].namespace, forms[-1].name) if len(forms) == limit else None

    first = name_parts(query.after) or ("", "")
    return Read(lambda *_: fill_page(read_part, first, query.limit))


def _endpoint_forms(principal: Principal, after: FullName, limit: int) -> Sliced[list[EndpointForm]]:
    """Return the next visible endpoints with their health and backlog, ordered by namespace and name."""
    forms = []
    for row in queries.endpoints((yield), namespaces=principal.namespaces, after=after, limit=limit):
        waiting = yield from backlog.count_deliveries((row.namespace, row.name))
        db = yield
        forms.append(endpoint_form(db, row, waiting, used=queries.has_deliveries(db, row)))
    return forms


def scan_blocked_endpoints(principal: Principal, limit: int) -> Sliced[list[HeldUpForm]]:
    """Return the first accessible endpoints that are failing, or disabled with deliveries waiting."""
    forms: list[HeldUpForm] = []
    for name in (yield from backlog.scan_unhealthy_endpoints(principal.namespaces)):
        waiting = yield from backlog.count_deliveries(name)
        db = yield
        row = queries.endpoint(db, *name)
        if row is not None and (waiting or not row.off) and (message := describe_endpoint_problem(db, row)):
            forms.append(HeldUpForm("/".join(name), waiting, message))
        if len(forms) == limit:
            break
    return forms


def _rule_forms(principal: Principal, after: FullName, limit: int) -> Sliced[list[NotifyForm]]:
    forms = []
    for row in schedule_lists.page((yield), namespaces=principal.namespaces, after=after, limit=limit, rules=True):
        counts = yield from backlog.count_notifications(row.schedule_id)
        db = yield
        endpoint = queries.endpoint(db, row.spec.namespace, row.spec.endpoint) if row.spec.endpoint else None
        forms.append(notify_form(row, endpoint, *counts))
    return forms


def scan_undelivered_notifications(principal: Principal) -> Sliced[list[NotifyForm]]:
    """Return each enabled rule whose notifications may be undelivered."""
    found, after = list[NotifyForm](), ("", "")
    while True:
        forms = yield from _rule_forms(principal, after, SLICE_ROWS)
        found += (each for each in forms if each.enabled and each.says)
        if len(forms) < SLICE_ROWS:
            return found
        after = (forms[-1].namespace, forms[-1].name)
