"""Edit plans: fixed seeds pass, and the oracle notices a run that stays stranded."""

from collections import Counter

import pytest

from tests.explore.simulate.edits.plans import draw_edits
from tests.explore.simulate.old_rules import run_with_old_rules
from tests.explore.simulate.plan import Action, Plan
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan


def result_of(plan):
    with logs_silenced():
        return run_plan(plan)


def plan_of(*steps):
    return Plan(0, "edits", actions=tuple(Action(at_s, kind, tuple(args)) for at_s, kind, *args in steps))


def test_fixed_seeds():
    counts = Counter()
    for seed in range(4):
        result = result_of(draw_edits(seed))
        assert not result.violations, result.plan.to_json()
        counts += result.oracle.counts
    assert counts.keys() >= {"occurrences that followed an edit", "launched triggers"}


@pytest.mark.parametrize("strand", [("deploy_all", "renamed"), ("apply", "current", "unserved", "quick")])
def test_an_occurrence_stays_stranded_only_if_it_does_not_follow_the_edit(strand, monkeypatch):
    plan = plan_of((0, "schedule", "skip"), (1, *strand), (40, "attest"))
    result = result_of(plan)
    assert (result.violations, result.oracle.counts["occurrences that followed an edit"]) == ([], 1)
    monkeypatch.setattr("fencepost.runner.owner.stranded._follow_edit", lambda *_: None)
    assert "is stranded" in result_of(plan).violations[0]


def test_a_forfeited_permit_strands_an_occurrence_only_under_cluster_version_7():
    plan = plan_of(
        (0, "schedule", "skip"),
        (1, "deploy", "w2", "renamed"),
        (1, "deploy_at_permit", "w1", "renamed"),
        (40, "attest"),
    )
    result = result_of(plan)
    assert (result.violations, result.oracle.counts["occurrences that followed an edit"]) == ([], 1)
    assert "is stranded" in run_with_old_rules(plan, 7).violations[0]


def test_a_retry_keeps_its_call():
    plan = plan_of((0, "schedule", "allow"), (1, "apply", "current", "default", "fails"), (15, "deploy_all", "renamed"))
    assert result_of(plan).violations == []
