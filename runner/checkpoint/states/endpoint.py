"""The circuit breaker of a webhook endpoint. It opens on repeated failures, and 410 Gone disables the endpoint."""

from typing import Final, Literal

from msgspec.structs import replace

from fencepost.runner.checkpoint.records import Attempt, AttemptState, Endpoint, Run
from fencepost.runner.checkpoint.states.attempt_commands import Reason

FAILURE_THRESHOLD: Final = 5
"""Consecutive failures that mark an endpoint as failing. The circuit breaker opens only if they span two runs."""
PROBE_EVERY_MS: Final = 60_000
GONE: Final = 410


def health_of(endpoint: Endpoint) -> Literal["well", "failing", "off"]:
    """Return `off` if disabled, `failing` after `FAILURE_THRESHOLD` consecutive failures, and otherwise `well`.

    An endpoint can be failing while its circuit breaker is still closed.
    """
    return "failing" if endpoint.failures >= FAILURE_THRESHOLD and not endpoint.off else breaker_state(endpoint)


def breaker_state(endpoint: Endpoint) -> Literal["well", "failing", "off"]:
    """Return `off` if disabled, `failing` if the circuit breaker is open, and otherwise `well`.

    Cluster version 1 records this as the endpoint's health.
    """
    return "off" if endpoint.off else "well" if endpoint.rests_until_ms is None else "failing"


def denial_reason(endpoint: Endpoint, now_ms: int) -> Reason | None:
    """Return why an endpoint accepts no attempt now (disabled, circuit breaker open or no free slot), or None."""
    if endpoint.off:
        return Reason.ENDPOINT_OFF
    if endpoint.rests_until_ms is not None and now_ms < endpoint.rests_until_ms:
        return Reason.ENDPOINT_RESTS
    return Reason.ENDPOINT_FULL if endpoint.held >= endpoint.places else None


def due_ms(run: Run, endpoint: Endpoint, *, was_tried: bool) -> int:
    """Return when a delivery is next due; 0 if the endpoint has recovered since its last attempt."""
    return 0 if was_tried and run.revision < endpoint.back_revision else run.not_before_ms


def after_claim(endpoint: Endpoint, now_ms: int) -> Endpoint:
    """Return the endpoint after a claim. With an open breaker the claim is a probe, which delays the next one."""
    return endpoint if endpoint.rests_until_ms is None else replace(endpoint, rests_until_ms=now_ms + PROBE_EVERY_MS)


def after_attempt(endpoint: Endpoint, attempt: Attempt, now_ms: int, revision: int) -> Endpoint:
    """Return the endpoint with its circuit breaker updated for a reported result. Lost attempts do not count.

    Consecutive 410 responses to two different runs disable the endpoint.
    A success closes the breaker; `FAILURE_THRESHOLD` consecutive failures across at least two runs open it.

    Args:
        revision: the command's revision, stored if the endpoint recovers.
    """
    if attempt.state is AttemptState.SUCCEEDED:
        back_revision = endpoint.back_revision if endpoint.rests_until_ms is None else revision
        healthy = replace(endpoint, failures=0, failed_run=None, failed_runs=0, http_status=None, rests_until_ms=None)
        return replace(healthy, back_revision=back_revision)
    is_other_run = attempt.run_id != endpoint.failed_run
    is_gone = is_other_run and (attempt.http_status, endpoint.http_status) == (GONE, GONE)
    failures, failed_runs = endpoint.failures + 1, min(endpoint.failed_runs + is_other_run, 2)
    rests_until_ms = endpoint.rests_until_ms
    if rests_until_ms is None and failures >= FAILURE_THRESHOLD and failed_runs > 1:
        rests_until_ms = now_ms + PROBE_EVERY_MS
    return replace(
        endpoint,
        failures=failures,
        failed_run=attempt.run_id,
        failed_runs=failed_runs,
        http_status=attempt.http_status,
        off=endpoint.off or is_gone,
        rests_until_ms=rests_until_ms,
    )


def after_enable(endpoint: Endpoint, revision: int) -> Endpoint:
    """Return the endpoint enabled and reset, with all waiting deliveries due."""
    healthy = replace(endpoint, failures=0, failed_run=None, failed_runs=0, http_status=None, rests_until_ms=None)
    return replace(healthy, off=False, back_revision=revision)
