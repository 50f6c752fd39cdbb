"""`trigger --period` and `resolve --period`. Each test judges by the local dates that were paid."""

from datetime import UTC, datetime

import pytest

import fencepost
from fencepost.models.periods import parse_period, period_argument, period_label
from fencepost.runner.local_dates import period_dates
from tests.support.management import decoded
from tests.support.once_shop import OnceShop
from tests.support.required import DAY_MS, operation_for, schedule, site_with

MONTHLY = {"cron": "0 9 10 * *", "once": {"id": "pay", "per": "month"}}
MARCH, APRIL, MAY = 9, 40, 70
"""The paydays of `MONTHLY`."""
DAILY = {"cron": "0 9 * * *", "once": {"id": "pay", "per": "day"}}


@pytest.fixture(autouse=True)
def no_other_tasks(monkeypatch):
    monkeypatch.setattr("fencepost.worker.task._tasks", {})
    monkeypatch.setattr("fencepost.worker.task_policy._policies", {})


def trigger(shop, period, options=""):
    printed = shop.cli(f"trigger shop/pay --period {period} {options}")
    shop.client.advance("1m")
    return printed


@pytest.mark.parametrize("per", ["day", "week", "month", "quarter", "year"])
def test_a_period_is_read_as_it_is_printed(per):
    first = period_dates(per, datetime(2027, 5, 5, tzinfo=UTC).date()).first
    assert parse_period(per, period_label(per, first)) == parse_period(per, period_argument(per, first)) == first


@pytest.mark.parametrize("text", ["2021", "2021-Q2", "2021-04-01", "2021-13", "2021-4", "9999-12", "0000-01", "april"])
def test_another_kind_of_period_is_refused_with_an_example(text):
    shop = OnceShop(**MONTHLY)
    assert "name a month, such as 2021-03" in shop.refused(f"trigger shop/pay --period {text}")
    assert shop.paid_until(0) == []


def test_a_week_is_named_by_its_monday():
    shop = OnceShop(cron="0 9 * * wed", once={"id": "pay", "per": "week"})
    assert "by its Monday, such as 2021-03-01" in shop.refused("trigger shop/pay --period 2021-03-10")
    trigger(shop, "'the week of 2021-03-08'")
    assert shop.done["pay"] == [9]


def test_a_schedule_without_once_has_no_periods():
    shop = OnceShop(once=None)
    assert "does not declare `once`" in shop.refused("trigger shop/pay --period 2021-03-01")
    assert shop.done["pay"] == []


def test_the_job_receives_the_scheduled_time_with_the_offset_of_that_date():
    shop = OnceShop(**MONTHLY)
    received = []
    fencepost.task("note")(lambda run: received.append(run.local_time.isoformat()))
    shop.client.put_schedule(
        "shop/note", task="note", timezone="Pacific/Auckland", **MONTHLY | {"once": {"id": "note", "per": "month"}}
    )
    shop.client.trigger("shop/note", period="2021-04")
    shop.client.advance("1m")
    assert received == ["2021-04-10T09:00:00+12:00"]  # the zone is at +13:00 in March


@pytest.mark.parametrize("then", [None, "trigger shop/pay", "trigger shop/pay --period 2021-03"])
def test_paying_the_next_period_early_keeps_the_current_one(then):
    shop = OnceShop(**MONTHLY)
    printed = trigger(shop, "2021-04")
    assert f"replaces the occurrence due: {shop.at(APRIL)}" in printed
    assert "warning" not in printed
    assert "2021-04 is held by manual run" in shop.refused("trigger shop/pay --period 2021-04")
    if then:
        shop.cli(then)
    first = 0 if then == "trigger shop/pay" else MARCH
    assert (shop.paid_until(MAY), shop.outstanding()) == ([first, APRIL, MAY], [])


def test_two_triggers_that_race_pay_once():
    shop = OnceShop(**MONTHLY, overlap="allow")
    for _ in range(2):
        shop.cli("trigger shop/pay --period 2021-04")
    assert (shop.paid_until(MAY), shop.outstanding()) == ([MARCH, APRIL, MAY], [])


def test_only_the_next_period_with_an_occurrence_can_be_paid_ahead():
    shop = OnceShop(cron="0 9 * * mon-fri")
    shop.go_to(4, 12)
    assert "no occurrence in 2021-03-06" in shop.refused("trigger shop/pay --period 2021-03-06 --force --because x")
    assert "you can name now is 2021-03-08" in shop.refused("trigger shop/pay --period 2021-03-09 --force --because x")
    trigger(shop, "2021-03-08")
    assert shop.done["pay"][-1] == 7
    assert (shop.paid_until(8), shop.outstanding()) == ([0, 1, 2, 3, 4, 7, 8], [])


