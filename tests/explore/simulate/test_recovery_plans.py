"""Recovery plans: fixed seeds pass, and reach the questions. The saved plans `recover_*.json` kill the mutants."""

from collections import Counter

import pytest

from tests.explore.simulate.plan import Action, Plan
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.recoveries.plans import DAY_S, DUE_S, draw_recoveries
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


@pytest.mark.parametrize(("cause", "triggered"), [("outage", "load"), ("outage", "payout"), ("failure", "payout")])
def test_a_typed_backfill_or_rerun_repeats_no_manual_run(cause, triggered):
    chain = {name: {"required": True, "once": False} for name in ("load", "payout")}
    settings = {"attempts": 1, "idempotent": None, "on_unknown": None, "overlap": None}
    start_s = DAY_S / 4 if cause == "outage" else DUE_S
    actions = (
        Action(0, "define", (chain, settings)),
        Action(1, "night", (start_s,)) if cause == "outage" else Action(1, "script", ("load", ("refused",))),
        Action(start_s + 60, "trigger", (triggered, (), False)),
        Action(start_s + 100, "catch_up", ()),
    )
    with logs_silenced():
        result = run_plan(Plan(0, "recoveries", actions=actions))
    assert not result.violations, "\n".join(result.transcript)
    assert result.oracle.counts["typed commands after a manual run"] == 1
