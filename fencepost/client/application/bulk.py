"""Reruns and cancels every match of a selection, for the blocking and the asyncio client."""

from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from typing import Any, Final, TypedDict

from fencepost.client import api, bulk
from fencepost.client.application.arguments import to_timestamp
from fencepost.client.application.errors import NotDone, OutcomeUnknown
from fencepost.client.application.retries import Retrier, new_key
from fencepost.client.bulk import BulkResult
from fencepost.client.failover import Steps
from fencepost.models.bulk import BulkAction, MatchesForm
from fencepost.models.calls import Read
from fencepost.models.common import JobStateName

_TIMES: Final = frozenset({"since", "until", "ended_since"})


class Filters(TypedDict, total=False):
    """The filters that lists and bulk actions share.

    Attributes:
        task: a task's name, or `endpoint:NAME` for webhooks.
        prefix: the start of a one-off job's ID.
        host: where the latest attempt ran.
        since: with `until`, bounds the due time, inclusively.
        ended_since: the earliest time at which the work finished.
    """

    namespace: str | None
    task: str | None
    prefix: str | None
    host: str | None
    since: datetime | None
    until: datetime | None
    ended_since: datetime | None


class BulkOptions(Filters, total=False):
    """Keyword arguments of both bulk actions.

    Attributes:
        schedule: NAMESPACE/NAME.
        one_off: only one-off jobs.
        dry_run: change nothing.
        progress: called with the result so far, after each batch.
        key: the key of an interrupted call to resume.
    """

    schedule: str | None
    one_off: bool
    state: JobStateName | Sequence[JobStateName] | None
    dry_run: bool
    progress: Callable[[BulkResult], object] | None
    key: str | None


def filter_query(given: Mapping[str, Any], allowed: type = Filters) -> dict[str, Any]:
    """Return the `Filters` among keyword arguments as query parameters; raise TypeError for one that is not allowed."""
    if unknown := given.keys() - allowed.__annotations__.keys():
        raise TypeError(f"unexpected keyword argument {min(unknown)!r}")
    names = [name for name in Filters.__annotations__ if name in given]
    return {name: to_timestamp(name, given[name]) if name in _TIMES else given[name] for name in names}


def bulk_steps(retrier: Retrier, action: BulkAction, options: BulkOptions, **overrides: bool) -> Steps[BulkResult]:
    """List a selection and change it in batches. Raises `NotDone` only if nothing was changed."""
    state = options.get("state")
    query = filter_query(options, BulkOptions) | {
        "schedule": options.get("schedule"),
        "one_off": options.get("one_off") or None,
        "state": state if state is None or isinstance(state, str) else ",".join(state),
    }
    if all(value is None for value in query.values()):
        raise TypeError("pass at least one filter, such as namespace or task")
    selection = api.matches(action=action).with_query(**query, **overrides)
    matches = (yield from _list_matches(retrier, selection)).matches
    result = BulkResult(str(options.get("key") or new_key()), len(matches))
    if options.get("dry_run"):
        result.add(map(bulk.preview, matches))
        return result
    for call in bulk.batches(selection, matches):
        try:
            result.add((yield from retrier.change(call, result.key, is_new=not options.get("key"))).results)
        except NotDone as error:
            if not result.changed:
                raise
            message = f"only {len(result.changed)} of {result.matched} were changed; repeat with key={result.key!r}"
            raise OutcomeUnknown(f"{message}: {error}", key=result.key, code=error.code, status=error.status) from error
        if (progress := options.get("progress")) is not None:
            progress(result)
    return result


def _list_matches(retrier: Retrier, selection: Read[MatchesForm]) -> Steps[MatchesForm]:
    listing = bulk.Listing(selection)
    while (call := listing.next_call()) is not None:
        listing.add((yield from retrier.read(call)).value)
    return listing.result()
