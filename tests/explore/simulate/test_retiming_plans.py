"""Retiming plans: fixed seeds pass, and the oracle notices a period that is paid twice."""

import pytest

from fencepost.runner.checkpoint.apply.legacy import retimed_skips
from fencepost.runner.management.deployment.checks import retiming
from tests.explore.simulate.pairs.plans import REQUIRED, pair_plan
from tests.explore.simulate.plan import Action
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.retimings.plans import SHAPE_ODDS, draw_retimings, missed_payment, retiming_plan
from tests.explore.simulate.scenario import run_plan


def result_of(plan):
    with logs_silenced():
        return run_plan(plan)


@pytest.mark.parametrize("seed", [0, 1])  # their trigger is cron
def test_a_period_is_paid_twice_only_if_its_surplus_occurrence_is_not_skipped(seed, monkeypatch):
    plan = draw_retimings(seed)
    assert result_of(plan).violations == []
    monkeypatch.setattr(retiming, "_find_surplus", lambda *_: ((), None))
    assert "paid twice" in str(result_of(plan).violations)


@pytest.mark.parametrize(
    ("verdict", "violation"), [("settled", "is not outstanding"), ("outstanding", "although its work has succeeded")]
)
def test_the_oracle_notices_a_wrong_verdict_on_a_surplus_occurrence(verdict, violation, monkeypatch):
    moves = [("until", 10), ("retime", 33, "UTC"), ("until", 40), ("retime", 5, "UTC")]
    plan = retiming_plan([define(5), ("until", 7), *moves, ("fail_next",), *moves])
    assert result_of(plan).violations == []
    monkeypatch.setattr(retimed_skips, "_judge", lambda *_: verdict)
    assert violation in str(result_of(plan).violations)


def define(minute, *traits):
    return ("define", minute, {key: key in traits for key in SHAPE_ODDS})


@pytest.mark.parametrize("traits", [(), ("has_load",), ("has_origin",)])
def test_a_manual_payment_is_not_repeated_at_the_new_time(traits):
    result = result_of(retiming_plan([define(5, *traits), *missed_payment(5), ("make_up",), ("retime", 33, "UTC")]))
    assert (result.violations, result.oracle.counts["manual payments"]) == ([], 1)


def test_an_interval_pays_every_hour():
    result = result_of(retiming_plan([define(5, "has_origin", "is_pruned"), ("retime", 20, "UTC")]))
    assert result.violations == []


def test_a_kept_backfill_does_not_repeat_a_pruned_payment():
    steps = [*missed_payment(5), ("retime", 33, "UTC"), ("read_advice",), ("until", 58), ("paste",)]
    result = result_of(retiming_plan([define(5, "is_required", "is_pruned"), *steps]))
    assert (result.violations, result.oracle.counts["kept backfills"]) == ([], 1)


def test_a_restore_that_loses_an_earlier_time_pays_once_if_it_stays_frozen_until_the_deployment():
    lost = [define(50), ("backup",), ("retime", 38, "UTC"), ("restore",)]
    deployed = [("until", 55), ("redeploy",)]
    assert result_of(retiming_plan([*lost, *deployed])).violations == []
    assert "paid twice" in str(result_of(retiming_plan([*lost, ("unfreeze",), *deployed])).violations)


@pytest.mark.parametrize("interface", ["cli", "python"])
def test_a_surplus_occurrence_in_a_pair_plan_is_not_pasted(interface):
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
