"""Occurrences: upcoming times, explanations and backfill."""

import sqlite3
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import chain, islice
from operator import itemgetter
from typing import Final

from msgspec import UNSET

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.listener import Request
from fencepost.cluster.http.problem import Problem
from fencepost.models.schedules import (
    BACKFILL_SCHEDULE,
    BackfillBody,
    BackfillForm,
    BlockedForm,
    ExplainedForm,
    PlannedForm,
    UpcomingForm,
    WhyForm,
)
from fencepost.runner.calendar import BadExpression
from fencepost.runner.checkpoint.records import Head, Schedule
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import LATEST_INSTANT_MS
from fencepost.runner.management.api import backfill, parameters, why
from fencepost.runner.management.api.dependency_chains import Chains, describe_slot_holder
from fencepost.runner.management.api.parameters import allow_only, namespaced_body, number
from fencepost.runner.management.api.permissions import live_schedule, may_access
from fencepost.runner.management.api.ports import Voter
from fencepost.runner.management.api.request_kinds import Calls, OwnerRequest, Page, ParsedRequest, Read
from fencepost.runner.management.api.router import Router
from fencepost.runner.management.forms.next_instants import (
    awaited_form,
    occurrence_forms,
    once_succeeded,
    planned_until_ms,
)
from fencepost.runner.planning.due_schedules import starting
from fencepost.runner.schedule_spec import Every

DEFAULT_INSTANTS: Final = 20
MOST_UPCOMING: Final = 200

router: Final = Router()


@router.get("/v1/next", PlannedForm, ExplainedForm)
def get_next(request: Request) -> ParsedRequest:
    """Parse a request for one schedule's next occurrences, optionally with explanations."""
    allow_only(request, {"namespace", "name", "n", "after", "explain"})
    return Read(
        partial(
            planned,
            principal=request.principal,
            named=parameters.schedule(request),
            after_ms=parameters.instant_ms(request, "after"),
            count=number(request, "n", DEFAULT_INSTANTS),
            explain=parameters.flag(request, "explain"),
        ),
        of_calls=True,
    )


@router.get("/v1/upcoming", UpcomingForm)
def get_upcoming(request: Request) -> ParsedRequest:
    """Parse a request for the soonest occurrences across schedules, which only the owner can answer."""
    allow_only(request, {"until", "limit"})
    until_ms = parameters.instant_ms(request, "until")
    limit = number(request, most=MOST_UPCOMING)

    async def answer(voter: Voter) -> Read:
        """Ask the owner which schedules are due soonest, and return the read that describes them."""
        last_ms = LATEST_INSTANT_MS if until_ms is None else until_ms
        soonest = voter.owner.upcoming(last_ms, limit, request.principal.namespaces)
        return Read(partial(upcoming, principal=request.principal, schedule_ids=soonest), of_calls=True, of_clock=True)

    return OwnerRequest(answer)


@router.get("/v1/why", WhyForm)
def get_why(request: Request) -> ParsedRequest:
    """Parse a request to explain why a schedule's occurrences in a range ran or not; by default, the last day's."""
    allow_only(request, {"namespace", "name", "from", "to"})
    named, last = parameters.schedule(request), request.query.get("to", "")
    if "from" not in request.query:
        return why.explain_range(why.last_day(*named, last), request.principal, newest=True)
    return why.explain_range(backfill.span_of(*named, request.query["from"], last), request.principal)


@router.post(BACKFILL_SCHEDULE, preview=BackfillForm)
def post_backfill(request: Request) -> ParsedRequest:
    """Parse a request to backfill a schedule's past occurrences, or to preview that."""
    return backfill.parse(namespaced_body(request, BackfillBody))


