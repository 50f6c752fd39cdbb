"""Payday plans: fixed seeds pass, and short plans kill the mutants named `paydays: ...`."""

import ast
import sys
from collections import Counter
from datetime import date
from pathlib import Path

import pytest

from tests.explore.simulate.cutover_faults import always_wait, never_wait, print_later_runs
from tests.explore.simulate.paydays import bank, forecast, terms
from tests.explore.simulate.paydays.plans import draw_paydays, payday_plan
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan

NEXT, PREVIOUS = ["next", 0], ["previous", 0]
FRIDAY, SATURDAY, SUNDAY, MONDAY, TUESDAY = range(25, 30)
"""Days of September 2026."""


def passed(plan):
    """Run a plan that must pass, and return its bank."""
    with logs_silenced():
        result = run_plan(plan)
    assert not result.violations, plan.to_json()
    return result.oracle


def payroll(days, shift, *steps, **shape):
    return passed(payroll_plan(days, shift, *steps, **shape))


def payroll_plan(days, shift, *steps, **shape):
    """Return the plan of a payroll at 17:00 UTC. Each step begins with a day of September and an hour."""
    shape = {"per": None, "catch_up": ["latest", 1], "has_payslips": False, "is_pruned": False} | shape
    define = (0, "define", {"days": str(days), "hour": 17, "zone": "UTC", "shift": shift}, shape)
    return payday_plan([define, *((24 * (day - 21) + hour - 15, *step) for day, hour, *step in steps)])


def september(day):
    return date(2026, 9, day).isoformat()


CLOSE_MONDAY, OPEN_MONDAY = (("edit", {key: [september(MONDAY)]}) for key in ("close", "open"))
OVERDUE_IN_A_PAUSE = (SATURDAY, 10, "pause"), (SATURDAY, 11, *CLOSE_MONDAY)
"""Moves a payday from Monday to the Friday before the pause."""


def test_fixed_seeds():
    counts = sum((passed(draw_paydays(seed)).counts for seed in (2, 32, 166)), Counter())
    assert counts.keys() >= {"payments on time, moved", "payroll: outstanding", "payslips: paid", "restores"}


@pytest.mark.parametrize("per", [None, "month"])
def test_a_withdrawn_holiday_does_not_repeat_an_early_payment(per):
    close, reopen = ({key: [september(MONDAY)]} for key in ("close", "open"))
    counts = payroll(MONDAY, PREVIOUS, (24, 12, "edit", close), (SUNDAY, 12, "edit", reopen), per=per).counts
    assert (counts["payments on time, moved"], counts["payroll: paid"]) == (2, 3)  # 28 November is a Saturday


def test_a_holiday_that_moves_a_payday_into_the_past_leaves_it_outstanding():
    counts = payroll(MONDAY, PREVIOUS, (SUNDAY, 12, "edit", {"close": [september(MONDAY)]})).counts
    assert (counts["payroll: outstanding"], counts["outstanding paydays that were made up"]) == (1, 1)


def test_a_weekend_is_paid_in_order_on_monday_with_its_payslips():
    counts = payroll("*", NEXT, (MONDAY, 12, "failover"), has_payslips=True).counts
    assert (counts["payments on time, moved"], counts["payslips: outstanding"]) == (2, 0)


def test_a_waiting_payday_survives_a_retiming():
    assert payroll(SATURDAY, NEXT, (SUNDAY, 12, "edit", {"days": "10"})).is_paid("payroll", date(2026, 9, SATURDAY))


@pytest.mark.parametrize("step", [("edit", {"shift": None}), ("prune_by_mistake",)], ids=["key", "schedule"])
def test_a_removal_leaves_a_waiting_payday_outstanding(step):
    assert payroll(SATURDAY, NEXT, (SUNDAY, 12, *step)).counts["outstanding paydays that were made up"] == 1


