"""Reads how skipped work depends on the schedules that it runs after."""

from collections.abc import Collection, Iterator, Sequence
from datetime import date, timedelta
from itertools import islice, product
from typing import Final

from fencepost.cli.output import parse_time
from fencepost.cli.recover.failures import MAX_HISTORY
from fencepost.cli.recover.session import Session
from fencepost.client import api
from fencepost.client.grouping import group_by
from fencepost.client.records import IN_PROGRESS, first_due, last_due, schedule_of
from fencepost.client.skipped_work import NOT_SUCCEEDED
from fencepost.errors import Failure, NoResponse
from fencepost.models.common import ActionForm
from fencepost.models.once import PERIOD_HELD, UPSTREAM_SETTLED
from fencepost.models.periods import PeriodForm
from fencepost.models.queries import MAX_ROWS, RunOrRange
from fencepost.models.resolutions import DONE, RESOLVABLE, ResolveRangeBody
from fencepost.models.runs import RangeForm, RunForm, ShowForm
from fencepost.models.schedules import BackfillBody, ScheduleForm

_GONE: Final = frozenset({"no_such_schedule", "schedule_deleted"})
_DAY: Final = timedelta(days=1)


def fetch_schedule(session: Session, name: str) -> ScheduleForm | None:
    try:
        return next(iter(session.read(api.schedules(schedule=name))), None)
    except Failure as error:
        if error.code not in _GONE:
            raise
        return None


def upstreams_of(session: Session, name: str) -> Iterator[str]:
    """Yield the schedules up the chain, nearest first."""
    while (schedule := fetch_schedule(session, name)) is not None and schedule.after is not None:
        name = f"{schedule.namespace}/{schedule.after}"
        yield name


def awaits_upstream(session: Session, skip: RangeForm) -> bool:
    """Return whether an unfinished run up the chain starts this work if it succeeds. That needs no decision.

    A dependant's skip is split off as soon as its upstream has a run, so the first time stands for all.
    """
    if skip.reason != NOT_SUCCEEDED:
        return False
    for upstream in upstreams_of(session, schedule_of(skip)):
        at = skip.scheduled_for
        for row in session.list_scheduled(schedule=upstream, since=at, until=at):
            if row.resolution:
                return False
            if isinstance(row, RunForm) and row.scheduled_for is not None:
                return row.state in IN_PROGRESS
    return False


def backfill_of(name: str, first: str, last: str) -> ActionForm:
    return ActionForm(verb="backfill", schedule=name, first=first, last=last, include_skipped=True)


def list_blockers(session: Session, skip: RangeForm) -> Iterator[RunOrRange]:
    """Yield the undecided work up the chain for which a dependant's skip waits.

    Unless it is required, `status` stops reporting such work. The dependant could then never be run from here.
    """
    first, last = skip.scheduled_for, skip.scheduled_until
    for upstream in filter(session.scope.includes, upstreams_of(session, schedule_of(skip))):
        rows = islice(session.list_scheduled(schedule=upstream, since=first, until=last), MAX_HISTORY)
        undecided = [row for row in rows if row.scheduled_for and not row.resolution and row.state in RESOLVABLE]
        yield from (row for row in undecided if isinstance(row, RunForm))
        reasons = {row.reason for row in undecided if isinstance(row, RangeForm)} - {NOT_SUCCEEDED}
        if reasons:
            parts = list_undecided(session, backfill_of(upstream, first, last))
            yield from (part for part in parts if part.reason in reasons)


def list_failed_holders(session: Session, skips: Collection[RangeForm]) -> Iterator[RunForm]:
    """Yield the failed manual runs whose periods of `once` keep these skips, or their upstreams, from running."""
    for run in islice(session.list_scheduled(state="Failed"), MAX_HISTORY) if skips else ():
        if not isinstance(run, RunForm) or run.scheduled_for or run.resolution or not run.period:
            continue
        nearby = [skip for skip in skips if skip.namespace == run.namespace and _may_be_in(run.period, skip)]
        if any(_is_held(session, schedule_of(run), skip) for skip in nearby):
            yield run


def _may_be_in(period: PeriodForm, skip: RangeForm) -> bool:
    """A dependant's row lacks the zone of its chain, and a local date is within a day of that in UTC."""
    first, last = (parse_time(each).date() for each in (skip.scheduled_for, skip.scheduled_until))
    return first - _DAY <= date.fromisoformat(period.last) and date.fromisoformat(period.first) <= last + _DAY


def _is_held(session: Session, name: str, skip: RangeForm) -> bool:
    """Return whether a skip needs an occurrence of this schedule whose period another run holds."""
    if name != schedule_of(skip) and not _follows(session, skip, name):
        return False
    namespace, _, schedule = name.partition("/")
    body = BackfillBody(namespace, schedule, first=skip.scheduled_for, last=skip.scheduled_until, include_skipped=True)
    try:
        return any(each.why == PERIOD_HELD for each in session.read(api.preview_backfill(body)).left)
    except NoResponse:
        raise
    except Failure:  # the question about the skip shows the refusal
        return False


def is_awaited(session: Session, run: ShowForm) -> bool:
    """Return whether an outstanding dependant waits for a run, even outside the scope."""
    if run.scheduled_for is None:
        return False
    call = api.runs(namespace=run.namespace, since=run.scheduled_for, until=run.scheduled_for, outstanding=True)
    return any(_follows(session, row, schedule_of(run)) for row in session.client.read_history(call))


