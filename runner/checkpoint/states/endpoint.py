"""The health and circuit breaker of a webhook endpoint.

These rules protect a failing receiver from load. They only decide when a delivery (a webhook's run) may be sent, and
never what its result is.

Terms:
    open breaker: after repeated failures of the receiver, only one delivery per minute is sent, as a *probe*. The first
        success closes the breaker. It is open exactly while `Endpoint.next_probe_ms` is set.
    off: the receiver answered that it is gone. Nothing is sent until an operator enables the endpoint.
    delivery fault: a failure of one request that says nothing about the receiver. It never opens the breaker, so
        that a few bad requests cannot hold up the valid ones.
    revision: a counter of the cluster's changes. A row stores the revision that last changed it.
"""

from typing import Final, Literal

from msgspec.structs import replace

from fencepost.runner.checkpoint.records import Attempt, AttemptState, Endpoint, Run
from fencepost.runner.checkpoint.states.attempt_commands import NOT_STARTED, REFUSED, Reason

FAILURE_THRESHOLD: Final = 5
"""Consecutive failures that mark an endpoint as failing.

The circuit breaker opens after as many failures of the receiver itself, across at least two runs.
"""
PROBE_EVERY_MS: Final = 60_000
RECENT_SUCCESS_MS: Final = 15 * 60_000
"""For this long after a success, delivery faults do not count toward an endpoint's health."""
GONE: Final = 410
NOT_FOUND: Final = 404

_RUNS_TO_OPEN: Final = 2
_UNSENT: Final = frozenset({REFUSED, NOT_STARTED})
_DELIVERY_FAULTS: Final = frozenset({400, 405, 407, 409, 413, 422})
"""Statuses that reject one request's method or body, or that come from the worker's own proxy (407)."""


def is_delivery_fault(reason: str | None, http_status: int | None) -> bool:
    """Return whether an attempt failed although the receiver may be healthy: it was never sent, or was rejected.

    From cluster version 3, such an attempt goes to `after_delivery_fault` instead of `after_attempt`.
    """
    return reason in _UNSENT or http_status in _DELIVERY_FAULTS


def health_of(endpoint: Endpoint) -> Literal["well", "failing", "off"]:
    """Return the health that operators see and are notified of."""
    if endpoint.off:
        return "off"
    # Delivery faults, or the failures of a single run, leave the breaker closed but still need attention.
    if endpoint.failures >= FAILURE_THRESHOLD:
        return "failing"
    return breaker_state(endpoint)


def breaker_state(endpoint: Endpoint) -> Literal["well", "failing", "off"]:
    """Return `off` if disabled, `failing` if the circuit breaker is open, and otherwise `well`.

    When a delivery's result changes `health_of`, an audit event records the old and new value. Commands of cluster
    version 1 compare and record this value instead, because replaying one must write the same rows. Neither value
    decides whether a delivery is sent: `denial_reason` does.
    """
    if endpoint.off:
        return "off"
    return "well" if endpoint.next_probe_ms is None else "failing"


def denial_reason(endpoint: Endpoint, now_ms: int) -> Reason | None:
    """Return why no delivery to the endpoint may be claimed now, or None. A denied one waits, and uses no retry.

    Its deadline still applies, so it can expire while it waits.
    """
    if endpoint.off:
        return Reason.ENDPOINT_OFF
    if endpoint.next_probe_ms is not None and now_ms < endpoint.next_probe_ms:
        return Reason.CIRCUIT_OPEN
    if endpoint.held >= endpoint.places:  # the attempts in flight have reached its concurrency limit
        return Reason.ENDPOINT_FULL
    return None


def due_ms(run: Run, endpoint: Endpoint, *, was_tried: bool) -> int:
    """Return when a delivery is next due; 0 means at once."""
    # A retry need not wait out a backoff from an outage that is over. A first attempt must keep its scheduled time.
    # A retry that fails again gives its run a later revision, so one recovery skips only one backoff.
    has_recovered_since = run.revision < endpoint.recovered_revision
    if was_tried and has_recovered_since:
        return 0
    return run.not_before_ms


def after_claim(endpoint: Endpoint, now_ms: int) -> Endpoint:
    """Return the endpoint after one of its deliveries was assigned to a worker.

    `held` is not incremented here: the tables derive it from the deliveries that are Active or Cancelling.
    """
    if endpoint.next_probe_ms is None:
        return endpoint
    # This delivery is the probe. Postpone the next one now, or more would be claimed before its result arrives.
    return replace(endpoint, next_probe_ms=now_ms + PROBE_EVERY_MS)