def test_pruning_does_not_report_a_payday_that_is_no_longer_overdue():
    steps = *OVERDUE_IN_A_PAUSE, (SATURDAY, 12, *OPEN_MONDAY), (SUNDAY, 9, "resume", False)
    counts = payroll(MONDAY, PREVIOUS, *steps, (SUNDAY, 12, "prune_by_mistake")).counts
    assert (counts["payroll: paid"], counts["payroll: outstanding"]) == (2, 0)


def test_a_new_shift_does_not_pay_a_date_whose_moved_time_has_passed():
    steps = (SATURDAY, 12, "edit", {"shift": PREVIOUS}), (SATURDAY, 13, "edit", {"shift": NEXT})
    assert not payroll(SUNDAY, None, *steps).is_paid("payroll", date(2026, 9, SUNDAY))


def test_a_retiming_does_not_pay_a_date_that_a_new_shift_has_left_out():
    steps = (FRIDAY, 18, "edit", {"shift": PREVIOUS}), (FRIDAY, 19, "edit", {"hour": 23})
    assert not payroll(SUNDAY, None, *steps).is_paid("payroll", date(2026, 9, SUNDAY))


def test_a_retiming_does_not_pay_that_date_after_its_holiday_is_withdrawn():
    holiday = [september(FRIDAY)]
    edits = {"shift": PREVIOUS, "close": holiday}, {"open": holiday}, {"hour": 23}
    steps = ((FRIDAY - 1, 18 + number, "edit", edit) for number, edit in enumerate(edits))
    assert not payroll(SUNDAY, None, *steps).is_paid("payroll", date(2026, 9, SUNDAY))


def test_an_early_payment_that_a_restore_loses_with_its_holiday_is_not_repeated():
    lost = (FRIDAY, 12, "lose_history", 12, {"close": [september(MONDAY)]})
    reopened = (SUNDAY, 12, "edit", {"open": [september(MONDAY)]})
    assert payroll(MONDAY, PREVIOUS, lost, reopened, catch_up=["latest", 720]).is_paid("payroll", date(2026, 9, MONDAY))


def test_a_backfill_does_not_repeat_a_date_that_waited_through_a_retiming_in_a_pause():
    pause = (FRIDAY, 12, "pause"), (SUNDAY, 20, "edit", {"hour": 23}), (MONDAY, 18, "resume", True)
    result = payroll("*", NEXT, *pause, (MONDAY, 19, "backfill", 80, 0), catch_up=["latest", 720])
    assert result.counts["backfill: accepted"] == 1


@pytest.mark.parametrize("per", [None, "month"])
def test_a_retiming_does_not_move_a_payday_to_before_a_pause(per):
    steps = (FRIDAY, 12, "pause"), (FRIDAY, 12, "edit", {"hour": 9}), (FRIDAY, 12, "resume", False)
    assert payroll(SUNDAY, PREVIOUS, *steps, per=per).is_paid("payroll", date(2026, 9, SUNDAY))


def test_a_month_that_a_new_shift_leaves_without_a_payday_is_outstanding():
    counts = payroll(MONDAY, None, (SATURDAY, 12, "edit", {"shift": PREVIOUS, "close": [september(MONDAY)]})).counts
    assert counts["periods that a new shift left without a payday"] == 1


@pytest.mark.parametrize(
    ("old", "new", "mutate", "violation"),
    [
        (SATURDAY, "30", never_wait, "a period was paid twice"),
        (MONDAY, "24", never_wait, "0 paydays"),
        (TUESDAY, "30", always_wait, "a former payday stays"),
        (MONDAY, "24", print_later_runs, "other runs than the next two"),
    ],
)
def test_the_bank_notices_a_wrong_cutover(old, new, mutate, violation, monkeypatch):
    plan = payroll_plan(old, NEXT, (SUNDAY + 30, 20, "edit", {"days": new}))  # 27 October
    passed(plan)
    mutate(monkeypatch)
    with logs_silenced():
        assert violation in str(run_plan(plan).violations)


