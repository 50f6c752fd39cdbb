"""A person follows the advice under `once` literally. Tests count the payments, by the local dates that jobs receive."""

import json
import re
import sqlite3
from contextlib import closing

import pytest

import fencepost
from fencepost.provisioning.restore import _EARLY_WORK
from fencepost.runner.checkpoint.apply.recovery.restore import Restore, restore
from tests.fencepost.commands.once.test_once_payments import PLAIN, Bank, payment
from tests.support.once_shop import DOCS, PARAMS, OnceShop

MONTHLY = {"once": {"id": "pay", "per": "month"}}
SHIFTED = MONTHLY | {"exclude": ["sat,sun"], "shift": {"to": "previous"}}
APRIL, MAY = 30, 60
"""Add the day of the month. 25 April is a Sunday, and 1 May a Saturday."""
CORRECTED = {"params": {"dry_run": {"default": False}, "account": {"default": "new"}}}
FORCE = "trigger shop/pay --force --because checked"


@pytest.fixture(autouse=True)
def no_other_tasks(monkeypatch):
    monkeypatch.setattr("fencepost.worker.task._tasks", {})
    monkeypatch.setattr("fencepost.worker.task_policy._policies", {})


def items(shop):
    return [row["outstanding"] for row in json.loads(shop.cli("runs --outstanding --json"))]


def commands_in(text):
    return re.findall(r"`fencepost ((?:rerun|backfill|trigger|delete) [^`]+)`", text)


def failed_on_12_april(**settings):
    """Return a shop that has paid March, and the ID of April's failed run."""
    shop = OnceShop(cron="0 9 12 * *", **MONTHLY | settings)
    shop.go_to(APRIL + 11, 12)
    shop.failing.add("pay")
    shop.go_to(APRIL + 12, 12)
    (failed,) = shop.client.runs(state="Failed")
    return shop, failed.run_id


@pytest.mark.parametrize("required", [True, False])
def test_after_a_failure_and_a_correction_the_refusal_prints_the_rerun(required):
    shop, failed = failed_on_12_april(required=required)
    shop.edit(**CORRECTED)
    refusal = shop.refused()
    current, former = commands_in(refusal)
    assert current.startswith(f"rerun {failed} --current")
    with pytest.raises(fencepost.Conflict, match=re.escape(current)):
        shop.client.trigger("shop/pay")
    assert all(current in item["note"] for item in items(shop))
    shop.cli(current)
    shop.refused(former)
    assert (shop.paid_until(APRIL + 30), shop.outstanding()) == ([11, APRIL + 12], [])


@pytest.mark.parametrize("required", [True, False])
@pytest.mark.parametrize("edit", [{}, CORRECTED])
def test_a_forced_success_settles_the_failure_whose_rerun_then_needs_an_override(required, edit):
    shop, failed = failed_on_12_april(required=required)
    shop.edit(**edit)
    forced = shop.client.trigger("shop/pay", force=True, because="checked")
    shop.go_to(APRIL + 12, 13)
    assert shop.outstanding() == []
    assert f"done by run {forced.run_id}" in shop.cli(f"show {failed}")
    assert "--succeeded" in shop.refused(f"rerun {failed} --current")
    assert not shop.client.rerun_many(namespace="shop", state="Failed", may_have_run=True).changed
    assert shop.paid_until(APRIL + 13) == [11, APRIL + 12]
    shop.cli(f"rerun {failed} --current --succeeded")
    assert shop.paid_until(APRIL + 14) == [11, APRIL + 12, APRIL + 12]


def test_a_forced_success_withdraws_the_rerun_that_waits_behind_it():
    shop, failed = failed_on_12_april()
    shop.cli(FORCE)
    shop.cli(f"rerun {failed}")
    assert (shop.paid_until(APRIL + 13), shop.outstanding()) == ([11, APRIL + 12], [])


def test_a_successful_rerun_settles_a_forced_run_that_failed():
    shop, failed = failed_on_12_april()
    shop.failing.add("pay")
    shop.cli(FORCE)
    shop.go_to(APRIL + 12, 13)
    shop.cli(f"rerun {failed}")
    assert (shop.paid_until(APRIL + 13), shop.outstanding()) == ([11, APRIL + 12], [])


def test_a_forced_test_settles_nothing():
    shop, _ = failed_on_12_april()
    shop.cli(f"{FORCE} --param dry_run=true")
    assert (shop.paid_until(APRIL + 13), len(shop.outstanding())) == ([11], 1)


