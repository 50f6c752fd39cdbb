"""Hosts are lost under running jobs and attested, also rashly and while their name is in use, and nothing is violated."""

import pytest

from tests.explore.simulate.plan import Action, Plan
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan


@pytest.mark.parametrize(
    "seeds", [[0, 3], pytest.param([0, 2, 3, 4], marks=pytest.mark.exhaustive)], ids=["few", "all"]
)
def test_lost_hosts_are_attested(seeds):
    losses = [Action(3.0, "wipe", ("worker1", 1.0)), Action(3.2, "wipe", ("worker2", 4.0))]
    attestations = [Action(3.5 + n / 2, "attest host unseen", (f"worker{n % 2 + 1}", True)) for n in range(14)]
    attested = set()
    for seed in seeds:
        plan = Plan(seed, workers=2, slots=4, wild=0.8, actions=(Action(0.8, "apply", (0,)), *losses, *attestations))
        with logs_silenced():
            ended = run_plan(plan)
        assert not ended.violations, plan.to_json()
        attested |= ended.world.checker.statements.hosts
    assert attested > {"shared"}, "the plans must attest a host of both workers, and a host of one"
