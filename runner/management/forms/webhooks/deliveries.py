"""Builds responses about webhook deliveries."""

from collections.abc import Sequence

from msgspec import UNSET

from fencepost.models.deliveries import DeliveryForm, MissedRangeForm
from fencepost.runner.checkpoint.records import Attempt, Endpoint, Run, RunState, SkipRange
from fencepost.runner.checkpoint.states import endpoint as endpoint_states
from fencepost.runner.checkpoint.states.once import named_ms
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.forms.resolutions import resolution_form


def delivery_form(run: Run, attempts: Sequence[Attempt], endpoint: Endpoint, *, held: bool = False) -> DeliveryForm:
    """Build a webhook delivery's list entry, with its last response, next attempt and deadline."""
    at_ms = run.scheduled_for_ms if run.scheduled_for_ms is not None else named_ms(run) or run.triggered_ms
    ended = [each for each in attempts if each.ended_ms is not None]
    return DeliveryForm(
        namespace=run.namespace,
        schedule=run.schedule,
        endpoint=run.endpoint,
        scheduled_for=format_timestamp(run.created_ms if at_ms is None else at_ms),
        run_id=run.run_id,
        state=run.state.value,
        reason=run.reason,
        tries=len(attempts),
        last_answer=_response_summary(ended[-1]) if ended else None,
        next_try=None if held else _next_attempt_at(run, endpoint, was_tried=bool(attempts)),
        deadline=format_timestamp(run.start_deadline_ms - 1),
        held=held or UNSET,
        resolution=resolution_form(run),
    )


def _next_attempt_at(run: Run, endpoint: Endpoint, *, was_tried: bool) -> str | None:
    """Return the next attempt's timestamp; None if the run is not Pending, expires first or its endpoint is off."""
    if run.state is not RunState.PENDING or endpoint.off:
        return None
    due_ms = endpoint_states.due_ms(run, endpoint, was_tried=was_tried)
    next_ms = max(due_ms, endpoint.next_probe_ms or 0, run.created_ms)
    return format_timestamp(next_ms) if next_ms < run.start_deadline_ms else None


def missed_form(row: SkipRange) -> MissedRangeForm:
    """Build the delivery list's entry for a range of missed occurrences."""
    return MissedRangeForm(
        namespace=row.namespace,
        schedule=row.schedule,
        scheduled_for=format_timestamp(row.first_ms),
        scheduled_until=format_timestamp(row.last_ms),
        count=row.count,
        reason=row.reason,
        resolution=resolution_form(row),
    )


def _response_summary(attempt: Attempt) -> str | None:
    """Return a delivery's result, such as `HTTP 503`, or the attempt's reason if there was no response."""
    return attempt.reason if attempt.http_status is None else f"HTTP {attempt.http_status}"
