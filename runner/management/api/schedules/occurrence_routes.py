"""Occurrences: upcoming times, explanations and backfill."""

import sqlite3
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from itertools import chain, islice
from operator import itemgetter
from typing import Final

from msgspec import UNSET

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.listener import Request
from fencepost.cluster.http.problem import Problem
from fencepost.models.queries import EXPLAIN_RANGE, LIST_NEXT, LIST_UPCOMING, NextQuery, UpcomingQuery, WhyQuery
from fencepost.models.schedules import (
    BACKFILL_SCHEDULE,
    BackfillBody,
    BackfillForm,
    BlockedForm,
    ExplainedForm,
    PlannedForm,
    UpcomingForm,
)
from fencepost.runner.calendar import BadExpression
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.records import Head, Schedule
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.legacy.surplus import periods_to_skip
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import MAX_TIMESTAMP_MS
from fencepost.runner.management.advice.ports import DiagnoseTarget
from fencepost.runner.management.api.access.permissions import live_schedule, may_access
from fencepost.runner.management.api.dependants.dependency_chains import DependencyChains, describe_slot_holder
from fencepost.runner.management.api.parameters import namespaced_body, time_ms
from fencepost.runner.management.api.ports import Voter
from fencepost.runner.management.api.request_kinds import OwnerRequest, Page, ParsedRequest, Read, ReadContext
from fencepost.runner.management.api.rerun import backfill
from fencepost.runner.management.api.router import Router
from fencepost.runner.management.api.schedules import why
from fencepost.runner.management.forms.blocked import waiting_for_upstream_form
from fencepost.runner.management.forms.due_times import past_until_ms
from fencepost.runner.management.forms.occurrence_lists import occurrence_forms, planned_until_ms, with_upstream_note
from fencepost.runner.management.forms.periods import held_ahead, with_held_periods
from fencepost.runner.planning.due_schedules import due_after_unfreeze
from fencepost.runner.planning.late_starts import for_planning
from fencepost.runner.schedule_spec import Every, ServedPeriod

router: Final = Router()


@router.get(LIST_NEXT)
def get_next(request: Request, query: NextQuery) -> ParsedRequest:
    principal, name, after_ms = request.principal, (query.namespace, query.name), time_ms(query.after)

    def read(db: sqlite3.Connection, context: ReadContext) -> Page:
        return list_next_occurrences(
            db, principal, name, after_ms, query.count, context.diagnoser(db), explain=query.explain
        )

    return Read(read)


@router.get(LIST_UPCOMING)
def get_upcoming(request: Request, query: UpcomingQuery) -> ParsedRequest:
    """Parse a request for the soonest occurrences across schedules, which only the owner can answer."""
    until_ms = time_ms(query.until)

    async def answer(voter: Voter) -> Read:
        last_ms = MAX_TIMESTAMP_MS if until_ms is None else until_ms
        soonest = voter.owner.upcoming(last_ms, query.limit, request.principal.namespaces)
        return Read(
            lambda db, context: list_upcoming(db, request.principal, soonest, context.now_ms(), context.diagnoser(db))
        )

    return OwnerRequest(answer)


@router.get(EXPLAIN_RANGE)
def get_why(request: Request, query: WhyQuery) -> ParsedRequest:
    return Read(partial(why.explain_range, query=query, principal=request.principal))


@router.post(BACKFILL_SCHEDULE, preview=BackfillForm)
def post_backfill(request: Request) -> ParsedRequest:
    return backfill.parse(namespaced_body(request, BackfillBody), request.principal)


def list_next_occurrences(
    db: sqlite3.Connection,
    principal: Principal,
    full_name: tuple[str, str],
    after_ms: int | None,
    count: int,
    diagnose: DiagnoseTarget,
    *,
    explain: bool,
) -> Page:
    """Return a lazy page of a schedule's next occurrences.

    They are always explained if the schedule is blocked, or one of them is in a held period.

    Args:
        after_ms: exclusive start; None for the first unplanned occurrence.

    Raises:
        Problem: 404 or 409: there is no such schedule, or it was deleted.
    """
    row, head = live_schedule(db, principal, full_name), queries.head(db)
    chains = DependencyChains(db, diagnose)
    schedules = chains.chain_of(row)
    upstream, root = schedules[1:], for_planning(db, schedules[-1])
    blocked = chains.first_blocker(schedules)
    planned_ms = planned_until_ms(root, head, blocked)
    from_ms = after_ms
    if from_ms is None:
        past_ms = past_until_ms(root, head.now_ms)
        overdue = due_after_unfreeze(root, head, head.now_ms) if planned_ms < past_ms else []
        from_ms = overdue[0] - 1 if overdue else past_ms
    held = held_ahead(Commit.read_only(db, 0, VERSION), row, root, planned_ms)
    forms = occurrence_forms(
        root,
        from_ms,
        planned_ms,
        explain=explain or bool(upstream) or bool(held),
        blocked=blocked,
        after_pauses=chains.blockers_after_pauses(schedules),
        slot_note=describe_slot_holder(db, row),
        served=periods_to_skip(db, head, schedules),
    )
    forms = with_held_periods(forms, held)
    if upstream:
        waits = () if after_ms is not None else _waiting_for_upstream(db, row, upstream, count)
        forms = chain(waits, with_upstream_note(forms, row, upstream[0]))
    return Page(islice(_without_times(forms), count), None, rows_per_step=1)


