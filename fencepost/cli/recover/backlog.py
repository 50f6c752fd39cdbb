"""Reads from the cluster what awaits a decision."""

from collections.abc import Collection, Container, Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import islice
from typing import Final, NamedTuple

from fencepost.cli.output import parse_time
from fencepost.cli.recover.chains import (
    awaits_upstream,
    backfills_after_done_work,
    is_awaited,
    list_blockers,
    list_failed_holders,
    list_left_by_holders,
    list_undecided,
)
from fencepost.cli.recover.failures import MAX_HISTORY, Found, list_failures, list_failures_of
from fencepost.cli.recover.session import Session
from fencepost.client import api
from fencepost.client.lost_hosts import UNKNOWN_PAGE
from fencepost.client.records import (
    first_due,
    is_answered_by_holder,
    is_of_job,
    schedule_of,
)
from fencepost.client.skipped_work import NOT_SUCCEEDED, main_blockers, overlaps, skipped_meanwhile, unlisted_skips
from fencepost.errors import Failure, NoResponse
from fencepost.models.cluster import StatusForm
from fencepost.models.common import ActionForm
from fencepost.models.jobs import JobForm
from fencepost.models.queries import MAX_ROWS, RunOrRange
from fencepost.models.runs import RangeForm, RunForm, ShowForm, UnknownForm

_STATUS_WINDOW: Final = timedelta(hours=24)
_JOB_STATES: Final = {"failed": "Failed", "expired": "Skipped", "interrupted": "Unknown"}
"""By outcome in a status. Quiesced jobs are interrupted too, but are listed whatever their age."""


class Work(NamedTuple):
    """A schedule, or a task or endpoint in a namespace, with the filters of a bulk action that select it."""

    name: str
    schedule: str | None = None
    namespace: str | None = None
    task: str | None = None
    is_one_off: bool = False

    @property
    def filters(self) -> tuple[str, ...]:
        values = {"--schedule": self.schedule, "--namespace": self.namespace, "--task": self.task}
        words = tuple(word for option, value in values.items() if value for word in (option, value))
        return (*words, "--one-off") if self.is_one_off else words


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
    """The unsuccessful runs and skipped ranges in a session's scope, oldest first.

    Attributes:
        unexamined: the offered backfills whose occurrences could not be read.
        blocker_ids: the runs that are listed only because skipped work waits for them.
    """

    runs: Sequence[ListedRun]
    ranges: Sequence[RangeForm]
    unexamined: Sequence[ActionForm]
    blocker_ids: Container[str]

    def runs_in(self, *states: str) -> list[ListedRun]:
        return [each for each in self.runs if each.state in states]


def list_unconfirmed(session: Session) -> list[UnknownForm]:
    """Fetch all attempts that can be attested, including those outside the scope."""
    return session.client.read_all(api.unknown(limit=UNKNOWN_PAGE)).value


def find_unconfirmed(session: Session) -> list[UnknownForm]:
    """Fetch the attempts in the scope that need an attestation.

    A released one does only while `status` reports it, or outstanding work waits for it.
    """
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
    return reported | {run.run_id for run in others if run.run_id not in reported and is_awaited(session, run)}


def find_backlog(session: Session, *, with_skips: bool, max_runs: int | None = None) -> Backlog:
    """Fetch the work that is outstanding, was stopped without a result, or is a failure in `status`.

    Args:
        with_skips: also list skipped ranges, and what was skipped because of a lost run even if it is not required.
        max_runs: stop reading after this many runs.
    """
    runs: dict[str, ListedRun] = {}
    ranges: dict[tuple[datetime, str], RangeForm] = {}
    backfills = list(session.offered) if with_skips else []
    for found in _list_unresolved(session, with_skips=with_skips):
        if isinstance(found, ActionForm):
            backfills.append(found)
        elif isinstance(found, ListedRun):
            runs[found.run_id] = found
        elif with_skips and not awaits_upstream(session, found):
            ranges[parse_time(found.scheduled_for), found.schedule_id] = found
        if len(runs) == max_runs:
            break
    dependants, unexamined = _list_dependants(session, backfills, ranges.values())
    blockers = list(_list_blockers(session, ranges.values(), runs))
    for row in (*dependants, *blockers):
        if isinstance(row, RangeForm):
            ranges[parse_time(row.scheduled_for), row.schedule_id] = row
        elif not is_answered_by_holder(row):
            runs.setdefault(row.run_id, _of_schedule(row, task=None))
    return Backlog(
        runs=[runs[each] for each in sorted(runs)],
        ranges=[ranges[each] for each in sorted(ranges)],
        unexamined=unexamined,
        blocker_ids={row.run_id for row in blockers if row.run_id},
    )


