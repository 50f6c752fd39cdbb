"""The audit log, filtered by the caller's namespaces."""

import sqlite3
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from itertools import takewhile
from typing import Final

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.listener import Request
from fencepost.models.runs import EventForm
from fencepost.runner.checkpoint.ops import REFUSED
from fencepost.runner.checkpoint.records import Event
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.cursors import EventMark
from fencepost.runner.checkpoint.tables.events import fact_of
from fencepost.runner.management.api import parameters
from fencepost.runner.management.api.parameters import known, mark, named, number
from fencepost.runner.management.api.permissions import hears_work, may_touch, visible_run
from fencepost.runner.management.api.request_kinds import (
    MOST_ROWS,
    PLAIN_ROWS,
    Page,
    ParsedRequest,
    Read,
)
from fencepost.runner.management.api.router import Router
from fencepost.runner.management.forms.runs import event_form

_OF_DEFINITIONS: Final = frozenset({"schedule", "endpoint", "endpoint_state"})
"""Codes of the events without a run that a namespace may see."""

router: Final = Router()


@router.get("/v1/events", EventForm)
def get_events(request: Request) -> ParsedRequest:
    known(request, {"run_id", "schedule", "changes", "before", "limit"})
    return Read(
        partial(
            events,
            principal=request.principal,
            run_id=request.query.get("run_id"),
            changes=parameters.flag(request, "changes"),
            named=named(request),
            before=mark(request, EventMark.read),
            limit=number(request),
        )
    )


def events(
    db: sqlite3.Connection,
    principal: Principal,
    run_id: str | None,
    before: EventMark | None,
    limit: int,
    changes: bool = False,  # noqa: FBT001, FBT002 -- given by name, where the request is read
    named: tuple[str, str] | None = None,
) -> Page:
    """Return the trail, newest first; for a principal of some namespaces, what it may see of the next 1,000.

    Args:
        changes: only what somebody asked for; what one change has left stays together, so that a page may have more rows.
        named: only what changed the definition of this schedule, of the next 1,000 changes.

    Raises:
        Problem: 404: a run is named, and there is no such run to see.
    """
    if run_id is not None:
        visible_run(db, principal, run_id)
    if named is None and (principal.namespaces is None or run_id is not None):
        rows = queries.events(db, run_id=run_id, limit=limit, before=before, changes=changes)
        return _trail(principal, rows, rows[-1] if len(rows) >= limit else None, _whose(db, rows))
    looked = queries.events(db, run_id=run_id, limit=MOST_ROWS, before=before, changes=changes or named is not None)
    whose = _whose(db, looked)
    found = [event for event in looked if _concerns(principal, event, whose) and _defines(event, named)]
    seen = found[:limit]
    if changes and len(found) > limit:
        seen += takewhile(lambda event: event.revision == seen[-1].revision, found[limit:])
    last = seen[-1] if len(seen) >= limit else looked[-1] if len(looked) >= MOST_ROWS else None
    return _trail(principal, seen, last, whose)


def _whose(db: sqlite3.Connection, events: Iterable[Event]) -> Mapping[str, tuple[str, str]]:
    return queries.schedules_of(db, {event.run_id for event in events if event.run_id is not None})


def _trail(
    principal: Principal, rows: Sequence[Event], last: Event | None, whose: Mapping[str, tuple[str, str]]
) -> Page:
    """Return a page of the trail; it goes on after `last`."""
    forms = (event_form(event, whose.get(event.run_id or ""), with_evidence=hears_work(principal)) for event in rows)
    return Page(forms, None if last is None else str(EventMark.of(last)), PLAIN_ROWS)


def _defines(event: Event, named: tuple[str, str] | None) -> bool:
    """Return whether an event changed the definition of a schedule, or whether it was applied, if one is named."""
    if named is None:
        return True
    fact = fact_of(event)
    return fact is not None and fact.code == "schedule" and (fact.namespace, fact.name) == named


def _concerns(principal: Principal, event: Event, whose: Mapping[str, tuple[str, str]]) -> bool:
    """Return whether a line of the trail is of a principal's namespaces, or tells what its own credential was refused.

    Args:
        whose: namespace and name of their schedules, by run.
    """
    if principal.namespaces is None:
        return True
    if event.op == REFUSED:
        return event.actor == principal.name
    if event.run_id is None:
        fact = fact_of(event)
        return fact is not None and fact.code in _OF_DEFINITIONS and fact.namespace in principal.namespaces
    owned_by = whose.get(event.run_id or "")
    return owned_by is not None and may_touch(principal, owned_by[0])
