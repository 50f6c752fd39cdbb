"""Repeated host shutdowns under running jobs violate nothing."""

import pytest

from fencepost.worker.engine.outcome_table import StopCause
from tests.explore.simulate.plan import Action, Plan
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan


@pytest.mark.parametrize("seeds", [[6], pytest.param([3, 6, 10], marks=pytest.mark.exhaustive)], ids=["few", "all"])
def test_jobs_that_a_shutdown_stops_are_never_a_success(seeds):
    stops = [Action(2.0 + n / 2, "drain worker", (f"worker{n % 2 + 1}", 0.2)) for n in range(16)]
    exits = set()
    for seed in seeds:
        plan = Plan(seed, workers=2, slots=4, wild=0.8, power=True, actions=(Action(0.8, "apply", (0,)), *stops))
        with logs_silenced():
            ended = run_plan(plan)
        assert not ended.violations, plan.to_json()
        works = [work for machine in ended.world.machines.values() for work in machine.works.values()]
        exits |= {work.exit_code for work in works if work.cause is StopCause.SHUTDOWN}
    assert exits > {0}, "the plans must stop a job that then exits with 0, and one that does not"
