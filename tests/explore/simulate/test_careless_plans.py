"""Careless plans: fixed seeds pass, and short plans kill the mutants named `careless: ...`."""

import ast
from collections import Counter
from pathlib import Path

import pytest

from tests.explore.simulate import next_runs
from tests.explore.simulate.careless import bank, timetable
from tests.explore.simulate.careless.plans import SHAPE_ODDS, careless_plan, draw_careless
from tests.explore.simulate.cutover_faults import name_no_period, never_wait
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan

TUESDAY = 9
"""The hour of the plan at its first midnight."""


def counts_of(plan):
    """Run a plan that must pass, and return what its bank counted."""
    with logs_silenced():
        result = run_plan(plan)
    assert not result.violations, plan.to_json()
    return result.oracle.counts


def violations_of(plan):
    with logs_silenced():
        return "\n".join(run_plan(plan).violations)


def daily(*steps, traits=(), hour=9):
    """Return the plan of a required payment at an hour in UTC. Each step begins with its hour after Tuesday 00:00."""
    shape = {key: key in {"is_required", *traits} for key in (*SHAPE_ODDS, "is_plain")}
    define = (0, "define", {"rhythm": "day", "day": 1, "hour": hour, "zone": "UTC"}, "day", shape)
    return careless_plan([define, *((TUESDAY + at, *step) for at, *step in steps)])


def test_fixed_seeds():
    counts = sum((counts_of(draw_careless(seed)) for seed in (4, 115)), Counter())
    assert counts.keys() >= {"pasted commands", "trigger: refused", "due periods: outstanding", "restores"}


def test_an_occurrence_that_queues_behind_a_test_is_stopped_at_its_permit():
    plan = daily((7, "occupy_worker", 5), (7, "trigger", "payment", True), (13, "read_advice"), traits=["queues"])
    assert counts_of(plan)["due periods: outstanding"] == 1


def test_named_periods_are_paid_once():
    plan = daily(
        (12, "trigger_period", "payment", None), (36, "resolve_period", "payment", None, True), traits=["has_receipt"]
    )
    counts = counts_of(plan)
    assert (counts["named periods triggered"], counts["due periods: closed"]) == (1, 1)


def test_an_early_payment_that_a_restore_lost_is_not_repeated_once_it_is_recorded():
    assert counts_of(daily((12, "lose_early_payment")))["lost payments recorded"] == 1


def test_a_test_does_not_settle_its_day():
    assert counts_of(daily((7, "trigger", "payment", True)))["due periods: outstanding"] == 1


def test_no_advice_pays_a_day_again_after_a_forced_run_has_made_up_for_its_failure():
    plan = daily((7, "end_next", "payment", "failed"), (10, "make_up"), (11, "read_advice"), (11, "paste"))
    counts = counts_of(plan)
    assert (counts["failures made up for"], counts["due periods: outstanding"]) == (1, 0)


def test_a_corrected_rerun_settles_the_occurrence_that_passed_after_an_early_failure():
    plan = daily((7, "end_next", "payment", "failed"), (7, "trigger", "payment", False), (12, "correct", 2))
    counts = counts_of(plan)
    assert (counts["corrected reruns"], counts["due periods: outstanding"]) == (1, 0)


def test_a_restore_skips_a_run_that_waited_behind_the_launch_of_its_period():
    triggers = [(5, "trigger", "payment", False)] * 2
    steps = (5, "occupy_worker", 1), (5, "end_next", "payment", "slow"), *triggers, (7, "lose_history", 1)
    assert counts_of(daily(*steps, traits=["queues"]))["restored runs that waited behind a launch"] == 1


def test_a_new_schedule_with_other_arguments_does_not_pay_a_pruned_day_again():
    replaced = {"hour": 23, "version": 2, "rename": ["payment", "pruned"]}
    plan = daily((6, "failover"), (19, "edit", replaced), hour=5, traits=["is_pruned"])
    assert counts_of(plan)["apply: accepted"] == 2


@pytest.mark.parametrize("pruning", [[], [(12, "prune")]])
def test_the_runs_before_the_adoption_hold_their_day(pruning):
    replaced = {"hour": 17, "version": 2, "rename": ["payment", "pruned"]}
    plan = daily((12, "adopt", {}), *pruning, (12, "edit", replaced), traits=["adopts_later"])
    assert counts_of(plan)["apply: accepted"] == 3 + len(pruning)


def test_an_early_trigger_that_is_lost_leaves_its_day_outstanding():
    plan = daily((7, "end_next", "payment", "lost"), (7, "trigger", "payment", False), (12, "attest"))
    assert counts_of(plan)["due periods: outstanding"] == 1


def test_each_day_that_a_start_leaves_out_is_outstanding():
    counts = counts_of(daily((7, "edit", {"start_in_hours": 60})))
    assert counts["displaced periods: outstanding"] == 3


