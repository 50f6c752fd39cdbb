"""The test client enforces what docs/jobs/once.md and the README say, judged by the local dates that are paid."""

import re
import runpy
from datetime import UTC, datetime, timedelta

import pytest

import fencepost
from tests.support.examples import write_python_examples
from tests.support.processes import ROOT

MONDAY = datetime(2026, 1, 5, tzinfo=UTC)
DAILY = {"id": "payout", "per": "day"}


class Payouts:
    """A test client that starts on Monday, 5 January. `paid` has the day of the month of each payment."""

    def __init__(self):
        self.client = fencepost.testing.Client(now=MONDAY)
        self.paid = []
        self.is_bank_down = False

        @fencepost.task("pay", idempotent=False, required=True)
        def pay(run, *, dry_run: bool = False):
            if self.is_bank_down:
                raise ConnectionError
            if not dry_run:
                self.paid.append(run.local_time.day)

    def put(self, name="pay", **options):
        defaults = {"cron": "0 6 * * *", "once": DAILY, "params": {"dry_run": {"default": False}}}
        return self.client.put_schedule(f"shop/{name}", task="pay", **{**defaults, **options})

    def until(self, day, hour):
        self.client.advance(MONDAY.replace(day=day, hour=hour) - self.client.now)

    def trigger(self, **options):
        return self.client.wait(self.client.trigger("shop/pay", **options).run_id)

    def refusal(self):
        with pytest.raises(fencepost.Refused) as raised:
            self.client.trigger("shop/pay")
        return raised.value.code

    def outstanding(self):
        return [run.reason for run in self.client.runs(outstanding=True)]


@pytest.fixture
def payouts():
    return Payouts()


@pytest.mark.parametrize(("weekday", "hour"), [(0, 5), (4, 7), (5, 5), (6, 7)])
def test_the_readme_pays_once_and_prints_its_refusal_on_any_day(tmp_path, capsys, weekday, hour):
    write_python_examples("README.md", tmp_path)
    runpy.run_path(str(tmp_path / "jobs.py"))
    client = fencepost.testing.Client(now=MONDAY + timedelta(days=weekday, hours=hour))
    client.load_schedules()
    client.wait(client.trigger("billing/payout").run_id)
    with pytest.raises(fencepost.Refused) as raised:
        client.trigger("billing/payout")
    client.advance("12h")
    assert capsys.readouterr().out.count("paying out eu") == 1
    assert list(client.runs(outstanding=True)) == []

    (quoted,) = re.findall(r"(?m)^fencepost: Refused: (.*)$", (ROOT / "README.md").read_text())
    pieces = re.split(r"\d{4}-\d\d-\d\d| ?\.\.\.", quoted)
    assert re.search(".*".join(map(re.escape, pieces)), str(raised.value))


def test_a_trigger_replaces_the_days_occurrence_and_only_force_adds_a_run(payouts):
    payouts.put()
    assert payouts.trigger().period.label == "2026-01-05"
    assert payouts.refusal() == "period_held"
    payouts.until(6, hour=7)
    assert (payouts.paid, payouts.outstanding()) == ([5, 6], [])
    payouts.trigger(force=True, because="the bank lost the file")
    assert payouts.paid == [5, 6, 6]


@pytest.mark.parametrize("edit", ["rename", "delete", "zone"])
def test_no_edit_pays_a_day_again(payouts, edit):
    payouts.put()
    payouts.until(5, hour=7)
    if edit == "rename":
        payouts.put("payout", cron="0 18 * * *", renamed_from="pay")
    elif edit == "delete":
        payouts.client.delete("shop/pay")
        payouts.put("payout", cron="0 18 * * *")
    else:
        payouts.put(timezone="America/New_York")
    payouts.until(6, hour=23)
    assert payouts.paid == [5, 6]
    assert [run.period.verdict for run in payouts.client.runs(state="Skipped")] == ["settled"] * (edit == "delete")


def test_a_month_that_ran_before_once_was_added_is_held(payouts):
    payouts.client.put_schedule("shop/pay", task="pay", cron="0 6 5 * *")
    payouts.until(6, hour=0)
    payouts.put(cron="0 6 20 * *", once={"id": "payout", "per": "month"})
    assert payouts.refusal() == "period_held"
    payouts.until(31, hour=0)
    assert payouts.paid == [5]


def test_a_failed_holder_keeps_its_day_and_is_rerun(payouts):
    payouts.put()
    payouts.is_bank_down = True
    payouts.until(5, hour=7)
    payouts.is_bank_down = False
    assert payouts.refusal() == "period_held"
    payouts.until(6, hour=1)
    assert payouts.refusal() == "earlier_period_open"
    (failed,) = payouts.client.runs(outstanding=True)
    payouts.client.rerun(failed.run_id)
    payouts.until(6, hour=7)
    assert (payouts.paid, payouts.outstanding()) == ([5, 6], [])


def test_a_test_run_leaves_its_day_outstanding_and_a_rerun_does_not_pay_it(payouts):
    payouts.put()
    payouts.trigger(params={"dry_run": True}, period=MONDAY.date().isoformat())
    payouts.until(5, hour=7)
    (skip,) = payouts.client.runs(outstanding=True)
    assert payouts.client.get_run(skip.run_id).period.is_blocked
    payouts.client.rerun(skip.run_id)
    payouts.client.advance(60)
    assert (payouts.paid, payouts.outstanding()) == ([], ["period_held"])


def test_a_trigger_is_refused_on_a_day_without_an_occurrence(payouts):
    payouts.put(cron="0 6 * * 2-5")
    assert payouts.refusal() == "period_without_occurrence"


def test_a_day_that_an_edit_leaves_out_is_outstanding_and_runs_under_its_own_date(payouts):
    payouts.put()
    payouts.put(start="2026-01-06")
    payouts.until(6, hour=7)
    assert (payouts.paid, payouts.outstanding()) == ([6], ["period_omitted"])
    (omitted,) = payouts.client.runs(outstanding=True)
    payouts.client.wait(payouts.client.rerun(omitted.run_id).run_id)
    assert (payouts.paid, payouts.outstanding()) == ([6, 5], [])


@pytest.mark.parametrize(
    ("name", "cron", "fix"), [("copy", "0 18 * * *", "renamed_from"), ("pay", "0 6,18 * * *", "again at")]
)
def test_a_definition_that_contradicts_once_is_refused(payouts, name, cron, fix):
    payouts.put()
    with pytest.raises(fencepost.Refused, match=fix):
        payouts.put(name, cron=cron)
    payouts.until(5, hour=23)
    assert payouts.paid == [5]
