"""An edit that leaves a required period without a run makes it outstanding. 25 April 2027 is a Sunday."""

import json
import re
from datetime import UTC, datetime

import pytest

from tests.fencepost.commands.deployment.test_retimed_chains import ON_BUSINESS_DAYS, Office, payslips

EITHER = pytest.mark.parametrize("once", [{}, {"once": {"id": "payroll", "per": "month"}}], ids=["plain", "once"])
OMITTED = [("payroll", "period_omitted")]


@pytest.fixture
def office(tmp_path, monkeypatch):
    monkeypatch.setattr("fencepost.worker.task._tasks", {})
    monkeypatch.setattr("fencepost.worker.task_policy._policies", {})
    office = Office(tmp_path)
    office.live_until(4, 1)
    return office


def payroll(day, **keys):
    return {"namespace": "hr", "name": "payroll", "call": {"task": "pay"}, "cron": f"0 9 {day} * *", **keys}


def live_until_friday_noon(office):
    office.client.advance(datetime(2027, 4, 23, 12, tzinfo=UTC) - office.client.now)


def run_first_item(office):
    (command, *_) = re.findall(r"fencepost ((?:rerun|backfill) .* --as-of \w+)", office.cli("runs --outstanding"))
    return office.cli(command)


@EITHER
@pytest.mark.parametrize("further", [[], [{"expect": "40d"}], [None], [None, {}]], ids=str)
@pytest.mark.parametrize("is_run_first", [False, True])
def test_a_shift_that_comes_after_its_shifted_time_makes_the_month_outstanding(office, once, further, is_run_first):
    plain, shifted = payroll(25, **once), payroll(25, **once, **ON_BUSINESS_DAYS)
    office.deploy(plain, payslips("payroll"))
    live_until_friday_noon(office)
    printed = office.deploy(shifted, payslips("payroll"))
    assert "is now due at 2027-04-23T09:00:00Z, which has passed, so it is skipped; backfill it" in printed
    assert printed.count("warnings:") == 1
    items = [("payroll", "missed_window"), ("payslips", "not_succeeded")]
    assert office.outstanding() == items
    if is_run_first:
        run_first_item(office)
    for keys in further:
        office.deploy(plain if keys is None else shifted | keys, payslips("payroll"))
    office.live_until(4, 26)
    if not is_run_first:
        assert (office.done["pay"], office.outstanding()) == ([], items)
        run_first_item(office)
    office.live_until(5, 31)
    assert (office.done, office.outstanding()) == ({"pay": [4, 5], "report": [4, 5]}, [])
    assert min(run.scheduled_for for run in office.client.runs()) == "2027-04-25T09:00:00Z"


@EITHER
@pytest.mark.parametrize(("resumed_on", "items"), [(24, 1), (26, 0)])
def test_a_shift_that_comes_too_late_during_a_pause_follows_the_rule_for_pauses(office, once, resumed_on, items):
    office.deploy(payroll(25, **once))
    office.live_until(4, 22)
    office.cli("disable hr/payroll")
    live_until_friday_noon(office)
    office.deploy(payroll(25, **once, **ON_BUSINESS_DAYS))
    office.live_until(4, resumed_on)
    office.cli("enable hr/payroll")
    office.live_until(5, 31)
    assert (office.done["pay"], office.outstanding()) == ([5], [("payroll", "partly_paused")] * items)


@EITHER
def test_a_shift_that_comes_too_late_with_a_new_day_keeps_the_former_day(office, once):
    office.deploy(payroll(28, **once))
    live_until_friday_noon(office)
    assert "2027-04-28T09:00:00Z (former time)" in office.deploy(payroll(25, **once, **ON_BUSINESS_DAYS))
    office.live_until(5, 31)
    assert (office.done["pay"], office.outstanding()) == ([4, 5], [])


@EITHER
@pytest.mark.parametrize("before", [None, {"exclude": ["sat,sun"]}, {"required": False}], ids=str)
def test_a_month_that_was_not_owed_stays_excused_through_further_edits(office, once, before):
    if before is not None:
        office.deploy(payroll(25, **once, **before))
    live_until_friday_noon(office)
    shifted = payroll(25, **once) | (before or {}) | ON_BUSINESS_DAYS
    office.deploy(shifted)
    office.deploy(shifted | {"expect": "40d"})
    office.live_until(5, 31)
    assert (office.done["pay"], office.outstanding()) == ([5], [])


