"""Lists the failures of the schedules that `status` reports as unhealthy, whether or not they are outstanding."""

from collections.abc import Callable, Container, Iterable, Iterator
from itertools import islice, takewhile
from typing import Final, NamedTuple

from fencepost.cli.output import parse_time
from fencepost.cli.recover.session import Session
from fencepost.client import api
from fencepost.client.bulk import Listing
from fencepost.client.records import first_due, schedule_of
from fencepost.models.cluster import StatusForm
from fencepost.models.queries import RunOrRange
from fencepost.models.runs import RunForm
from fencepost.models.schedules import ScheduleForm

MAX_HISTORY: Final = 5_000
"""How many rows a search of history reads. Outstanding and stopped work is always listed in full."""
RECENT_STATES: Final = 50
"""The most that a list of schedules returns for each."""
HISTORIES_PER_PAGE: Final = 10
"""About how many schedules' histories cost as much as a page of the list of all failed runs."""


class Found(NamedTuple):
    """A row of a schedule's history, and the task that the schedule calls, if any."""

    row: RunOrRange
    task: str | None


def list_failures(
    session: Session, status: StatusForm, outstanding_ids: Container[str], *, with_skips: bool
) -> Iterator[Found]:
    """Yield the failed occurrences of each unhealthy schedule, back to its last success.

    After an outage, thousands can be unhealthy. One list of all failed runs then replaces most of their histories.

    Args:
        with_skips: also yield every missed occurrence. Otherwise, only some are yielded.
    """
    yield from _read_named(session, status, session.scope.includes)
    others = list(_list_unnamed(session, status, RECENT_STATES if with_skips else 0))
    failed = _list_failed_runs(session, max_pages=len(others) // HISTORIES_PER_PAGE)
    if failed is None:
        yield from _read_histories(session, others)
        return
    unclear: list[ScheduleForm] = []
    for schedule in others:
        runs = failed.get(_name_of(schedule), [])
        is_clear = all(run.run_id in outstanding_ids or _follows_last_success(run, schedule) for run in runs)
        if is_clear and not _may_have_missed(schedule):
            yield from (Found(run, schedule.task or None) for run in runs)
        else:
            unclear.append(schedule)
    yield from _read_histories(session, unclear)


def list_failures_of(session: Session, status: StatusForm, names: Container[str]) -> Iterator[Found]:
    """Yield the failed, Unknown and missed occurrences of those of these schedules that are unhealthy."""
    yield from _read_named(session, status, names.__contains__)
    others = [each for each in _list_unnamed(session, status, recent=0) if _name_of(each) in names]
    yield from _read_histories(session, others)


def _read_named(session: Session, status: StatusForm, is_wanted: Callable[[str], bool]) -> Iterator[Found]:
    for each in status.troubled:
        if is_wanted(each.name):
            yield from (Found(row, each.task) for row in _read_history(session, each.name, each.run_id))


def _list_unnamed(session: Session, status: StatusForm, recent: int) -> Iterator[ScheduleForm]:
    """Yield the unhealthy schedules in the scope for which the status has no room."""
    if "troubled" not in status.truncated:
        return
    named = {each.name for each in status.troubled}
    pages = session.client.read_pages(api.schedules(only="troubled", match=session.scope.name or None, recent=recent))
    for each in session.report_progress((each for page in pages for each in page.value), "unhealthy schedules listed"):
        if session.scope.includes(_name_of(each)) and _name_of(each) not in named:
            yield each


def _list_failed_runs(session: Session, max_pages: int) -> dict[str, list[RunForm]] | None:
    """Return the unresolved Failed runs by schedule; None if listing them takes more than `max_pages`."""
    listing = Listing(api.matches(action="resolve", state="Failed", namespace=session.scope.namespace))

    def read_pages() -> Iterator[RunForm]:
        for _ in range(max_pages):
            if (call := listing.next_call()) is None:
                return
            listing.add(page := session.read(call))
            yield from (each.run for each in page.matches if each.run is not None)

    by_schedule: dict[str, list[RunForm]] = {}
    for run in session.report_progress(read_pages(), "failed runs listed"):
        if not run.resolution:
            by_schedule.setdefault(schedule_of(run), []).append(run)
    return by_schedule if listing.next_call() is None else None


def _follows_last_success(run: RunForm, schedule: ScheduleForm) -> bool:
    """A run that was due while the last success was still waiting or running may follow it too."""
    return schedule.last_success is None or parse_time(first_due(run)) > parse_time(schedule.last_success)


def _may_have_missed(schedule: ScheduleForm) -> bool:
    since_success = list(takewhile(lambda state: state != "Succeeded", reversed(schedule.recent or ())))
    return "Skipped" in since_success or len(since_success) == RECENT_STATES


def _read_histories(session: Session, schedules: Iterable[ScheduleForm]) -> Iterator[Found]:
    for each in session.report_progress(schedules, "schedules' histories read"):
        yield from (Found(row, each.task or None) for row in _read_history(session, _name_of(each), named_run=None))


def _read_history(session: Session, name: str, named_run: str | None) -> Iterator[RunOrRange]:
    for row in islice(session.list_scheduled(schedule=name), MAX_HISTORY):
        # A rerun's success settles only itself, so the failure that the status names may be older.
        if row.state == "Succeeded" and (named_run is None or row.run_id < named_run):
            break
        if row.state in {"Failed", "Unknown"} or row.reason == "missed_window":
            yield row


def _name_of(schedule: ScheduleForm) -> str:
    return f"{schedule.namespace}/{schedule.name}"
