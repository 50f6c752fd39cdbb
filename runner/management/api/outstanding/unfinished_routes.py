"""Counts the required runs that have no result yet, which a list of outstanding work leaves out."""

import sqlite3
from collections import Counter
from dataclasses import replace
from typing import Final

from fencepost.cluster.http.listener import Request
from fencepost.models.outstanding.outstanding_work import UnfinishedForm
from fencepost.models.queries import COUNT_UNFINISHED, UnfinishedQuery
from fencepost.runner.checkpoint.tables.runs.selection import MAX_EXAMINED, Selection, page_of_runs
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.management.api.filters import selection_of
from fencepost.runner.management.api.full_pages import MAX_SEARCHES
from fencepost.runner.management.api.parameters import name_parts
from fencepost.runner.management.api.request_kinds import ParsedRequest, Read
from fencepost.runner.management.api.router import Router
from fencepost.runner.management.api.runs.run_reference import resolve_name

router: Final = Router()

_STATES: Final = ("Unknown", "Cancelling", "Active", "Pending")
"""In the order of the search, so that a backlog cannot hide the runs that need a person."""


@router.get(COUNT_UNFINISHED)
def get_unfinished(request: Request, query: UnfinishedQuery) -> ParsedRequest:
    selection = replace(
        selection_of(query, request.principal),
        worker=query.worker,
        prefix=(query.prefix or "") if query.one_off else query.prefix,
        ended_since_ms=None,
        outstanding=None,
        awaits_result=True,
    )
    name = name_parts(query.schedule)

    def count(db: sqlite3.Connection) -> Sliced[UnfinishedForm]:
        schedule = None if name is None else resolve_name(db, request.principal, "/".join(name), or_schedule=True)
        return _count(replace(selection, schedule_id=None if schedule is None else schedule.schedule_id))

    return Read.of_tables(count)


def _count(selection: Selection) -> Sliced[UnfinishedForm]:
    """Search one state after the other, at most `MAX_SEARCHES` times."""
    states, counts = list(_STATES), Counter[str]()
    before: str | None = None
    for _ in range(MAX_SEARCHES):
        db = yield
        _, run_ids, before = yield from page_of_runs(db, replace(selection, states=states[:1]), before, MAX_EXAMINED)
        counts[states[0]] += len(run_ids)
        if before is None:
            del states[0]
        if not states:
            break
    return UnfinishedForm(count=counts.total(), unknown=counts["Unknown"], is_capped=bool(states))
