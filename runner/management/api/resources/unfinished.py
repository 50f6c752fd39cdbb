"""Counts the required runs that have no result yet, which a list of outstanding work leaves out."""

import sqlite3
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Final

from fencepost.cluster.http.listener import Request
from fencepost.models.outstanding import UnfinishedForm
from fencepost.models.queries import COUNT_UNFINISHED, UnfinishedQuery
from fencepost.runner.checkpoint.tables.selection import MAX_EXAMINED, Selection, page_of_runs
from fencepost.runner.management.api.filters import selection_of
from fencepost.runner.management.api.full_pages import MAX_SEARCHES
from fencepost.runner.management.api.parameters import name_parts
from fencepost.runner.management.api.request_kinds import ParsedRequest, Read, Steps, after_yield
from fencepost.runner.management.api.router import Router
from fencepost.runner.management.api.run_reference import resolve_name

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

    def start(db: sqlite3.Connection) -> UnfinishedForm | Steps[Read]:
        schedule = None if name is None else resolve_name(db, request.principal, "/".join(name), or_schedule=True)
        of_schedule = replace(selection, schedule_id=None if schedule is None else schedule.schedule_id)
        return _count(db, of_schedule, _STATES, Counter())

    return Read(start)


def _count(
    db: sqlite3.Connection,
    selection: Selection,
    states: Sequence[str],
    counts: Counter[str],
    before: str | None = None,
    searches: int = 1,
) -> UnfinishedForm | Steps[Read]:
    """Search the first of `states` once, and return the total or the read that continues."""
    run_ids, before = page_of_runs(db, replace(selection, states=states[:1]), before, MAX_EXAMINED)
    counts = counts + Counter({states[0]: len(run_ids)})
    if before is None:
        states = states[1:]
    if not states or searches == MAX_SEARCHES:
        return UnfinishedForm(count=counts.total(), unknown=counts["Unknown"], is_capped=bool(states))
    rest = partial(_count, selection=selection, states=states, counts=counts, before=before, searches=searches + 1)
    return after_yield(Read(rest))
