"""Recovery plans: fixed seeds pass, and reach the questions. The saved plans `recover_*.json` kill the mutants."""

from collections import Counter

from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.recoveries.plans import draw_recoveries
from tests.explore.simulate.scenario import run_plan


def test_fixed_seeds():
    counts = Counter()
    for seed in range(3):
        with logs_silenced():
            result = run_plan(draw_recoveries(seed))
        assert not result.violations, result.plan.to_json()
        counts += result.oracle.counts
    answers = {"stopped: yes", "done: done", "done: run", "done: partly"}
    assert counts.keys() >= {*answers, "undone work after a session"}
