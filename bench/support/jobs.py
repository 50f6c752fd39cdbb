"""The end-to-end workload, and the interface of the systems that run it."""

import math
from collections.abc import Mapping, Sequence
from typing import Final, Protocol

import msgspec

STEP_S: Final = 4.0
"""Measurement time per load step."""
FIRST_SHARE: Final = 0.7
"""The first load step, as a share of the burst rate."""
RISE: Final = 1.15
MAX_STEPS: Final = 8
KEPT_UP: Final = 0.9
"""The load stops rising once a system completes less than this share of it."""
AT_ONCE: Final = (1, 10)


class Size(msgspec.Struct, frozen=True):
    """Workload sizes for one round.

    Attributes:
        burst: jobs due at once.
        many: the same for the comparison with APScheduler.
        late_s: duration of each latency measurement.
        slots: the Fencepost worker's slots. Peers are tuned automatically.
    """

    burst: int
    many: int
    late_s: int
    slots: int


class Steady(msgspec.Struct, frozen=True):
    """Throughput under a steady load.

    Attributes:
        cpu_ms: CPU time per finished job, by process.
    """

    jobs_per_s: float
    cpu_ms: Mapping[str, float]

    @property
    def whole_cpu_ms(self) -> float:
        """CPU of all processes for each job done."""
        return sum(self.cpu_ms.values())


class RoundResult(msgspec.Struct, frozen=True):
    """One system's results in one round.

    Attributes:
        late_ms: start latencies, keyed by jobs due per second.
        burst_per_s: jobs per second from the due time until the last finished.
        many_s: duration of the larger burst, if requested.
    """

    late_ms: Mapping[int, Sequence[float]]
    burst_per_s: float
    many_s: float | None
    steady: Steady


class Reading(msgspec.Struct, frozen=True):
    """A sample of the finished job count and each process's cumulative CPU time."""

    at_s: float
    done: int
    cpu_s: Mapping[str, float]

    def until(self, later: "Reading") -> Steady:
        """Return the throughput and CPU cost between two samples. The cost is infinite if no job finished."""
        done = later.done - self.done
        cpu_ms = {name: 1000 * (used - self.cpu_s[name]) for name, used in later.cpu_s.items()}
        return Steady(
            jobs_per_s=done / (later.at_s - self.at_s),
            cpu_ms={name: used / done if done else math.inf for name, used in cpu_ms.items()},
        )


class System(Protocol):
    """A job scheduler under test. Jobs are stored before they are due."""

    def late_ms(self, at_once: int, seconds: int) -> list[float]:
        """Schedule `at_once` jobs each second for `seconds`; return their start latencies, inf if skipped."""
        ...

    def burst_s(self, jobs: int) -> float:
        """Schedule `jobs` for the same time; return the seconds from then until the last finishes."""
        ...

    def steady(self, each_second: int, counted_s: float) -> Steady:
        """Offer a steady load and measure it for `counted_s`. The load may continue afterwards."""
        ...


def measure_round(system: System, burst: int, late_s: int, many: int | None = None) -> RoundResult:
    """Measure latency, bursts and steady throughput. The last leaves the system overloaded."""
    late_ms = {at_once: system.late_ms(at_once, late_s) for at_once in AT_ONCE}
    burst_per_s = burst / system.burst_s(burst)
    many_s = system.burst_s(many) if many else None
    return RoundResult(late_ms, burst_per_s, many_s, _steady(system, FIRST_SHARE * burst_per_s))


def _steady(system: System, first_per_s: float) -> Steady:
    """Raise the load until the system falls behind; return the best step."""
    steps: list[Steady] = []
    for step in range(MAX_STEPS):
        each_second = math.ceil(first_per_s * RISE**step)
        steps.append(system.steady(each_second, STEP_S))
        if steps[-1].jobs_per_s < KEPT_UP * each_second:
            break
    return max(steps, key=lambda seen: seen.jobs_per_s)
