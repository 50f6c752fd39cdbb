"""Schedules: list, export, apply, trigger and disable."""

import sqlite3
from functools import partial
from typing import Final

from msgspec import UNSET

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.listener import Request
from fencepost.cluster.http.problem import Problem
from fencepost.models.definitions import APPLY, ApplyBody, CalendarBody, DefinitionForm, PreviewForm
from fencepost.models.queries import (
    COUNT_SCHEDULES,
    GET_DEFINITION,
    LIST_DEFINITIONS,
    LIST_SCHEDULES,
    NAMES_PER_PAGE,
    ApplyQuery,
    CountQuery,
    DefinitionsQuery,
    NoQuery,
    SchedulesQuery,
)
from fencepost.models.schedules import DISABLE_SCHEDULE, TRIGGER_SCHEDULE, DisableBody, ManualBody, TriggerPreview
from fencepost.runner.checkpoint.apply.access.target_scope import OUT_OF_SCOPE, allows_spec
from fencepost.runner.checkpoint.ops.schedule_ops import SetEnabled
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.ids import NAME
from fencepost.runner.management.api import parameters
from fencepost.runner.management.api.access.permissions import live_schedule, may_access, protect_global_rules
from fencepost.runner.management.api.deployment.apply import prepare, prepare_retry, preview
from fencepost.runner.management.api.deployment.apply_request import check_options, check_request
from fencepost.runner.management.api.full_pages import fill_page
from fencepost.runner.management.api.parameters import bad_request, decode_query, name_parts, namespaced_body
from fencepost.runner.management.api.replies import refusal_problem
from fencepost.runner.management.api.request_kinds import Change, DeferredChange, Page, ParsedRequest, Read, ReadContext
from fencepost.runner.management.api.rerun import trigger
from fencepost.runner.management.api.router import Router
from fencepost.runner.management.api.schedules.schedule_list import ScheduleList, scan_counts
from fencepost.runner.management.definitions.spelling import decode_apply
from fencepost.runner.management.deployment.footprint import read_footprint
from fencepost.runner.management.deployment.ownership import named_namespaces
from fencepost.runner.management.forms.notify import notify_body
from fencepost.runner.management.forms.schedules import exported_body
from fencepost.runner.management.forms.webhooks.endpoints import endpoint_body

router: Final = Router()


@router.get(LIST_SCHEDULES)
def get_schedules(request: Request, query: SchedulesQuery) -> ParsedRequest:
    named, after = name_parts(query.schedule), name_parts(query.after) or ("", "")

    def read(db: sqlite3.Connection, context: ReadContext) -> object:
        diagnose, now_ms = context.diagnoser(db), context.now_ms()
        listing = ScheduleList(request.principal, query.match or "", query.only, query.recent, diagnose, now_ms)
        return listing.scan_page(after, query.limit) if named is None else listing.named(db, named)

    return Read(read)


@router.get(COUNT_SCHEDULES)
def get_count(request: Request, query: CountQuery) -> ParsedRequest:
    return Read(lambda _, context: scan_counts(request.principal, query.match or "", context.now_ms()))


@router.get(GET_DEFINITION)
def get_definition(request: Request, _: NoQuery) -> ParsedRequest:
    name = request.params["namespace"], request.params["name"]
    return Read.of_tables(partial(export_definition, principal=request.principal, full_name=name))


@router.get(LIST_DEFINITIONS)
def get_definitions(request: Request, query: DefinitionsQuery) -> ParsedRequest:
    wanted = {_parse_listed_name(each) for each in query.names.split(",")}
    after = name_parts(query.after) or ("", "")
    names = sorted(each for each in wanted if each > after)
    limit = min(query.limit, NAMES_PER_PAGE)
    return Read(lambda *_: list_definitions(request.principal, names, limit))


def _parse_listed_name(text: str) -> tuple[str, str]:
    """Validate an item of `names` strictly, because it may be returned in a header, as the cursor."""
    namespace, _, name = text.partition("/")
    if not (NAME.fullmatch(namespace) and NAME.fullmatch(name)):
        raise bad_request(f"names contains {text!r}; write NAMESPACE/NAME for each, separated by commas.")
    return namespace, name


