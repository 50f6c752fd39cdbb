"""Operations plans: fixed seeds pass, and the oracle detects each defect that cluster version 1 still has."""

from pathlib import Path

import pytest

from fencepost.runner.checkpoint.apply.schedules import pause
from fencepost.runner.checkpoint.tables.runs import selection
from tests.explore.simulate.old_rules import run_with_old_rules
from tests.explore.simulate.operations import oracle, timetable
from tests.explore.simulate.operations.cluster import Worker
from tests.explore.simulate.operations.plans import draw_operations, without_overrides
from tests.explore.simulate.plan import Action, Plan
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan
from tests.explore.simulate.simulate import REGRESSIONS

# test_product.py requires the same plans to pass at the latest version. The other saved operations plans cover
# defects that the owner prevents; each of those has a mutant.
VERSION_1_DEFECTS = {
    "long_backfill": "rule 1: a backfilled occurrence did not launch",
    "dependant_of_backfill": "rule 1: a dependent schedule did not follow",
    "max_runs_after_restore": "rule 2: launched more than max_runs times",
    "rerun_after_restore": "rule 2: launched again without an override",
    "tzdata_moves_later": "rule 2: launched again without an override",
    "tzdata_moves_earlier": "rule 3: a live occurrence did not launch",
    "live_occurrence_during_backfill": "rule 3: a live occurrence did not launch",
    "edit_while_disabled": "rule 3: enable --catch-up dropped a missed occurrence",
    "edit_of_interval_in_list": "rule 3: launched although neither due nor requested",
}


@pytest.mark.parametrize("seed", range(5))
def test_fixed_seed(seed):
    with logs_silenced():
        result = run_plan(draw_operations(seed))
    assert not result.violations, result.plan.to_json()
    assert result.oracle.launches()


@pytest.mark.parametrize("name", VERSION_1_DEFECTS)
def test_oracle_detects_defect_of_version_1(name, monkeypatch):
    monkeypatch.setattr(
        "fencepost.runner.planning.due_schedules.zone_pins", lambda *_: {}
    )  # nor did its owner pin zones
    plan = Plan.from_json((REGRESSIONS / f"{name}.json").read_text())
    violations = run_with_old_rules(without_overrides(plan), 1).violations
    assert "\n".join(violations).startswith(VERSION_1_DEFECTS[name])


def test_oracle_detects_a_second_launch(monkeypatch):
    execute = Worker._execute

    async def execute_twice(worker, claim):
        launch = (claim.schedule, claim.scheduled_for, claim.idempotency_key, claim.binding.run_id, ())
        worker._oracle.launched(*launch)
        await execute(worker, claim)

    monkeypatch.setattr(Worker, "_execute", execute_twice)
    with logs_silenced():
        assert run_plan(draw_operations(7)).violations[0].startswith("rule 2: launched again")


def held_backfill():
    """Return a plan that holds a backfill of three long jobs, for longer than their catch-up window."""
    definition = {"every_s": 600, "catch_up": {"policy": "all", "window_s": 60}, "command": {"argv": ["work", "100"]}}
    steps = [
        (1, "apply", "a", definition),
        (5, "disable", "a"),
        (2_000, "enable", "a", False),
        (2_010, "backfill", "a", 10, 1_900, {}),
        (2_020, "disable", "a", 1_500, True),
        (2_500, "failover"),
        (4_000, "why", "a", 0, 2_000),
    ]
    return Plan(0, kind="operations", actions=tuple(Action(at_s, kind, tuple(args)) for at_s, kind, *args in steps))


def test_a_held_backfill_resumes_after_the_hold():
    with logs_silenced():
        result = run_plan(held_backfill())
    started_s = [each.started_s - timetable.START_S for each in result.oracle.launches() if each.backfilled]
    assert (result.violations, [at_s > 3_520 for at_s in started_s[:3]]) == ([], [False, True, True])


def test_oracle_detects_a_launch_during_a_hold(monkeypatch):
    monkeypatch.setattr(pause, "_SET_ENABLED", pause._SET_ENABLED.replace("held_ms = ?", "held_ms = ? + NULL"))
    with logs_silenced():
        assert run_plan(held_backfill()).violations[0].startswith("launched while held")


def test_saved_plan_replays_exactly():
    plan = draw_operations(5)
    with logs_silenced():
        assert run_plan(plan).transcript == run_plan(Plan.from_json(plan.to_json())).transcript