def planned(
    db: sqlite3.Connection,
    principal: Principal,
    named: tuple[str, str],
    after_ms: int | None,
    count: int,
    explain: bool,  # noqa: FBT001 -- given by name, where the request is read
    calls: Calls,
) -> Page:
    """Return a lazy page of a schedule's next occurrences.

    A blocked schedule's occurrences are always explained.

    Args:
        after_ms: exclusive start; None for the first unplanned occurrence.

    Raises:
        Problem: 404 or 409: there is no such schedule, or it was deleted.
    """
    row, head = live_schedule(db, principal, named), queries.head(db)
    lines = Chains(db, calls)
    line = lines.of(row)
    above, planner = line[1:], line[-1]
    held = lines.blocked(line)
    planned_ms = planned_until_ms(planner, head, held)
    from_ms = after_ms
    if from_ms is None:
        held_up = starting(planner, head, head.now_ms) if planned_ms < head.now_ms else []
        from_ms = held_up[0] - 1 if held_up else max(planned_ms, head.now_ms)
    forms = occurrence_forms(
        planner, from_ms, planned_ms, explain=explain or bool(above), blocked=held, meets=describe_slot_holder(db, row)
    )
    if above:
        waits = () if after_ms is not None else _awaited(db, row, above, count)
        forms = chain(waits, once_succeeded(forms, row, above[0]))
    return Page(islice(_planned(forms), count), None, at_once=1)


def upcoming(
    db: sqlite3.Connection, principal: Principal, schedule_ids: Sequence[str], now_ms: int, calls: Calls
) -> Page:
    """Return the next occurrence of each visible schedule, with its explanation.

    Args:
        now_ms: wall time, because checkpoint time stops during a freeze.
    """
    rows = [row for each in schedule_ids if (row := queries.schedule(db, each)) is not None]
    seen = [row for row in rows if may_access(principal, row.spec.namespace)]
    lines, head = Chains(db, calls, seen), queries.head(db)
    found = [(row, lines.blocked(lines.of(row)), describe_slot_holder(db, row)) for row in seen]
    return Page((form for each in found if (form := _upcoming(*each, head, now_ms)) is not None), None)


def _upcoming(row: Schedule, held: BlockedForm | None, met: str | None, head: Head, now_ms: int) -> UpcomingForm | None:
    """Explain a schedule's next occurrence, or during a freeze the latest overdue one that would start; else None."""
    planned_ms = planned_until_ms(row, head, held)
    from_ms, held_up = max(planned_ms, head.now_ms), list[int]()
    if held is not None and held.why == "frozen":
        held_up = starting(row, head, now_ms)
        from_ms = held_up[-1] - 1 if held_up else max(planned_ms, now_ms)
    forms = _planned(occurrence_forms(row, from_ms, planned_ms, explain=True, blocked=held, meets=met))
    form = next(forms, None)
    if form is None:
        return None
    assert isinstance(form, ExplainedForm), "asked for"
    spec = row.spec
    every_s = spec.trigger.interval_s if isinstance(spec.trigger, Every) else None
    return UpcomingForm(
        *(spec.namespace, spec.name, spec.timezone, every_s, form.at, form.skipped, form.because),
        starts=len(held_up) or UNSET,
        blocked_by=row.slot_run_id,
    )


def _awaited(
    db: sqlite3.Connection, row: Schedule, above: Sequence[Schedule], limit: int
) -> Iterator[tuple[int, PlannedForm]]:
    """Return the occurrences that wait for an unfinished upstream run, oldest first."""
    found = [run for each in above for run in queries.planned_and_open(db, each.schedule_id, row.watermark_ms, limit)]
    forms = ((run.scheduled_for_ms or 0, awaited_form(run, above[-1].spec.timezone)) for run in found)
    return iter(() if row.has_run_out else sorted(forms, key=itemgetter(0)))


def _planned(forms: Iterator[tuple[int, PlannedForm]]) -> Iterator[PlannedForm]:
    """Yield the forms without their times, converting `BadExpression` to a 409 `Problem`."""
    try:
        yield from (form for _, form in forms)
    except BadExpression as fault:  # accepted under time zone data that this voter does not have
        raise Problem(409, "Conflict", f"This voter cannot compute the occurrences: {fault}.", "not_done") from fault
