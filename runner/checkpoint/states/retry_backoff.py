"""The delay before a run's next attempt. Whether there is one is decided in `run_status`.

Every voter computes the delay and must store the same time. The arithmetic therefore uses only integers, and jitter
comes from a hash instead of a random generator.

`apply.runs.write_run` adds the delay to cluster time when a run returns to Pending, and claims are denied until then, unless
a webhook's endpoint recovers first or an operator ends the wait (`apply.retries.retry_now`). A wrong delay can therefore mistime
an attempt, but cannot add one.

An attempt counts as *launched* once it has its permit, unless its worker proves that the work never started.
"""

import hashlib
from collections.abc import Sequence
from typing import Final, NamedTuple

from fencepost.runner.checkpoint.limits import MAX_BACKOFF_MS
from fencepost.runner.checkpoint.records import Attempt, Run
from fencepost.runner.checkpoint.states.attempt import was_launched

UNLAUNCHED_DELAY_MS: Final = 1_000
MAX_UNLAUNCHED_DELAY_MS: Final = 60_000
MAX_KEPT_TURNS: Final = 3
"""A rolling restart can take this many attempts in a row. More suggest a broken worker, which must not block a group."""

# These bound the exponents, and so the cost of the arithmetic, without changing a result.
_MAX_DOUBLINGS: Final = 6  # 64 s is already above the maximum
_MAX_STEPS: Final = 21_000  # even the smallest factor, 1.001, grows 1 ms to the maximum within this many steps


class RequestedDelay(NamedTuple):
    """What failed work asks of the delay before its retry. The worker protocol bounds both values.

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
    # A rerun starts the backoff again, so earlier attempts do not count.
    current = [attempt for attempt in attempts if attempt.n > run.reopened_after]
    delay_ms = requested.exactly_ms
    if delay_ms is None:
        delay_ms = max(_backoff_ms(run, current), requested.at_least_ms)
    follows_launch = bool(current) and was_launched(current[-1])
    if run.retry_jitter_ms and follows_launch:
        # Jitter is only ever added, so the retry is never sooner than requested.
        delay_ms += _jitter_ms(current[-1], run.retry_jitter_ms)
    return delay_ms


def keeps_turn(run: Run, attempts: Sequence[Attempt]) -> bool:
    """Return whether a run stays at the front of its group, without a delay, because its attempt never launched."""
    current = [attempt for attempt in attempts if attempt.n > run.reopened_after]
    return run.group_name is not None and 0 < _count_unlaunched(current) <= MAX_KEPT_TURNS


def _backoff_ms(run: Run, attempts: Sequence[Attempt]) -> int:
    """Return the backoff that follows a run's attempts since its last rerun."""
    if not attempts:
        return 0  # the rerun itself starts at once
    last = attempts[-1]
    if not was_launched(last):
        return _unlaunched_backoff_ms(attempts)
    delay_ms = _policy_backoff_ms(run, attempts)
    if run.is_delivery:
        # Use 50 to 100% of the delay, so that webhooks which failed together do not all retry together.
        delay_ms -= _jitter_ms(last, delay_ms // 2)
    return delay_ms


def _unlaunched_backoff_ms(attempts: Sequence[Attempt]) -> int:
    """Return the delay after one or more consecutive attempts that never launched: 1 s, doubling up to 1 min.

    The job did not fail, so its retry policy does not apply. Such attempts use no retry either, so without a delay a
    broken worker would claim the run in a tight loop.

    The last attempt must be one of them, or the shift would be negative.
    """
    doublings = min(_count_unlaunched(attempts) - 1, _MAX_DOUBLINGS)
    return min(UNLAUNCHED_DELAY_MS << doublings, MAX_UNLAUNCHED_DELAY_MS)


def _count_unlaunched(attempts: Sequence[Attempt]) -> int:
    """Count the attempts after the last one that launched."""
    return next((count for count, each in enumerate(reversed(attempts)) if was_launched(each)), len(attempts))


def _policy_backoff_ms(run: Run, attempts: Sequence[Attempt]) -> int:
    """Return `backoff * factor ** (k - 1)` after k failed launches, up to the policy's maximum."""
    # A postponed attempt chose its own delay with `RetryLater`, and does not lengthen that of later failures.
    failures = [attempt for attempt in attempts if was_launched(attempt) and not attempt.postponed]
    steps = max(len(failures) - 1, 0)
    steps = min(steps, _MAX_STEPS)
    # The factor is stored in thousandths. Dividing last rounds only once.
    grown_ms: int = run.backoff_ms * run.factor_milli**steps // 1_000**steps
    return min(grown_ms, run.max_backoff_ms, MAX_BACKOFF_MS)


def _jitter_ms(attempt: Attempt, max_ms: int) -> int:
    """Return a value from 0 to `max_ms` that varies between attempts, but is the same on every voter."""
    digest = hashlib.sha256(f"{attempt.run_id}/{attempt.n}".encode()).digest()
    return int.from_bytes(digest, "big") % (max_ms + 1)
