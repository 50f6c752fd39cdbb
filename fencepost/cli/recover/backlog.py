"""Reads from the cluster what awaits a decision."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import timedelta
from itertools import islice
from typing import Final, NamedTuple

from fencepost.cli.output import parse_time
from fencepost.cli.recover.session import Session
from fencepost.client import api
from fencepost.client.lost_hosts import UNKNOWN_PAGE
from fencepost.client.records import (
    IN_PROGRESS,
    blocking_run,
    first_due,
    last_attempt,
    last_due,
    occurrence_count,
    schedule_of,
)
from fencepost.errors import Failure
from fencepost.models.cluster import StatusForm
from fencepost.models.jobs import ALL_JOBS, JobForm
from fencepost.models.queries import MAX_ROWS, RunOrRange
from fencepost.models.resolutions import DONE
from fencepost.models.runs import RangeForm, RunForm, ShowForm, UnknownForm
from fencepost.models.schedules import REPLAYABLE

MAX_HISTORY: Final = 5_000
"""How many rows a search of history reads. Outstanding and stopped work is always listed in full."""
MAX_BLOCKERS: Final = 10
"""How many of the runs that caused a schedule's skips are read. A lost run causes more skips than a slow one."""
NOT_SUCCEEDED: Final = "not_succeeded"
_STATUS_WINDOW: Final = timedelta(hours=24)
_JOB_STATES: Final = {"failed": "Failed", "expired": "Skipped", "interrupted": "Unknown"}
"""By outcome in a status. Quiesced jobs are interrupted too, but are listed whatever their age."""


class ListedRun(NamedTuple):
    """A run that has no success and no resolution.

    Attributes:
        work: its schedule or task, with the namespace.
        error: a job's exception, or a scheduled run's exit code or HTTP status.
        filters: the options of a bulk command that select `work`.
        label: a job's ID, or a scheduled run's time, by which lists are sorted.
    """

    run_id: str
    work: str
    state: str
    reason: str | None
    error: str
    filters: Sequence[str]
    label: str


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
    if not any(row.released for row in rows):
        return rows
    reported = {each.run_id for each in find_backlog(session, with_skips=False).runs}
    return [row for row in rows if not row.released or row.restored or row.run_id in reported]


def find_backlog(session: Session, *, with_skips: bool) -> Backlog:
    """Fetch the work that is outstanding, was stopped without a result, or is a failure in `status`.

    Args:
        with_skips: also list skipped ranges, and what was skipped because of a lost run even if it is not required.
    """
    status = session.read(api.status())
    stopped = list(_list_scheduled(session, state="Quiesced"))
    rows = [*stopped, *_list_scheduled(session, outstanding=True), *_list_failures(session, status)]
    if with_skips:
        rows += _list_skipped_meanwhile(session, stopped)
    rows = [row for row in rows if not row.resolution]
    runs = {row.run_id: _of_schedule(row) for row in rows if isinstance(row, RunForm)}
    for job in _list_jobs(session, status):
        if job.run_id is not None and not job.resolution:
            runs[job.run_id] = _of_job(job, job.run_id)
    ranges = {
        (parse_time(row.scheduled_for), row.schedule_id): row
        for row in rows
        if with_skips and isinstance(row, RangeForm) and not awaits_upstream(session, row)
    }
    return Backlog([runs[each] for each in sorted(runs)], [ranges[each] for each in sorted(ranges)])


def fetch_run(session: Session, run_id: str) -> ShowForm | None:
    """Return None if retention has deleted the run."""
    try:
        return session.read(api.run(run_id))
    except Failure as error:
        if error.code != "no_such_run":
            raise
        return None


def _of_schedule(run: RunForm) -> ListedRun:
    last = last_attempt(run)
    code = last and (last.exit_code or last.http_status)
    return ListedRun(
        run.run_id,
        schedule_of(run),
        run.state,
        run.reason,
        str(code or ""),
        ("--schedule", schedule_of(run)),
        first_due(run),
    )