@pytest.mark.parametrize(("max_runs", "paid"), [(1, [MARCH]), (2, [MARCH, APRIL])])
def test_paying_ahead_keeps_to_max_runs(max_runs, paid):
    shop = OnceShop(**MONTHLY, max_runs=max_runs)
    shop.cli("trigger shop/pay --period 2021-04", is_refused=max_runs == 1)
    assert (shop.paid_until(MAY), shop.outstanding()) == (paid, [])


def test_an_earlier_period_that_shift_has_delayed_can_be_paid():
    shop = OnceShop(exclude=["sat,sun"], shift={"to": "next"}, cron="0 9 * * sat")
    shop.go_to(6, 12)
    trigger(shop, "2021-03-06")
    assert shop.done["pay"] == [5]
    assert (shop.paid_until(8), shop.outstanding()) == ([5], [])


def test_a_past_period_is_refused_with_its_rerun_or_backfill():
    shop = OnceShop()
    shop.failing.add("pay")
    shop.go_to(0, 12)
    shop.cli("disable shop/pay")
    shop.go_to(2, 1)
    shop.cli("enable shop/pay")
    assert shop.paste(shop.refused("trigger shop/pay --period 2021-03-01")) == ["rerun"]
    shop.go_to(2, 2)
    assert shop.paste(shop.refused("trigger shop/pay --period 2021-03-02")) == ["backfill"]
    assert (shop.paid_until(2), shop.outstanding()) == ([0, 1, 2], [])
    assert shop.paste(shop.refused("trigger shop/pay --period 2021-03-02")) == ["show", "docs"]


def test_outstanding_work_of_another_period_does_not_refuse_it():
    shop = OnceShop()
    shop.failing.add("pay")
    shop.go_to(1, 1)
    trigger(shop, "2021-03-02")
    assert (shop.done["pay"], len(shop.outstanding())) == ([1], 1)


def test_the_advised_force_names_the_same_period():
    shop = OnceShop(**MONTHLY)
    trigger(shop, "2021-04", "--param dry_run=true")
    assert "trigger" in shop.paste(shop.refused("trigger shop/pay --period 2021-04"))
    assert (shop.paid_until(MAY), shop.outstanding()) == ([MARCH, APRIL, MAY], [])


@pytest.mark.parametrize("once", [None, {"id": "other", "per": "month"}])
def test_both_periods_stay_paid_after_an_edit_of_once(once):
    shop = OnceShop(**MONTHLY)
    trigger(shop, "2021-03")
    trigger(shop, "2021-04")
    shop.edit(once=once)
    assert (shop.paid_until(MAY), shop.outstanding()) == ([MARCH, APRIL, MAY], [])


def test_a_pruned_run_still_blocks_its_period_under_a_new_id():
    shop = OnceShop(**MONTHLY, retention="1d")
    trigger(shop, "2021-04", "--param dry_run=true")
    shop.go_to(APRIL - 1, 0)
    shop.edit(once={"id": "other", "per": "month"})
    assert (shop.paid_until(MAY), shop.outstanding()) == ([MARCH, MAY], [("pay", "period_held")])


@pytest.mark.parametrize("is_paused", [False, True])
@pytest.mark.parametrize("cron", ["0 9 10 * *", "0 9 20 * *"])
def test_the_dependant_of_a_period_that_was_paid_ahead_is_offered_once(cron, is_paused):
    shop = OnceShop(**MONTHLY)
    shop.add_dependant()
    shop.go_to(25, 0)
    trigger(shop, "2021-04")
    shop.edit(cron=cron)
    if is_paused:
        shop.cli("disable shop/pay")
    assert (shop.paid_until(65), shop.outstanding()) == ([MARCH, APRIL], [("report", "upstream_settled")])


def tomorrow(site):
    day = datetime.fromtimestamp((site.clock.now_ms + DAY_MS) // 1_000, UTC).date()
    return {"namespace": "demo", "name": "payout", "period": day.isoformat()}


async def test_a_trigger_that_is_committed_after_once_was_removed_is_refused():
    site = await site_with(schedule(**DAILY))
    op = await operation_for(site, "/v1/trigger", tomorrow(site))
    await site.apply(schedule(cron="0 9 * * *"))
    assert site.live.commit(op).reason == "stale_plan"


async def test_a_forced_trigger_that_is_committed_after_a_freeze_never_runs_the_current_period():
    site = await site_with(schedule(**DAILY))
    await site.send("/v1/freeze", {})
    op = await operation_for(site, "/v1/trigger", tomorrow(site) | {"force": True})
    await site.send("/v1/unfreeze", {})
    assert site.live.commit(op).reason == "stale_plan"


async def test_cluster_version_11_refuses_a_named_period():
    site = await site_with(schedule(**DAILY))
    site.live.version = 11
    assert decoded(await site.send("/v1/trigger", tomorrow(site)))["code"] == "upgrade_pending"
