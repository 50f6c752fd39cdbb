"""Reads from the cluster what awaits a decision."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import islice
from typing import Final, NamedTuple

from fencepost.cli.output import parse_time
from fencepost.cli.recover.failures import MAX_HISTORY, Found, list_failures, list_failures_of
from fencepost.cli.recover.session import Session
from fencepost.client import api
from fencepost.client.lost_hosts import UNKNOWN_PAGE
from fencepost.client.records import (
    IN_PROGRESS,
    first_due,
    is_answered_by_holder,
    is_of_job,
    schedule_of,
)
from fencepost.client.skipped_work import NOT_SUCCEEDED, main_blockers, skipped_meanwhile, unlisted_skips
from fencepost.errors import Failure
from fencepost.models.cluster import StatusForm
from fencepost.models.jobs import JobForm
from fencepost.models.queries import MAX_ROWS, RunOrRange
from fencepost.models.runs import RangeForm, RunForm, ShowForm, UnknownForm

_STATUS_WINDOW: Final = timedelta(hours=24)
_JOB_STATES: Final = {"failed": "Failed", "expired": "Skipped", "interrupted": "Unknown"}
"""By outcome in a status. Quiesced jobs are interrupted too, but are listed whatever their age."""


class Work(NamedTuple):
    """A schedule, or a task or endpoint in a namespace.

    Attributes:
        filters: the options of a bulk command that select it.
    """

    name: str
    filters: tuple[str, ...]


class ListedRun(NamedTuple):
    """A run that has no success and no resolution.

    Attributes:
        work: its schedule, or a job's task.
        label: a job's ID, or a scheduled run's time, by which lists are sorted.
        shared: the task or endpoint of a scheduled run, which other schedules may have too.
    """

    run_id: str
    work: Work
    state: str
    reason: str | None
    label: str
    shared: Work | None = None


@dataclass(frozen=True, slots=True)
class Backlog:
    """The unsuccessful runs and skipped ranges in a session's scope, oldest first."""

    runs: Sequence[ListedRun]
    ranges: Sequence[RangeForm]

    def runs_in(self, *states: str) -> list[ListedRun]:
        return [each for each in self.runs if each.state in states]


def list_unconfirmed(session: Session) -> list[UnknownForm]:
    """Fetch all attempts that can be attested, including those outside the scope."""
    return session.client.read_all(api.unknown(limit=UNKNOWN_PAGE)).value


def find_unconfirmed(session: Session) -> list[UnknownForm]:
    """Fetch the attempts in the scope that need an attestation. A released one does only while `status` reports it."""
    rows = [row for row in list_unconfirmed(session) if session.scope.includes(f"{row.namespace}/{row.schedule}")]
    reported = _find_reported(session, [row for row in rows if row.released and not row.restored])
    return [row for row in rows if not row.released or row.restored or row.run_id in reported]


def _find_reported(session: Session, rows: Sequence[UnknownForm]) -> set[str]:
    """Return the IDs of runs in the backlog, including all that these attempts have, without reading all of it."""
    fetched = (fetch_run(session, row.run_id) for row in session.report_progress(rows, "released runs read"))
    runs = [run for run in fetched if run is not None and not run.resolution]
    reported = {run.run_id for run in runs if run.outstanding or run.state == "Quiesced"}
    others = [run for run in runs if run.run_id not in reported]
    if not others:
        return reported
    status = session.read(api.status())
    if names := {schedule_of(run) for run in others if not is_of_job(run)}:
        failures = (each.row for each in list_failures_of(session, status, names))
        reported.update(row.run_id for row in failures if row.run_id and not row.resolution)
    if any(map(is_of_job, others)):
        reported.update(job.run_id for job in _list_jobs(session, status) if job.run_id and not job.resolution)
    return reported


def find_backlog(session: Session, *, with_skips: bool, max_runs: int | None = None) -> Backlog:
    """Fetch the work that is outstanding, was stopped without a result, or is a failure in `status`.

    Args:
        with_skips: also list skipped ranges, and what was skipped because of a lost run even if it is not required.
        max_runs: stop reading after this many runs.
    """
    runs: dict[str, ListedRun] = {}
    ranges: dict[tuple[datetime, str], RangeForm] = {}
    for found in _list_unresolved(session, with_skips=with_skips):
        if isinstance(found, ListedRun):
            runs[found.run_id] = found
        elif with_skips and not awaits_upstream(session, found):
            ranges[parse_time(found.scheduled_for), found.schedule_id] = found
        if len(runs) == max_runs:
            break
    return Backlog([runs[each] for each in sorted(runs)], [ranges[each] for each in sorted(ranges)])


