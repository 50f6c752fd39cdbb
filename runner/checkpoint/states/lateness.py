"""Decides when unfinished required work is *late*. Lateness is reported, and stops no running work.

The rules are in docs/reference/required-work.md. `management.api.outstanding.late_search` finds the work to which they apply.
"""

from collections.abc import Sequence
from typing import Final

from fencepost.runner.checkpoint.records import BACKFILLED, Attempt, Run, RunState
from fencepost.runner.checkpoint.states.attempt import was_launched
from fencepost.runner.schedule_spec import DEFAULT_WINDOW_MS, After, ScheduleSpec
from fencepost.worker.protocol import Target, WebhookTarget

DEFAULT_WITHIN_MS: Final = 86_400_000


def allowed_ms(spec: ScheduleSpec, target: Target) -> int:
    """Return how long required work may stay unfinished. The default never pages for a run within its timeout."""
    if spec.required_within_s:
        return spec.required_within_s * 1_000
    timeout_ms = None if isinstance(target, WebhookTarget) else target.timeout_ms
    return max(DEFAULT_WITHIN_MS, timeout_ms or 0)


def is_repeat(run: Run) -> bool:
    """Return whether an unfinished run is a rerun, redelivery or backfill, and so counts from its turn."""
    is_marked_again = run.outstanding_revision is not None and run.ended_ms is None
    return run.backlog in BACKFILLED or run.reopened_after > 0 or is_marked_again


def turn_ms(requested_ms: int, queue_moved_ms: int | None, first_claim_ms: int | None) -> int:
    """Return the time from which a repeat counts. It advances with the queue until the repeat is claimed.

    Args:
        queue_moved_ms: when other work of its schedule or task last finished.
    """
    moved_ms = queue_moved_ms or 0
    if first_claim_ms is not None:
        moved_ms = min(moved_ms, first_claim_ms)
    return max(requested_ms, moved_ms)


def makes_next_wait(spec: ScheduleSpec, holder: Run, attempts: Sequence[Attempt]) -> bool:
    """Return whether the next occurrence queues behind the overlap slot's holder, instead of being skipped.

    The default catch-up window lets a run start over an hour late, and that must not cost another occurrence.
    """
    if not spec.excuses_waits or holder.backlog is not None or holder.state in {RunState.UNKNOWN, RunState.CANCELLING}:
        return False
    start_ms = next((each.claimed_ms for each in attempts if was_launched(each)), holder.start_deadline_ms - 1)
    due_ms = None if isinstance(spec.trigger, After) else holder.triggered_ms or holder.scheduled_for_ms
    return start_ms - (due_ms or holder.created_ms) > DEFAULT_WINDOW_MS
