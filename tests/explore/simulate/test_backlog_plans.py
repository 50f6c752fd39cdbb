"""Backlog plans: fixed seeds pass, and each invariant fails without the behavior that upholds it."""

from collections import Counter

import pytest
from msgspec import structs

from fencepost.runner.admission.listing import Listing
from fencepost.runner.checkpoint.tables.runs import claimable, set_aside
from fencepost.runner.workers.registry import WorkerRegistry
from fencepost.runner.workers.run_order import NamespaceQueue
from fencepost.worker import worker
from fencepost.worker.admission.poller import Poller
from tests.explore.simulate.backlog.plans import BLOCKED_JOBS, draw_backlog
from tests.explore.simulate.old_rules import run_with_old_rules
from tests.explore.simulate.plan import Action, Plan
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan
from tests.explore.simulate.simulate import saved_plan


@pytest.mark.parametrize("seeds", [[1], pytest.param([0, 1, 2, 3], marks=pytest.mark.exhaustive)], ids=["few", "all"])
def test_fixed_seeds(seeds):
    counts = Counter()
    for seed in seeds:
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
    assert run_with_old_rules(saved_plan(name), 2).violations[0].startswith(f"invariant {invariant}:")


def test_invariant_22_fails_without_reserved_slots(monkeypatch):
    monkeypatch.setattr(worker, "NOTIFICATION_RESERVE", 0)
    assert violations_of(saved_plan("running_jobs_fill_the_worker")).startswith("invariant 22:")


def test_invariant_23_fails_if_older_jobs_go_first(monkeypatch):
    monkeypatch.setattr(NamespaceQueue, "_has_overtaken", lambda *_: True)
    assert violations_of(saved_plan("schedule_beside_a_batch")).startswith("invariant 23:")


def batch_beside_a_reserved_slot():
    steps = [("cluster", 1, 4, 64), ("other_namespace",), ("tasks", 1, "hangs", None), ("tasks", 8, "quick", None)]
    return Plan(0, "backlog", actions=tuple(Action(n, kind, tuple(args)) for n, (kind, *args) in enumerate(steps)))


def batch_between_blocked_backlogs(jobs):
    batch = ("tasks", 6, "quick", None)
    steps = [
        ("cluster", 1, 2, 64),
        ("blocked", jobs, "task"),
        ("blocked", jobs, "arguments"),
        batch,
        ("failover",),
        batch,
    ]
    return Plan(0, "backlog", actions=tuple(Action(n, kind, tuple(args)) for n, (kind, *args) in enumerate(steps)))


def test_backlogs_beyond_every_scan_limit_idle_no_slot():
    assert max(claimable.MAX_RUNS, set_aside.MAX_PASSED_OVER) < BLOCKED_JOBS
    assert not violations_of(batch_between_blocked_backlogs(BLOCKED_JOBS))


def test_invariant_27_fails_if_a_scan_that_gave_up_awaits_the_next_turn(monkeypatch):
    monkeypatch.setattr(set_aside, "MAX_PASSED_OVER", 1)
    monkeypatch.setattr(set_aside, "MIN_PASSED_OVER", 1)
    assert not violations_of(batch_between_blocked_backlogs(30))
    monkeypatch.setattr(set_aside.SetAside, "is_behind", property(lambda _: False, lambda *_: None), raising=False)
    assert violations_of(batch_between_blocked_backlogs(30)).startswith("invariant 27:")


def test_a_reserved_slot_does_not_idle_the_others():
    assert not violations_of(batch_beside_a_reserved_slot())


def test_polls_alone_keep_the_slots_busy(monkeypatch):
    """A worker falls back on them after a failed poll, until it knows that the owner reads its slot updates."""
    reply = Listing.reply
    monkeypatch.setattr(WorkerRegistry, "record_reports", lambda *_: None)
    monkeypatch.setattr(Listing, "reply", lambda *a, **k: structs.replace(reply(*a, **k), reads_slot_updates=False))
    assert not violations_of(batch_beside_a_reserved_slot())


def test_a_full_worker_abandons_no_poll(monkeypatch):
    """Abandoning a poll closes its connection."""
    restarts = []
    monkeypatch.setattr(Poller, "_interrupt_poll", lambda _: restarts.append(1))
    steps = (Action(0, "cluster", (1, 2, 64)), Action(1, "tasks", (8, "quick", None)))
    assert (violations_of(Plan(0, "backlog", actions=steps)), restarts) == ("", [])
