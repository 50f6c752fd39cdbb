"""Decides whether a `RetryLater` is *excused*, and so uses none of its job's attempts.

The decision is stored with the attempt, because a run's state may depend only on its history. It adds no kind of retry:
`repeats` still decides whether the attempt may be repeated.
"""

from collections.abc import Sequence
from typing import Final

from fencepost.runner.checkpoint.records import Attempt, AttemptState
from fencepost.runner.schedule_spec import Retry
from fencepost.worker.protocol import AFTER_STOP, EXPLICIT

MAX_EXCUSED: Final = 300
EXCUSED_FOR_MS: Final = 86_400_000


def excused_delay_ms(retry: Retry, attempt: Attempt, current: Sequence[Attempt]) -> int | None:
    """Return the longest delay that an attempt may request without counting; None if its work has no such right.

    It is negative once the limits are used up. Its claim fixes the answer, so the worker knows it too.

    Args:
        current: the run's attempts since its last rerun.
    """
    excused = [each for each in current if each.excused]
    if not retry.postpones:
        return None
    elapsed_ms = attempt.claimed_ms - excused[0].claimed_ms if excused else 0
    return EXCUSED_FOR_MS - elapsed_ms if len(excused) < MAX_EXCUSED else -1


def is_excused(retry: Retry, reported: Attempt, current: Sequence[Attempt], delay_ms: int) -> bool:
    """Return whether an attempt raised nothing but `RetryLater`, within the limits."""
    if reported.state is not AttemptState.FAILED or reported.retry_request not in {EXPLICIT, AFTER_STOP}:
        return False
    longest_ms = excused_delay_ms(retry, reported, current)
    return longest_ms is not None and delay_ms <= longest_ms
