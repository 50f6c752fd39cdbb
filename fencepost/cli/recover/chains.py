"""Reads how skipped work depends on the schedules that it runs after."""

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Final

from fencepost.cli.output import parse_time
from fencepost.cli.recover.failures import MAX_HISTORY
from fencepost.cli.recover.session import Session
from fencepost.client import api
from fencepost.client.records import IN_PROGRESS, first_due, last_due, schedule_of
from fencepost.client.skipped_work import NOT_SUCCEEDED, after_done_skips, behind_upstream_skips
from fencepost.errors import Failure
from fencepost.models.common import ActionForm
from fencepost.models.once import UPSTREAM_SETTLED
from fencepost.models.queries import MAX_ROWS, RunOrRange
from fencepost.models.resolutions import DONE, ResolveRangeBody
from fencepost.models.runs import RangeForm, RunForm
from fencepost.models.schedules import ScheduleForm

_GONE: Final = frozenset({"no_such_schedule", "schedule_deleted"})


def _fetch_schedule(session: Session, name: str) -> ScheduleForm | None:
    try:
        return next(iter(session.read(api.schedules(schedule=name))), None)
    except Failure as error:
        if error.code not in _GONE:
            raise
        return None


def upstreams_of(session: Session, name: str) -> Iterator[str]:
    """Yield the schedules up the chain, nearest first."""
    while (schedule := _fetch_schedule(session, name)) is not None and schedule.after is not None:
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


def backfills_after_done_skips(session: Session, skips: Iterable[RunOrRange]) -> Iterator[ActionForm]:
    """Yield the backfills that an earlier resolution of an upstream's skip offered. Such a skip names no run."""
    for rows in behind_upstream_skips(skips):
        name = schedule_of(rows[0])
        if (upstream := next(upstreams_of(session, name), None)) is None:
            continue
        since, until = min(map(first_due, rows), key=parse_time), max(map(last_due, rows), key=parse_time)
        skipped = session.list_scheduled(schedule=upstream, state="Skipped", since=since, until=until)
        pairs = after_done_skips(rows, islice(skipped, MAX_HISTORY))
        for first, last in dict.fromkeys((first_due(done), last_due(done)) for _, done in pairs):
            yield ActionForm(verb="backfill", schedule=name, first=first, last=last, include_skipped=True)


def list_left_by_holders(session: Session, name: str) -> Iterator[RangeForm]:
    """Yield the dependants that a manual run has left outstanding under `once`. No reply offers their backfills."""
    schedule = _fetch_schedule(session, name)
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
    if (schedule := _fetch_schedule(session, name)) is None:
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
