"""Schedules: list, export, apply, trigger and disable."""

import sqlite3
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import Final

from msgspec import UNSET, UnsetType, json
from msgspec.structs import replace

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
from fencepost.models.schedules import (
    DISABLE_SCHEDULE,
    TRIGGER_SCHEDULE,
    CountForm,
    DisableBody,
    ManualBody,
    PauseForm,
)
from fencepost.runner.checkpoint.apply.target_scope import OUT_OF_SCOPE, allows_spec
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.schedule_ops import SetEnabled, Trigger
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables import events, queries, schedule_lists, stalls
from fencepost.runner.checkpoint.tables.surplus import periods_to_skip
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import NAME, format_timestamp
from fencepost.runner.management.advice.ports import DiagnoseTarget
from fencepost.runner.management.advice.waiting_occurrences import find_waiting
from fencepost.runner.management.api import parameters
from fencepost.runner.management.api.apply import prepare, prepare_retry
from fencepost.runner.management.api.apply_request import check_options, check_request
from fencepost.runner.management.api.dependency_chains import DependencyChains
from fencepost.runner.management.api.parameters import (
    bad_request,
    decode_query,
    name_parts,
    namespaced_body,
)
from fencepost.runner.management.api.permissions import live_schedule, may_access, may_read_output, protect_global_rules
from fencepost.runner.management.api.replies import refusal_problem
from fencepost.runner.management.api.request_kinds import Change, DeferredChange, Page, ParsedRequest, Read
from fencepost.runner.management.api.router import Router
from fencepost.runner.management.api.schedule_problems import recovering_among
from fencepost.runner.management.definitions.spelling import decode_apply
from fencepost.runner.management.deployment.footprint import read_footprint
from fencepost.runner.management.forms.endpoints import endpoint_body
from fencepost.runner.management.forms.notify import notify_body
from fencepost.runner.management.forms.schedules import body_of, schedule_form

STALLS_PER_READ: Final = 200
FULL_PAGE_BYTES: Final = 1 << 20
"""A page of definitions ends once it has this size, so that another voter can relay it."""

router: Final = Router()


@router.get(LIST_SCHEDULES)
def get_schedules(request: Request, query: SchedulesQuery) -> ParsedRequest:
    filters = Filters(name_parts(query.schedule), query.match or "", query.only, query.recent)
    after = name_parts(query.after) or ("", "")
    read = partial(list_schedules, principal=request.principal, filters=filters, after=after, limit=query.limit)
    return Read(read, needs_diagnosis=True, needs_clock=True)


@router.get(COUNT_SCHEDULES)
def get_count(request: Request, query: CountQuery) -> ParsedRequest:
    return Read(partial(count_schedules, principal=request.principal, match=query.match or ""), needs_clock=True)


@router.get(GET_DEFINITION)
def get_definition(request: Request, _: NoQuery) -> ParsedRequest:
    name = request.params["namespace"], request.params["name"]
    return Read(partial(export_definition, principal=request.principal, full_name=name))


@router.get(LIST_DEFINITIONS)
def get_definitions(request: Request, query: DefinitionsQuery) -> ParsedRequest:
    wanted = {_parse_listed_name(each) for each in query.names.split(",")}
    after = name_parts(query.after) or ("", "")
    names = sorted(each for each in wanted if each > after)
    limit = min(query.limit, NAMES_PER_PAGE)
    return Read(partial(list_definitions, principal=request.principal, names=names, limit=limit))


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
    query = partial(prepare, body=body, principal=request.principal, options=options)
    retry = partial(prepare_retry, body, request.principal, options)
    namespaces = frozenset(each.namespace for each in body.schedules)
    footprint = partial(read_footprint, body=body, options=options)
    change = DeferredChange(query, retry=retry, locked_namespaces=namespaces, footprint=footprint)
    return Read(query) if options.dry_run else change


@router.post(TRIGGER_SCHEDULE)
def post_trigger(request: Request) -> ParsedRequest:
    body = namespaced_body(request, ManualBody)
    concurrent = body.overlap == "allow"
    return Change(lambda operation, _: Trigger(operation, body.namespace, body.name, concurrent, body.params or UNSET))


@router.post(DISABLE_SCHEDULE, precondition=protect_global_rules)
def post_disable(request: Request) -> ParsedRequest:
    body = namespaced_body(request, DisableBody)
    until_ms = UNSET if body.until is None else parameters.parse_timestamp(body.until, "until")
    return Change(
        lambda operation, _: SetEnabled(
            operation, body.namespace, body.name, enabled=False, until_ms=until_ms, hold=body.hold or UNSET
        )
    )


@dataclass(frozen=True, slots=True)
class Filters:
    """The filters of a schedule list.

    Attributes:
        named: this one alone.
        match: a substring of NAMESPACE/NAME.
        recent: how many recent results to include.
    """

    named: tuple[str, str] | None = None
    match: str = ""
    only: schedule_lists.Only | None = None
    recent: int = 0


