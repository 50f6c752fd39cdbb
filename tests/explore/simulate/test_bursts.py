"""Plans in which faults strike workers that hold offers or pace their requests."""

import pytest

from fencepost.worker.admission.stream_pacer import StreamPacer
from tests.explore.simulate.bursts.plans import draw_bursts
from tests.explore.simulate.plan import Action, Plan
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan


def used_offers(plan):
    """Run a plan, which must violate nothing."""
    with logs_silenced():
        ended = run_plan(plan)
    assert not ended.violations, plan.to_json()
    return ended.world.checker.offers.counts["permits in the command of their claim"]


def test_offers_survive_lost_replies_a_crash_and_a_failover():
    actions = (
        Action(1.5, "burst", (80,)),
        Action(1.7, "kill worker", ("worker1", "now", 1, 0.2)),
        Action(1.8, "lose", ("/v1/reports", 1)),
        Action(2.1, "kill voter", ("owner", "now", 1, 0.5)),
    )
    assert used_offers(Plan(1, workers=2, slots=2, actions=actions)) > 0


@pytest.fixture
def report_delays_s(monkeypatch):
    """Collect the delays that pacing gives to reports."""
    delays_s, report_delay_s = [], StreamPacer.report_delay_s

    def recorded(pacer):
        delays_s.append(report_delay_s(pacer))
        return delays_s[-1]

    monkeypatch.setattr(StreamPacer, "report_delay_s", recorded)
    return delays_s


@pytest.mark.parametrize("fault", [("kill worker", "worker1", "now", 1, 0.2), ("kill voter", "owner", "now", 1, 0.5)])
def test_a_paced_stream_survives_a_crash(report_delays_s, fault):
    kind, *args = fault
    actions = (Action(1.5, "stream", (170, 200)), Action(2.3, kind, tuple(args)))
    with logs_silenced():
        assert run_plan(Plan(1, slots=64, actions=actions)).violations == []
    assert any(report_delays_s)


@pytest.mark.exhaustive
@pytest.mark.timeout(900)
def test_fixed_seeds_violate_nothing(report_delays_s):
    assert sum(used_offers(draw_bursts(seed)) for seed in range(20)) > 100
    assert any(report_delays_s)


@pytest.mark.exhaustive
@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    ("guard", "broken", "fault", "invariant"),
    [
        ("runner.checkpoint.tables.runs.open_attempts._takes_slot", lambda *_: False, ("loss", 0.3, 5.0), 30),
        ("worker.admission.abandoned_offers._NO_PERMIT", (), ("kill worker", "worker1", "now", 1, 0.05), 31),
    ],
)
def test_the_invariants_fail_without_their_guards(monkeypatch, guard, broken, fault, invariant):
    monkeypatch.setattr(f"fencepost.{guard}", broken)
    kind, *args = fault
    actions = (Action(1.5, "burst", (80,)), *(Action(at_s, kind, tuple(args)) for at_s in (1.75, 2.0, 2.25, 2.5)))
    with logs_silenced():
        results = (run_plan(Plan(seed, actions=actions)) for seed in range(5))
        assert any(f"invariant {invariant}:" in str(each.violations) for each in results)
