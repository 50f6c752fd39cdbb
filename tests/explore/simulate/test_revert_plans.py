"""Revert plans: fixed seeds pass, and exercise every reaction to a rollback."""

from collections import Counter

import pytest

from fencepost.worker.admission import pruning
from tests.explore.simulate.plan import draw
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.reverts.plans import draw_reverts
from tests.explore.simulate.scenario import run_plan


def test_fixed_seeds():
    counts = Counter()
    for seed in range(8):
        with logs_silenced():
            result = run_plan(draw_reverts(seed))
        assert not result.violations, result.plan.to_json()
        counts += result.oracle.counts
    assert counts.keys() >= {"halts", "stopped workers", "reruns"}


@pytest.mark.parametrize("plan", [draw, draw_reverts])
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.exhaustive) for seed in range(1, 8))])
def test_compacting_every_settled_row_at_once_violates_nothing(monkeypatch, plan, seed):
    monkeypatch.setattr(pruning, "MAX_FULL_ROWS", 0)
    with logs_silenced():
        result = run_plan(plan(seed))
    assert not result.violations, result.plan.to_json()