def list_schedules(
    db: sqlite3.Connection,
    principal: Principal,
    filters: Filters,
    after: tuple[str, str],
    limit: int,
    diagnose: DiagnoseTarget,
    *,
    now_ms: int,
) -> Page:
    """Return a page of schedules, ordered by namespace and name.

    Rows are built lazily, because each needs a calendar search.

    Raises:
        Problem: 404 or 409 if the named schedule is unknown, deleted, a job or a notification rule.
    """
    head = queries.head(db)
    wall_ms, now_ms, namespaces = now_ms, head.now_ms, principal.namespaces
    if filters.named is not None:
        found = [live_schedule(db, principal, filters.named)]
        if found[0].spec.is_rule:
            detail = f"{'/'.join(filters.named)} is a notification rule, not a schedule; see `fencepost notify list`."
            raise Problem(404, "Not Found", detail, "not_done")
    else:
        found = list(
            schedule_lists.page(
                db, namespaces=namespaces, after=after, limit=limit, match=filters.match, only=filters.only
            )
        )
    if filters.only == "troubled" and filters.named is None:
        held_up = islice(stalls.stalled(db, namespaces, wall_ms, after, filters.match), limit)
        found += schedule_lists.by_id(db, [each for _, each, _ in held_up])
        found = [row for _, row in sorted({row.spec.full_name: row for row in found}.items())][:limit]
    stalled = stalls.kinds_among(db, found, wall_ms)
    recovering = recovering_among(db, found, wall_ms)
    chains = DependencyChains(db, diagnose, found)
    results = schedule_lists.newest_results(db, [row.schedule_id for row in found])
    rows = [
        (
            chain,
            chains.first_blocker(chain),
            results[chain[0].schedule_id],
            _recent_states(db, chain[0], filters.recent),
            periods_to_skip(db, head, chain),
        )
        for chain in map(chains.chain_of, found)
    ]
    last = found[-1].spec if len(found) == limit and filters.named is None else None
    pauses = {row.schedule_id: _pause_form(db, principal, row) for row in found if not row.enabled}
    forms = (
        schedule_form(chain[0], now_ms, blocked, ends, chain[-1], recent, served=served)
        for chain, blocked, ends, recent, served in rows
    )
    forms = (
        replace(form, stalled=stalled[form.schedule_id]) if form.schedule_id in stalled else form for form in forms
    )
    forms = (replace(form, recovering=True) if form.schedule_id in recovering else form for form in forms)
    if filters.named is not None and (waiting := find_waiting(Commit.read_only(db, 0, VERSION), found[0])):
        forms = (replace(form, awaiting_upstream=waiting) for form in forms)
    return Page(
        (form if form.enabled else replace(form, pause=pauses[form.schedule_id]) for form in forms),
        None if last is None else f"{last.namespace}/{last.name}",
    )


def _pause_form(db: sqlite3.Connection, principal: Principal, row: Schedule) -> PauseForm | UnsetType:
    if (event := events.pause_event(db, row)) is None:
        return UNSET
    return PauseForm(format_timestamp(event.at_ms), event.actor, event.evidence if may_read_output(principal) else None)


def _recent_states(db: sqlite3.Connection, row: Schedule, limit: int) -> list[str] | UnsetType:
    """Return the states of up to `limit` recent runs of a schedule, or UNSET if `limit` is 0."""
    return schedule_lists.recent_states(db, row.schedule_id, limit) if limit else UNSET


def count_schedules(db: sqlite3.Connection, principal: Principal, match: str, now_ms: int) -> CountForm | Read:
    counts = CountForm(*schedule_lists.count(db, principal.namespaces, match))
    suspects = [
        each for name, each in stalls.suspects(db, principal.namespaces, now_ms).items() if match in "/".join(name)
    ]
    return _count_stalls(db, counts, suspects, now_ms)


def _count_stalls(db: sqlite3.Connection, counts: CountForm, suspects: list[str], now_ms: int) -> CountForm | Read:
    """Add the stalled schedules that are not yet counted as unhealthy, a slice in each read."""
    rows = [row for row in schedule_lists.by_id(db, suspects[:STALLS_PER_READ]) if row.problem is None]
    counts = replace(counts, troubled=counts.troubled + len(stalls.kinds_among(db, rows, now_ms)))
    rest = suspects[STALLS_PER_READ:]
    return Read(partial(_count_stalls, counts=counts, suspects=rest, now_ms=now_ms)) if rest else counts


def list_definitions(db: sqlite3.Connection, principal: Principal, names: list[tuple[str, str]], limit: int) -> Page:
    """Export the first `limit` of the sorted names, omitting those that `export_definition` refuses."""
    rows: list[DefinitionForm] = []
    size_bytes = 0
    for examined, full_name in enumerate(names):
        if examined == limit or size_bytes >= FULL_PAGE_BYTES:
            return Page(rows, "/".join(names[examined - 1]))
        try:
            definition = export_definition(db, principal, full_name)
        except Problem:
            continue
        rows.append(DefinitionForm(*full_name, definition))
        size_bytes += len(json.encode(definition))
    return Page(rows, None)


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
    return ApplyBody(schedules=(body_of(spec),), endpoints=endpoints, calendars=calendars)


def _is_missing_or_deleted(db: sqlite3.Connection, full_name: tuple[str, str]) -> bool:
    schedule = queries.schedule_named(db, *full_name)
    return schedule is None or schedule.deleted_ms is not None
