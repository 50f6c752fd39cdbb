"""Group plans: fixed seeds pass, as do the plans that need one guard each. Their mutants name these tests."""

from collections import Counter

import pytest

from tests.explore.simulate.groups.plans import draw_groups
from tests.explore.simulate.plan import Action, Plan
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan


def counts_of(plan):
    with logs_silenced():
        result = run_plan(plan)
    assert not result.violations, f"{result.violations}\n{plan.to_json()}"
    return +result.oracle.counts


@pytest.mark.parametrize("seeds", [[0, 1], pytest.param(range(20), marks=pytest.mark.exhaustive)], ids=["few", "all"])
def test_fixed_seeds(seeds):
    assert sum((counts_of(draw_groups(seed)) for seed in seeds), Counter()).keys() == {"full groups", "full windows"}


def plan_of(*steps):
    return Plan(0, "groups", actions=tuple(Action(at_s, kind, tuple(args)) for at_s, kind, *args in steps))


def quick(jobs):
    return "jobs", jobs, "a", ["quick"], "hold"


def test_the_limit_holds_while_a_released_run_continues_on_a_lost_worker():
    lost = [(2, "cut_off", "w2", 4), (3, "jobs", 2, "a", ["finishes anyway"], "release"), (5, "cut_off", "w1", 22)]
    assert counts_of(plan_of((0, "cluster", 2, None, 1, None), (1, "kill", "w2"), *lost))["full groups"]


@pytest.mark.parametrize("rates", [((2, 20), None, None), (None, None, (2, 20))], ids=["pool", "group"])
@pytest.mark.parametrize(
    "faults",
    [
        pytest.param([(5, "failover")], id="failover"),
        pytest.param([(3, "step_clock", 1_800), (16, "failover")], id="clock"),
        pytest.param([(0.5, "backup"), (3, "restore"), (4, *quick(2))], id="restore"),
        pytest.param([(1, "delay_permits", 3), (1, *quick(1))], id="delay"),
    ],
)
def test_a_rate_holds(rates, faults):
    steps = sorted([(0, "cluster", 4, *rates), (1, *quick(4)), *faults], key=lambda step: step[0])
    assert counts_of(plan_of(*steps))["full windows"]


@pytest.mark.parametrize("faults", [[(3, "failover")], [(3, "backup"), (4, "restore")]], ids=["failover", "restore"])
def test_work_that_names_no_pool_obeys_that_of_its_task_beside_older_code(faults):
    cluster, work = (0, "cluster", 4, (2, 20), 1, None, "declared"), [(8, *quick(2)), (8, "trigger", 2)]
    assert counts_of(plan_of(cluster, (2, "roll_back"), *faults, *work))["full windows"]


def test_a_deployment_does_not_reorder_a_group():
    steps = (0, "cluster", 2, None, 1, None), (1, "forfeit", "w1"), (1, "forfeit", "w2"), (2, *quick(3))
    with logs_silenced():
        result = run_plan(plan_of(*steps))
    launches = result.oracle.launches()
    assert (result.violations, [each.token for each in launches], launches[0].attempt > 1) == ([], [1, 2, 3], True)