def test_a_success_does_not_settle_a_failure_with_other_parameters():
    shop, failed = failed_on_12_april(**CORRECTED)
    shop.failing.add("pay")
    bonus = shop.client.trigger("shop/pay", params={"account": "bonus"}, force=True, because="a bonus")
    shop.go_to(APRIL + 12, 13)
    shop.cli(f"rerun {failed}")
    shop.go_to(APRIL + 12, 14)
    assert [item["run_id"] for item in items(shop)] == [bonus.run_id]


def test_a_success_does_not_settle_a_day_that_failed_before_the_period_became_a_month():
    shop = OnceShop()
    shop.failing.add("pay")
    shop.go_to(0, 12)
    shop.edit(cron="0 9 1 * *", **MONTHLY)
    shop.cli(FORCE)
    assert (shop.paid_until(1), len(shop.outstanding())) == ([0], 1)


def test_a_settled_failure_can_be_reopened():
    shop, failed = failed_on_12_april()
    shop.cli(FORCE)
    shop.go_to(APRIL + 12, 13)
    shop.cli(f"resolve {failed} --undo --because 'that was a bonus'")
    shop.go_to(APRIL + 13, 13)
    assert [item["run_id"] for item in items(shop)] == [failed]


@pytest.mark.parametrize("required", [True, False])
def test_the_dependant_of_a_settled_failure_is_outstanding_until_its_backfill(required):
    shop = OnceShop()
    shop.add_dependant(required=required)
    shop.failing.add("pay")
    shop.go_to(0, 10)
    shop.cli(FORCE)
    shop.go_to(0, 11)
    assert shop.outstanding() == [("report", "upstream_settled")]
    shop.cli(items(shop)[0]["action"]["command"])
    assert (shop.paid_until(1), shop.done["report"], shop.outstanding()) == ([0, 1], [0, 1], [])


def test_a_refusal_first_names_the_failed_payment_of_next_month():
    shop = OnceShop(cron="0 9 1 * *", **SHIFTED)
    shop.go_to(APRIL + 29, 12)
    shop.failing.add("pay")
    shop.go_to(APRIL + 30, 12)
    refusal = shop.refused()
    assert "Refused: the work of 2021-05 is outstanding" in refusal
    assert "force" not in refusal
    assert shop.paste(refusal) == ["rerun"]
    assert (shop.paid_until(MAY + 5), shop.outstanding()) == ([0, APRIL + 1, MAY + 1], [])


def rent_from_10_april():
    """May's rent is due on 30 April."""
    shop = OnceShop(cron="0 9 1 * *", start="2021-04-10", **SHIFTED)
    shop.go_to(APRIL + 30, 8)
    return shop


def test_a_trigger_just_before_a_shifted_payday_names_both_months_and_pays_the_next():
    shop = rent_from_10_april()
    refusal = shop.refused()
    assert "2021-05 is shifted into 2021-04" in refusal
    assert shop.paste(refusal) == ["trigger"]
    assert (shop.paid_until(MAY + 5), shop.outstanding()) == ([MAY + 1], [])


def test_after_aprils_rent_the_refusal_offers_mays_and_no_force():
    shop = OnceShop(cron="0 9 1 * *", **SHIFTED)
    shop.go_to(APRIL + 29, 12)
    refusal = shop.refused()
    assert "force" not in refusal
    assert shop.paste(refusal) == ["trigger"]
    shop.go_to(APRIL + 29, 13)
    assert "shifted" not in shop.refused()
    assert (shop.paid_until(MAY + 5), shop.outstanding()) == ([0, APRIL + 1, MAY + 1], [])


def test_a_trigger_after_a_missed_shifted_payday_offers_its_backfill():
    shop = OnceShop(cron="0 9 1 * *", **SHIFTED)
    shop.go_to(APRIL + 30, 8)
    shop.cli("freeze")
    shop.go_to(APRIL + 30, 20)
    shop.cli("unfreeze")
    shop.go_to(APRIL + 30, 21)
    assert len(shop.outstanding()) == 1
    assert shop.paste(shop.refused()) == ["backfill"]
    assert (shop.paid_until(MAY + 5), shop.outstanding()) == ([0, APRIL + 1, MAY + 1], [])


def test_on_a_friday_that_also_pays_saturday_the_refusal_says_how_to_pay_friday():
    shop = OnceShop(exclude=["sat"], shift={"to": "previous"})
    shop.go_to(4, 8)
    (option,) = re.findall(r"if you mean 2021-03-05, add (--period \S+);", shop.refused())
    shop.cli(f"trigger shop/pay {option}")
    assert (shop.paid_until(6), shop.outstanding()) == (list(range(7)), [])


