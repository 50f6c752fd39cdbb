import math
from dataclasses import dataclass, field

import pytest

from bench.support.jobs import Reading, Steady, measure_round


@dataclass
class Scripted:
    """Does 200 jobs a second when all are due at once; of a steady load `most` at most, and less when offered more."""

    most: int
    asked: list[tuple[str, int]] = field(default_factory=list)

    def late_ms(self, at_once: int, seconds: int) -> list[float]:
        self.asked.append(("late", at_once))
        return [5.0] * at_once * seconds

    def burst_s(self, jobs: int) -> float:
        self.asked.append(("burst", jobs))
        return jobs / 200

    def steady(self, each_second: int, counted_s: float) -> Steady:
        assert counted_s > 0
        self.asked.append(("steady", each_second))
        return Steady(each_second if each_second <= self.most else self.most / 2, {"all": 1.0})

    def offered(self) -> list[int]:
        return [each_second for kind, each_second in self.asked if kind == "steady"]


def test_what_went_on_between_two_readings_is_a_rate_and_a_cost_for_each_job() -> None:
    before = Reading(at_s=100.0, done=50, cpu_s={"owner": 1.0, "worker": 0.5})
    after = Reading(at_s=104.0, done=250, cpu_s={"owner": 1.5, "worker": 0.6})
    seen = before.until(after)
    assert seen.jobs_per_s == 50.0
    assert seen.cpu_ms == pytest.approx({"owner": 2.5, "worker": 0.5})
    assert seen.whole_cpu_ms == pytest.approx(3.0)


def test_a_window_without_a_job_costs_without_end() -> None:
    before = Reading(at_s=0.0, done=7, cpu_s={"owner": 1.0})
    seen = before.until(Reading(at_s=4.0, done=7, cpu_s={"owner": 1.5}))
    assert (seen.jobs_per_s, seen.whole_cpu_ms) == (0.0, math.inf)


def test_each_figure_comes_from_its_own_load_and_the_rising_one_comes_last() -> None:
    system = Scripted(most=170)
    seen = measure_round(system, burst=1_000, late_s=3, many=4_000)
    assert (seen.burst_per_s, seen.many_s) == (200.0, 20.0)
    assert {at_once: len(late) for at_once, late in seen.late_ms.items()} == {1: 3, 10: 30}
    kinds = [kind for kind, _ in system.asked]
    assert kinds == sorted(kinds, key=["late", "burst", "steady"].index)


@pytest.mark.parametrize("most", [100, 170, 260])
def test_a_steady_load_rises_until_it_is_not_kept_up_with_and_the_best_counts(most: int) -> None:
    system = Scripted(most)
    seen = measure_round(system, burst=1_000, late_s=3)
    *kept_up_with, too_much = system.offered()
    assert all(each <= most for each in kept_up_with)
    assert too_much > most
    assert seen.steady.jobs_per_s == max([*kept_up_with, most / 2])


def test_a_load_does_not_rise_for_ever() -> None:
    system = Scripted(most=10**9)
    measure_round(system, burst=1_000, late_s=3)
    assert len(system.offered()) < 20
