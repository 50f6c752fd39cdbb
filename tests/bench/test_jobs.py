import math
from dataclasses import dataclass, field

import pytest

from bench.support.jobs import Reading, Steady, measure_round


@dataclass
class FakeSystem:
    """Runs bursts at 200 jobs/s and steady loads up to `capacity`; overload halves its throughput."""

    capacity: int
    calls: list[tuple[str, int]] = field(default_factory=list)

    def start_delays_ms(self, jobs_per_s: int, seconds: int) -> list[float]:
        self.calls.append(("late", jobs_per_s))
        return [5.0] * jobs_per_s * seconds

    def burst_s(self, jobs: int) -> float:
        self.calls.append(("burst", jobs))
        return jobs / 200

    def steady(self, offered_per_s: int, window_s: float) -> Steady:
        assert window_s > 0
        self.calls.append(("steady", offered_per_s))
        return Steady(offered_per_s if offered_per_s <= self.capacity else self.capacity / 2, {"all": 1.0})

    def offered(self) -> list[int]:
        return [offered_per_s for kind, offered_per_s in self.calls if kind == "steady"]


def test_two_readings_give_the_rate_and_cost_per_job() -> None:
    before = Reading(at_s=100.0, done=50, cpu_s={"owner": 1.0, "worker": 0.5})
    after = Reading(at_s=104.0, done=250, cpu_s={"owner": 1.5, "worker": 0.6})
    result = before.until(after)
    assert result.jobs_per_s == 50.0
    assert result.cpu_ms == pytest.approx({"owner": 2.5, "worker": 0.5})
    assert result.total_cpu_ms == pytest.approx(3.0)


def test_a_window_without_a_job_has_infinite_cost() -> None:
    before = Reading(at_s=0.0, done=7, cpu_s={"owner": 1.0})
    result = before.until(Reading(at_s=4.0, done=7, cpu_s={"owner": 1.5}))
    assert (result.jobs_per_s, result.total_cpu_ms) == (0.0, math.inf)


def test_each_figure_comes_from_its_own_load_and_the_rising_one_comes_last() -> None:
    system = FakeSystem(capacity=170)
    result = measure_round(system, burst=1_000, latency_window_s=3, large_burst=4_000)
    assert (result.burst_per_s, result.large_burst_s) == (200.0, 20.0)
    assert {jobs_per_s: len(delays) for jobs_per_s, delays in result.start_delays_ms.items()} == {1: 3, 10: 30}
    kinds = [kind for kind, _ in system.calls]
    assert kinds == sorted(kinds, key=["late", "burst", "steady"].index)


@pytest.mark.parametrize("capacity", [100, 170, 260])
def test_a_steady_load_rises_until_saturation_and_the_best_step_counts(capacity: int) -> None:
    system = FakeSystem(capacity)
    result = measure_round(system, burst=1_000, latency_window_s=3)
    *kept_up_with, too_much = system.offered()
    assert all(each <= capacity for each in kept_up_with)
    assert too_much > capacity
    assert result.steady.jobs_per_s == max([*kept_up_with, capacity / 2])


def test_load_steps_are_bounded() -> None:
    system = FakeSystem(capacity=10**9)
    measure_round(system, burst=1_000, latency_window_s=3)
    assert len(system.offered()) < 20
