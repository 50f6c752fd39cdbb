"""Time limits for a benchmark run and its parts. They use SIGALRM, so they also interrupt blocking calls."""

import math
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from bench.support.processes import Failed

_IMMEDIATELY_S: Final = 0.001  # a timer of 0 would be disabled


@contextmanager
def time_limit(seconds: float, message: str) -> Iterator[None]:
    """Raise `Failed(message)` inside the block after `seconds`, or never for 0. Main thread only.

    An enclosing limit keeps counting, but cannot fire until the block exits.
    """

    def raise_timeout(*_: object) -> None:
        """Handle SIGALRM by raising `Failed`."""
        raise Failed(message)

    outer_deadline_s = time.monotonic() + remaining_s()
    outer_handler = signal.signal(signal.SIGALRM, raise_timeout)
    try:
        signal.setitimer(signal.ITIMER_REAL, seconds)
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, outer_handler)
        if outer_deadline_s < math.inf:
            signal.setitimer(signal.ITIMER_REAL, max(_IMMEDIATELY_S, outer_deadline_s - time.monotonic()))


def remaining_s() -> float:
    """Return the seconds left of the innermost `time_limit`, or infinity."""
    return signal.getitimer(signal.ITIMER_REAL)[0] or math.inf


def repeat(run_round: Callable[[], None], max_rounds: int, remaining_s: Callable[[], float]) -> None:
    """Call `run_round` up to `max_rounds` times, while the remaining time exceeds its longest duration."""
    longest_s = 0.0
    for _ in range(max_rounds):
        if longest_s >= remaining_s():
            return
        start_s = time.monotonic()
        run_round()
        longest_s = max(longest_s, time.monotonic() - start_s)
