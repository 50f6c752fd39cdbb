"""Retiming plans: fixed seeds pass, and the oracle notices a period that is paid twice."""

import pytest

from tests.explore.simulate.cutover_faults import name_no_period, never_wait
from tests.explore.simulate.pairs.plans import REQUIRED, pair_plan
from tests.explore.simulate.plan import Action
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.retimings.plans import SHAPE_ODDS, draw_retimings, missed_payment, retiming_plan
from tests.explore.simulate.scenario import run_plan


def result_of(plan):
    with logs_silenced():
        return run_plan(plan)


def define(minute, *traits):
    return ("define", minute, {key: key in traits for key in SHAPE_ODDS})


@pytest.mark.parametrize("seed", [0, 1])
def test_fixed_seeds(seed):
    result = result_of(draw_retimings(seed))
    assert result.violations == []
    assert result.oracle.counts["printed runs that launched"]


@pytest.mark.parametrize("traits", [(), ("has_origin", "has_load")])
@pytest.mark.parametrize(("is_immediate", "mutate"), [(False, never_wait), (True, name_no_period)])
@pytest.mark.parametrize(("old", "new", "violation"), [(5, 33, "paid twice"), (33, 5, "neither paid")])
def test_the_oracle_kills_a_mutant(old, new, violation, is_immediate, mutate, traits, monkeypatch):
    plan = retiming_plan([define(old, *traits), ("until", 10), ("retime", new, "UTC", is_immediate)])
    assert result_of(plan).violations == []
    mutate(monkeypatch)
    assert violation in str(result_of(plan).violations)


@pytest.mark.parametrize("traits", [(), ("has_load",), ("has_origin",)])
def test_a_manual_payment_is_not_repeated_at_the_new_time(traits):
    result = result_of(retiming_plan([define(5, *traits), *missed_payment(5), ("make_up",), ("retime", 33, "UTC")]))
    assert (result.violations, result.oracle.counts["manual payments"]) == ([], 1)


def test_an_interval_pays_every_hour():
    result = result_of(retiming_plan([define(5, "has_origin", "is_pruned"), ("retime", 20, "UTC")]))
    assert result.violations == []


def test_a_kept_backfill_pays_a_missed_hour_once_after_a_retiming():
    steps = [*missed_payment(5), ("retime", 33, "UTC"), ("read_advice",), ("until", 58), ("paste",)]
    result = result_of(retiming_plan([define(5, "is_required", "is_pruned"), *steps]))
    assert (result.violations, result.oracle.counts["kept backfills"]) == ([], 1)


def test_a_restore_that_loses_an_earlier_time_pays_once_if_it_stays_frozen_until_the_deployment():
    lost = [define(50), ("backup",), ("retime", 38, "UTC"), ("restore",)]
    deployed = [("until", 55), ("redeploy",)]
    assert result_of(retiming_plan([*lost, *deployed])).violations == []
    assert "paid twice" in str(result_of(retiming_plan([*lost, ("unfreeze",), *deployed])).violations)


@pytest.mark.parametrize("interface", ["cli", "python"])
def test_a_later_time_in_a_pair_plan_leaves_nothing_to_paste(interface):
    steps = ("retime later", Action(0, "wait", (130,)), "paste as printed")
    plan = pair_plan("succeeded today", *steps, interface=interface, idempotent=False, has_dependant=True)
    result = result_of(plan)
    assert result.violations == []
    assert result.oracle.counts["periods with an effect"] == 1
    assert result.oracle.counts["periods with an effect that rule 4 excuses"] == 0


@pytest.mark.parametrize("required", [(), REQUIRED])
def test_a_pair_plan_can_end_before_its_cutover(required):
    plan = pair_plan("succeeded today", "retime later", "restore", "rename", idempotent=False, required=required)
    assert result_of(plan).violations == []