def test_each_of_two_starts_makes_its_days_outstanding():
    counts = counts_of(daily((7, "edit", {"start_in_hours": 60}), (8, "edit", {"start_in_hours": 108})))
    assert counts["displaced periods: outstanding"] == 5


def test_a_day_that_regained_its_occurrence_is_outstanding_when_a_later_start_leaves_it_out():
    edits = {"hour": 17, "start_in_hours": 60}, {"hour": 17}, {"start_in_hours": 60}
    counts = counts_of(daily(*((-8, "edit", each) for each in edits), hour=5))
    assert counts["displaced periods: outstanding"] == 5  # the first day, and two more at both times


def test_a_pruned_chain_that_returns_with_an_earlier_time_pays_its_day():
    plan = daily((7, "prune"), (7, "edit", {"hour": 5}), traits=["has_load"])
    assert counts_of(plan)["displaced periods: paid"] == 1


def test_it_is_refused_if_its_load_is_another_schedule():
    plan = daily((7, "prune"), (7, "edit", {"hour": 5, "rename": ["load", "pruned"]}), traits=["has_load"])
    assert counts_of(plan)["apply: refused"] == 1


def test_a_start_that_drops_a_month_makes_it_outstanding_after_a_test():
    shape = {key: key == "is_required" for key in SHAPE_ODDS}
    define = (0, "define", {"rhythm": "month", "day": 28, "hour": 9, "zone": "UTC"}, "month", shape)
    plan = careless_plan([define, (1, "trigger", "payment", True), (2, "edit", {"start_in_hours": 240, "per": "day"})])
    assert counts_of(plan)["displaced periods: outstanding"] == 1


@pytest.mark.parametrize(("before", "paid"), [([], 1), ([(48, "prune")], 0)])
def test_a_new_name_keeps_the_payday_of_its_month_unless_an_earlier_apply_pruned_it(before, paid):
    shape = {key: key == "is_required" for key in SHAPE_ODDS}
    define = (0, "define", {"rhythm": "month", "day": 28, "hour": 9, "zone": "UTC"}, "day", shape)
    plan = careless_plan([define, *before, (48, "edit", {"day": 22, "version": 2, "rename": ["payment", "pruned"]})])
    assert counts_of(plan)["displaced periods: paid"] == paid


@pytest.mark.parametrize(("is_test", "outstanding"), [(False, 0), (True, 1)])
def test_a_trigger_replaces_the_monthly_occurrence_of_its_week_in_the_next_month(is_test, outstanding):
    shape = {key: key == "is_required" for key in SHAPE_ODDS}
    define = (0, "define", {"rhythm": "month", "day": 2, "hour": 9, "zone": "UTC"}, "week", shape)
    counts = counts_of(careless_plan([define, (9 * 24, "trigger", "payment", is_test)]))  # on 30 September
    assert (counts["trigger: accepted"], counts["due periods: outstanding"]) == (1, outstanding)


def test_a_replaced_occurrence_stays_settled_when_it_moves_without_once():
    plan = daily((7, "trigger", "payment", False), (8, "edit", {"hour": 17, "removes_once": True}))
    assert counts_of(plan)["replaced periods that lost `once`"] == 1


def test_a_pause_and_max_runs_excuse_only_their_own_days():
    pause = (7, "pause", "payment"), (12, "resume", False)
    limit = (13, "edit", {"further_runs": 0}), (60, "edit", {})
    counts = counts_of(daily(*pause, *limit, (61, "edit", {"start_in_hours": 30})))
    assert (counts["due periods: excused"], counts["displaced periods: outstanding"]) == (2, 1)


def test_the_days_that_a_restore_loses_are_not_paid_again():
    plan = daily((7, "lose_history", 30), (38, "edit", {"hour": 17}), (48, "backfill", "payment", 48, True))
    assert counts_of(plan)["restores"] == 1


def test_the_dependant_of_an_early_trigger_is_outstanding():
    plan = daily((7, "trigger", "payment", False), traits=["has_receipt"])
    assert counts_of(plan)["due periods: outstanding"] == 1


@pytest.mark.parametrize(
    "step",
    [
        (8, "edit", {"version": 2}),
        (12, "edit", {"version": 2}),
        (8, "edit", {"removes_once": True}),
        (12, "edit", {"rename": ["payment", "pruned"]}),
    ],
)
def test_a_pause_does_not_excuse_the_dependant_of_an_early_trigger(step):
    steps = (7, "trigger", "payment", False), (7, "pause", "payment"), step, (60, "resume", False)
    assert counts_of(daily(*steps, traits=["has_receipt"]))["due periods: outstanding"] == 1


