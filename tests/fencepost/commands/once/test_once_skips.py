"""Backfills, advice and dependants under `once`. Each test judges by the local dates for which a task ran."""

from functools import partial

import pytest

from fencepost.runner.ids import format_timestamp
from tests.support.once_shop import PARAMS, ZONE, OnceShop
from tests.support.required import DAY_MS, schedule, site_with

OUTSTANDING = "runs --outstanding"
ONCE = {"once": {"id": "report", "per": "day"}}
UNDECLARED = {"timezone": ZONE, "once": {"id": "pay", "per": "day"}, "params": PARAMS}
"""Without `idempotent = false`, only `once` links the old and the new time of a period."""
exhaustive = partial(pytest.param, marks=pytest.mark.exhaustive)


@pytest.fixture(autouse=True)
def no_other_tasks(monkeypatch):
    monkeypatch.setattr("fencepost.worker.task._tasks", {})
    monkeypatch.setattr("fencepost.worker.task_policy._policies", {})


def after_test_run(**payout):
    shop = OnceShop(**payout)
    shop.add_dependant(required=False)
    shop.cli("trigger shop/pay --param dry_run=true --period 2021-03-01")
    shop.go_to(1, 12)
    return shop


def test_the_skip_after_a_test_shows_both_arguments_and_a_cautioned_command_that_pays_once():
    shop = after_test_run(required=False)
    printed = shop.cli(OUTSTANDING)
    assert 'its arguments: task = "pay", args = {"dry_run": false}' in printed
    assert 'the holder\'s:  task = "pay", args = {"dry_run": true}' in printed
    assert "It may have run" in printed.partition("--force")[0]
    (skip,) = shop.client.runs(outstanding=True)
    assert '{"dry_run": true}' in shop.cli(f"show {skip.run_id}")
    assert not skip.outstanding.action  # which a script or a button would run
    assert "dry_run" not in skip.outstanding.note  # which reaches pages

    assert shop.paste(printed) == ["backfill"]
    shop.go_to(1, 13)
    shop.refused(printed.split("`")[1])
    assert (shop.paid_until(1), shop.done["report"], shop.outstanding()) == ([0, 1], [1, 0], [])


@pytest.mark.parametrize("options", ["--force", *map(exhaustive, ["--include-skipped", "--include-skipped --force"])])
def test_a_range_leaves_a_known_holder_alone(options):
    shop = after_test_run()
    printed = shop.cli(f"backfill shop/pay --from {shop.at(0, 0)} --to {shop.at(0, 12)} {options}")
    assert "another run or a resolution holds its period" in printed
    assert shop.paid_until(1) == [1]


def test_a_forced_backfill_omits_resolved_work():
    shop = after_test_run()
    (skip,) = shop.client.runs(outstanding=True)
    shop.cli(f"resolve {skip.run_id} --not-needed --because holiday")
    assert "resolved as not needed" in shop.cli(f"backfill shop/pay --from {shop.at(0)} --to {shop.at(0)} --force")
    assert shop.paid_until(1) == [1]


def test_a_forced_range_lifts_a_possible_hold_and_leaves_the_paid_days():
    shop = OnceShop(shadow=True, required=False)
    shop.go_to(1, 10)
    shop.edit(shadow=False, cron="0 11 * * *", immediately=True)
    shop.go_to(2, 12)
    shop.edit(cron="0 8 * * *", immediately=True)
    printed = shop.cli(OUTSTANDING)
    assert "or under another scheduler" in printed.partition("--force")[0]
    assert "no run was created" in shop.cli(
        f"backfill shop/pay --from {shop.at(1, 10)} --to {shop.at(2, 12)} --include-skipped"
    )
    shop.cli(f"backfill shop/pay --from {shop.at(1, 0)} --to {shop.at(2, 12)} --force")
    assert (shop.paid_until(3), shop.outstanding()) == ([1, 2, 3], [])


