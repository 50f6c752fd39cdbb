"""Measurement windows and summary statistics."""

import time
from collections.abc import Sequence
from statistics import median
from typing import Final

import msgspec

MS: Final = 1_000


class Shape(msgspec.Struct, frozen=True):
    """A load's concurrency: closed-loop clients, and operations per command."""

    clients: int
    ops: int

    def __str__(self) -> str:
        """Format as `CLIENTS x OPS`."""
        return f"{self.clients} x {self.ops}"


class Load(msgspec.Struct, frozen=True):
    """A load shape with its warm-up and measurement durations."""

    shape: Shape
    warm_s: float
    window_s: float


class Measurement(msgspec.Struct, frozen=True):
    """The results of one measurement window.

    Attributes:
        refused: failed responses, including those outside the window; 0 in a valid run.
        client_cpu: the client process's share of one core.
    """

    ops_per_s: float
    p50_ms: float
    p99_ms: float
    refused: int
    client_cpu: float


class Window:
    """Collects the latencies of responses that arrive within the measurement window."""

    def __init__(self, load: Load) -> None:
        """Start the warm-up now, fixing the window's opening and closing times and the CPU baseline."""
        self._load = load
        self._opens_s = time.perf_counter() + load.warm_s
        self._closes_s = self._opens_s + load.window_s
        self._latencies_s: list[float] = []
        self._refused = 0
        self._cpu_s = time.process_time()

    def record_response(self, sent_s: float, *, accepted: bool) -> bool:
        """Record a response to a request sent at `perf_counter` time `sent_s`; return whether to send another.

        Latency counts only within the window. A refusal is always counted, and stops the client.
        """
        now_s = time.perf_counter()
        if not accepted:
            self._refused += 1
        elif self._opens_s <= now_s < self._closes_s:
            self._latencies_s.append(now_s - sent_s)
        return accepted and now_s < self._closes_s

    def summarize(self) -> Measurement:
        """Return rate, latency, refusals and CPU share once all clients finish; latency is NaN without samples."""
        latencies_s = sorted(self._latencies_s)
        if not latencies_s:
            return Measurement(0.0, float("nan"), float("nan"), self._refused, self._cpu_share())
        return Measurement(
            ops_per_s=len(latencies_s) * self._load.shape.ops / self._load.window_s,
            p50_ms=latencies_s[len(latencies_s) // 2] * MS,
            p99_ms=latencies_s[len(latencies_s) * 99 // 100] * MS,
            refused=self._refused,
            client_cpu=self._cpu_share(),
        )

    def _cpu_share(self) -> float:
        """Return this process's CPU time since the warm-up began, divided by the planned warm-up plus window."""
        return (time.process_time() - self._cpu_s) / (self._load.warm_s + self._load.window_s)


def spread(rounds: Sequence[float | None], digits: int = 0) -> str:
    """Format results as `median (min-max)`, ignoring None; "none" if there are no results."""
    values = [value for value in rounds if value is not None]
    if not values:
        return "none"
    return f"{median(values):,.{digits}f} ({min(values):,.{digits}f}-{max(values):,.{digits}f})"


def ratio(ours: Sequence[float | None], theirs: Sequence[float | None]) -> str:
    """Format the median ratio of the rounds in which both have a result, and the peer's is not zero; else "none"."""
    ratios = [a / b for a, b in zip(ours, theirs, strict=True) if a is not None and b]
    return f"{median(ratios):.2f} x" if ratios else "none"


def quantile(values: Sequence[float], share: float) -> float:
    """Return the quantile `share` of the values; 1 gives the maximum."""
    return sorted(values)[min(len(values) - 1, int(len(values) * share))]
