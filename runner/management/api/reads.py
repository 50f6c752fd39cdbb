"""Queries of a checkpoint as the forms that are answered; each sees only the principal's namespaces."""

import sqlite3
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import chain, islice
from operator import itemgetter
from typing import Final

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.problem import Problem
from fencepost.models.deliveries import NotifyForm
from fencepost.models.requests import ApplyBody, CalendarBody
from fencepost.models.runs import ShowForm, SpanForm, UnknownForm, WaitingForm
from fencepost.models.schedules import BlockedForm, CountForm, ExplainedForm, PlannedForm, UpcomingForm
from fencepost.runner.calendar import BadExpression
from fencepost.runner.checkpoint.apply.freeze import freeze_of
from fencepost.runner.checkpoint.apply.overlap import beside_limit
from fencepost.runner.checkpoint.records import Attempt, Head, Run, RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states.occurrence import predates_restore
from fencepost.runner.checkpoint.tables import attestable, queries, schedule_lists, slot_queue
from fencepost.runner.checkpoint.tables.cursors import RunMark
from fencepost.runner.checkpoint.tables.history import count_spans
from fencepost.runner.checkpoint.tables.planned import planned_work
from fencepost.runner.checkpoint.tables.schedule_zones import timezones
from fencepost.runner.ids import instant_text, is_named
from fencepost.runner.management.api.lines import Lines
from fencepost.runner.management.api.permissions import hears_work, may_touch
from fencepost.runner.management.api.replies import not_found, refusal
from fencepost.runner.management.api.request_kinds import Calls, Page
from fencepost.runner.management.forms.blocked import in_the_way
from fencepost.runner.management.forms.endpoints import endpoint_body, endpoint_form, held_back_by
from fencepost.runner.management.forms.explain import waits_for, waits_for_unfreeze
from fencepost.runner.management.forms.next_instants import awaited_form, dated, once_succeeded, planned_until_ms
from fencepost.runner.management.forms.notify import notify_body, notify_form
from fencepost.runner.management.forms.runs import event_form, range_form, run_form, show_form, unknown_form
from fencepost.runner.management.forms.schedules import body_of, schedule_form
from fencepost.runner.planning.due_schedules import starting
from fencepost.runner.schedule_spec import Every, OnNews
from fencepost.worker.protocol import RemoteTarget, WebhookTarget

MOST_ROWS: Final = 1_000
PLAIN_ROWS: Final = 200
"""Runs or lines of the trail that are put into form at once: each costs some microseconds."""


@dataclass(frozen=True, slots=True)
class Listed:
    """Which schedules are listed.

    Attributes:
        named: this one alone.
        match: a part of NAMESPACE/NAME; "" for any.
        only: some of them.
        recent: of how many of its last instants each says what came of them.
    """

    named: tuple[str, str] | None = None
    match: str = ""
    only: schedule_lists.Only | None = None
    recent: int = 0


def schedules(
    db: sqlite3.Connection, principal: Principal, wanted: Listed, after: tuple[str, str], limit: int, calls: Calls
) -> Page:
    """Read schedules now, by namespace and name, and work out each form only as it is taken.

    The next instant costs a look into the calendar, so that each step is a short one.

    Raises:
        Problem: 404 or 409: one is named, and there is none, or it was deleted.
    """
    now_ms, of = queries.head(db).now_ms, principal.namespaces
    if wanted.named is not None:
        found = [_living_schedule(db, principal, wanted.named)]
    else:
        found = list(
            schedule_lists.each(db, namespaces=of, after=after, limit=limit, match=wanted.match, only=wanted.only)
        )
    lines = Lines(db, calls, found)
    rows = [
        (line, lines.blocked(line), queries.newest_ends(db, line[0].schedule_id), _recent(db, line[0], wanted.recent))
        for line in map(lines.of, found)
    ]
    last = found[-1].spec if len(found) == limit and wanted.named is None else None
    return Page(
        (schedule_form(line[0], now_ms, held, ends, line[-1], recent) for line, held, ends, recent in rows),
        None if last is None else f"{last.namespace}/{last.name}",
    )


