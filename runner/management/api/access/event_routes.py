"""The audit log, filtered by the caller's namespaces."""

import sqlite3
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from itertools import takewhile
from typing import Final

from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.listener import Request
from fencepost.models.queries import LIST_EVENTS, EventsQuery
from fencepost.models.runs import EventForm
from fencepost.runner.checkpoint.apply.access.value_changes import hide_login
from fencepost.runner.checkpoint.ops.management_ops import REFUSED
from fencepost.runner.checkpoint.records import Event
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.access.events import fact_of
from fencepost.runner.checkpoint.tables.cursors import EventCursor
from fencepost.runner.checkpoint.tables.slices import SLICE_ROWS, Sliced
from fencepost.runner.management.api.access.permissions import (
    may_access,
    may_read_every_target,
    may_read_output,
    visible_run,
)
from fencepost.runner.management.api.access.value_changes import describe_changes
from fencepost.runner.management.api.full_pages import fill_page
from fencepost.runner.management.api.parameters import name_parts, parse_before
from fencepost.runner.management.api.request_kinds import Page, ParsedRequest, Read
from fencepost.runner.management.api.router import Router
from fencepost.runner.management.forms.periods import listed_period
from fencepost.runner.management.forms.runs import event_form

_OF_DEFINITIONS: Final = frozenset({"schedule", "endpoint", "endpoint_state", "resolved", "contradicted"})
"""Codes of the events without a run that a namespace may see."""

router: Final = Router()


@router.get(LIST_EVENTS)
def get_events(request: Request, query: EventsQuery) -> ParsedRequest:
    return Read.of_tables(
        partial(
            list_events,
            principal=request.principal,
            run_id=query.run_id,
            changes=query.changes,
            full_name=name_parts(query.schedule),
            before=parse_before(query.before, EventCursor.parse),
            limit=query.limit,
        )
    )


def list_events(
    db: sqlite3.Connection,
    principal: Principal,
    run_id: str | None,
    before: EventCursor | None,
    limit: int,
    changes: bool = False,  # noqa: FBT001, FBT002 -- given by name, where the request is read
    full_name: tuple[str, str] | None = None,
) -> Sliced[Page[EventForm]]:
    """Return audit events, newest first. With a namespace or schedule filter, a page can be short.

    Args:
        changes: only requested changes. The page may exceed `limit`; see `queries.events`.
        full_name: only changes to this schedule's definition and, with `changes`, to its runs and skips.

    Raises:
        Problem: 404 if `run_id` is unknown or hidden.
    """
    if run_id is not None:
        visible_run(db, principal, run_id)
    return fill_page(partial(_read_part, principal, run_id, full_name, changes=changes), before, limit)


def _read_part(
    principal: Principal,
    run_id: str | None,
    full_name: tuple[str, str] | None,
    before: EventCursor | None,
    limit: int,
    *,
    changes: bool,
) -> Sliced[tuple[list[EventForm], EventCursor | None]]:
    db = yield
    if full_name is None and (principal.namespaces is None or run_id is not None):
        rows = queries.events(db, run_id=run_id, limit=limit, before=before, changes=changes)
        return _describe_events(
            db, principal, rows, rows[-1] if len(rows) >= limit else None, _schedules_by_run(db, rows)
        )
    scanned = queries.events(
        db, run_id=run_id, limit=SLICE_ROWS, before=before, changes=changes or full_name is not None
    )
    schedule_by_run = _schedules_by_run(db, scanned)
    found = [
        event
        for event in scanned
        if _is_visible(principal, event, schedule_by_run)
        and (full_name is None or full_name == _schedule_of(event, schedule_by_run, with_work=changes))
    ]
    page = found[:limit]
    if changes and len(found) > limit:
        page += takewhile(lambda event: event.revision == page[-1].revision, found[limit:])
    last = page[-1] if len(page) >= limit else scanned[-1] if len(scanned) >= SLICE_ROWS else None
    return _describe_events(db, principal, page, last, schedule_by_run)


def _schedules_by_run(db: sqlite3.Connection, events: Iterable[Event]) -> Mapping[str, tuple[str, str]]:
    return queries.schedule_names_by_run(db, {event.run_id for event in events if event.run_id is not None})


def _describe_events(
    db: sqlite3.Connection,
    principal: Principal,
    rows: Sequence[Event],
    last: Event | None,
    schedule_by_run: Mapping[str, tuple[str, str]],
) -> tuple[list[EventForm], EventCursor | None]:
    """Return the forms of events and the cursor at `last`, omitting evidence that the principal may not read."""
    triggered = queries.runs_by_id(db, [event.run_id for event in rows if event.run_id and event.op == "trigger"])
    runs = {(run.run_id, "trigger"): run for run in triggered}

    def form_of(event: Event) -> EventForm:
        form = _visible_event(principal, event, schedule_by_run.get(event.run_id or ""))
        run = runs.get((event.run_id or "", event.op))
        return replace(form, period=period.label) if run and (period := listed_period(run)) else form

    return list(map(form_of, rows)), None if last is None else EventCursor.of(last)


def _visible_event(principal: Principal, event: Event, schedule: tuple[str, str] | None) -> EventForm:
    form = event_form(event, schedule, with_evidence=may_read_output(principal))
    if event.run_id is not None or form.fact is None or (stored := fact_of(event)) is None:
        return form
    if stored.changes is not None:  # cluster version 5 stored logins
        stored = replace(stored, changes=tuple(map(hide_login, stored.changes)))
    changes = describe_changes(stored, with_targets=may_read_every_target(principal))
    return replace(form, fact=replace(form.fact, changes=changes))


def _schedule_of(
    event: Event, schedule_by_run: Mapping[str, tuple[str, str]], *, with_work: bool
) -> tuple[str | None, str | None] | None:
    """Return the name of the schedule whose definition an event changed or, `with_work`, whose runs or skips."""
    if event.run_id is not None:
        return schedule_by_run.get(event.run_id) if with_work else None
    fact = fact_of(event)
    codes = {"schedule", "resolved"} if with_work else {"schedule"}
    return (fact.namespace, fact.name) if fact is not None and fact.code in codes else None


def _is_visible(principal: Principal, event: Event, schedule_by_run: Mapping[str, tuple[str, str]]) -> bool:
    """Return whether an event belongs to the principal's namespaces, or records a refusal of its own credential.

    Args:
        schedule_by_run: each run's namespace and schedule name.
    """
    if principal.namespaces is None:
        return True
    if event.op == REFUSED:
        return event.actor == principal.name
    if event.run_id is None or event.op in {"cancel_job", "reschedule_job"}:  # the job had no run, and may get none
        fact = fact_of(event)
        return fact is not None and fact.code in _OF_DEFINITIONS and fact.namespace in principal.namespaces
    owned_by = schedule_by_run.get(event.run_id or "")
    return owned_by is not None and may_access(principal, owned_by[0])
