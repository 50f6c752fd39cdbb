"""Reads the details of a group of runs, and reads them again before an answer is sent."""

from collections.abc import Iterator, Sequence
from typing import Final

from fencepost.cli.recover.backlog import ListedRun, fetch_run
from fencepost.cli.recover.questions import MAX_PREVIEWED
from fencepost.cli.recover.run_details import fetch_arguments
from fencepost.cli.recover.run_groups import work_of
from fencepost.cli.recover.session import Session
from fencepost.client import api
from fencepost.client.bulk import Listing
from fencepost.models.bulk import MAX_BATCH, MatchesForm, MatchForm
from fencepost.models.calls import Read
from fencepost.models.runs import ShowForm

RUNS_PER_PAGE: Final = 20
"""About how many runs' details cost as much as a page of matches."""


class RunReader:
    """Reads the runs of one group, and shows its progress.

    Attributes:
        arguments: by run ID. They are read only once.
    """

    def __init__(self, session: Session, group: Sequence[ListedRun]) -> None:
        self.arguments: dict[str, str] = {}
        self._session = session
        self._details: dict[str, ShowForm] = {}
        self._reruns = _preview_reruns(session, group)

    def read(self, listed: Sequence[ListedRun]) -> dict[str, ShowForm]:
        """Return the current details of the runs that retention has not deleted, by ID."""
        session = self._session
        if len(listed) > MAX_PREVIEWED:
            subject = f"{len(listed)} runs of {work_of(listed).name}"
            session.dialog.show(f"Checking {subject} for changes..." if self._details else f"Reading {subject}...")
        known = {each.run_id for each in listed} & self._details.keys()
        details = {run.run_id: run for run in self._list_unchanged(known)}
        others = [each for each in listed if each.run_id not in details]
        for each in session.report_progress(others, f"of {len(others):,} runs read"):
            if (run := fetch_run(session, each.run_id)) is None:
                continue
            details[run.run_id] = self._details[run.run_id] = run
            if run.run_id not in self.arguments:
                self.arguments[run.run_id] = fetch_arguments(session, run)
        return details

    def _list_unchanged(self, run_ids: set[str]) -> Iterator[ShowForm]:
        """Yield those whose details still hold, with one request for each page of runs."""
        if self._reruns is None:
            return
        listing, missing = Listing(self._reruns), set(run_ids)
        for _ in range(len(run_ids) // RUNS_PER_PAGE):
            if not missing or (call := listing.next_call()) is None:
                return
            listing.add(page := self._session.read(call))
            for match in page.matches:
                if match.run is None or match.run.run_id not in missing:
                    continue
                missing.remove(match.run.run_id)
                if _is_unchanged(run := self._details[match.run.run_id], match):
                    yield run


def _preview_reruns(session: Session, group: Sequence[ListedRun]) -> Read[MatchesForm] | None:
    """Return a preview that refuses each run which changes from now on; None if each must be read again."""
    if len(group) <= MAX_BATCH or group[0].state != "Failed":
        return None
    work = work_of(group)
    selection = api.matches(action="rerun", state="Failed", permanent=True, may_have_run=True)
    selection = selection.with_query(schedule=work.schedule, namespace=work.namespace, task=work.task)
    mark = session.read(selection).mark
    return selection.with_query(mark=mark) if mark else None


def _is_unchanged(run: ShowForm, match: MatchForm) -> bool:
    """The preview's mark covers the run, its schedule and its manual runs, but not every caution."""
    if match.refusal is not None:
        return False
    if any(each.state != "Failed" for each in run.attempts):
        return False  # a worker may list a lost attempt as still running, which only the details show
    return (match.reasons, match.dependants) == (run.reasons, run.dependants)