def _recent(db: sqlite3.Connection, row: Schedule, most: int) -> list[str] | UnsetType:
    return schedule_lists.recent(db, row.schedule_id, most) if most else UNSET


def counted(db: sqlite3.Connection, principal: Principal, match: str) -> CountForm:
    """Return how many schedules a list would have, and how many of them are disabled or in trouble."""
    return CountForm(*schedule_lists.count(db, principal.namespaces, match))


def meets(db: sqlite3.Connection, row: Schedule) -> str | None:
    """Return how the run stands that holds a schedule's overlap slot, and whether others are skipped; None if none does."""
    holder = None if row.slot_run_id is None else queries.run(db, row.slot_run_id)
    if holder is None:
        return None
    return (
        f"skipped if {in_the_way(holder)}"
        if row.spec.overlap == "skip" and holder.backlog is None
        else str(in_the_way(holder))
    )


def endpoints(db: sqlite3.Connection, principal: Principal, after: tuple[str, str], limit: int) -> Page:
    """Return endpoints, by namespace and name."""
    found = queries.endpoints(db, namespaces=principal.namespaces, after=after, limit=limit)
    rows = [endpoint_form(row, queries.waiting_for(db, row), used=queries.has_deliveries(db, row)) for row in found]
    return Page(rows, f"{rows[-1].namespace}/{rows[-1].name}" if len(rows) == limit else None)


def rules(db: sqlite3.Connection, principal: Principal, after: tuple[str, str], limit: int) -> Page:
    """Return the rules of notices, by namespace and name."""
    found = list(schedule_lists.each(db, namespaces=principal.namespaces, after=after, limit=limit, rules=True))
    rows = [_rule(db, row) for row in found]
    return Page(rows, f"{rows[-1].namespace}/{rows[-1].name}" if len(rows) == limit else None)


def untold(db: sqlite3.Connection, principal: Principal) -> list[str]:
    """Return the enabled rules whose news may not have reached anybody."""
    found = schedule_lists.each(db, rules=True, namespaces=principal.namespaces)
    rows = (_rule(db, row) for row in found if row.enabled)
    return [f"{row.namespace}/{row.name}: {row.says}" for row in rows if row.says]


def _rule(db: sqlite3.Connection, row: Schedule) -> NotifyForm:
    target = row.spec.target
    sent_to = queries.endpoint(db, row.spec.namespace, target.endpoint) if isinstance(target, WebhookTarget) else None
    return notify_form(row, sent_to, *queries.waiting_notices(db, row.schedule_id))


def definition(db: sqlite3.Connection, principal: Principal, named: tuple[str, str]) -> ApplyBody:
    """Return what a person would apply to get what has a name as it is stored: a schedule, an endpoint, or both.

    A schedule comes with its target, the endpoint that this names, and its calendars.

    Raises:
        Problem: 404 or 409: there is neither, or the schedule was deleted, and its command with it.
    """
    row = queries.endpoint(db, *named) if may_touch(principal, named[0]) else None
    schedule = None if row is not None and _is_gone(db, named) else _living_schedule(db, principal, named)
    sent_to = {} if row is None else {row.name: row}
    if schedule is None:
        return ApplyBody(endpoints=tuple(map(endpoint_body, sent_to.values())))
    spec = schedule.spec
    if isinstance(spec.target, WebhookTarget | RemoteTarget) and (
        found := queries.endpoint(db, named[0], spec.target.endpoint)
    ):
        sent_to[found.name] = found
    calendars = tuple(CalendarBody(each.name, each.dates) for each in spec.calendars)
    endpoints = tuple(map(endpoint_body, sent_to.values()))
    if isinstance(spec.trigger, OnNews):
        return ApplyBody(notify=(notify_body(spec),), endpoints=endpoints)
    return ApplyBody(schedules=(body_of(spec),), endpoints=endpoints, calendars=calendars)