def after_attempt(
    endpoint: Endpoint, attempt: Attempt, now_ms: int, revision: int, *, is_discord: bool = False
) -> Endpoint:
    """Return the endpoint after a reported success or failure of the receiver.

    It is not called for an attempt whose worker was lost, which says nothing about the receiver.

    Args:
        revision: the command's revision, stored if the endpoint recovers.
    """
    if attempt.state is not AttemptState.SUCCEEDED:
        return _after_receiver_failure(endpoint, attempt, now_ms, is_discord=is_discord)
    healthy = _without_failures(endpoint)
    if endpoint.next_probe_ms is None:
        return healthy
    # Only closing the breaker makes waiting retries due. If every success did, a busy endpoint would have no backoff.
    return replace(healthy, recovered_revision=revision)


def _after_receiver_failure(endpoint: Endpoint, attempt: Attempt, now_ms: int, *, is_discord: bool) -> Endpoint:
    """Count a failure, and open the breaker or disable the endpoint if the failures call for it.

    Except for Discord's 404, both take failures of two different runs, so that one bad payload blocks no others.
    """
    is_other_run = endpoint.failed_runs == 0 or attempt.run_id != endpoint.failed_run
    failed_runs = endpoint.failed_runs
    if is_other_run:
        failed_runs = min(failed_runs + 1, _RUNS_TO_OPEN)

    failures = endpoint.failures + 1
    receiver_failures = failures - (endpoint.delivery_faults or 0)
    should_open = receiver_failures >= FAILURE_THRESHOLD and failed_runs >= _RUNS_TO_OPEN
    next_probe_ms = endpoint.next_probe_ms
    if should_open and next_probe_ms is None:
        next_probe_ms = now_ms + PROBE_EVERY_MS

    repeats_status = attempt.http_status == endpoint.http_status
    is_gone = attempt.http_status == GONE and repeats_status and is_other_run
    # Discord restricts clients that keep calling a deleted webhook, so two 404 responses suffice, even to one run.
    is_deleted = is_discord and attempt.http_status == NOT_FOUND and repeats_status
    return replace(
        endpoint,
        failures=failures,
        failed_run=attempt.run_id,
        failed_runs=failed_runs,
        http_status=attempt.http_status,
        off=endpoint.off or is_gone or is_deleted,
        next_probe_ms=next_probe_ms,
    )


def after_delivery_fault(endpoint: Endpoint, attempt: Attempt, now_ms: int, delivered_ms: int | None) -> Endpoint:
    """Return the endpoint after an attempt for which `is_delivery_fault` holds.

    It counts toward the endpoint's health, so that a missing secret or a wrong key is still reported, but never toward
    the breaker.

    Args:
        delivered_ms: the time of the endpoint's latest success, if any.
    """
    is_breaker_open = endpoint.next_probe_ms is not None
    has_recent_success = delivered_ms is not None and now_ms - delivered_ms < RECENT_SUCCESS_MS
    if has_recent_success and not is_breaker_open:
        # One bad delivery among valid ones would make the endpoint fail and recover, with a notification each time.
        return endpoint
    delivery_faults = (endpoint.delivery_faults or 0) + 1
    after = replace(endpoint, failures=endpoint.failures + 1, delivery_faults=delivery_faults)
    # Once the receiver itself has failed, these fields must keep that failure, because its next is compared with them.
    if endpoint.failed_runs == 0:
        after = replace(after, failed_run=attempt.run_id, http_status=attempt.http_status)
    if is_breaker_open:
        after = replace(after, next_probe_ms=now_ms)  # as a probe it proved nothing, so the next is allowed at once
    return after


def after_enable(endpoint: Endpoint, revision: int) -> Endpoint:
    """Return the endpoint enabled, with its waiting retries due. Old failures cannot count toward disabling it again."""
    return replace(_without_failures(endpoint), off=False, recovered_revision=revision)


def _without_failures(endpoint: Endpoint) -> Endpoint:
    """Forget the failures and close the breaker. `off` stays, so that a late success cannot enable the endpoint."""
    return replace(
        endpoint, failures=0, delivery_faults=None, failed_run=None, failed_runs=0, http_status=None, next_probe_ms=None
    )
