"""Retry backoff, in integer arithmetic so that all voters agree."""

import hashlib
from collections.abc import Sequence
from typing import Final, NamedTuple

from fencepost.runner.checkpoint.limits import MAX_BACKOFF_MS
from fencepost.runner.checkpoint.records import Attempt, Run
from fencepost.runner.checkpoint.states.attempt import was_launched

UNLAUNCHED_DELAY_MS: Final = 1_000
MAX_UNLAUNCHED_DELAY_MS: Final = 60_000

# Even the smallest factor, 1.001, grows 1 ms to the maximum within this many steps.
_MAX_STEPS: Final = 21_000


class RequestedDelay(NamedTuple):
    """What failed work asks of the delay before its retry.

    Attributes:
        at_least_ms: from `Retry-After`.
        exactly_ms: from `RetryLater`; it replaces the backoff.
    """

    at_least_ms: int = 0
    exactly_ms: int | None = None


NO_REQUEST: Final = RequestedDelay()


def retry_delay_ms(run: Run, attempts: Sequence[Attempt], requested: RequestedDelay = NO_REQUEST) -> int:
    """Return the delay before a run's next attempt: the backoff or the requested one, plus the policy's jitter.

    Args:
        attempts: of the run, oldest first.
    """
    delay_ms = requested.exactly_ms
    if delay_ms is None:
        delay_ms = max(_backoff_ms(run, attempts), requested.at_least_ms)
    if run.retry_jitter_ms and attempts and attempts[-1].n > run.reopened_after and was_launched(attempts[-1]):
        delay_ms += _hash(attempts[-1]) % (run.retry_jitter_ms + 1)
    return delay_ms


def _backoff_ms(run: Run, attempts: Sequence[Attempt]) -> int:
    """Return the backoff before a run's next attempt.

    After k launches since the last reopen it is `backoff * factor ** (k - 1)`, capped at `max`, with deterministic
    jitter for deliveries. Attempts that never launched use 1 s instead, doubling up to 1 min. A reopened run has no
    delay. Launches that chose their own delay do not count.
    """
    recent = [attempt for attempt in attempts if attempt.n > run.reopened_after]
    if not recent:
        return 0
    unlaunched = 0
    for attempt in reversed(recent):
        if was_launched(attempt):
            break
        unlaunched += 1
    if unlaunched:
        # The exponent is bounded before it is used: a run that was fenced for an hour has many attempts.
        return min(UNLAUNCHED_DELAY_MS << min(unlaunched - 1, 6), MAX_UNLAUNCHED_DELAY_MS)
    launches = sum(was_launched(attempt) and not attempt.postponed for attempt in recent)
    steps = min(max(launches - 1, 0), _MAX_STEPS)
    max_delay_ms = min(run.max_backoff_ms, MAX_BACKOFF_MS)
    grown_ms: int = run.backoff_ms * run.factor_milli**steps // 1_000**steps
    delay_ms = min(grown_ms, max_delay_ms)
    return _jittered(delay_ms, recent[-1]) if run.is_delivery else delay_ms


def _jittered(max_delay_ms: int, attempt: Attempt) -> int:
    """Return 50 to 100% of a delay, deterministically, so that simultaneous failures do not retry together."""
    return max_delay_ms - _hash(attempt) % (max_delay_ms // 2 + 1)


def _hash(attempt: Attempt) -> int:
    return int.from_bytes(hashlib.sha256(f"{attempt.run_id}/{attempt.n}".encode()).digest(), "big")