def _is_gone(db: sqlite3.Connection, named: tuple[str, str]) -> bool:
    schedule = queries.schedule_named(db, *named)
    return schedule is None or schedule.deleted_ms is not None


def planned(
    db: sqlite3.Connection,
    principal: Principal,
    named: tuple[str, str],
    after_ms: int | None,
    count: int,
    explain: bool,  # noqa: FBT001 -- given by name, where the request is read
    calls: Calls,
) -> Page:
    """Return the next instants of a schedule; each is worked out only as it is taken.

    Where something keeps the schedule from running, each instant says so, explained or not.

    Args:
        after_ms: strictly after this instant; None for after now and after what is planned already.

    Raises:
        Problem: 404 or 409: there is no such schedule, or it was deleted.
    """
    row, head = _living_schedule(db, principal, named), queries.head(db)
    lines = Lines(db, calls)
    line = lines.of(row)
    above, planner = line[1:], line[-1]
    held = lines.blocked(line)
    planned_ms = planned_until_ms(planner, head, held)
    from_ms = after_ms
    if from_ms is None:
        held_up = starting(planner, head, head.now_ms) if planned_ms < head.now_ms else []
        from_ms = held_up[0] - 1 if held_up else max(planned_ms, head.now_ms)
    forms = dated(planner, from_ms, planned_ms, explain=explain or bool(above), blocked=held, meets=meets(db, row))
    if above:
        waits = () if after_ms is not None else _awaited(db, row, above, count)
        forms = chain(waits, once_succeeded(forms, row, above[0]))
    return Page(islice(_planned(forms), count), None, at_once=1)


def upcoming(
    db: sqlite3.Connection, principal: Principal, schedule_ids: Sequence[str], now_ms: int, calls: Calls
) -> Page:
    """Return the next instant of each of these schedules, explained, as far as the principal may see them.

    Args:
        now_ms: of this voter's clock; that of the checkpoint stands still while it is frozen.
    """
    rows = [row for each in schedule_ids if (row := queries.schedule(db, each)) is not None]
    seen = [row for row in rows if may_touch(principal, row.spec.namespace)]
    lines, head = Lines(db, calls, seen), queries.head(db)
    found = [(row, lines.blocked(lines.of(row)), meets(db, row)) for row in seen]
    return Page((form for each in found if (form := _upcoming(*each, head, now_ms)) is not None), None)


def _upcoming(row: Schedule, held: BlockedForm | None, met: str | None, head: Head, now_ms: int) -> UpcomingForm | None:
    """Return the next instant of a schedule; None if it has none any more."""
    planned_ms = planned_until_ms(row, head, held)
    from_ms, held_up = max(planned_ms, head.now_ms), list[int]()
    if held is not None and held.why == "frozen":
        held_up = starting(row, head, now_ms)
        from_ms = held_up[-1] - 1 if held_up else max(planned_ms, now_ms)
    forms = _planned(dated(row, from_ms, planned_ms, explain=True, blocked=held, meets=met))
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
    """Return the instants that wait for a run of another schedule that has not ended, oldest first."""
    found = [run for each in above for run in queries.planned_and_open(db, each.schedule_id, row.watermark_ms, limit)]
    forms = ((run.scheduled_for_ms or 0, awaited_form(run, above[-1].spec.timezone)) for run in found)
    return iter(() if row.has_run_out else sorted(forms, key=itemgetter(0)))


def _planned(forms: Iterator[tuple[int, PlannedForm]]) -> Iterator[PlannedForm]:
    try:
        yield from (form for _, form in forms)
    except BadExpression as fault:  # accepted under time zone data that this voter does not have
        raise Problem(409, "Conflict", f"This voter cannot tell: {fault}.", "not_done") from fault