def _of_job(job: JobForm, run_id: str) -> ListedRun:
    target = f"task {job.task}" if job.task else f"endpoint {job.endpoint}"
    error = job.error if job.state == "Failed" else None
    filters = ("--namespace", job.namespace, "--task", job.task or f"endpoint:{job.endpoint}", "--one-off")
    return ListedRun(run_id, f"{target} in {job.namespace}", job.state, job.reason, error or "", filters, job.id)


def awaits_upstream(session: Session, skip: RangeForm) -> bool:
    """Return whether an unfinished run up the chain starts this work if it succeeds. That needs no decision.

    A dependant's skip is split off as soon as its upstream has a run, so the first time stands for all.
    """
    if skip.reason != NOT_SUCCEEDED:
        return False
    for upstream in _upstreams_of(session, skip):
        at = skip.scheduled_for
        for row in _list_scheduled(session, schedule=upstream, since=at, until=at):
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


def _list_scheduled(session: Session, **filters: str | int) -> Iterator[RunOrRange]:
    scope = session.scope
    call = api.runs(namespace=scope.namespace, schedule=scope.schedule, exclude=ALL_JOBS, limit=MAX_ROWS)
    return session.client.read_history(call.with_query(**filters))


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
        yield from session.client.read_all(call).value


def _list_failures(session: Session, status: StatusForm) -> Iterator[RunOrRange]:
    """Yield the failed, Unknown and missed occurrences of each unhealthy schedule, back to its last success."""
    named_runs = {each.name: each.run_id for each in status.troubled}
    if "troubled" in status.truncated:
        for each in session.client.read_all(api.schedules(only="troubled")).value:
            named_runs.setdefault(f"{each.namespace}/{each.name}", None)
    for name in filter(session.scope.includes, named_runs):
        named_run = named_runs[name]
        for row in islice(_list_scheduled(session, schedule=name), MAX_HISTORY):
            # A rerun's success settles only itself, so the failure that the status names may be older.
            if row.state == "Succeeded" and (named_run is None or row.run_id < named_run):
                break
            if row.state in {"Failed", "Unknown"} or row.reason == "missed_window":
                yield row


def _list_skipped_meanwhile(session: Session, stopped: Iterable[RunOrRange]) -> Iterator[RunOrRange]:
    """Yield the skips that a lost run caused, and those of the dependants of work that is resolved as done."""
    recent = islice(_list_scheduled(session, state="Skipped"), MAX_HISTORY)
    skips = [row for row in recent if row.scheduled_for and not row.resolution and not row.outstanding]
    if not skips:
        return
    fetched = (fetch_run(session, each) for each in sorted(session.attested | _main_blockers(skips)))
    suspects = [run for run in fetched if run is not None]
    done = {run.run_id for run in suspects if run.resolution and run.resolution.outcome == DONE}
    lost: dict[str, list[RunOrRange | ShowForm]] = {}
    for run in (*stopped, *filter(_was_lost, suspects)):
        lost.setdefault(run.schedule_id, []).append(run)
    for row in skips:
        if row.reason == NOT_SUCCEEDED and blocking_run(row) in done:
            yield row
        if row.reason in REPLAYABLE and any(_was_skipped_during(row, run) for run in lost.get(row.schedule_id, ())):
            yield row


def _main_blockers(skips: Iterable[RunOrRange]) -> set[str]:
    counts: dict[str, Counter[str]] = {}
    for row in skips:
        if (run_id := blocking_run(row)) is not None:
            counts.setdefault(row.schedule_id, Counter())[run_id] += occurrence_count(row)
    return {run_id for each in counts.values() for run_id, _ in each.most_common(MAX_BLOCKERS)}


def _was_lost(run: ShowForm) -> bool:
    """Its state does not show that once it has been rerun, or its worker has returned with the result."""
    return any(each.to_state in {"Unknown", "Quiesced"} for each in run.events)


def _was_skipped_during(skip: RunOrRange, run: RunOrRange | ShowForm) -> bool:
    if blocking_run(skip) is not None:
        return blocking_run(skip) == run.run_id
    first, last = parse_time(first_due(skip)), parse_time(last_due(skip))
    return any(
        parse_time(each.started_at or first_due(run)) <= last and first <= parse_time(each.ended_at)
        for each in run.attempts
        if each.ended_at is not None
    )