@EITHER
@pytest.mark.parametrize("keys", [{"exclude": ["2027-04-20"]}, {"cron": "0 9 20 1,7 *"}, None], ids=str)
def test_a_month_that_the_edit_omits_on_purpose_is_excused(office, once, keys):
    office.deploy(payroll(20, **once))
    office.live_until(4, 10)
    if keys is None:
        office.cli("delete hr/payroll")
    else:
        office.deploy(payroll(20, **once) | keys)
    office.live_until(4, 30)
    assert (office.done["pay"], office.outstanding()) == ([], [])


@EITHER
@pytest.mark.parametrize(
    "command",
    [
        "rerun --namespace hr --outstanding",
        "backfill hr/payroll --from 2027-04-01T00:00:00Z --to 2027-07-31T00:00:00Z --include-skipped",
    ],
    ids=["rerun", "backfill"],
)
def test_each_month_before_a_later_start_is_paid_or_outstanding(office, once, command):
    office.deploy(payroll(20, **once))
    office.live_until(4, 10)
    assert "removes its runs of 2027-04-20 to 2027-06-20" in office.deploy(payroll(20, start="2027-07-01", **once))
    office.live_until(7, 31)
    assert (office.done["pay"], office.outstanding()) == ([7], OMITTED * 3)
    run_first_item(office)
    office.live_until(8, 1)
    assert (office.done["pay"], office.outstanding()) == ([7, 4], OMITTED * 2)
    office.cli(command)
    office.live_until(8, 2)
    assert (sorted(office.done["pay"]), office.outstanding()) == ([4, 5, 6, 7], [])


@EITHER
@pytest.mark.parametrize("rename", [{"renamed_from": "payroll"}, {}], ids=["declared", "pruned"])
def test_the_months_before_a_later_start_survive_a_rename(office, once, rename):
    delayed = payroll(20, start="2027-07-01", **once)
    office.deploy(payroll(20, **once))
    office.deploy(delayed)
    office.live_until(4, 10)
    office.deploy(delayed | {"name": "wages"} | rename)
    office.live_until(7, 31)
    assert (office.done["pay"], office.outstanding()) == ([7], [("wages", "period_omitted")] * 3)


def test_no_plain_rerun_repeats_an_omitted_month_that_was_triggered_before_its_former_time(office):
    office.deploy(payroll(20))
    office.live_until(4, 10)
    office.deploy(payroll(20, start="2027-06-01"))
    office.cli("trigger hr/payroll")
    office.live_until(5, 25)
    (april,) = (run for run in office.client.runs(state="Skipped") if run.scheduled_for.startswith("2027-04"))
    assert "would probably repeat its work" in office.refused(f"rerun {april.run_id}")
    assert "--succeeded" in office.refused("rerun --namespace hr --outstanding")
    office.live_until(5, 26)
    assert (office.done["pay"], office.outstanding()) == ([4, 5], OMITTED)


@EITHER
def test_a_later_day_keeps_the_item_of_a_month_for_which_a_shift_came_too_late(office, once):
    office.deploy(payroll(25, **once), payslips("payroll"))
    live_until_friday_noon(office)
    office.deploy(payroll(25, **once, **ON_BUSINESS_DAYS), payslips("payroll"))
    office.deploy(payroll(28, **once, **ON_BUSINESS_DAYS), payslips("payroll"))
    office.live_until(4, 30)
    run_first_item(office)
    office.live_until(5, 31)
    assert (office.done, office.outstanding()) == ({"pay": [4, 5], "report": [4, 5]}, [])


@EITHER
@pytest.mark.parametrize(
    ("keys", "paid", "items"),
    [({"start": "2027-06-01"}, [6, 7], 2), ({"start": "2027-08-01"}, [], 4), ({"exclude": ["2027-05-20"]}, [7], 2)],
    ids=["sooner", "later", "excluded"],
)
def test_a_further_edit_reviews_each_month_that_is_still_to_come(office, once, keys, paid, items):
    delayed = payroll(20, start="2027-07-01", **once)
    office.deploy(payroll(20, **once))
    office.deploy(delayed)
    office.live_until(4, 25)
    office.deploy(delayed | keys)
    office.live_until(7, 31)
    assert (office.done["pay"], office.outstanding()) == (paid, OMITTED * items)