def runs(
    db: sqlite3.Connection,
    principal: Principal,
    named: tuple[str, str] | None,
    state: RunState | None,
    before: RunMark | None,
    limit: int,
    span_ms: tuple[int | None, int | None] = (None, None),
    without: Sequence[tuple[str, str]] = (),
    worker: str | None = None,
) -> Page:
    """Return runs and skipped ranges, newest first; of one worker, those among the next 1,000 that it had an attempt of.

    Args:
        span_ms: from which instant on, and up to which; None for no limit.
        without: schedules that are left out.

    Raises:
        Problem: 404: no schedule has one of these names.
    """
    schedule_id = None if named is None else visible_schedule(db, principal, named).schedule_id
    left_out = {visible_schedule(db, principal, each).schedule_id for each in without}
    rows = queries.runs(
        db,
        schedule_id=schedule_id,
        state=state,
        limit=limit if worker is None else MOST_ROWS,
        namespaces=principal.namespaces if named is None else None,
        before=before,
        since_ms=span_ms[0],
        until_ms=span_ms[1],
        without=left_out,
    )
    tried = queries.attempts_of(db, {row.run_id for row in rows if isinstance(row, Run)})
    last = rows[-1] if len(rows) == (limit if worker is None else MOST_ROWS) else None
    if worker is not None:
        had = {run_id for run_id, found in tried.items() if any(is_named(each.worker, {worker}) for each in found)}
        rows = [row for row in rows if isinstance(row, Run) and row.run_id in had]
        rows, last = rows[:limit], rows[limit - 1] if len(rows) > limit else last
    zones = timezones(db, {row.schedule_id for row in rows})
    forms = (
        range_form(row, zones[row.schedule_id])
        if isinstance(row, SkipRange)
        else run_form(row, tried[row.run_id], zones[row.schedule_id])
        for row in rows
    )
    return Page(forms, None if last is None else str(RunMark.of(last)), PLAIN_ROWS)


