"""Builds the requests of a bulk rerun, cancellation or resolution, for the CLI, the console and the Python client to send."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import batched
from typing import Final
from urllib.parse import unquote

from msgspec import UNSET, UnsetType

from fencepost.client.formatting import plural
from fencepost.client.records import schedule_of
from fencepost.models.bulk import (
    CANCEL_BATCH,
    MAX_BATCH,
    NOT_SELECTED,
    RERUN_BATCH,
    RESOLVE_BATCH,
    RETRY_NOW_BATCH,
    BatchResult,
    CancelBatchBody,
    ItemResult,
    MatchesForm,
    MatchForm,
    RefusalForm,
    RerunBatchBody,
    ResolveBatchBody,
    RetryNowBatchBody,
)
from fencepost.models.calls import Change, Read
from fencepost.models.jobs import JobName
from fencepost.models.outstanding.resolutions import Decision
from fencepost.models.runs import DependantForm

NO_SUCH_SCHEDULE: Final = "no_such_schedule"
NO_RUN: Final = "no_run"
"""The Python clients' refusal of an outstanding range of skipped occurrences."""
RERUN_OPTIONS: Final = ("succeeded", "force", "permanent", "current", "may_have_run")
"""The switches that a rerun passes both to its selection and to its batches."""
EXPECTED_REFUSALS: Final = frozenset(
    {"terminal", "not_pending", "not_ended", "no_such_run", "no_such_job", "permanent", NOT_SELECTED.code}
    | {"resolved", "not_resolved", "already_succeeded", "not_retrying", "retry_already_due"}
)
"""Codes of work that has moved on since it was listed, or that the caller did not ask for."""


@dataclass(slots=True)
class BulkResult:
    """The progress or result of a bulk action.

    Attributes:
        key: pass it to the same call to resume the action.
        matched: the number of runs and jobs that the selection found.
        changed: the runs and jobs that the action changed, under this `key`; in a dry run, those that it would change.
        left: those that it did not change, each with the reason in `refusal`. They include interrupted (Quiesced) runs
            if a rerun names no `state`, and skipped occurrences of required work, with the code `no_run`.
    """

    key: str
    matched: int
    changed: list[ItemResult] = field(default_factory=list)
    left: list[ItemResult] = field(default_factory=list)

    @property
    def cancelled(self) -> list[ItemResult]:
        """The changed items that are Cancelled. One whose rerun was cancelled has its earlier result instead."""
        return [each for each in self.changed if each.state == "Cancelled"]

    @property
    def cancelling(self) -> list[ItemResult]:
        """The changed items whose work was only asked to stop. It may still succeed or fail; `wait` returns the result."""
        return [each for each in self.changed if each.state == "Cancelling"]

    @property
    def outdated(self) -> list[ItemResult]:
        """The changed items whose schedule was edited, and whose rerun still uses the old definition."""
        return [each for each in self.changed if each.definition_changed]

    @property
    def in_doubt(self) -> list[ItemResult]:
        """The changed items whose rerun may repeat an effect."""
        return [each for each in self.changed if each.in_doubt]

    @property
    def dependants(self) -> list[DependantForm]:
        """The schedules that run after the rerun work, each listed once per rerun."""
        return [dependant for each in self.changed for dependant in each.dependants or ()]

    def add(self, results: Iterable[ItemResult]) -> None:
        for each in results:
            (self.changed if each.refusal is None else self.left).append(each)

    def refusals(self) -> list[tuple[RefusalForm, int]]:
        """Return each refusal with its count, the most frequent first."""
        return Counter(each.refusal for each in self.left if each.refusal is not None).most_common()


def start_result(key: str, found: MatchesForm) -> BulkResult:
    """Return the result of an action that has only listed its selection."""
    return BulkResult(key, len(found.matches) + len(found.unselected), left=list(map(preview, found.unselected)))


def describe_not_cancelled(states: Mapping[str, int]) -> list[str]:
    """Describe the accepted cancellations that left a run other than Cancelled, given the number in each state."""
    stopping = states.get("Cancelling", 0)
    finished = sum(states.values()) - stopping - states.get("Cancelled", 0)
    counted = (
        (stopping, f"{plural(stopping, 'run was', 'runs were')} asked to stop, and may still succeed"),
        (finished, f"{plural(finished, 'run keeps', 'runs keep')} the result of an earlier attempt"),
    )
    return [text for count, text in counted if count]


