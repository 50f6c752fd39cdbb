"""Reruns, cancels or resolves every match of a selection, for the blocking and the asyncio client."""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from datetime import datetime
from typing import Any, NamedTuple

from fencepost.client import api, bulk
from fencepost.client.application.arguments import to_timestamp
from fencepost.client.application.change_warnings import log_warnings
from fencepost.client.application.errors import NotDone, OutcomeUnknown
from fencepost.client.application.retries import Retrier, new_key, unsettled
from fencepost.client.bulk import BulkResult
from fencepost.client.messages import Steps
from fencepost.models.bulk import BatchResult, BulkAction, MatchesForm
from fencepost.models.calls import Change, Read
from fencepost.models.common import JobStateName
from fencepost.models.resolutions import Decision


class Filters(NamedTuple):
    """The filters that lists and bulk actions share; see `Client.runs`."""

    namespace: str | None
    task: str | None
    prefix: str | None
    host: str | None
    since: datetime | None
    until: datetime | None
    ended_since: datetime | None
    outstanding: bool = False

    def query(self) -> dict[str, Any]:
        times = {name: to_timestamp(name, getattr(self, name)) for name in ("since", "until", "ended_since")}
        # False selects everything, so it must not count as the filter that a bulk action needs.
        return self._asdict() | times | {"outstanding": self.outstanding or None}


class BulkOptions(NamedTuple):
    """The arguments that all bulk actions share; see `Client.rerun_many`."""

    filters: Filters
    schedule: str | None
    one_off: bool
    state: JobStateName | Sequence[JobStateName] | None
    dry_run: bool
    progress: Callable[[BulkResult], object] | None
    key: str | None


def bulk_steps(
    retrier: Retrier,
    action: BulkAction,
    options: BulkOptions,
    timeout_ms: int | None = None,
    resolution: tuple[Decision, str] | None = None,
    **overrides: bool,
) -> Steps[BulkResult]:
    """List a selection and change it in batches. Raises `NotDone` only if nothing was changed.

    Args:
        resolution: the outcome and the reason, for the action `resolve`.
    """
    decision, because = resolution or (None, None)
    state = options.state
    query = options.filters.query() | {
        "schedule": options.schedule,
        "one_off": options.one_off or None,
        "state": state if state is None or isinstance(state, str) else ",".join(state),
    }
    if all(value is None for value in query.values()):
        raise TypeError("pass at least one filter, such as namespace or task")
    selection = api.matches(action=action).with_query(**query, **overrides)
    try:
        found = yield from _list_matches(retrier, selection)
    except NotDone as error:
        if not options.key or options.dry_run:
            raise
        if error.code == bulk.NO_SUCH_SCHEDULE:
            refused = bulk.empty_batch(selection, decision).with_query(because=because)
            with suppress(OutcomeUnknown):  # this raises `NotDone` only for a stored refusal
                yield from retrier.change(refused, str(options.key))
        raise unsettled(str(options.key), error) from error
    matches, result = found.matches, bulk.start_result(str(options.key or new_key()), found)
    if options.dry_run:
        result.add(map(bulk.preview, matches))
        return result
    calls = (batch.with_query(because=because) for batch in bulk.batches(selection, matches, timeout_ms, decision))
    try:
        yield from _send_batches(retrier, calls, options, result)
    finally:
        log_warnings(result)  # also those of the batches before a failure
    return result


def _send_batches(
    retrier: Retrier, calls: Iterable[Change[BatchResult]], options: BulkOptions, result: BulkResult
) -> Steps[None]:
    """Send each batch, and add its outcomes to `result`."""
    for call in calls:
        try:
            result.add((yield from retrier.change(call, result.key, is_new=not options.key)).results)
        except NotDone as error:
            if not result.changed:
                raise
            message = f"only {len(result.changed)} of {result.matched} were changed; repeat with key={result.key!r}"
            raise OutcomeUnknown(f"{message}: {error}", key=result.key, code=error.code, status=error.status) from error
        if options.progress is not None:
            options.progress(result)


def _list_matches(retrier: Retrier, selection: Read[MatchesForm]) -> Steps[MatchesForm]:
    listing = bulk.Listing(selection)
    while (call := listing.next_call()) is not None:
        listing.add((yield from retrier.read(call)).value)
    return listing.result()
