"""What management answers of deliveries: what has not arrived yet, and what a redelivery would send."""

from collections.abc import Sequence
from typing import Literal

from msgspec import Struct

from fencepost.runner.checkpoint.records import Attempt, Endpoint, Run, RunState, SkipRange
from fencepost.runner.checkpoint.states import endpoint as endpoints_of
from fencepost.runner.ids import instant_text


class DeliveryForm(Struct, frozen=True, kw_only=True):
    """A webhook delivery.

    Attributes:
        scheduled_for: scheduled time, or trigger time of a manual run.
        tries: number of requests that were or may have been sent.
        last_answer: the last response, such as `HTTP 503`, or why there was none; null until a request finishes.
        next_try: earliest time of the next request, while waiting; null if the endpoint is disabled or the deadline
            comes first.
        deadline: when retries stop.
    """

    namespace: str
    schedule: str
    endpoint: str | None
    scheduled_for: str
    scheduled_until: None = None
    count: Literal[1] = 1
    run_id: str
    state: str
    reason: str | None
    tries: int
    last_answer: str | None
    next_try: str | None
    deadline: str


class MissedRangeForm(Struct, frozen=True, kw_only=True):
    """Consecutive occurrences that were never sent because their deadline passed before they were planned."""

    namespace: str
    schedule: str
    endpoint: None = None
    scheduled_for: str
    scheduled_until: str
    count: int
    run_id: None = None
    state: Literal["Skipped"] = "Skipped"
    reason: str
    tries: Literal[0] = 0
    last_answer: None = None
    next_try: None = None
    deadline: None = None


class MissedForm(Struct, frozen=True):
    """Missed occurrences that a redelivery sends: first, last and count."""

    schedule_id: str
    first: str
    last: str
    count: int


class RedeliveryForm(Struct, frozen=True, kw_only=True):
    """The result of a redelivery dry run. Nothing is written.

    Attributes:
        count: total number of deliveries.
        more_from: if the request limit was reached, the `since` for the next request; otherwise null.
        unclear: missed ranges that are omitted because they do not match the schedule's current definition.
    """

    dry_run: Literal[True] = True
    runs: list[str]
    missed: list[MissedForm]
    count: int
    more_from: str | None
    unclear: list[MissedRangeForm]


def delivery_form(run: Run, attempts: Sequence[Attempt], endpoint: Endpoint) -> DeliveryForm:
    """Return a delivery as `deliveries` lists it."""
    at_ms = run.scheduled_for_ms if run.scheduled_for_ms is not None else run.triggered_ms
    ended = [each for each in attempts if each.ended_ms is not None]
    return DeliveryForm(
        namespace=run.namespace,
        schedule=run.schedule,
        endpoint=run.endpoint,
        scheduled_for=instant_text(run.created_ms if at_ms is None else at_ms),
        run_id=run.run_id,
        state=run.state.value,
        reason=run.reason,
        tries=len(attempts),
        last_answer=_answer(ended[-1]) if ended else None,
        next_try=_next_try(run, endpoint, was_tried=bool(attempts)),
        deadline=instant_text(run.closes_ms - 1),
    )


def _next_try(run: Run, endpoint: Endpoint, *, was_tried: bool) -> str | None:
    if run.state is not RunState.PENDING or endpoint.off:
        return None
    due_ms = endpoints_of.due_ms(run, endpoint, was_tried=was_tried)
    next_ms = max(due_ms, endpoint.rests_until_ms or 0, run.created_ms)
    return instant_text(next_ms) if next_ms < run.closes_ms else None


def missed_form(row: SkipRange) -> MissedRangeForm:
    """Return a missed range as `deliveries` lists it."""
    return MissedRangeForm(
        namespace=row.namespace,
        schedule=row.schedule,
        scheduled_for=instant_text(row.first_ms),
        scheduled_until=instant_text(row.last_ms),
        count=row.count,
        reason=row.reason,
    )


def _answer(attempt: Attempt) -> str | None:
    return attempt.reason if attempt.http_status is None else f"HTTP {attempt.http_status}"
