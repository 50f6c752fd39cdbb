"""Plans in which workers that run pods and remote jobs lose their disks, or come back after an adoption."""

import pytest

from tests.explore.simulate.adoption.plans import APPLY, draw_adoption
from tests.explore.simulate.plan import Action, Plan
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan

pytestmark = pytest.mark.slow


def adopted_attempts(plan):
    """Run a plan, which must violate nothing, and return the rows of its adopted attempts."""
    with logs_silenced():
        ended = run_plan(plan)
    assert not ended.violations, plan.to_json()
    return [row for row in ended.world.checker.rows.attempts.values() if row["adopted_from"]]


def test_the_work_of_lost_and_partitioned_workers_is_adopted():
    faults = (
        Action(5.5, "wipe", ("worker1", 0.5)),
        Action(8.0, "part", ("worker2", "both", "all", 3.0, 0)),
    )
    plans = (Plan(seed, workers=2, slots=4, actions=(Action(1.5, APPLY), *faults)) for seed in (1, 2))
    adopted = [row for plan in plans for row in adopted_attempts(plan)]
    assert {(row["kind"], row["state"]) for row in adopted} == {("pod", "Succeeded"), ("remote", "Succeeded")}


@pytest.mark.extended
@pytest.mark.timeout(900)
def test_fixed_seeds_violate_nothing():
    assert sum(len(adopted_attempts(draw_adoption(seed))) for seed in range(20)) > 10
