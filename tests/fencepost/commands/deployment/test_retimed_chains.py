"""Retimes a payroll and its payslips, follows the printed advice, and counts the months for which each task ran."""

import re
from datetime import UTC, datetime

import pytest

import fencepost
from tests.support.deployments import toml_file
from tests.support.once_shop import OnceShop

MONTHLY = {"id": "payroll", "per": "month"}
ON_BUSINESS_DAYS = {"exclude": ["sat,sun"], "shift": {"to": "previous"}}


class Office(OnceShop):
    """Starts on 1 January 2027. 20 February is a Saturday."""

    def __init__(self, folder):
        self.file, self.done = folder / "payroll.toml", {"pay": [], "report": []}
        for name in self.done:
            self._register(name)
        self.client = fencepost.testing.Client(now=datetime(2027, 1, 1, tzinfo=UTC))

    def _register(self, name):
        @fencepost.task(name, idempotent=False)
        def work(run: fencepost.Run, bonus: int = 0):  # noqa: ARG001 - it makes a call other work
            self.done[name].append(run.local_time.month)

    def deploy(self, *entries, options=""):
        self.file.write_text(toml_file(entries))
        return self.cli(f"apply -f {self.file} --set hr --prune --yes {options}")

    def live_until(self, month, day):
        self.client.advance(datetime(2027, month, day, tzinfo=UTC) - self.client.now)


def entry(name, task, **keys):
    return {"namespace": "hr", "name": name, "call": {"task": task}, "required": True, "idempotent": False, **keys}


def payroll(name, day, **keys):
    return entry(name, "pay", cron=f"0 9 {day} * *", **ON_BUSINESS_DAYS, **keys)


def payslips(after, **keys):
    return entry("payslips", "report", after=after, **keys)


@pytest.fixture
def office(tmp_path, monkeypatch):
    monkeypatch.setattr("fencepost.worker.task._tasks", {})
    monkeypatch.setattr("fencepost.worker.task_policy._policies", {})
    return Office(tmp_path)


@pytest.mark.parametrize("rename", [{"renamed_from": "payroll"}, {}], ids=["renamed", "pruned"])
def test_strict_accepts_a_later_day_and_a_new_name_once_the_month_is_paid(office, rename):
    office.deploy(payroll("payroll", 5, once=MONTHLY), payslips("payroll"))
    office.live_until(1, 10)
    printed = office.deploy(payroll("wages", 20, once=MONTHLY, **rename), payslips("wages"), options="--strict")
    assert "warning" not in printed
    office.live_until(3, 31)
    assert (office.done, office.outstanding()) == ({"pay": [1, 2, 3], "report": [1, 2, 3]}, [])


@pytest.mark.parametrize("once", [{"once": MONTHLY}, {}], ids=["once", "plain"])
@pytest.mark.parametrize("rename", [{"renamed_from": "payroll"}, {}], ids=["renamed", "pruned"])
def test_a_move_to_a_day_that_has_passed_runs_the_chain_once(office, rename, once):
    office.deploy(payroll("payroll", 20, **once), payslips("payroll"))
    office.live_until(2, 10)
    printed = office.deploy(payslips("wages"), payroll("wages", 1, **once, **rename))
    assert office.paste(printed) == []
    office.live_until(3, 31)
    assert (office.done, office.outstanding()) == ({"pay": [1, 2, 3], "report": [1, 2, 3]}, [])


def test_the_pause_that_is_advised_for_a_dependant_ends_before_a_shifted_payday(office):
    once, wages = {"once": {"id": "payslips", "per": "month"}}, payroll("wages", 20, once=MONTHLY)
    office.deploy(wages, entry("payslips", "report", cron="0 9 5 * *", **once))
    office.live_until(1, 10)
    office.deploy(wages, payslips("wages", **once), options="--immediately")
    (pause,) = re.findall("`fencepost (disable [^`]+)`", office.deploy(wages, payslips("wages"), options="--force"))
    office.cli(pause)
    office.live_until(3, 31)
    assert office.done == {"pay": [1, 2, 3], "report": [1, 2, 3]}


def test_a_late_trigger_needs_nothing_of_a_dependant_that_ran_under_its_former_trigger(office):
    office.deploy(entry("payslips", "report", cron="0 9 5 * *"))
    office.live_until(1, 10)
    office.deploy(payroll("wages", 1, once=MONTHLY), payslips("wages"))
    office.cli("trigger hr/wages")
    office.live_until(2, 27)
    assert (office.done, office.outstanding()) == ({"pay": [1, 2], "report": [1, 2]}, [])