def history(
    db: sqlite3.Connection, principal: Principal, until_ms: int | None, span_s: int, spans: int
) -> list[SpanForm]:
    """Return how many instants came to each state, in spans of one length; `until_ms`, or now, lies in the last one."""
    span_ms, last_ms = span_s * 1_000, queries.head(db).now_ms if until_ms is None else until_ms
    first_ms = max(0, last_ms // span_ms - spans + 1) * span_ms
    found = count_spans(db, first_ms, span_ms, spans, principal.namespaces)
    return [SpanForm(instant_text(first_ms + n * span_ms), counts) for n, counts in enumerate(found)]


def show(db: sqlite3.Connection, principal: Principal, run_id: str, calls: Calls) -> ShowForm:
    """Return one run with its attempts and newest events.

    Raises:
        Problem: 404: there is no such run, or it is not of the principal's namespaces.
    """
    run = visible_run(db, principal, run_id)
    events = [
        event_form(event, (run.namespace, run.schedule), with_evidence=hears_work(principal))
        for event in queries.events(db, run_id=run_id, limit=MOST_ROWS)
    ]
    attempts, zones = redact_output(principal, queries.attempts(db, run_id)), timezones(db, {run.schedule_id})
    form = show_form(run, attempts, events, _waits_for(db, run, calls), zones[run.schedule_id])
    return replace(form, restored=True) if predates_restore(queries.head(db), run) else form


def unknown(
    db: sqlite3.Connection,
    principal: Principal,
    worker: str | None,
    incarnation: str | None,
    after: attestable.Place,
    limit: int,
) -> Page:
    """Return what a human may attest, by worker and incarnation; of one worker or incarnation if they are named.

    A page looks at the next 1,000 such attempts of that worker, or of all, whomever they concern.
    """
    if worker is not None:
        after = max(after, (worker, incarnation or "", "", 0))
    looked = list(islice(attestable.each_attestable(db, after), MOST_ROWS))
    whose = queries.schedules_of(db, {attempt.run_id for attempt in looked})
    visible = {run_id for run_id, (namespace, _) in whose.items() if may_touch(principal, namespace)}
    found: list[UnknownForm] = []
    for attempt in looked:
        if worker is not None and attempt.worker != worker:
            return Page(found, None)
        run = queries.run(db, attempt.run_id) if attempt.run_id in visible else None
        if run is None or incarnation not in {None, attempt.incarnation}:
            continue
        (seen,) = redact_output(principal, [attempt])
        zones = timezones(db, {run.schedule_id})
        found.append(unknown_form(run, seen, attestable.last_moved_ms(db, attempt), zones[run.schedule_id]))
        if len(found) == limit:
            return Page(found, _place(attempt))
    return Page(found, _place(looked[-1]) if len(looked) == MOST_ROWS else None)


def _place(attempt: Attempt) -> str:
    return "/".join(map(str, (attempt.worker, attempt.incarnation, attempt.run_id, attempt.n)))


def redact_output(principal: Principal, attempts: Sequence[Attempt]) -> Sequence[Attempt]:
    """Remove job output and job-supplied messages unless the principal may read them."""
    return attempts if hears_work(principal) else [replace(each, tail="", evidence="") for each in attempts]


def visible_run(db: sqlite3.Connection, principal: Principal, run_id: str) -> Run:
    """Return a run of the principal's namespaces.

    Raises:
        Problem: 404; the same for a run of another namespace, so that ids reveal nothing.
    """
    run = queries.run(db, run_id)
    if run is None or not may_touch(principal, run.namespace):
        raise not_found("run", run_id)
    return run


def visible_schedule(db: sqlite3.Connection, principal: Principal, named: tuple[str, str]) -> Schedule:
    """Return a schedule of the principal's namespaces, a deleted one too.

    Raises:
        Problem: 404; the same for one of another namespace, so that names reveal nothing.
    """
    row = queries.schedule_named(db, *named) if may_touch(principal, named[0]) else None
    if row is None:
        raise not_found("schedule", "/".join(named))
    return row


def _living_schedule(db: sqlite3.Connection, principal: Principal, named: tuple[str, str]) -> Schedule:
    row = visible_schedule(db, principal, named)
    if row.deleted_ms is not None:
        raise refusal("schedule_deleted")
    return row


def _waits_for(db: sqlite3.Connection, run: Run, calls: Calls) -> WaitingForm | None:
    if run.state is not RunState.PENDING:
        return None
    freeze = freeze_of(db)
    if freeze is not None:
        return waits_for_unfreeze(freeze)
    now_ms = queries.head(db).now_ms
    endpoint = None if run.endpoint is None else queries.endpoint(db, run.namespace, run.endpoint)
    if endpoint is not None and (waits := held_back_by(endpoint, now_ms)) is not None:
        return waits
    schedule = queries.schedule(db, run.schedule_id)
    holder, first = (None, None) if run.beside or schedule is None else _ahead(db, schedule, run)
    call = calls(None, run.pool, run.namespace)
    if call is None and (target := queries.claimed_target(db, run.digest)) is not None:
        call = calls(target, run.pool, run.namespace)
    return waits_for(
        run,
        slot_run_id=holder,
        first_in_line=first,
        pool=queries.pool(db, run.pool),
        now_ms=now_ms,
        call=call,
        shared=any(each.pool == run.pool and each.namespace != run.namespace for each in planned_work(db)),
    )


def _ahead(db: sqlite3.Connection, schedule: Schedule, run: Run) -> tuple[str | None, str | None]:
    """Return the run that holds this one up, with the slot or beside it, and the next in line."""
    holder = schedule.slot_run_id
    if holder in {None, run.run_id}:
        beside = slot_queue.open_beside(db, schedule.schedule_id)
        holder = beside[0] if len(beside) >= beside_limit(schedule.spec) else holder
    return holder, next(iter(slot_queue.line(db, schedule.schedule_id)), None)