def describe_doubt(count: int) -> str:
    """Describe the reruns that may repeat an effect."""
    return f"{plural(count, 'rerun')} may repeat an effect of an earlier attempt or of another run"


class Listing:
    """Collects the pages of a selection. Work that changes state between two pages appears once."""

    def __init__(self, selection: Read[MatchesForm]) -> None:
        self._selection = selection
        self._last: MatchesForm | None = None
        self._found: dict[str, MatchForm] = {}
        self._unselected: list[MatchForm] = []
        self._mark: str | UnsetType = UNSET

    def next_call(self) -> Read[MatchesForm] | None:
        """Return the request for the next page, or None after the last."""
        if (last := self._last) is None:
            return self._selection
        return None if last.next is None else self._selection.with_query(as_of=last.as_of, after=last.next)

    def add(self, page: MatchesForm) -> None:
        self._last = page
        self._unselected += page.unselected
        self._mark = self._mark or page.mark  # a later one would hide changes to the earlier pages
        for match in page.matches:
            self._found.setdefault(_identity(match), match)

    def result(self) -> MatchesForm:
        """Return the pages so far as one."""
        assert self._last is not None, "a selection has at least one page"
        return MatchesForm(
            list(self._found.values()), self._last.as_of, self._last.next, self._unselected, mark=self._mark
        )


def _identity(match: MatchForm) -> str:
    """Return a one-off job's name, which it keeps when it gets a run, or another run's ID."""
    if match.job is not None:
        return f"{match.job.namespace}/job:{match.job.id}"
    assert match.run is not None, "a match is a job or a run"
    return unquote(schedule_of(match.run)) if match.run.schedule.startswith("job:") else match.run.run_id


def preview(match: MatchForm) -> ItemResult:
    """Return a match as the result of a dry run, with its current state."""
    if match.job is not None:
        return ItemResult(job=f"{match.job.namespace}/{match.job.id}", state=match.job.state, refusal=match.refusal)
    assert match.run is not None, "a match is a job or a run"
    return ItemResult(
        run_id=match.run.run_id,
        state=match.run.state,
        refusal=match.refusal,
        definition_changed=match.definition_changed,
        dependants=match.dependants,
        in_doubt=match.in_doubt,
    )


def batches(
    selection: Read[MatchesForm],
    matches: Sequence[MatchForm],
    timeout_ms: int | None = None,
    decision: Decision | None = None,
) -> Iterator[Change[BatchResult]]:
    """Yield the requests that apply a selection's action to its matches. Send all of them under one key.

    Args:
        decision: required for the action `resolve`.
    """
    query = selection.query
    only_pending = "Active" not in str(query.get("state") or "Active")
    for batch in batched(matches, MAX_BATCH, strict=False):
        run_ids = [each.run.run_id for each in batch if each.run is not None]
        if query["action"] == "rerun":
            options = {name: bool(query.get(name)) for name in RERUN_OPTIONS}
            mark = str(query["mark"]) if query.get("mark") else None
            yield RERUN_BATCH.call(RerunBatchBody(run_ids, timeout_ms=timeout_ms, schedule=None, mark=mark, **options))
        elif query["action"] == "retry_now":
            yield RETRY_NOW_BATCH.call(RetryNowBatchBody(run_ids))
        elif query["action"] == "resolve":
            assert decision is not None, "a resolution has no default outcome"
            yield RESOLVE_BATCH.call(ResolveBatchBody(run_ids, decision))
        else:
            jobs = [JobName(each.job.namespace, each.job.id) for each in batch if each.job is not None]
            yield CANCEL_BATCH.call(CancelBatchBody(run_ids, jobs, only_pending))


def empty_batch(selection: Read[MatchesForm], decision: Decision | None = None) -> Change[BatchResult]:
    """Return a request that changes nothing. It has the owner store the refusal of a selection's unknown schedule."""
    action, schedule = selection.query["action"], str(selection.query["schedule"])
    if action == "rerun":
        return RERUN_BATCH.call(RerunBatchBody([], schedule=schedule))
    if action == "retry_now":
        return RETRY_NOW_BATCH.call(RetryNowBatchBody([], schedule))
    if action == "cancel":
        return CANCEL_BATCH.call(CancelBatchBody(schedule=schedule))
    assert decision is not None, "a resolution has no default outcome"
    return RESOLVE_BATCH.call(ResolveBatchBody([], decision, schedule))