async def test_a_forced_backfill_does_not_override_a_holder_that_appears_while_it_waits():
    site = await site_with(schedule(cron="0 0 * * *", once={"id": "pay", "per": "day"}))
    midnight = format_timestamp(site.clock.now_ms // DAY_MS * DAY_MS)
    (forced,) = (await site.named("/v1/backfill", force=True, **{"from": midnight, "to": midnight}))["runs"]
    site.succeed((await site.named("/v1/trigger", overlap="allow"))["run_id"])
    assert site.request_permit(forced) != "granted"


def test_a_skip_whose_matching_holder_failed_offers_the_rerun_of_that_holder():
    shop = OnceShop(required=False)
    shop.failing.add("pay")
    shop.cli("trigger shop/pay")
    shop.go_to(1, 12)
    printed = shop.cli(OUTSTANDING)
    assert "--force" not in printed
    assert shop.paste(printed) == ["rerun"]
    assert (shop.paid_until(1), shop.outstanding()) == ([0, 1], [])


@pytest.mark.parametrize(
    ("required", "once"), [(False, {}), (True, ONCE), exhaustive(True, {}), exhaustive(False, ONCE)]
)
def test_the_dependants_of_a_replaced_occurrence_are_outstanding_with_a_backfill(required, once):
    shop = OnceShop()
    shop.add_dependant(required=required, **once)
    shop.add_dependant("mail", after="report", required=required)
    assert "does not start shop/report" in shop.cli("trigger shop/pay")
    shop.go_to(1, 12)
    assert ("report", "upstream_settled") in shop.outstanding()
    assert shop.paste(shop.cli(OUTSTANDING)) == ["backfill"]
    assert (shop.paid_until(1), sorted(shop.done["report"]), sorted(shop.done["mail"])) == ([0, 1],) * 3
    assert shop.outstanding() == []


@pytest.mark.parametrize("required", [True, exhaustive(False)])
def test_dependants_that_ran_at_the_old_time_need_nobody_and_no_backfill_repeats_them(required):
    shop = OnceShop()
    shop.add_dependant(required=required)
    shop.add_dependant("mail", after="report", required=required)
    shop.go_to(0, 10)
    shop.edit(cron="0 11 * * *")
    shop.go_to(0, 12)
    assert shop.outstanding() == []
    assert "no run was created" in shop.cli(
        f"backfill shop/report --from {shop.at(0, 0)} --to {shop.at(0, 12)} --include-skipped"
    )
    assert (shop.paid_until(1), shop.done["report"], shop.done["mail"]) == ([0, 1],) * 3


@pytest.mark.parametrize("once", [{}, exhaustive(ONCE)])
def test_a_dependant_that_was_triggered_too_passes_the_need_on_to_its_own(once):
    shop = OnceShop()
    shop.add_dependant(required=True, **once)
    shop.add_dependant("mail", after="report")
    shop.cli("trigger shop/pay")
    shop.cli("trigger shop/report")
    shop.go_to(0, 12)
    assert shop.outstanding() == [("mail", "upstream_settled")]
    shop.paste(shop.cli(OUTSTANDING))
    assert (shop.paid_until(0), shop.done["report"], shop.done["mail"]) == ([0],) * 3


def test_a_test_run_of_a_dependant_does_not_excuse_it_and_a_paused_one_needs_nobody():
    shop = OnceShop()
    shop.add_dependant()
    shop.add_dependant("mail")
    shop.cli("disable shop/mail")
    shop.cli("trigger shop/pay")
    shop.cli("trigger shop/report --param dry_run=true")
    shop.go_to(0, 12)
    assert shop.outstanding() == [("report", "upstream_settled")]


def test_a_dependant_that_a_pause_left_out_gets_only_one_backfill():
    shop = OnceShop()
    shop.add_dependant()
    shop.cli("disable shop/report")
    shop.go_to(0, 10)
    shop.cli("enable shop/report")
    shop.edit(cron="0 11 * * *", immediately=True)
    shop.go_to(0, 12)
    assert shop.outstanding() == [("report", "disabled")]
    shop.cli(f"backfill shop/report --from {shop.at(0, 0)} --to {shop.at(0, 12)} --include-skipped")
    assert (shop.paid_until(0, "report"), shop.outstanding()) == ([0], [])


def test_a_dependant_waits_for_the_rerun_of_a_failed_holder():
    shop = OnceShop()
    shop.add_dependant(required=True)
    shop.failing.add("pay")
    shop.cli("trigger shop/pay")
    shop.go_to(0, 12)
    assert shop.paste(shop.cli(OUTSTANDING)) == ["rerun"]
    shop.go_to(0, 13)
    assert shop.paste(shop.cli(OUTSTANDING)) == ["backfill"]
    assert (shop.paid_until(0), shop.done["report"], shop.outstanding()) == ([0], [0], [])


@pytest.mark.parametrize("required", [True, False])
def test_a_dependant_follows_the_resolution_of_its_upstreams_holder(required):
    shop = OnceShop()
    shop.add_dependant(required=required)
    shop.failing.add("pay")
    holder = shop.client.trigger("shop/pay")
    shop.go_to(0, 12)
    before = shop.outstanding()
    shop.cli(f"resolve {holder.run_id} --done --because 'paid by hand'")
    assert shop.outstanding() == [("report", "upstream_settled")]
    shop.cli(f"resolve {holder.run_id} --undo --because mistake")
    shop.cli(f"backfill shop/report --from {shop.at(0)} --to {shop.at(0)} --include-skipped")
    assert (shop.paid_until(0, "report"), shop.outstanding()) == ([], before)
    shop.cli(f"resolve {holder.run_id} --done --because 'paid by hand'")
    assert shop.paste(shop.cli(OUTSTANDING)) == ["backfill"]
    assert (shop.paid_until(1), shop.done["report"], shop.outstanding()) == ([1], [0, 1], [])


def test_a_rerun_or_a_forced_backfill_in_a_held_period_warns():
    shop = after_test_run()
    (skip,) = shop.client.runs(outstanding=True)
    assert "may already have run" in shop.cli(
        f"backfill shop/pay --from {shop.at(0)} --to {shop.at(0)} --force --dry-run"
    )
    assert "the rerun will be skipped" in shop.cli(f"rerun {skip.run_id}")
    assert (shop.paid_until(1), shop.outstanding()) == ([1], [("pay", "period_held")])


def test_the_forced_backfills_of_two_skips_in_one_period_pay_it_once():
    shop = OnceShop()
    shop.client.put_schedule("shop/pay", task="pay", cron="0 9 * * *", **UNDECLARED)
    shop.cli("trigger shop/pay --param dry_run=true --period 2021-03-01")
    shop.go_to(0, 12)
    shop.client.put_schedule("shop/pay", task="pay", cron="0 18 * * *", immediately=True, **UNDECLARED)
    shop.go_to(0, 19)
    first, second = (each for each in shop.cli(OUTSTANDING).split("`") if each.startswith("fencepost backfill"))
    shop.cli(first)
    assert "out of date" in shop.refused(second)
    assert (shop.paid_until(1), shop.outstanding()) == ([0, 1], [])


@pytest.mark.parametrize("resumption", ["before", "after", "after --catch-up"])
def test_a_late_trigger_for_a_time_in_a_pause_leaves_its_dependant_outstanding(resumption):
    shop = OnceShop()
    shop.add_dependant(**ONCE)
    shop.cli("disable shop/pay")
    shop.go_to(0, 12)
    if resumption == "before":
        shop.cli("enable shop/pay")
    shop.cli("trigger shop/pay")
    shop.go_to(0, 13)
    shop.cli(f"enable shop/pay {resumption.partition(' ')[2]}")
    shop.go_to(0, 14)
    assert shop.outstanding() == [("report", "upstream_settled")]
    assert shop.paste(shop.cli(OUTSTANDING)) == ["backfill"]
    assert (shop.paid_until(1), shop.done["report"], shop.outstanding()) == ([0, 1], [0, 1], [])


@pytest.mark.parametrize("is_paused_first", [True, False])
@pytest.mark.parametrize("resumption", ["enable", "enable --catch-up", "until"])
def test_an_early_trigger_for_a_time_in_a_pause_leaves_its_dependant_outstanding(resumption, is_paused_first):
    shop = OnceShop(max_runs=2)
    shop.add_dependant()
    pause = f"disable shop/pay --until {shop.at(0, 13)}" if resumption == "until" else "disable shop/pay"
    for line in (pause, "trigger shop/pay")[:: 1 if is_paused_first else -1]:
        shop.cli(line)
    shop.go_to(0, 12)
    if resumption != "until":
        shop.cli(f"{resumption} shop/pay")
    shop.go_to(0, 14)
    assert shop.outstanding() == [("report", "upstream_settled")]
    assert shop.paste(shop.cli(OUTSTANDING)) == ["backfill"]
    assert (shop.paid_until(3), shop.done["report"], shop.outstanding()) == ([0, 1], [0, 1], [])


def paid_early_and_paused():
    shop = OnceShop()
    shop.add_dependant(required=True)
    shop.cli("trigger shop/pay")
    shop.go_to(0, 1)
    shop.cli("disable shop/pay")
    return shop


def test_the_dependant_of_an_early_trigger_is_outstanding_at_its_time_although_the_pause_lasts():
    shop = paid_early_and_paused()
    shop.go_to(0, 8)
    assert shop.outstanding() == []
    shop.go_to(0, 10)
    assert shop.paste(shop.cli(OUTSTANDING)) == ["backfill"]
    assert (shop.paid_until(2), shop.done["report"], shop.outstanding()) == ([0], [0], [])


@pytest.mark.parametrize("hour", [3, 12])
@pytest.mark.parametrize(
    "edit",
    [
        {"params": {"dry_run": {"default": True}}},
        {"once": None},
        {"once": {"id": "other", "per": "day"}},
        {"cron": "0 18 * * *"},
    ],
    ids=lambda edit: str(*edit),
)
def test_an_edit_in_the_pause_does_not_hide_the_dependant_of_an_early_trigger(edit, hour):
    shop = paid_early_and_paused()
    shop.go_to(0, hour)
    shop.edit(**edit)
    shop.go_to(3, 12)
    assert [name for name, _ in shop.outstanding()].count("report") == 1
    assert shop.paid_until(3) == [0]


@pytest.mark.parametrize("per", ["day", "week"])
@pytest.mark.parametrize("zone", ["UTC", "America/Los_Angeles", "Pacific/Kiritimati"])
def test_a_new_zone_in_the_pause_does_not_hide_the_dependant_of_an_early_trigger(zone, per):
    """In the first two zones, the time of the trigger has another date than the one that it paid."""
    shop = OnceShop(once={"id": "pay", "per": per}, cron="0 9 * * *" if per == "day" else "0 9 * * mon")
    shop.add_dependant(required=True)
    shop.cli("trigger shop/pay")
    shop.go_to(0, 1)
    shop.cli("disable shop/pay")
    shop.edit(timezone=zone)
    shop.go_to(3, 12)
    assert shop.outstanding() == [("report", "upstream_settled")]
    shop.paste(shop.cli(OUTSTANDING))
    assert (shop.paid_until(4), shop.done["report"], shop.outstanding()) == ([0], [0], [])


def test_the_dependant_of_an_early_trigger_stays_outstanding_when_its_paused_chain_is_deleted():
    shop = paid_early_and_paused()
    shop.go_to(0, 12)
    shop.cli("delete shop/report")
    shop.cli("delete shop/pay")
    assert shop.outstanding() == [("report", "upstream_settled")]


def test_an_early_trigger_that_is_resolved_as_done_in_a_pause_leaves_its_dependant_outstanding():
    shop = OnceShop()
    shop.add_dependant(required=True)
    shop.failing.add("pay")
    holder = shop.client.trigger("shop/pay")
    shop.cli("disable shop/pay")
    shop.go_to(0, 12)
    shop.cli(f"resolve {holder.run_id} --done --because 'paid by hand'")
    shop.go_to(0, 13)
    assert shop.paste(shop.cli(OUTSTANDING)) == ["backfill"]
    assert (shop.paid_until(1), shop.done["report"], shop.outstanding()) == ([], [0], [])


def test_a_new_zone_before_that_resolution_does_not_hide_the_dependant():
    shop = OnceShop()
    shop.add_dependant(required=True)
    shop.failing.add("pay")
    holder = shop.client.trigger("shop/pay")
    shop.cli("disable shop/pay")
    shop.go_to(0, 12)
    shop.edit(timezone="UTC")
    shop.cli(f"resolve {holder.run_id} --done --because 'paid by hand'")
    shop.go_to(0, 13)
    shop.paste(shop.cli(OUTSTANDING))
    assert (shop.paid_until(1), shop.done["report"], shop.outstanding()) == ([], [0], [])


def test_a_pause_excuses_the_dependant_of_a_test_run():
    shop = OnceShop()
    shop.add_dependant(required=True)
    shop.cli("trigger shop/pay --param dry_run=true --period 2021-03-01")
    shop.cli("disable shop/pay")
    assert (shop.paid_until(1), shop.outstanding()) == ([], [])


@pytest.mark.parametrize("has_upstream_failed", [False, True])
def test_a_pause_in_the_middle_of_a_chain_does_not_hide_the_dependant_of_an_early_trigger(has_upstream_failed):
    shop = OnceShop(required=False)
    shop.add_dependant(**ONCE)
    shop.add_dependant("mail", after="report", required=True)
    shop.cli("trigger shop/report")
    shop.cli("disable shop/report")
    shop.failing.update(["pay"] * has_upstream_failed)
    shop.go_to(0, 12)
    assert shop.paste(shop.cli(OUTSTANDING)) == ["backfill"]
    assert (shop.paid_until(1, "report"), shop.done["mail"], shop.outstanding()) == ([0], [0], [])


def test_an_early_trigger_that_succeeds_only_after_the_pause_leaves_its_dependant_outstanding():
    shop = OnceShop()
    shop.add_dependant()
    shop.failing.add("pay")
    shop.cli("disable shop/pay")
    shop.cli("trigger shop/pay")
    shop.go_to(0, 12)
    shop.cli("enable shop/pay")
    assert shop.paste(shop.refused()) == ["rerun"]
    shop.go_to(0, 13)
    assert shop.outstanding() == [("report", "upstream_settled")]


def test_a_pause_further_up_the_chain_does_not_hide_the_dependant_of_an_early_trigger():
    shop = OnceShop()
    shop.add_dependant(**ONCE)
    shop.add_dependant("mail", after="report")
    shop.cli("disable shop/pay")
    shop.cli("trigger shop/report")
    shop.go_to(0, 12)
    shop.cli("enable shop/pay")
    assert shop.paste(shop.cli(OUTSTANDING)) == ["backfill"]
    assert (shop.paid_until(1), shop.done["report"], shop.done["mail"]) == ([1], [0, 1], [0, 1])


@pytest.mark.parametrize(("hour", "resumed"), [(9, 5), (6, 7), (6, 12), (18, 12), (18, 20)])
def test_an_early_trigger_that_is_moved_in_a_pause_leaves_one_item(hour, resumed):
    shop = OnceShop()
    shop.add_dependant()
    shop.cli("disable shop/pay")
    shop.cli("trigger shop/pay")
    shop.go_to(0, 3)
    shop.edit(cron=f"0 {hour} * * *")
    shop.go_to(0, resumed)
    shop.cli("enable shop/pay")
    shop.go_to(0, 22)
    assert shop.outstanding() == [("report", "upstream_settled")]
    assert shop.paste(shop.cli(OUTSTANDING)) == ["backfill"]
    assert (shop.paid_until(1), shop.done["report"], shop.outstanding()) == ([0, 1], [0, 1], [])


def test_a_late_trigger_of_a_new_schedule_counts_toward_max_runs_and_leaves_its_dependant_outstanding():
    shop = OnceShop(cron="0 9 1 1 *")
    shop.go_to(0, 12)
    settings = {"cron": "0 9 * * *", "timezone": ZONE, "max_runs": 2}
    shop.client.put_schedule("shop/report", task="report", **settings, **ONCE)
    shop.add_dependant("mail", after="report")
    shop.cli("trigger shop/report")
    shop.go_to(0, 13)
    assert shop.paste(shop.cli(OUTSTANDING)) == ["backfill"]
    assert (shop.paid_until(3, "report"), shop.done["mail"], shop.outstanding()) == ([0, 1], [0, 1], [])


def test_a_skip_explains_why_a_holder_with_the_same_arguments_does_not_settle_it():
    shop = OnceShop(once=None)
    shop.go_to(0, 12)
    shop.edit(once={"id": "pay", "per": "day"}, cron="0 18 * * *", immediately=True)
    assert shop.paid_until(0) == [0]
    assert "which has succeeded, but predates this `once`." in shop.cli(OUTSTANDING)
    assert "predates" not in after_test_run().cli(OUTSTANDING)


@pytest.mark.parametrize(("flags", "is_named"), [("", False), ("--force --because correction", True)])
def test_the_manual_run_of_another_period_is_a_caution_only_if_it_was_forced(flags, is_named):
    shop = OnceShop()
    shop.cli("disable shop/pay")
    shop.go_to(0, 12)
    shop.cli("enable shop/pay")
    shop.cli("trigger shop/pay")
    if flags:
        shop.go_to(0, 13)
        shop.cli(f"trigger shop/pay {flags}")
    shop.go_to(0, 14)
    shop.failing.add("pay")
    assert set(shop.paid_until(1)) == {0}
    assert ("Manual run" in shop.cli(OUTSTANDING)) == is_named
