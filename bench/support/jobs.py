"""The end-to-end workload, and the interface of the systems that run it."""

import math
from collections.abc import Mapping, Sequence
from typing import Final, Protocol

import msgspec

from bench.support.figures import spread
from bench.support.table import print_progress

STEP_S: Final = 4.0
"""Measurement time per load step."""
FIRST_SHARE: Final = 0.7
"""The first load step, as a share of the burst rate."""
LOAD_GROWTH: Final = 1.15
MAX_STEPS: Final = 8
MIN_COMPLETED_SHARE: Final = 0.9
"""The load stops rising once a system completes less than this share of it."""
LATENCY_LOADS: Final = (1, 10)


class Workload(msgspec.Struct, frozen=True):
    """Workload sizes for one round.

    Attributes:
        burst: jobs due at once.
        large_burst: jobs due at once in the larger burst; 0 skips it.
        latency_window_s: duration of each latency measurement.
        slots: the Fencepost worker's slots. Peers are tuned automatically.
    """

    burst: int
    large_burst: int
    latency_window_s: int
    slots: int


class Steady(msgspec.Struct, frozen=True):
    """Throughput under a steady load.

    Attributes:
        cpu_ms: CPU time per finished job, by process.
    """

    jobs_per_s: float
    cpu_ms: Mapping[str, float]

    @property
    def total_cpu_ms(self) -> float:
        """CPU time per finished job, summed over all processes."""
        return sum(self.cpu_ms.values())


class RoundResult(msgspec.Struct, frozen=True):
    """One system's results in one round.

    Attributes:
        start_delays_ms: start latencies, keyed by jobs due per second.
        burst_per_s: jobs per second from the due time until the last finished.
        large_burst_s: duration of the larger burst, if requested.
    """

    start_delays_ms: Mapping[int, Sequence[float]]
    burst_per_s: float
    large_burst_s: float | None
    steady: Steady


class Reading(msgspec.Struct, frozen=True):
    """A sample of the finished job count and each process's cumulative CPU time."""

    at_s: float
    done: int
    cpu_s: Mapping[str, float]

    def until(self, later: Reading) -> Steady:
        """Return the throughput and CPU cost between two samples. The cost is infinite if no job finished."""
        done = later.done - self.done
        cpu_ms = {name: 1000 * (used - self.cpu_s[name]) for name, used in later.cpu_s.items()}
        return Steady(
            jobs_per_s=done / (later.at_s - self.at_s),
            cpu_ms={name: used / done if done else math.inf for name, used in cpu_ms.items()},
        )


class System(Protocol):
    """A job scheduler under test. Jobs are stored before they are due."""

    def start_delays_ms(self, jobs_per_s: int, seconds: int) -> list[float]:
        """Schedule `jobs_per_s` jobs each second for `seconds`; return their start latencies, inf if skipped."""
        ...

    def burst_s(self, jobs: int) -> float:
        """Schedule `jobs` for the same time; return the seconds from then until the last finishes."""
        ...

    def steady(self, offered_per_s: int, window_s: float) -> Steady:
        """Offer a steady load and measure it for `window_s`. The load may continue afterwards."""
        ...


def measure_round(system: System, burst: int, latency_window_s: int, large_burst: int | None = None) -> RoundResult:
    """Measure latency, bursts and steady throughput, printing progress. The system is left overloaded."""
    start_delays_ms = {}
    for jobs_per_s in LATENCY_LOADS:
        start_delays_ms[jobs_per_s] = system.start_delays_ms(jobs_per_s, latency_window_s)
        print_progress(f"  start delay at {jobs_per_s}/s: {spread(start_delays_ms[jobs_per_s])} ms")
    burst_per_s = burst / report_burst(burst, system.burst_s(burst))
    large_burst_s = report_burst(large_burst, system.burst_s(large_burst)) if large_burst else None
    return RoundResult(start_delays_ms, burst_per_s, large_burst_s, _find_peak_rate(system, FIRST_SHARE * burst_per_s))


def report_burst(jobs: int, elapsed_s: float, kind: str = "due") -> float:
    """Print a burst's duration and rate as progress, and return `elapsed_s`."""
    print_progress(f"  {jobs:,} {kind} at once: {elapsed_s:.2f} s, {jobs / elapsed_s:,.0f}/s")
    return elapsed_s


def _find_peak_rate(system: System, first_per_s: float) -> Steady:
    """Raise the load until the system falls behind or for `MAX_STEPS` steps, printing each; return the fastest."""
    steps: list[Steady] = []
    for step in range(MAX_STEPS):
        offered_per_s = math.ceil(first_per_s * LOAD_GROWTH**step)
        steps.append(system.steady(offered_per_s, STEP_S))
        print_progress(f"  steady load of {offered_per_s:,}/s: {steps[-1].jobs_per_s:,.0f}/s")
        if steps[-1].jobs_per_s < MIN_COMPLETED_SHARE * offered_per_s:
            break
    return max(steps, key=lambda result: result.jobs_per_s)
