"""Previews the end of a retry's wait, and offers it in place of a rerun."""

from typing import Final

from msgspec.structs import replace

from fencepost.models.runs import WaitingForm
from fencepost.runner.checkpoint.apply.recovery.freeze import current_freeze
from fencepost.runner.checkpoint.apply.retries.retry_now import check_retry_now
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import RunState
from fencepost.runner.checkpoint.states.endpoint import health_of
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.forms.explain import frozen_waiting_reason, held_waiting_reason, waiting_text
from fencepost.runner.management.forms.webhooks.endpoints import endpoint_waiting_reason

_REFUSALS_OF_A_RETRY: Final = frozenset({"not_ended", "is_delivery"})
"""The reasons for which a rerun refuses a Pending run."""


def remaining_obstacle(commit: Commit, run_id: str) -> str | None:
    """Return the hold, freeze or circuit breaker that keeps a retry waiting although it is due, or None."""
    run = commit.cache.run(run_id)
    if run is None or run.state is not RunState.PENDING:
        return None
    schedule = commit.cache.schedule_of(run)
    endpoint = None if run.endpoint is None else commit.cache.endpoint(run.namespace, run.endpoint)
    waiting: WaitingForm | None
    if schedule.is_held:
        waiting = held_waiting_reason(schedule)
    elif commit.head.frozen and not run.is_notification and (freeze := current_freeze(commit.cache.db)) is not None:
        waiting = frozen_waiting_reason(freeze)
    elif endpoint is not None and health_of(endpoint) != "well":
        waiting = endpoint_waiting_reason(endpoint, commit.now_ms)
    else:
        waiting = None
    return None if waiting is None else f"it still waits for {waiting_text(waiting)}"


def waiting_retry_time(commit: Commit, run_id: str) -> str | None:
    """Return when a run's retry is due, if `RetryNow` would end that wait; otherwise None."""
    run = commit.cache.run(run_id)
    if run is None or check_retry_now(commit, run) is not None:
        return None
    return format_timestamp(run.not_before_ms)


def with_retry_time(refusal: OpResult, retry_at: str | None) -> OpResult:
    """Add `waiting_retry_time` to the refusal of a rerun, whose advice then has the command that ends the wait."""
    if retry_at is None or refusal.reason not in _REFUSALS_OF_A_RETRY:
        return refusal
    return replace(refusal, detail={**refusal.detail, "retry_at": retry_at})