@EITHER
def test_a_later_day_keeps_the_item_of_an_omitted_month(office, once):
    office.deploy(payroll(20, **once), payslips("payroll"))
    office.deploy(payroll(20, start="2027-05-01", **once), payslips("payroll"))
    office.live_until(4, 22)
    assert office.outstanding() == [*OMITTED, ("payslips", "not_succeeded")]
    office.deploy(payroll(28, **once), payslips("payroll"))
    office.live_until(4, 30)
    run_first_item(office)
    office.live_until(5, 31)
    assert (office.done, office.outstanding()) == ({"pay": [4, 5], "report": [4, 5]}, [])


def test_the_dependant_of_a_month_that_was_paid_by_hand_does_not_claim_that_a_run_paid_it(office):
    office.deploy(payroll(10, once={"id": "payroll", "per": "month"}), payslips("payroll"))
    office.cli("resolve hr/payroll --period 2027-04 --done --because 'paid by bank transfer'")
    office.live_until(4, 11)
    assert (office.done["pay"], office.outstanding()) == ([], [("payslips", "upstream_settled")])
    for command in ("runs --outstanding", "why hr/payslips"):
        assert "done by another run or resolved as done" in office.cli(command)
    assert "Work is outstanding after a skip under `once`: hr/payslips" in office.cli("status")


def edit_on_friday(office, edits, **dependant):
    """Apply payrolls under `once`, each given as its day, with an `s` if it has `shift`."""
    once = {"id": "payroll", "per": "month"}
    office.deploy(payroll(25, once=once), payslips("payroll", **dependant))
    live_until_friday_noon(office)
    for edit in edits.split():
        keys = ON_BUSINESS_DAYS if edit.endswith("s") else {}
        office.deploy(payroll(edit.removesuffix("s"), once=once, **keys), payslips("payroll", **dependant))


EITHER_DEPENDANT = pytest.mark.parametrize(
    "dependant", [{}, {"once": {"id": "payslips", "per": "month"}}], ids=["plain", "once"]
)
PAID_ONCE = ({"pay": [4], "report": [4]}, [])


@EITHER_DEPENDANT
@pytest.mark.parametrize("is_run_first", [False, True])
def test_an_item_of_a_late_shift_and_a_later_day_pay_their_month_once_and_leave_nothing(
    office, is_run_first, dependant
):
    edit_on_friday(office, "25s 25 10 28", **dependant)
    office.live_until(4, 26 if is_run_first else 30)
    run_first_item(office)
    office.live_until(5, 2)
    assert (office.done, office.outstanding()) == PAID_ONCE


@pytest.mark.parametrize(
    ("resolved_on", "undone_on", "items"), [(2, 5, 0), (2, 12, 1), (11, 12, 0)], ids=["to come", "passed", "paid"]
)
def test_an_undo_reports_whether_the_period_has_become_outstanding(office, resolved_on, undone_on, items):
    office.deploy(payroll(10, once={"id": "payroll", "per": "month"}))
    office.live_until(4, resolved_on)
    office.cli("resolve hr/payroll --period 2027-04 --done --because transfer")
    office.live_until(4, undone_on)
    printed = office.cli("resolve hr/payroll --period 2027-04 --undo --because bounced")
    assert printed.count("now outstanding: the occurrence due 2027-04-10T09:00:00Z") == items
    assert len(office.outstanding()) == items


def test_the_coming_days_that_a_later_start_leaves_out_are_listed(office):
    office.deploy(payroll("*"))
    office.deploy(payroll("*", start="2027-04-05T00:00:00Z"))
    expected = [(f"2027-04-0{day}T09:00:00Z", day < 5) for day in range(2, 6)]
    coming = json.loads(office.cli("next hr/payroll --explain --json -n 5"))
    assert [(each["at"], each["skipped"] == "period_omitted") for each in coming][-4:] == expected
    span = "--from 2027-04-02T00:00:00Z --to 2027-04-05T12:00:00Z"
    explained = json.loads(office.cli(f"why hr/payroll {span} --json"))
    assert [(each["at"], each["what"] == "period_omitted") for each in explained] == expected