def test_a_dry_run_is_refused_before_it_takes_the_period():
    shop = OnceShop(cron="0 9 25 * *", **MONTHLY)
    shop.go_to(APRIL + 20, 12)
    refusal = shop.refused("trigger shop/pay --param dry_run=true")
    assert "would take 2021-04" in refusal
    assert "a separate schedule with `manual = true`" in refusal
    with pytest.raises(fencepost.Conflict, match="would take 2021-04"):
        shop.client.trigger("shop/pay", params={"dry_run": True})
    shop.client.put_schedule("shop/test", task="pay", manual=True, params=PARAMS)
    shop.cli("trigger shop/test --param dry_run=true")
    assert (shop.paid_until(APRIL + 30), shop.outstanding()) == ([24, APRIL + 25], [])


def test_parameters_with_their_default_values_need_no_period():
    shop = OnceShop()
    shop.cli("trigger shop/pay --param dry_run=false")
    assert (shop.paid_until(0), shop.outstanding()) == ([0], [])


def test_a_failure_after_a_change_of_hour_does_not_suspect_another_run():
    shop = OnceShop(cron="0 9 12 * *", **MONTHLY)
    shop.go_to(APRIL + 10, 12)
    shop.edit(cron="0 10 12 * *")
    shop.failing.add("pay")
    shop.go_to(APRIL + 12, 12)
    (item,) = items(shop)
    assert ([each["code"] for each in item["reasons"]], item["may_have_run"]) == (["attempt_failed"], False)
    shop.cli(item["action"]["command"])
    assert (shop.paid_until(APRIL + 30), shop.outstanding()) == ([11, APRIL + 12], [])


def test_a_failed_manual_run_does_not_suspect_the_run_of_last_month():
    shop = OnceShop(cron="0 9 12 * *", **MONTHLY)
    shop.go_to(APRIL + 10, 12)
    shop.failing.add("pay")
    shop.cli("trigger shop/pay")
    shop.go_to(APRIL + 10, 13)
    (item,) = items(shop)
    assert [each["code"] for each in item["reasons"]] == ["attempt_failed"]


def test_a_monthly_payment_under_a_daily_once_keeps_its_caution():
    shop = OnceShop(cron="0 9 12 * *")
    shop.go_to(APRIL + 10, 12)
    shop.edit(cron="0 9 14 * *")
    shop.failing.add("pay")
    shop.go_to(APRIL + 14, 12)
    assert [item["may_have_run"] for item in items(shop)] == [True]


def yearly(name="payout", once_id="annual"):
    return payment("0 9 15 5 *", name=name, once={"id": once_id, "per": "year"}, command={"argv": ["pay", "year"]})


@pytest.mark.parametrize("once_id", ["payout", "annual"])
@pytest.mark.parametrize("former_day", [5, 15, 18])
def test_a_change_from_monthly_to_yearly_warns_and_the_fresh_start_charges_the_year(tmp_path, once_id, former_day):
    bank = Bank(tmp_path)
    bank.start_with([payment(f"0 9 {former_day} * *", "month")], "04-20T12:00")
    warning = bank.deploy(file=[yearly(once_id=once_id)], options=PLAIN)
    assert "hold 2026 under the new `once` too, so the occurrence of 2026-05-15T09:00:00Z will be skipped" in warning
    bank.follow(warning, "delete")
    assert "warning" not in bank.deploy(file=[yearly("fresh", "fresh")], options=PLAIN)
    assert (bank.run_until("05-16T12:00")[4:], bank.outstanding()) == (["year 05-15"], [])


def test_a_change_to_yearly_does_not_warn_if_the_next_charge_has_its_own_year(tmp_path):
    bank = Bank(tmp_path)
    bank.start_with([payment("0 9 15 * *", "month")], "05-20T12:00")
    assert "afresh" not in bank.deploy(file=[yearly()], options=PLAIN)


def test_the_step_that_a_restore_prints_keeps_a_lost_early_payment_from_being_repeated(tmp_path):
    bank = Bank(tmp_path)
    bank.start_with([payment("0 9 25 * *", "month")], "01-10T12:00")
    with closing(sqlite3.connect(":memory:")) as backup:
        bank.db.backup(backup)
        bank.cli("trigger demo/payout")
        bank.run_until("01-11T12:00")
        backup.backup(bank.db)
    restore(bank.db, Restore(2, bank.clock.now_ms, "olga", "the voters are gone", freeze=True))
    bank.live.machine.clear_caches()
    command = re.search(r"`fencepost ([^`]+)`", _EARLY_WORK)[1]
    assert command in (DOCS / "incidents/disaster-recovery.md").read_text()
    values = {"NAME": "demo/payout", "PERIOD": "2026-01", "TEXT": "paid"}
    bank.cli(" ".join(values.get(word, word) for word in command.split()))
    bank.cli("unfreeze")
    bank.run_until("01-27T12:00")
    assert (bank.run_until("02-26T12:00"), bank.outstanding()) == (["01-10", "02-25"], [])
