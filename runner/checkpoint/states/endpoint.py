"""The circuit breaker of a webhook endpoint. It opens on the receiver's repeated failures; 410 Gone disables it."""

from typing import Final, Literal

from msgspec.structs import replace

from fencepost.runner.checkpoint.records import Attempt, AttemptState, Endpoint, Run
from fencepost.runner.checkpoint.states.attempt_commands import NOT_STARTED, Reason

FAILURE_THRESHOLD: Final = 5
"""Consecutive failures that mark an endpoint as failing.

The circuit breaker opens after as many failures of the receiver itself, across at least two runs.
"""
PROBE_EVERY_MS: Final = 60_000
ACCEPTING_MS: Final = 15 * 60_000
"""For this long after a success, delivery faults do not count toward an endpoint's health."""
GONE: Final = 410
NOT_FOUND: Final = 404

_UNSENT: Final = frozenset({"refused", NOT_STARTED})
_DELIVERY_FAULTS: Final = frozenset({400, 405, 407, 409, 413, 422})
"""Statuses that reject one request's method or body, or that come from the worker's own proxy (407)."""


def is_delivery_fault(reason: str | None, http_status: int | None) -> bool:
    """Return whether an attempt failed although the receiver may be healthy: it was never sent, or was rejected."""
    return reason in _UNSENT or http_status in _DELIVERY_FAULTS


def health_of(endpoint: Endpoint) -> Literal["well", "failing", "off"]:
    """Return `off` if disabled, `failing` after `FAILURE_THRESHOLD` consecutive failures, and otherwise `well`.

    An endpoint can be failing while its circuit breaker is still closed.
    """
    return "failing" if endpoint.failures >= FAILURE_THRESHOLD and not endpoint.off else breaker_state(endpoint)


def breaker_state(endpoint: Endpoint) -> Literal["well", "failing", "off"]:
    """Return `off` if disabled, `failing` if the circuit breaker is open, and otherwise `well`.

    Cluster version 1 records this as the endpoint's health.
    """
    return "off" if endpoint.off else "well" if endpoint.next_probe_ms is None else "failing"


def denial_reason(endpoint: Endpoint, now_ms: int) -> Reason | None:
    """Return why an endpoint accepts no attempt now (disabled, circuit breaker open or no free slot), or None."""
    if endpoint.off:
        return Reason.ENDPOINT_OFF
    if endpoint.next_probe_ms is not None and now_ms < endpoint.next_probe_ms:
        return Reason.CIRCUIT_OPEN
    return Reason.ENDPOINT_FULL if endpoint.held >= endpoint.places else None


def due_ms(run: Run, endpoint: Endpoint, *, was_tried: bool) -> int:
    """Return when a delivery is next due; 0 if the endpoint has recovered since its last attempt."""
    return 0 if was_tried and run.revision < endpoint.recovered_revision else run.not_before_ms


def after_claim(endpoint: Endpoint, now_ms: int) -> Endpoint:
    """Return the endpoint after a claim. With an open breaker the claim is a probe, which delays the next one."""
    return endpoint if endpoint.next_probe_ms is None else replace(endpoint, next_probe_ms=now_ms + PROBE_EVERY_MS)


def after_attempt(
    endpoint: Endpoint, attempt: Attempt, now_ms: int, revision: int, *, is_discord: bool = False
) -> Endpoint:
    """Return the endpoint after a success or a failure of the receiver. Lost attempts do not count.

    Consecutive 410 responses to two different runs disable the endpoint.
    A success closes the breaker; `FAILURE_THRESHOLD` consecutive failures across at least two runs open it.

    Args:
        revision: the command's revision, stored if the endpoint recovers.
        is_discord: two 404 responses disable it too, because Discord restricts clients that call a deleted webhook.
    """
    if attempt.state is AttemptState.SUCCEEDED:
        recovered_revision = endpoint.recovered_revision if endpoint.next_probe_ms is None else revision
        return replace(_without_failures(endpoint), recovered_revision=recovered_revision)
    is_other_run = attempt.run_id != endpoint.failed_run or not endpoint.failed_runs
    is_gone = is_other_run and (attempt.http_status, endpoint.http_status) == (GONE, GONE)
    is_deleted = is_discord and (attempt.http_status, endpoint.http_status) == (NOT_FOUND, NOT_FOUND)
    failures = endpoint.failures + 1 - (endpoint.delivery_faults or 0)
    failed_runs = min(endpoint.failed_runs + is_other_run, 2)
    next_probe_ms = endpoint.next_probe_ms
    if next_probe_ms is None and failures >= FAILURE_THRESHOLD and failed_runs > 1:
        next_probe_ms = now_ms + PROBE_EVERY_MS
    return replace(
        endpoint,
        failures=endpoint.failures + 1,
        failed_run=attempt.run_id,
        failed_runs=failed_runs,
        http_status=attempt.http_status,
        off=endpoint.off or is_gone or is_deleted,
        next_probe_ms=next_probe_ms,
    )


def after_delivery_fault(endpoint: Endpoint, attempt: Attempt, now_ms: int, delivered_ms: int | None) -> Endpoint:
    """Return the endpoint after an attempt for which `is_delivery_fault` holds.

    It counts toward the endpoint's health, so that a missing secret or a wrong key is still reported, but never toward
    the breaker. As a probe it proved nothing, so the next is allowed at once.

    Args:
        delivered_ms: the endpoint's latest success. If that is recent, the fault is ignored; otherwise one bad delivery
            among valid ones would make the endpoint fail and recover, with a notification each time.
    """
    if endpoint.next_probe_ms is None and delivered_ms is not None and now_ms - delivered_ms < ACCEPTING_MS:
        return endpoint
    after = replace(endpoint, failures=endpoint.failures + 1, delivery_faults=(endpoint.delivery_faults or 0) + 1)
    if not endpoint.failed_runs:  # otherwise these describe the receiver's last failure
        after = replace(after, failed_run=attempt.run_id, http_status=attempt.http_status)
    return after if endpoint.next_probe_ms is None else replace(after, next_probe_ms=now_ms)


def after_enable(endpoint: Endpoint, revision: int) -> Endpoint:
    """Return the endpoint enabled and reset, with all waiting deliveries due."""
    return replace(_without_failures(endpoint), off=False, recovered_revision=revision)


def _without_failures(endpoint: Endpoint) -> Endpoint:
    cleared = replace(endpoint, failures=0, delivery_faults=None, failed_run=None, failed_runs=0)
    return replace(cleared, http_status=None, next_probe_ms=None)
