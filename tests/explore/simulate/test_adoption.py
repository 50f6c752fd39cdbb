"""Plans in which workers that run pods and remote jobs lose their disks, or come back after an adoption."""

from unittest.mock import patch

import pytest

from tests.explore.simulate.adoption.plans import APPLY, draw_adoption
from tests.explore.simulate.plan import Action, Plan
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan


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


def test_cancelled_work_is_not_failed_by_the_report_of_its_former_holder():
    faults = Action(5.0, "part", ("worker1", "both", "all", 2.0, 0)), Action(5.5, "cancel adopted", (3.0,))
    # The race depends on the timing of messages. If the first assertion fails, choose a seed that has it.
    plan = Plan(1, workers=2, slots=4, actions=(Action(1.5, APPLY), *faults))
    with (
        patch("fencepost.runner.checkpoint.states.attempt.may_be_stopped_by_another", return_value=False),
        patch("fencepost.runner.checkpoint.apply.runs.reports.is_interruption", return_value=False),  # if idempotent
        logs_silenced(),
    ):
        assert "a cancellation stopped it" in str(run_plan(plan).violations)
    assert "Cancelled" in {row["state"] for row in adopted_attempts(plan)}


@pytest.mark.exhaustive
@pytest.mark.timeout(900)
def test_fixed_seeds_violate_nothing():
    assert sum(len(adopted_attempts(draw_adoption(seed))) for seed in range(20)) > 10
