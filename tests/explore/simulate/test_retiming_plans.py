"""Retiming plans: fixed seeds pass, and the oracle notices a period that is paid twice."""

from dataclasses import replace

import pytest

from tests.explore.simulate.pairs.plans import REQUIRED, pair_plan
from tests.explore.simulate.plan import Action
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.retimings.plans import draw_retimings
from tests.explore.simulate.scenario import run_plan


def result_of(plan):
    with logs_silenced():
        return run_plan(plan)


@pytest.mark.parametrize("seed", [0, 1, 3])
def test_a_period_is_paid_twice_only_under_cluster_version_9(seed):
    plan = draw_retimings(seed)
    assert result_of(plan).violations == []
    assert "paid twice" in str(result_of(replace(plan, version=9)).violations)


@pytest.mark.parametrize("interface", ["cli", "python"])
def test_a_surplus_occurrence_in_a_pair_plan_is_outstanding_and_is_not_pasted(interface):
    steps = ("retime later", Action(0, "wait", (130,)), "paste as printed")
    plan = pair_plan("succeeded today", *steps, interface=interface, idempotent=False, has_dependant=True)
    result = result_of(plan)
    assert result.violations == []
    assert result.oracle.counts["periods with an effect"] == 1
    assert result.oracle.counts["periods with an effect that rule 4 excuses"] == 0


@pytest.mark.parametrize("required", [(), REQUIRED])
def test_a_pair_plan_can_end_with_a_surplus_occurrence(required):
    plan = pair_plan("succeeded today", "retime later", "restore", "rename", idempotent=False, required=required)
    assert result_of(plan).violations == []
