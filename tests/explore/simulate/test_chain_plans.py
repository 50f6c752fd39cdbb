"""Chain plans: fixed seeds pass, and the oracle notices required work that a failure does not reach."""

from collections import Counter
from unittest.mock import AsyncMock

import pytest

from tests.explore.simulate.chains.plans import ROOT, STEP_S, draw_chains
from tests.explore.simulate.old_rules import run_with_old_rules
from tests.explore.simulate.plan import Action, Plan
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan

PRICE, INVOICE = ("add", "price", ROOT, False), ("add", "invoice", "price", True)
FAILED, LOST = {ROOT: "failed"}, {ROOT: "lost"}


def result_of(plan):
    with logs_silenced():
        return run_plan(plan)


def test_fixed_seeds():
    counts = Counter()
    for seed in range(5):
        result = result_of(draw_chains(seed))
        assert not result.violations, result.plan.to_json()
        counts += result.oracle.counts
    assert counts.keys() >= {f"{each} two or more links above required work" for each in ("failed", "lost")}
    assert counts["triggers of late dependants"]


@pytest.mark.parametrize(
    "steps",
    [
        (PRICE, INVOICE, ("backfill", 1, FAILED)),
        (PRICE, INVOICE, ("backfill", 1, LOST)),
        (PRICE, ("backfill", 1, FAILED), INVOICE, ("rerun", FAILED)),
    ],
    ids=["failed", "released", "failed again"],
)
def test_required_work_two_links_down_is_forgotten_only_under_cluster_version_8(steps):
    actions = tuple(Action(n * STEP_S, kind, tuple(args)) for n, (kind, *args) in enumerate(steps))
    plan = Plan(0, "chains", actions=actions)
    assert result_of(plan).violations == []
    assert "which is not outstanding" in run_with_old_rules(plan, 8).violations[0]


@pytest.mark.parametrize("name", ["price", "invoice"])
def test_a_late_dependant_that_is_triggered_runs_twice_only_if_it_is_not_resolved(name, monkeypatch):
    steps = (PRICE, INVOICE, ("trigger_late", 1, name, "succeeded"))
    actions = tuple(Action(n * STEP_S, kind, tuple(args)) for n, (kind, *args) in enumerate(steps))
    plan = Plan(0, "chains", actions=actions)
    assert result_of(plan).violations == []
    monkeypatch.setattr("tests.explore.simulate.chains.scenario.ChainScenario._resolve", AsyncMock())
    assert f"{name} repeated" in result_of(plan).violations[0]