def _list_unresolved(session: Session, *, with_skips: bool) -> Iterator[ListedRun | RangeForm]:
    """Yield the backlog, reading no further than the caller. Work can appear more than once."""
    status = session.read(api.status())
    for row, task in _list_rows(session, status, with_skips=with_skips):
        if not row.resolution and not is_answered_by_holder(row):
            yield _of_schedule(row, task) if isinstance(row, RunForm) else row
    for job in session.report_progress(_list_jobs(session, status), "jobs listed"):
        if job.run_id is not None and not job.resolution:
            yield _of_job(job, job.run_id)


def _list_rows(session: Session, status: StatusForm, *, with_skips: bool) -> Iterator[Found]:
    stopped: list[RunOrRange] = []
    for row in session.report_progress(session.list_scheduled(state="Quiesced"), "stopped runs listed"):
        stopped.append(row)
        yield _with_task(row)
    outstanding_ids: set[str] = set()
    for row in session.report_progress(session.list_scheduled(outstanding=True), "outstanding occurrences listed"):
        if row.run_id is not None:
            outstanding_ids.add(row.run_id)
        yield _with_task(row)
    yield from list_failures(session, status, outstanding_ids, with_skips=with_skips)
    if with_skips:
        yield from map(_with_task, _list_skipped_meanwhile(session, stopped))


def _with_task(row: RunOrRange) -> Found:
    return Found(row, row.outstanding.task if row.outstanding else None)


def fetch_run(session: Session, run_id: str) -> ShowForm | None:
    """Return None if retention has deleted the run."""
    try:
        return session.read(api.run(run_id))
    except Failure as error:
        if error.code != "no_such_run":
            raise
        return None


def _of_schedule(run: RunForm, task: str | None) -> ListedRun:
    work = Work(schedule_of(run), ("--schedule", schedule_of(run)))
    shared = _work_of_target(run.namespace, task, run.endpoint) if task or run.endpoint else None
    return ListedRun(run.run_id, work, run.state, run.reason, first_due(run), shared)


def _of_job(job: JobForm, run_id: str) -> ListedRun:
    name, filters = _work_of_target(job.namespace, job.task, job.endpoint)
    return ListedRun(run_id, Work(name, (*filters, "--one-off")), job.state, job.reason, job.id)


def _work_of_target(namespace: str, task: str | None, endpoint: str | None) -> Work:
    target = f"task {task}" if task else f"endpoint {endpoint}"
    return Work(f"{target} in {namespace}", ("--namespace", namespace, "--task", task or f"endpoint:{endpoint}"))


def awaits_upstream(session: Session, skip: RangeForm) -> bool:
    """Return whether an unfinished run up the chain starts this work if it succeeds. That needs no decision.

    A dependant's skip is split off as soon as its upstream has a run, so the first time stands for all.
    """
    if skip.reason != NOT_SUCCEEDED:
        return False
    for upstream in _upstreams_of(session, skip):
        at = skip.scheduled_for
        for row in session.list_scheduled(schedule=upstream, since=at, until=at):
            if row.resolution:
                return False
            if isinstance(row, RunForm) and row.scheduled_for is not None:
                return row.state in IN_PROGRESS
    return False


def _upstreams_of(session: Session, skip: RangeForm) -> Iterator[str]:
    name = schedule_of(skip)
    try:
        while (found := session.read(api.schedules(schedule=name))) and found[0].after is not None:
            name = f"{skip.namespace}/{found[0].after}"
            yield name
    except Failure as error:
        if error.code not in {"no_such_schedule", "schedule_deleted"}:
            raise


def _list_jobs(session: Session, status: StatusForm) -> Iterator[JobForm]:
    if session.scope.schedule is not None:
        return
    jobs = api.jobs(namespace=session.scope.namespace, limit=MAX_ROWS)
    calls = [jobs.with_query(state="Quiesced"), jobs.with_query(outstanding=True)]
    since = parse_time(status.checked_at or status.now) - _STATUS_WINDOW
    recent = jobs.with_query(ended_since=since.isoformat())
    for each in status.unsuccessful_jobs:
        if session.scope.includes(each.namespace):
            state = _JOB_STATES.get(each.outcome, each.state)
            calls.append(recent.with_query(namespace=each.namespace, task=each.task, state=state))
    if "unsuccessful_jobs" in status.truncated:
        calls += [recent.with_query(state=state) for state in _JOB_STATES.values()]
    for call in calls:
        yield from (job for page in session.client.read_pages(call) for job in page.value)


def _list_skipped_meanwhile(session: Session, stopped: Iterable[RunOrRange]) -> Iterator[RunOrRange]:
    """Yield the skips that a lost run caused, and those of the dependants of work that is resolved as done."""
    skips = unlisted_skips(islice(session.list_scheduled(state="Skipped"), MAX_HISTORY))
    if not skips:
        return
    fetched = (fetch_run(session, each) for each in sorted(session.attested | main_blockers(skips)))
    yield from skipped_meanwhile(skips, stopped, filter(None, fetched))