def _follows(session: Session, row: RunOrRange, upstream: str) -> bool:
    return row.reason == NOT_SUCCEEDED and upstream in upstreams_of(session, schedule_of(row))


def backfills_after_done_work(session: Session) -> Iterator[ActionForm]:
    """Yield the backfills that earlier resolutions offered, and that nobody has run.

    The search begins upstream, because a dependant that is not required may have no record of such a time.
    """
    for done in group_by(_list_done(session), schedule_of):
        upstream = schedule_of(done[0])
        for name in _dependants_of(session, upstream):
            if upstream in session.done_schedules or session.scope.includes(upstream) or session.scope.includes(name):
                yield from _backfills_of_dependant(session, name, done)


def _list_done(session: Session) -> Iterator[RunOrRange]:
    """Yield the occurrences that are resolved as done, in the scope, directly above it, or by this call."""
    named = session.scope.schedule
    sources: Sequence[str | None] = (
        [None] if named is None else sorted({named, *islice(upstreams_of(session, named), 1), *session.done_schedules})
    )
    for name, state in product(sources, sorted(RESOLVABLE)):
        filters = {"state": state} if name is None else {"state": state, "schedule": name}
        rows = islice(session.list_scheduled(**filters), MAX_HISTORY)
        yield from (row for row in rows if row.scheduled_for and row.resolution and row.resolution.outcome == DONE)


def _dependants_of(session: Session, name: str) -> Sequence[str]:
    """No filter selects them, so the schedules of their namespace are listed, once in a session."""
    namespace = name.partition("/")[0]
    if namespace not in session.dependants:
        by_upstream: dict[str, list[str]] = {}
        pages = session.client.read_pages(api.schedules(match=f"{namespace}/"))
        for each in session.report_progress((each for page in pages for each in page.value), "schedules listed"):
            if each.after is not None and not each.shadow:
                by_upstream.setdefault(f"{each.namespace}/{each.after}", []).append(f"{each.namespace}/{each.name}")
        session.dependants[namespace] = by_upstream
    return session.dependants[namespace].get(name, ())


def _backfills_of_dependant(session: Session, name: str, done: Sequence[RunOrRange]) -> Iterator[ActionForm]:
    since, until = min(map(first_due, done), key=parse_time), max(map(last_due, done), key=parse_time)
    history = islice(session.list_scheduled(schedule=name, since=since, until=until), MAX_HISTORY)
    # One list saves a preview for each time that was dealt with long ago.
    settled = {(first_due(row), last_due(row)) for row in history if row.resolution or row.state != "Skipped"}
    for first, last in ((first_due(row), last_due(row)) for row in done):
        if (first, last) not in settled and _would_run(session, name, first, last):
            yield backfill_of(name, first, last)


def _would_run(session: Session, name: str, first: str, last: str) -> bool:
    """Return whether a backfill runs anything that is due since the schedule exists. Assume so after a refusal."""
    namespace, _, schedule = name.partition("/")
    body = BackfillBody(namespace, schedule, first=first, last=last, include_skipped=True)
    try:
        preview = session.read(api.preview_backfill(body))
    except NoResponse:
        raise
    except Failure:
        return True
    return len(preview.creates) > (preview.before_creation or 0)


def list_left_by_holders(session: Session, name: str) -> Iterator[RangeForm]:
    """Yield the dependants that a manual run has left outstanding under `once`. No reply offers their backfills."""
    schedule = fetch_schedule(session, name)
    if schedule is None or not schedule.once:
        return
    outstanding = api.runs(namespace=schedule.namespace, state="Skipped", outstanding=True, limit=MAX_ROWS)
    for row in session.client.read_history(outstanding):
        if not isinstance(row, RangeForm) or row.reason != UPSTREAM_SETTLED:
            continue
        if name in upstreams_of(session, schedule_of(row)):
            yield row


def list_undecided(session: Session, backfill: ActionForm) -> list[RunOrRange]:
    """Return the skipped and unresolved work that a backfill covers. Raises Failure if the cluster refuses to say."""
    name, first, last = backfill.schedule, backfill.first, backfill.last
    if name is None or first is None or last is None:
        raise Failure(f"`{backfill.command}` is not a backfill")
    if (schedule := fetch_schedule(session, name)) is None:
        return []
    # A list of skips would miss the occurrences without a record, and would not cut a range to these times.
    resolution = ResolveRangeBody(schedule.namespace, schedule.name, first=first, last=last, outcome=DONE)
    preview = session.read(api.preview_resolution(resolution))
    rows: list[RunOrRange] = [
        RangeForm(
            namespace=schedule.namespace,
            schedule=schedule.name,
            schedule_id=schedule.schedule_id,
            timezone=schedule.timezone,
            scheduled_for=part.first,
            scheduled_until=part.last,
            count=part.count,
            reason=part.why,
            blocked_by=None,
        )
        for part in preview.changed
        if part.replaces is None
    ]
    if any(part.run_id for part in preview.left):
        skipped = session.list_scheduled(schedule=name, state="Skipped", since=first, until=last)
        rows += [row for row in skipped if row.run_id and row.scheduled_for and not row.resolution]
    return rows