def test_a_paid_month_keeps_no_item_of_a_former_calendar():
    late_shift = {"shift": PREVIOUS, "close": [september(MONDAY)]}
    edits = late_shift, {"shift": None, "open": [september(MONDAY)]}, {"days": "10"}, {"days": str(TUESDAY)}
    steps = ((SATURDAY, 9 + index, "edit", edit) for index, edit in enumerate(edits))
    assert payroll(MONDAY, None, *steps, per="month", has_payslips=True).is_paid("payroll", date(2026, 9, MONDAY))


def test_a_retiming_among_excluded_dates_holds_back_no_later_month():
    holidays = {"close": ["2026-11-25", "2026-11-26"]}  # 25 December is open, and the 26th is a Saturday
    steps = (
        (82, 12, "edit", holidays | {"shift": None}),
        (83, 12, "edit", {"days": "26"}),
        (83, 13, "edit", {"shift": NEXT}),
    )
    result = payroll(FRIDAY, NEXT, *steps)  # day 83 of September is 22 November
    assert [result.is_paid("payroll", date(2026, month, 26)) for month in (11, 12)] == [True, True]


def test_a_backfill_from_before_the_creation_does_not_repeat_a_date():
    steps = (22, 8, "edit", {"hour": 9}), (22, 12, "backfill", 30, 0)
    assert [each.day for each in payroll("*", NEXT, *steps).launches()].count(date(2026, 9, 21)) == 1


@pytest.mark.parametrize("module", [bank, forecast, terms])
def test_the_bank_imports_no_product_code(module):
    nodes = ast.walk(ast.parse(Path(module.__file__).read_text()))
    imported = {node.module for node in nodes if isinstance(node, ast.ImportFrom)}
    own = {forecast.__name__, terms.__name__, "tests.explore.simulate.careless.timetable"}
    assert imported - own <= sys.stdlib_module_names


def test_an_edit_does_not_bring_back_an_early_payday_that_a_pause_left_outstanding():
    steps = (FRIDAY, 10, "pause"), (SATURDAY, 10, "resume", False), (SATURDAY, 11, "edit", {"shift": NEXT})
    assert payroll(SUNDAY, PREVIOUS, *steps).counts["outstanding paydays that were made up"] == 1


@pytest.mark.parametrize(("hours", "result"), [(24, "outstanding"), (72, "excused")])
def test_a_timed_pause_excuses_a_payday_only_if_it_covers_both_times(hours, result):
    steps = (FRIDAY, 10, "pause", hours), (TUESDAY, 10, "read_advice")
    assert payroll(SUNDAY, PREVIOUS, *steps).counts[f"payroll: {result}"] == 1


def test_a_pause_does_not_excuse_a_payday_that_was_due_after_it_when_it_began():
    steps = (
        (FRIDAY, 9, *CLOSE_MONDAY),
        (FRIDAY, 10, "pause"),
        (SATURDAY, 9, *OPEN_MONDAY),
        (MONDAY, 20, "resume", False),
    )
    assert payroll(MONDAY, NEXT, *steps).counts["payroll: outstanding"] == 1


def test_a_resumption_with_a_catch_up_pays_the_payday_of_the_pause():
    """The bank alone must notice if it does not."""
    payroll(FRIDAY, PREVIOUS, (FRIDAY, 10, "pause"), (FRIDAY, 20, "resume", True), catch_up=["latest", 720])


@pytest.mark.parametrize("resumed_hour", [18, 20])
def test_a_date_that_a_pause_excused_is_not_paid_at_a_new_hour(resumed_hour):
    steps = sorted([(FRIDAY, 10, "pause"), (FRIDAY, 19, "edit", {"hour": 23}), (FRIDAY, resumed_hour, "resume", False)])
    assert not payroll(FRIDAY, NEXT, *steps, per="month").is_paid(bank.PAYROLL, date(2026, 9, FRIDAY))