def _list_blockers(session: Session, ranges: Collection[RangeForm], run_ids: Container[str]) -> Iterator[RunOrRange]:
    """Yield the work for which the listed skips wait, unless it is listed too."""
    yield from (run for run in list_failed_holders(session, ranges) if run.run_id not in run_ids)
    known = list(ranges)
    for skip in ranges:
        is_explained = skip.count == 1 and skip.blocked_by is not None and skip.blocked_by in run_ids
        if skip.reason != NOT_SUCCEEDED or is_explained:
            continue
        for row in list_blockers(session, skip):
            if isinstance(row, RunForm):
                if row.run_id not in run_ids:
                    yield row
            elif not any(each.schedule_id == row.schedule_id and overlaps(row, each) for each in known):
                known.append(row)
                yield row


def _list_dependants(
    session: Session, backfills: Iterable[ActionForm], listed: Iterable[RangeForm]
) -> tuple[list[RunOrRange], list[ActionForm]]:
    """Return the undecided work of these backfills that is not listed yet, and those that could not be examined."""
    known: dict[str, list[RunOrRange]] = {}
    for skip in listed:
        known.setdefault(skip.schedule_id, []).append(skip)
    found: list[RunOrRange] = []
    unexamined: list[ActionForm] = []
    for backfill in session.report_progress(backfills, "dependants read"):
        try:
            rows = list_undecided(session, backfill)
        except NoResponse:
            raise
        except Failure:
            unexamined.append(backfill)
            continue
        for row in rows:
            of_schedule = known.setdefault(row.schedule_id, [])
            if not any(overlaps(row, each) for each in of_schedule):
                of_schedule.append(row)
                found.append(row)
    return found, unexamined


def _list_unresolved(session: Session, *, with_skips: bool) -> Iterator[ListedRun | RangeForm | ActionForm]:
    """Yield the backlog, reading no further than the caller. Work can appear more than once."""
    status = session.read(api.status())
    skips = unlisted_skips(islice(session.list_scheduled(state="Skipped"), MAX_HISTORY)) if with_skips else []
    if with_skips:
        yield from backfills_after_done_work(session)
    if with_skips and session.scope.schedule is not None:
        yield from list_left_by_holders(session, session.scope.schedule)
    for row, task in _list_rows(session, status, skips, with_skips=with_skips):
        if not row.resolution and not is_answered_by_holder(row):
            yield _of_schedule(row, task) if isinstance(row, RunForm) else row
    for job in session.report_progress(_list_jobs(session, status), "jobs listed"):
        if job.run_id is not None and not job.resolution:
            yield _of_job(job, job.run_id)


def _list_rows(
    session: Session, status: StatusForm, skips: Sequence[RunOrRange], *, with_skips: bool
) -> Iterator[Found]:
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
    if skips:
        suspects = (fetch_run(session, each) for each in sorted(session.attested | main_blockers(skips)))
        yield from map(_with_task, skipped_meanwhile(skips, stopped, filter(None, suspects)))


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
    work = Work(schedule_of(run), schedule=schedule_of(run))
    shared = _work_of_target(run.namespace, task, run.endpoint) if task or run.endpoint else None
    return ListedRun(run.run_id, work, run.state, run.reason, first_due(run), shared)


def _of_job(job: JobForm, run_id: str) -> ListedRun:
    work = _work_of_target(job.namespace, job.task, job.endpoint)._replace(is_one_off=True)
    return ListedRun(run_id, work, job.state, job.reason, job.id)


def _work_of_target(namespace: str, task: str | None, endpoint: str | None) -> Work:
    target = f"task {task}" if task else f"endpoint {endpoint}"
    return Work(f"{target} in {namespace}", namespace=namespace, task=task or f"endpoint:{endpoint}")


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
