"""Reads the cluster's list of what awaits a decision."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import islice
from typing import Final

from fencepost.cli.recover.session import PROGRESS_ROWS, Session
from fencepost.client import api
from fencepost.client.lost_hosts import UNKNOWN_PAGE
from fencepost.errors import Failure
from fencepost.models.outstanding.decisions import DecisionForm
from fencepost.models.queries import MAX_ROWS
from fencepost.models.runs import ShowForm, UnknownForm

ITEMS_PER_REQUEST: Final = 10
"""About how many items of the list cost as much as one run's details."""
FIRST_PORTION: Final = 1_000
MAX_PORTION: Final = 10_000
PORTION_PAGE: Final = 500


def list_decisions(session: Session, *states: str, brief: bool = False, progress: str = "") -> list[DecisionForm]:
    """Fetch the items in the session's scope that have one of these states.

    Args:
        progress: what to call them in progress lines; empty for none.
    """
    scope = session.scope
    call = api.decisions(
        namespace=scope.namespace, schedule=scope.schedule, state=",".join(states), brief=brief, limit=MAX_ROWS
    )
    items: Iterable[DecisionForm] = (item for page in session.client.read_pages(call) for item in page.value)
    if progress:
        items = session.report_progress(items, progress)
    # An item that changes between two pages may appear on both.
    return list({item.key: item for item in items}.values())


def list_in_portions(session: Session, *states: str) -> Iterator[list[DecisionForm]]:
    """Yield the same items a portion at a time, each read only when the previous one has been asked about.

    The first is small, so that the first question comes at once however many runs have failed.
    """
    scope, size = session.scope, FIRST_PORTION
    call = api.decisions(namespace=scope.namespace, schedule=scope.schedule, state=",".join(states), limit=PORTION_PAGE)
    pages = replace(session.client, prefetch=False).read_pages(call)
    items = session.report_progress((item for page in pages for item in page.value), "runs listed")
    while portion := list(islice(items, size)):
        if len(portion) == size:
            session.dialog.show(f"The next questions cover {size:,} runs. Any others follow after them.")
        yield list({item.key: item for item in portion}.values())
        size = MAX_PORTION


def list_unconfirmed(session: Session) -> list[UnknownForm]:
    """Fetch all attempts that can be attested, including those outside the scope."""
    return session.client.read_all(api.unknown(limit=UNKNOWN_PAGE)).value


def find_unconfirmed(session: Session) -> list[UnknownForm]:
    """Fetch the attempts in the scope that need an attestation. A released one does only while its run is listed."""
    rows = [row for row in list_unconfirmed(session) if session.scope.includes(f"{row.namespace}/{row.schedule}")]
    if not any(row.released for row in rows):
        return rows
    listed = {item.run_id for item in list_decisions(session, "Unknown", "Cancelling", "Quiesced", brief=True)}
    return [row for row in rows if not row.released or row.restored or row.run_id in listed]


def fetch_run(session: Session, run_id: str) -> ShowForm | None:
    """Return None if retention has deleted the run."""
    try:
        return session.read(api.run(run_id))
    except Failure as error:
        if error.code != "no_such_run":
            raise
        return None


def refresh_runs(session: Session, items: Sequence[DecisionForm], total: int) -> dict[str, ShowForm]:
    """Return the current details of listed runs in one state, by key. It lacks those that retention has deleted.

    Args:
        total: the length of the list that had these items.
    """
    details = {}
    if len(items) > max(ITEMS_PER_REQUEST, total // ITEMS_PER_REQUEST):
        if total >= PROGRESS_ROWS:
            session.dialog.show(f"Checking {len(items):,} runs for changes...")
        details = _refresh_by_page(session, items)
    for item in items:
        if item.key not in details and (run := fetch_run(session, item.key)):
            details[item.key] = run
    return details


def _refresh_by_page(session: Session, items: Sequence[DecisionForm]) -> dict[str, ShowForm]:
    """Omit the runs that must be read one at a time."""
    is_brief = all(map(_changes_only_with_revision, items))
    current = {item.key: item for item in list_decisions(session, items[0].state, brief=is_brief)}
    if not is_brief:
        return {key: item.run for key, item in current.items() if item.run}
    unchanged = (item for item in items if item.key in current and current[item.key].revision == item.revision)
    return {item.key: item.run for item in unchanged if item.run}


def _changes_only_with_revision(item: DecisionForm) -> bool:
    """A job has no edits, manual runs or dependants. But a worker can still report on an attempt that has no result."""
    return (
        item.job_id is not None and item.run is not None and all(each.state == "Failed" for each in item.run.attempts)
    )
