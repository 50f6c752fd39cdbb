"""Concurrency limits, rate limits and event loop fairness for a listener's credentials."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from math import ceil
from typing import Final

from fencepost.cluster.http.problem import Problem

RETRY_S: Final = 1
ROUND_S: Final = 0.01
"""Time that one credential may use per event loop iteration."""


@dataclass(frozen=True, slots=True)
class Limits:
    """A listener's concurrency limits.

    Attributes:
        connections: beyond this, a new connection evicts a waiting one or gets 503.
        requests: requests in progress, including held polls; more get 503.
        requests_per_caller: the same per credential; more get 429. It separately limits the credential's connections that
            are still sending a body or reading a response, evicting the oldest.
    """

    connections: int = 4_096
    requests: int = 4_096
    requests_per_caller: int = 128


DEFAULT_LIMITS: Final = Limits()


class RequestLimiter:
    """Counts a listener's requests in progress, in total and per credential, and rejects those beyond the limits."""

    def __init__(self, limits: Limits, on_refusal: Callable[[str, str], None] = lambda *_: None) -> None:
        """`on_refusal` receives the credential of each rejected request, and the limit that it exceeds."""
        self._limits, self._on_refusal = limits, on_refusal
        self._total = 0
        self._per_caller: dict[str, int] = {}

    @contextmanager
    def admitted(self, name: str) -> Iterator[None]:
        """Count one request of a credential while it is being answered.

        Raises:
            Problem: 429 if that credential has too many open requests, 503 if the listener has; the request did nothing.
        """
        in_progress = self._per_caller.get(name, 0)
        if in_progress >= self._limits.requests_per_caller:
            self._on_refusal(name, f"it has {in_progress} requests in progress")
            detail = f"{name!r} has {in_progress} requests in progress; wait for some to finish."
            raise Problem(429, "Too Many Requests", detail, "not_done", retry_after_s=RETRY_S)
        if self._total >= self._limits.requests:
            self._on_refusal(name, f"the listener has {self._total} requests in progress")
            raise overloaded_problem()
        self._total, self._per_caller[name] = self._total + 1, in_progress + 1
        try:
            yield
        finally:
            self._total -= 1
            self._per_caller[name] -= 1
            if not self._per_caller[name]:
                del self._per_caller[name]


class RateLimiter:
    """A token bucket per credential."""

    def __init__(self, burst: int) -> None:
        """`burst` is the burst size, unless one second's refill is larger. Buckets start full."""
        self._burst = burst
        self._buckets: dict[str, tuple[float, float]] = {}

    def take(self, name: str, per_s: float, mono_s: float, count: int = 1) -> int:
        """Consume up to `count` tokens from a credential's bucket, which refills at `per_s`, and return how many.

        Raises:
            Problem: 429 if the bucket has neither `count` nor one second's worth.
        """
        burst = max(self._burst, per_s)
        tokens, since_s = self._buckets.get(name, (burst, mono_s))
        tokens = min(burst, tokens + (mono_s - since_s) * per_s)
        fewest = min(count, ceil(per_s))
        taken = min(count, int(tokens)) if tokens >= fewest else 0
        self._buckets[name] = tokens - taken, mono_s
        if not taken:
            wait_s = ceil((fewest - tokens) / per_s)
            detail = (
                f"Rate limit: {name!r} requested more than {burst:.0f} changes in a short time; retry in {wait_s} s."
            )
            raise Problem(429, "Too Many Requests", detail, "not_done", retry_after_s=wait_s)
        return taken


class LoopBudget:
    """Limits each credential to about `ROUND_S` of work per event loop iteration, so that it cannot starve others."""

    def __init__(self) -> None:
        self._used_s: dict[str, float] = {}  # in this round of the event loop
        self._next_round = asyncio.Event()

    def has_time_left(self, name: str) -> bool:
        """Whether a credential has time left in this loop iteration."""
        return self._used_s.get(name, 0.0) < ROUND_S

    async def wait(self, name: str) -> None:
        """Wait, in FIFO order, until a credential has time left."""
        while not self.has_time_left(name):
            await self._next_round.wait()

    @contextmanager
    def charging(self, name: str, mono_s: Callable[[], float]) -> Iterator[None]:
        """Charge the block's duration to a credential; the first charge schedules a reset for the next iteration."""
        if not self._used_s:
            asyncio.get_running_loop().call_soon(self._reset_budgets)
        began_s = mono_s()
        try:
            yield
        finally:
            self._used_s[name] = self._used_s.get(name, 0.0) + mono_s() - began_s

    def _reset_budgets(self) -> None:
        """Reset the recorded work times and wake the tasks that wait for the next round."""
        self._used_s.clear()
        begun, self._next_round = self._next_round, asyncio.Event()
        begun.set()


def overloaded_problem() -> Problem:
    """Return the 503 response, with Retry-After, for a connection or request beyond the listener's limit."""
    detail = "This listener is overloaded; retry shortly."
    return Problem(503, "Service Unavailable", detail, "not_done", retry_after_s=RETRY_S)