@pytest.mark.parametrize("early", [("trigger_period", "payment", None), ("lose_early_payment",)], ids=lambda it: it[0])
@pytest.mark.parametrize("zones", [{13: "Pacific/Honolulu"}, {13: "Asia/Kolkata", 38: "Pacific/Honolulu"}], ids=len)
def test_a_pause_does_not_excuse_that_dependant_in_a_zone_that_gives_its_time_another_date(early, zones):
    edits = ((at, "edit", {"zone": zone}) for at, zone in zones.items())
    plan = daily((12, *early), (12, "pause", "payment"), *edits, (44, "resume", False), traits=["has_receipt"])
    assert counts_of(plan)["due periods: outstanding"] == len(zones)  # the day is due in each


@pytest.mark.parametrize("edit", [{"version": 2}, {"version": 2, "rename": ["payment", "pruned"]}])
def test_a_pause_does_not_excuse_that_dependant_after_an_edit_of_the_work_and_the_removal_of_once(edit):
    edits = (8, "edit", edit), (8, "edit", {"removes_once": True})
    steps = (7, "trigger", "payment", False), *edits, (8, "pause", "payment"), (60, "resume", False)
    assert counts_of(daily(*steps, traits=["has_receipt"]))["due periods: outstanding"] == 1


@pytest.mark.parametrize(
    "edit",
    [
        {"rename": ["payment", "forgotten"]},
        {"rename": ["payment", "forgotten"], "hour": 17, "version": 2},
    ],
    ids=["rename", "rename with other work"],
)
def test_a_plain_apply_is_refused_until_it_follows_the_advice(edit):
    counts = counts_of(daily((2, "edit", edit), traits=["is_plain", "has_receipt"], hour=0))
    assert (counts["apply: refused"], counts["remedies"], counts["due periods: outstanding"]) == (1, 1, 0)


@pytest.mark.parametrize(
    ("at", "edit", "violation"),
    [
        (12, {"hour": 17}, "paid by two runs"),
        (31, {"hour": 5}, "is not paid"),
        (10, {"zone": "Pacific/Honolulu", "hour": 5}, "paid by two runs"),
    ],
)
def test_a_plain_apply_of_another_time_pays_once_only_if_it_waits(at, edit, violation, monkeypatch):
    plan = daily((at, "edit", edit), traits=["is_plain", "has_receipt"])
    counts = counts_of(plan)
    assert (counts["apply: refused"], counts["due periods: outstanding"]) == (0, 0)
    never_wait(monkeypatch)
    assert violation in violations_of(plan)


@pytest.mark.parametrize(("at", "hour", "violation"), [(12, 17, "paid by two runs"), (31, 5, "is not paid")])
def test_an_immediate_edit_must_name_the_period_that_it_repeats_or_leaves_out(at, hour, violation, monkeypatch):
    plan = daily((at, "edit", {"hour": hour, "is_immediate": True}), traits=["is_plain"])
    assert violations_of(plan) == ""
    name_no_period(monkeypatch)
    assert violation in violations_of(plan)


@pytest.mark.parametrize("before", [[], [(7, "prune")]])
@pytest.mark.parametrize(("edit", "result"), [({"hour": 5}, "paid"), ({"start_in_hours": 12}, "outstanding")])
def test_a_day_that_a_plain_apply_displaces_is_not_lost(before, edit, result):
    counts = counts_of(daily(*before, (7, "edit", edit), traits=["is_plain", "has_receipt"]))
    assert counts[f"displaced periods: {result}"] == 2


def test_a_day_that_regained_its_occurrence_is_outstanding_again_after_a_rollback():
    steps = (7, "edit", {"start_in_hours": 4}), (12, "edit", {"hour": 17}), (13, "roll_back")
    assert counts_of(daily(*steps, traits=["is_plain"]))["displaced periods: outstanding"] >= 1


@pytest.mark.parametrize(("resumes_at", "paid"), [(8, 2), (12, 0)])
def test_a_pause_excuses_that_day_only_if_it_covers_the_former_time(resumes_at, paid):
    steps = (7, "pause", "payment"), (7, "edit", {"hour": 5}), (resumes_at, "resume", False)
    assert counts_of(daily(*steps, traits=["is_plain", "has_receipt"]))["displaced periods: paid"] == paid


def test_neither_does_the_pause_of_a_dependant_that_ends_before_the_former_time():
    steps = (7, "pause", "receipt"), (7, "edit", {"hour": 5}), (8, "resume", False)
    assert counts_of(daily(*steps, traits=["is_plain", "has_receipt"]))["displaced periods: paid"] == 2


@pytest.mark.parametrize("module", [bank, timetable])
def test_the_bank_imports_no_product_code(module):
    nodes = ast.walk(ast.parse(Path(module.__file__).read_text()))
    imported = {getattr(node, "module", None) for node in nodes if isinstance(node, ast.Import | ast.ImportFrom)}
    assert imported - {None} <= {
        "collections",
        "dataclasses",
        "datetime",
        "itertools",
        "typing",
        "zoneinfo",
        next_runs.__name__,
        timetable.__name__,
    }
