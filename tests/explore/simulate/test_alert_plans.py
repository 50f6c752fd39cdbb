"""Invariant 25 holds for the pages that a receiver got, and fails without each behavior that upholds it."""

from dataclasses import replace

import pytest

from tests.explore.simulate.alerts.bodies import BODIES, SUBSCRIPTIONS
from tests.explore.simulate.alerts.plans import PROBLEMS, ROUTINE, plan_of
from tests.explore.simulate.old_rules import run_with_old_rules
from tests.explore.simulate.plan import Action
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan


def run(*incidents, rules=()):
    with logs_silenced():
        return run_plan(plan_of(0, incidents, rules=rules))


def test_every_kind_of_problem_at_once():
    result = run(*PROBLEMS, rules=[("*", "discord", ("condition", "failed"))])
    assert result.violations == []
    paged = {each.work for alert in result.oracle.alerts["*"] for each in alert.problems}
    assert all(any(name.replace("_", "") in work for work in paged) for name in PROBLEMS)


def test_a_flood_displaces_nothing_in_any_body():
    result = run("flood", rules=[("*", body, kinds) for body in BODIES for kinds in SUBSCRIPTIONS])
    assert result.violations == []


@pytest.mark.exhaustive
@pytest.mark.parametrize("body", [each for each in BODIES if each != "pagerduty"])
def test_a_flood_displaces_pages_under_cluster_version_5(body):
    result = run_with_old_rules(plan_of(0, ["flood"], rules=[("*", body, ("condition", "failed"))]), 5)
    assert result.violations[0].startswith("invariant 25: no page for a lasting problem")
    assert f"rule {body}" in result.violations[0]


def test_a_namespace_is_paged_for_a_run_on_a_lost_host():
    result = run("lost", "lost", "lost")
    assert result.violations == []
    assert "has an unknown outcome" in result.oracle.alerts["shop"][0].text


def test_open_alerts_follow_their_rules_to_a_new_address():
    plan = plan_of(0, ["shared_task"], rules=[("*", body, ("condition",)) for body in ("text", "email", "pagerduty")])
    move = Action(plan.actions[-1].at_s + 120, "move_rules")
    with logs_silenced():
        assert run_plan(replace(plan, actions=(*plan.actions, move))).violations == []


def test_the_success_of_another_occurrence_hides_no_failure():
    assert run("backfill", "other_rerun").violations == []


@pytest.mark.exhaustive
def test_a_backfill_hides_its_failure_under_cluster_version_6():
    plan = plan_of(0, ["backfill"])
    result = run_with_old_rules(replace(plan, actions=plan.actions[:-1]), 6)
    assert result.violations[0].startswith("invariant 25: no page for a lasting problem")


def test_routine_events_page_nobody():
    result = run(*ROUTINE)
    assert (result.violations, result.oracle.alerts) == ([], {})
    assert {"fails", "is slow", "hangs"} <= set(result.oracle.launches())


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("incident", "function", "violation"),
    [
        ("hang", "checkpoint.tables.schedules.stalls.find_stall", "no page"),
        ("falls_behind", "checkpoint.tables.schedules.stalls.find_stall", "no page"),
        ("relapse", "checkpoint.tables.status.failures._relapse_ms", "no page"),
        ("expired_key", "checkpoint.tables.status.retrying.keeps_failing", "no page"),
        ("blip", "management.api.status.schedule_problems._Review._soon_after", "a page without a problem"),
        ("usual_overlap", "checkpoint.tables.schedules.stalls.usual_duration_ms", "a page without a problem"),
        ("missing_task", "management.api.alerts.condition_monitor.find_ending", "an alert outlasts"),
    ],
)
def test_the_invariant_fails_without(incident, function, violation, monkeypatch):
    monkeypatch.setattr(f"fencepost.runner.{function}", lambda *_, **__: 0 if "duration" in function else None)
    assert run(incident).violations[0].startswith(f"invariant 25: {violation}")