def list_upcoming(
    db: sqlite3.Connection, principal: Principal, schedule_ids: Sequence[str], now_ms: int, diagnose: DiagnoseTarget
) -> Page:
    """Return the next occurrence of each visible schedule, with its explanation.

    Args:
        now_ms: wall time, because checkpoint time stops during a freeze.
    """
    rows = [row for each in schedule_ids if (row := queries.schedule(db, each)) is not None]
    visible = [row for row in rows if may_access(principal, row.spec.namespace)]
    chains, head = DependencyChains(db, diagnose, visible), queries.head(db)
    commit = Commit.read_only(db, 0, VERSION)
    found = []
    for row in visible:
        links = chains.chain_of(row)
        blocked, served = chains.first_blocker(links), periods_to_skip(db, head, links)
        held = held_ahead(commit, row, links[-1], planned_until_ms(row, head, blocked))
        found.append((for_planning(db, row), blocked, describe_slot_holder(db, row), served, held))
    return Page((form for each in found if (form := _upcoming_form(*each, head, now_ms)) is not None), None)


def _upcoming_form(
    row: Schedule,
    blocked: BlockedForm | None,
    slot_note: str | None,
    served: Sequence[ServedPeriod],
    held: Mapping[int, str],
    head: Head,
    now_ms: int,
) -> UpcomingForm | None:
    """Explain a schedule's next occurrence, or during a freeze the latest overdue one that would start; else None."""
    planned_ms = planned_until_ms(row, head, blocked)
    from_ms, overdue = planned_ms, list[int]()
    if blocked is not None and blocked.why == "frozen":
        overdue = [at_ms for at_ms in due_after_unfreeze(row, head, now_ms) if at_ms not in held]
        from_ms = overdue[-1] - 1 if overdue else past_until_ms(row, now_ms)
    forms = occurrence_forms(
        row, from_ms, planned_ms, explain=True, blocked=blocked, slot_note=slot_note, served=served
    )
    form = next(_without_times(with_held_periods(forms, held)), None)
    if form is None:
        return None
    assert isinstance(form, ExplainedForm), "asked for"
    spec = row.spec
    every_s = spec.trigger.interval_s if isinstance(spec.trigger, Every) else None
    return UpcomingForm(
        *(spec.namespace, spec.name, spec.timezone, every_s, form.at, form.skipped, form.because),
        starts=len(overdue) or UNSET,
        blocked_by=row.slot_run_id,
        shifted_to=form.shifted_to,
    )


def _waiting_for_upstream(
    db: sqlite3.Connection, row: Schedule, upstream: Sequence[Schedule], limit: int
) -> Iterator[tuple[int, PlannedForm]]:
    """Return the occurrences that wait for an unfinished upstream run, oldest first.

    `limit` applies per upstream schedule. There are none once `row` has reached `max_runs`.
    """
    found = [
        run for each in upstream for run in queries.open_scheduled_runs(db, each.schedule_id, row.watermark_ms, limit)
    ]
    forms = ((run.scheduled_for_ms or 0, waiting_for_upstream_form(run, upstream[-1].spec.timezone)) for run in found)
    return iter(() if row.reached_max_runs else sorted(forms, key=itemgetter(0)))


def _without_times(forms: Iterator[tuple[int, PlannedForm]]) -> Iterator[PlannedForm]:
    """Yield the forms without their times, converting `BadExpression` to a 409 `Problem`."""
    try:
        yield from (form for _, form in forms)
    except BadExpression as error:  # accepted under time zone data that this voter does not have
        raise Problem(409, "Conflict", f"This voter cannot compute the occurrences: {error}.", "not_done") from error