def test_oracle_uses_no_product_code():
    for module in (oracle, timetable):
        assert "fencepost" not in Path(module.__file__).read_text()


def changed_upstream(stop):
    """Return a plan that stops a dependant while its upstream runs, gives it another upstream, and backfills it."""
    child = {"overlap": "queue_all", "command": {"argv": ["work", "1"]}}
    steps = [
        (1, "apply", "a", {"cron": "0/10 * * * *", "command": {"argv": ["work", "100"]}}),
        (1, "apply", "b", {"cron": "5/10 * * * *", "command": {"argv": ["work", "5"]}}),
        (2, "apply", "child", child | {"after": "a"}),
        (620, stop, "child"),
        (640, "apply", "child", child | {"after": "b"}),
        (650, "enable", "child", False),
        (720, "failover"),
        (800, "backfill", "child", 10, 630, {"include_skipped": True}),
    ]
    actions = tuple(Action(at_s, kind, tuple(args)) for at_s, kind, *args in steps)
    return Plan(0, kind="operations", actions=actions)


@pytest.mark.parametrize("stop", ["delete", "disable"])
def test_a_stopped_dependant_that_changes_its_upstream_loses_no_occurrence(stop):
    with logs_silenced():
        result = run_plan(changed_upstream(stop))
    earlier = run_with_old_rules(changed_upstream(stop), 5)
    assert not result.violations
    launches = result.oracle.histories["child"].launches
    assert [each.scheduled_s - timetable.START_S for each in launches] == [600, 900, 1_500]
    assert earlier.violations[0].startswith("rule 1: backfill left out an occurrence")


def backfill_after_retiming(old_minute, edited_s):
    """Move a schedule to minute 0 of every ten, and backfill its occurrence at 600 s."""
    steps = [
        (1, "apply", "a", {"cron": f"{old_minute}/10 * * * *", "command": {"argv": ["work", "1"]}}),
        (edited_s, "edit", "a", {"cron": "0/10 * * * *"}),
        (edited_s + 10, "backfill", "a", 590, 610, {}),
    ]
    actions = tuple(Action(at_s, kind, tuple(args)) for at_s, kind, *args in steps)
    with logs_silenced():
        return run_plan(Plan(0, kind="operations", actions=actions))


@pytest.mark.parametrize(("old_minute", "edited_s"), [(6, 700), (6, 1_000), (1, 700), (9, 700)])
def test_a_new_time_from_before_its_edit_is_not_backfilled(old_minute, edited_s):
    result = backfill_after_retiming(old_minute, edited_s)
    assert not result.violations
    assert timetable.START_S + 600 not in [each.scheduled_s for each in result.oracle.launches()]


def violations_of_interrupted_backfill(*interruption):
    """Backfill three jobs that each take longer than the period, and interrupt that."""
    steps = [
        (1, "apply", "a", {"every_s": 600, "overlap": "skip", "command": {"argv": ["work", "700"]}}),
        (5, "disable", "a"),
        (2_000, "enable", "a", False),
        (2_010, "backfill", "a", 10, 1_900, {}),
        *interruption,
    ]
    actions = tuple(Action(at_s, kind, tuple(args)) for at_s, kind, *args in sorted(steps, key=lambda step: step[0]))
    with logs_silenced():
        return "\n".join(run_plan(Plan(0, kind="operations", actions=actions)).violations)


def test_oracle_detects_live_runs_behind_an_unknown_backfill(monkeypatch):
    steps = (2_005, "lose", "a"), (4_000, "attest")
    assert not violations_of_interrupted_backfill(*steps)
    monkeypatch.setattr("fencepost.runner.checkpoint.apply.runs.overlap._has_uncertain_holder", lambda *_: False)
    assert violations_of_interrupted_backfill(*steps).startswith("rule 2: a live run queued behind an Unknown run")


def test_oracle_detects_a_live_run_that_is_cancelled_with_a_backfill(monkeypatch):
    step = (2_500, "stop backfill", "a")
    assert not violations_of_interrupted_backfill(step)
    monkeypatch.setitem(selection._FILTERS, "backfilled", "TRUE")
    assert violations_of_interrupted_backfill(step).startswith("rule 3: stopping a backfill cancelled a live run")
