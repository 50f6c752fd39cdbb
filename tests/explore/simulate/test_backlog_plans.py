"""Backlog plans: fixed seeds pass, and each invariant fails without the behavior that upholds it."""

from collections import Counter
from dataclasses import replace

import pytest

from fencepost.runner.workers.run_order import NamespaceQueue
from fencepost.worker import worker
from tests.explore.simulate.backlog.plans import draw_backlog
from tests.explore.simulate.plan import Action, Plan
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan
from tests.explore.simulate.simulate import saved_plan


@pytest.mark.slow
def test_fixed_seeds():
    counts = Counter()
    for seed in range(4):
        with logs_silenced():
            result = run_plan(draw_backlog(seed))
        assert not result.violations, result.plan.to_json()
        counts += result.oracle.counts
    assert counts.keys() >= {"events notified", "scheduled runs beside a batch", "valid deliveries"}


def violations_of(plan):
    with logs_silenced():
        return "\n".join(run_plan(plan).violations)


# test_product.py requires the same plans to pass under the current rules.
@pytest.mark.parametrize(
    ("name", "invariant"),
    [("unknown_jobs_fill_the_pool", 22), ("deliveries_that_cannot_be_sent", 24), ("deliveries_that_are_rejected", 24)],
)
def test_invariant_fails_under_cluster_version_2(name, invariant):
    assert violations_of(replace(saved_plan(name), version=2)).startswith(f"invariant {invariant}:")


def test_invariant_22_fails_without_reserved_slots(monkeypatch):
    monkeypatch.setattr(worker, "NOTIFICATION_RESERVE", 0)
    assert violations_of(saved_plan("running_jobs_fill_the_worker")).startswith("invariant 22:")


def test_invariant_23_fails_if_older_jobs_go_first(monkeypatch):
    monkeypatch.setattr(NamespaceQueue, "_has_overtaken", lambda *_: True)
    assert violations_of(saved_plan("schedule_beside_a_batch")).startswith("invariant 23:")


def test_a_reserved_slot_does_not_idle_the_others():
    def batch_s(*first):
        steps = [("cluster", 1, 8, 64), *first, ("tasks", 1, "hangs", None), ("tasks", 42, "quick", None)]
        actions = [Action(n, kind, tuple(args)) for n, (kind, *args) in enumerate(steps)]
        with logs_silenced():
            result = run_plan(Plan(0, "backlog", actions=tuple(actions)))
        assert not result.violations
        started_s = [each.started_s for each in result.oracle.launches() if each.behaviour == "quick"]
        assert len(started_s) == 42
        return max(started_s) - min(started_s)

    assert batch_s(("other_namespace",)) <= 1.3 * batch_s()  # 6 slots instead of 7, on virtual time
