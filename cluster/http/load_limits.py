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
        requests_of_one: the same per credential; more get 429. It separately limits the credential's connections that
            are still sending a body or reading a response, evicting the oldest.
    """

    connections: int = 4_096
    requests: int = 4_096
    requests_of_one: int = 128


DEFAULT_LIMITS: Final = Limits()


class RequestLimiter:
    """Counts the open requests, and refuses those beyond the limits."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self._all = 0
        self._of: dict[str, int] = {}

    @contextmanager
    def admitted(self, name: str) -> Iterator[None]:
        """Count one request of a credential while it is being answered.

        Raises:
            Problem: 429 if that credential has too many open requests, 503 if the listener has; the request did nothing.
        """
        mine = self._of.get(name, 0)
        if mine >= self._limits.requests_of_one:
            detail = f"{name!r} has {mine} requests in progress; wait for some to finish."
            raise Problem(429, "Too Many Requests", detail, "not_done", retry_after_s=RETRY_S)
        if self._all >= self._limits.requests:
            raise too_busy()
        self._all, self._of[name] = self._all + 1, mine + 1
        try:
            yield
        finally:
            self._all -= 1
            self._of[name] -= 1
            if not self._of[name]:
                del self._of[name]


class RateLimiter:
    """A token bucket per credential."""

    def __init__(self, at_once: int) -> None:
        """`at_once` is the burst size, unless one second's refill is larger. Buckets start full."""
        self._at_once = at_once
        self._left: dict[str, tuple[float, float]] = {}

    def take(self, name: str, per_s: float, mono_s: float) -> None:
        """Consume one token from a credential's bucket, which refills at `per_s`; raise a 429 `Problem` if it is empty."""
        burst = max(self._at_once, per_s)
        left, since_s = self._left.get(name, (burst, mono_s))
        left = min(burst, left + (mono_s - since_s) * per_s)
        self._left[name] = (left - 1 if left >= 1 else left), mono_s
        if left < 1:
            wait_s = ceil((1 - left) / per_s)
            detail = (
                f"Rate limit: {name!r} requested more than {burst:.0f} changes in a short time; retry in {wait_s} s."
            )
            raise Problem(429, "Too Many Requests", detail, "not_done", retry_after_s=wait_s)


class LoopBudget:
    """Limits each credential's share of an event loop iteration, so that it cannot starve other work."""

    def __init__(self) -> None:
        self._worked_s: dict[str, float] = {}  # in this round of the event loop
        self._next_round = asyncio.Event()

    def has_one(self, name: str) -> bool:
        """Whether a credential has time left in this loop iteration."""
        return self._worked_s.get(name, 0.0) < ROUND_S

    async def wait(self, name: str) -> None:
        """Wait, in FIFO order, until a credential has time left."""
        while not self.has_one(name):
            await self._next_round.wait()

    @contextmanager
    def taken(self, name: str, mono_s: Callable[[], float]) -> Iterator[None]:
        """Charge the block's duration to a credential; the first charge schedules a reset for the next iteration."""
        if not self._worked_s:
            asyncio.get_running_loop().call_soon(self._begin_round)
        began_s = mono_s()
        try:
            yield
        finally:
            self._worked_s[name] = self._worked_s.get(name, 0.0) + mono_s() - began_s

    def _begin_round(self) -> None:
        """Reset the recorded work times and wake the tasks that wait for the next round."""
        self._worked_s.clear()
        begun, self._next_round = self._next_round, asyncio.Event()
        begun.set()


def too_busy() -> Problem:
    """Return the 503 response, with Retry-After, for a connection or request beyond the listener's limit."""
    detail = "This listener is overloaded; retry shortly."
    return Problem(503, "Service Unavailable", detail, "not_done", retry_after_s=RETRY_S)