@router.post(APPLY, query=ApplyQuery, preview=PreviewForm, precondition=protect_global_rules)
def post_apply(request: Request) -> ParsedRequest:
    """Parse and validate a request to apply definitions, or with `dry_run` to preview the changes."""
    options = decode_query(request, ApplyQuery)
    body = parameters.decode_body(request, ApplyBody, decode_apply)
    check_options(options, body, request.principal)
    check_request(body, request.principal, may_be_empty=options.namespaces is not None)
    principal = request.principal
    if options.dry_run:
        return Read(lambda _, context: preview(context, body, principal, options))
    namespaces = frozenset(name.partition("/")[0] for name in body.definition_names).union(named_namespaces(options))
    return DeferredChange(
        lambda _, context: prepare(context, body, principal, options),
        retry=lambda _, context, stored: prepare_retry(context, body, principal, options, stored),
        locked_namespaces=namespaces,
        footprint=partial(read_footprint, body=body, options=options),
    )


@router.post(TRIGGER_SCHEDULE, preview=TriggerPreview)
def post_trigger(request: Request) -> ParsedRequest:
    trigger.check_lengths(request.body)
    body = namespaced_body(request, ManualBody)
    if body.dry_run:
        return Read(lambda db, context: trigger.preview(db, body, request.principal, context.commit(db)))
    if body.force and parameters.BECAUSE not in request.query:
        raise bad_request("because is missing; a forced run records why, so give the reason as ?because=TEXT.")
    return trigger.parse(body, request.principal)


@router.post(DISABLE_SCHEDULE, precondition=protect_global_rules)
def post_disable(request: Request) -> ParsedRequest:
    body = namespaced_body(request, DisableBody)
    until_ms = UNSET if body.until is None else parameters.parse_timestamp(body.until, "until")
    pause = partial(
        SetEnabled, enabled=False, until_ms=until_ms, hold=body.hold or UNSET, is_withdrawal=body.withdrawn or UNSET
    )
    return Change(lambda operation, _: pause(operation, body.namespace, body.name))


def list_definitions(principal: Principal, names: list[tuple[str, str]], limit: int) -> Sliced[Page[DefinitionForm]]:
    """Export the first of the sorted names, one in each slice, omitting those that `export_definition` refuses."""
    unread = iter(names)

    def read_part(*_: object) -> Sliced[tuple[list[DefinitionForm], tuple[str, str] | None]]:
        db = yield
        if (full_name := next(unread, None)) is None:
            return [], None
        reached = None if full_name == names[-1] else full_name
        try:
            return [DefinitionForm(*full_name, export_definition(db, principal, full_name))], reached
        except Problem:
            return [], reached

    return fill_page(read_part, ("", ""), limit, max_searches=limit)


def export_definition(db: sqlite3.Connection, principal: Principal, full_name: tuple[str, str]) -> ApplyBody:
    """Export the schedule, rule or endpoint with this name as an apply body.

    A schedule comes with its target, the endpoint that this names, and its calendars. Endpoints may hold secrets, so a
    credential with target patterns gets none.

    Raises:
        Problem: 403 if it is out of scope; 404 if none exists; 409 if the schedule was deleted, which erases its target.
    """
    row = (
        queries.endpoint(db, *full_name) if may_access(principal, full_name[0]) and principal.targets is None else None
    )
    schedule = (
        None if row is not None and _is_missing_or_deleted(db, full_name) else live_schedule(db, principal, full_name)
    )
    endpoint_rows = {} if row is None else {row.name: row}
    if schedule is None:
        return ApplyBody(endpoints=tuple(map(endpoint_body, endpoint_rows.values())))
    spec = schedule.spec
    if principal.targets is not None and not allows_spec(principal.targets, spec):
        raise refusal_problem(OUT_OF_SCOPE, {"violation": "target", "schedule": "/".join(full_name)})
    if spec.endpoint and (found := queries.endpoint(db, full_name[0], spec.endpoint)):
        endpoint_rows[found.name] = found
    calendars = tuple(CalendarBody(each.name, each.dates) for each in spec.calendars)
    endpoints = tuple(map(endpoint_body, endpoint_rows.values())) if principal.targets is None else ()
    if spec.is_rule:
        return ApplyBody(notify=(notify_body(spec),), endpoints=endpoints)
    return ApplyBody(schedules=(exported_body(spec),), endpoints=endpoints, calendars=calendars)


def _is_missing_or_deleted(db: sqlite3.Connection, full_name: tuple[str, str]) -> bool:
    schedule = queries.schedule_named(db, *full_name)
    return schedule is None or schedule.deleted_ms is not None
