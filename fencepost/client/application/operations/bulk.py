"""Reruns, cancels or resolves every match of a selection."""

from __future__ import annotations  # `help` then shows the public names of types

from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Unpack

from fencepost.client import api, bulk
from fencepost.client.application.arguments import Duration, check_resolution, to_whole_units
from fencepost.client.application.change_warnings import log_warnings
from fencepost.client.application.errors import NotDone, OutcomeUnknown
from fencepost.client.application.operations.base import BaseOperations, read_rows
from fencepost.client.application.options import BulkOptions, filter_query
from fencepost.client.application.results import BulkResult
from fencepost.client.application.retries import Retrier, new_key, unsettled
from fencepost.client.messages import Steps
from fencepost.models.bulk import BatchResult, BulkAction, ItemResult, MatchesForm, RefusalForm
from fencepost.models.calls import Change, Read
from fencepost.models.outstanding.resolutions import UNDO, Decision
from fencepost.models.runs import RangeForm


class BulkOperations(BaseOperations):
    """The clients' methods for a selection."""

    def rerun_many(
        self,
        *,
        succeeded: bool = False,
        force: bool = False,
        permanent: bool = False,
        may_have_run: bool = False,
        current: bool = False,
        run_timeout: Duration | None = None,
        **options: Unpack[BulkOptions],
    ) -> Steps[BulkResult]:
        """Rerun each run that matches every filter, once. Those that `rerun` would refuse are in the result's `left`.

        At least one filter is required; `Client.runs` describes most of them. Skipped occurrences of required work have
        no run, so use `backfill` or `resolve_range`. The result lists them in `left`, unless `state` excludes Skipped.

        Args:
            one_off: match only one-off jobs.
            state: the states to rerun; by default Failed, and interrupted (Quiesced) runs are then only listed in the
                result's `left`, as their work may be complete. With Pending alone, waiting retries start now instead.
            permanent: also rerun tasks that raised `PermanentError`.
            may_have_run: also rerun work that is not idempotent and may have had an effect.
            dry_run: change nothing.
            progress: called with the result so far, after each batch.

        Raises:
            OutcomeUnknown: the call stopped partway. Repeat it with the error's `key`, which skips what has been changed.
        """
        timeout_ms = to_whole_units("run_timeout", run_timeout, per_second=1_000)
        if set(_states(options)) == {"Pending"}:
            if any((succeeded, force, permanent, may_have_run, current, timeout_ms)):
                raise TypeError('state="Pending" only ends the wait of retries, and takes no option of a rerun')
            return _bulk_steps(self.retrier, "retry_now", options)
        return _bulk_steps(
            self.retrier,
            "rerun",
            options,
            timeout_ms,
            succeeded=succeeded,
            force=force,
            permanent=permanent,
            may_have_run=may_have_run,
            current=current,
        )

    def cancel_many(self, *, backfilled: bool = False, **options: Unpack[BulkOptions]) -> Steps[BulkResult]:
        """Cancel each Scheduled job and each Pending or Active run that matches. See `rerun_many` for the options.

        `backfilled` selects only backfills and reruns, and leaves on-time and manual runs. Only the result's
        `cancelled` items have stopped. Those in `cancelling` may still succeed.
        """
        return _bulk_steps(self.retrier, "cancel", options, backfilled=backfilled)

    def resolve_many(self, outcome: Decision, *, because: str, **options: Unpack[BulkOptions]) -> Steps[BulkResult]:
        """Resolve each run that matches every filter, as `rerun_many` selects them. Resolved runs stay as they are.

        `undo` removes the resolutions of the matches.

        Raises:
            OutcomeUnknown: the call stopped partway. Repeat it with the error's `key`, which skips what has been changed.
        """
        check_resolution(outcome, because)
        return _bulk_steps(self.retrier, "resolve", options, resolution=(outcome, because), undo=outcome == UNDO)


def _states(options: BulkOptions) -> Sequence[str]:
    state = options.get("state")
    return [state] if isinstance(state, str) else state or ()


def _bulk_steps(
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
    key, is_dry_run = options.get("key"), options.get("dry_run")
    query = filter_query(options) | {
        "schedule": options.get("schedule"),
        "one_off": options.get("one_off") or None,
        "state": None if options.get("state") is None else ",".join(_states(options)),
    }
    if all(value is None for value in query.values()):
        raise TypeError("pass at least one filter, such as namespace or task")
    selection = api.matches(action=action).with_query(**query, **overrides)
    try:
        found = yield from _list_matches(retrier, selection)
        covers_skips = action in {"rerun", "resolve"} and decision != UNDO
        skipped = (yield from _list_outstanding_skips(retrier, options)) if covers_skips else []
    except NotDone as error:
        if not key or is_dry_run:
            raise
        if error.code == bulk.NO_SUCH_SCHEDULE:
            refused = bulk.empty_batch(selection, decision).with_query(because=because)
            with suppress(OutcomeUnknown):  # this raises `NotDone` only for a stored refusal
                yield from retrier.change(refused, str(key))
        raise unsettled(str(key), error) from error
    matches, result = found.matches, bulk.start_result(str(key or new_key()), found)
    result.matched += len(skipped)
    result.left += skipped
    if is_dry_run:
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
            result.add((yield from retrier.change(call, result.key, is_new=not options.get("key"))).results)
        except NotDone as error:
            if not result.changed:
                raise
            message = f"only {len(result.changed)} of {result.matched} were changed; repeat with key={result.key!r}"
            raise OutcomeUnknown(f"{message}: {error}", key=result.key, code=error.code, status=error.status) from error
        if (progress := options.get("progress")) is not None:
            progress(result)


def _list_matches(retrier: Retrier, selection: Read[MatchesForm]) -> Steps[MatchesForm]:
    listing = bulk.Listing(selection)
    while (call := listing.next_call()) is not None:
        listing.add((yield from retrier.read(call)).value)
    return listing.result()


def _list_outstanding_skips(retrier: Retrier, options: BulkOptions) -> Steps[list[ItemResult]]:
    """Return a refusal for each outstanding range that the filters match. A selection holds only runs and jobs."""
    states = _states(options)
    if options.get("one_off") or (states and "Skipped" not in states):
        return []
    call = api.runs(schedule=options.get("schedule"), state="Skipped")
    call = call.with_query(**filter_query(options)).with_query(outstanding=True)
    refused: list[ItemResult] = []
    while True:
        page = yield from read_rows(retrier, call)
        refused += [_refuse_range(row) for row in page.value if isinstance(row, RangeForm)]
        if page.next_page is None:
            return refused
        call = call.with_query(before=page.next_page)


def _refuse_range(skips: RangeForm) -> ItemResult:
    message = (
        f"{skips.namespace}/{skips.schedule} is outstanding from {skips.scheduled_for} to {skips.scheduled_until},"
        " and has no run there; use `backfill` or `resolve_range`"
    )
    return ItemResult(refusal=RefusalForm(bulk.NO_RUN, message))