@pytest.mark.parametrize("once", [{"once": MONTHLY}, {}], ids=["once", "plain"])
def test_a_dependant_follows_only_the_gap_of_its_new_upstream(office, once):
    office.deploy(payroll("payroll", 20), payslips("payroll", **once))
    office.live_until(2, 10)
    office.deploy(payroll("wages", 1), payslips("wages", **once))
    office.cli("backfill hr/wages --from 2027-01-01T09:00:00Z --to 2027-02-01T09:00:00Z --force")
    office.live_until(2, 28)
    assert (office.done, office.outstanding()) == ({"pay": [1, 1, 2], "report": [1, 2]}, [])


def test_a_payroll_that_keeps_its_once_id_is_renamed_while_it_waits_for_a_business_day(office):
    later = {"shift": {"to": "next"}, "once": MONTHLY}
    office.deploy(payroll("payroll", 20) | later, payslips("payroll"))
    office.live_until(2, 21)
    office.deploy(payroll("wages", 19) | later, payslips("wages"))
    office.live_until(3, 31)
    assert (office.done, office.outstanding()) == ({"pay": [1, 2, 3], "report": [1, 2, 3]}, [])


def test_replacing_a_payroll_while_it_waits_for_a_business_day_leaves_its_dependant_outstanding(office):
    later = {"shift": {"to": "next"}}
    office.deploy(payroll("payroll", 20) | later, payslips("payroll"))
    office.live_until(2, 21)
    office.deploy(payroll("wages", 19) | later, payslips("wages"))
    day = "--from 2027-02-20T09:00:00Z --to 2027-02-20T09:00:00Z"
    office.cli(f"resolve hr/payroll {day} --done --because paid")
    office.live_until(2, 28)
    assert office.outstanding() == [("payslips", "not_succeeded")]
    office.cli(f"resolve hr/payslips {day} --done --because sent")
    office.live_until(3, 31)
    assert (office.done, office.outstanding()) == ({"pay": [1, 3], "report": [1, 3]}, [])


def test_strict_accepts_a_holiday_that_moves_a_payday_into_the_past_and_it_becomes_outstanding(office):
    office.deploy(payroll("payroll", 25))
    office.live_until(1, 25)  # Monday, before the payment
    holiday = {"exclude": ["sat,sun", "2027-01-25"], "catch_up": {"policy": "none"}}
    assert "2027-01-25T09:00:00Z" in office.deploy(payroll("payroll", 25) | holiday, options="--strict")
    office.live_until(1, 31)
    assert (office.done["pay"], office.outstanding()) == ([], [("payroll", "missed_window")])


def make_february_overdue_and_move_it_back(office):
    office.live_until(1, 26)
    office.deploy(payroll("payroll", 25), payslips("payroll"))
    office.live_until(2, 23)
    office.cli("disable hr/payroll")
    office.deploy(payroll("payroll", 25) | {"shift": {"to": "previous", "days": 3}}, payslips("payroll"))
    office.deploy(payroll("payroll", 25), payslips("payroll"))
    office.cli("enable hr/payroll")


@pytest.mark.parametrize("name", ["payroll", "wages"])
@pytest.mark.parametrize("day", [10, 24, 26])
def test_a_payday_that_a_pause_has_left_undecided_is_retimed_like_any_other(office, name, day):
    make_february_overdue_and_move_it_back(office)
    assert office.paste(office.deploy(payroll(name, day), payslips(name))) == []
    office.live_until(3, 31)
    assert (office.done, office.outstanding()) == ({"pay": [2, 3], "report": [2, 3]}, [])


def let_february_wait_for_monday(office):
    on_monday = {"shift": {"to": "next"}}
    office.live_until(1, 26)
    office.deploy(payroll("payroll", 20) | on_monday, payslips("payroll"))
    office.live_until(2, 21)
    return on_monday


@pytest.mark.parametrize("is_paused", [False, True])
@pytest.mark.parametrize("day", [27, 10])
def test_a_second_retiming_counts_the_payday_that_keeps_its_old_time(office, is_paused, day):
    shift = let_february_wait_for_monday(office)
    if is_paused:
        office.cli("disable hr/payroll")
    office.deploy(payroll("payroll", 26) | shift, payslips("payroll"))
    printed = office.deploy(payroll("payroll", day) | shift, payslips("payroll"))
    assert "warning" not in printed
    if is_paused:
        office.cli("enable hr/payroll")
    office.live_until(3, 31)
    assert office.done == {"pay": [2, 3], "report": [2, 3]}
    assert office.outstanding() == []
