"""`trigger` under `once`. Each test pastes what is printed, and judges by the local dates that were paid."""

import pytest

import fencepost
from fencepost.mcp.tools import MUTATING_TOOLS
from tests.support.management import decoded
from tests.support.once_shop import ZONE, OnceShop
from tests.support.required import DAY_MS, operation_for, schedule, site_with

NAME = {"namespace": "demo", "name": "payout"}
DAILY = {"cron": "0 9 * * *", "once": {"id": "pay", "per": "day"}}


@pytest.fixture(autouse=True)
def no_other_tasks(monkeypatch):
    monkeypatch.setattr("fencepost.worker.task._tasks", {})
    monkeypatch.setattr("fencepost.worker.task_policy._policies", {})


def add_retried_report(shop, **settings):
    retry = {"attempts": 2, "backoff": "20h", "max": "20h"}
    times = {"cron": "0 9 * * *", "timezone": ZONE}
    shop.client.put_schedule("shop/report", task="report", idempotent=True, retry=retry, **times, **settings)


def test_an_early_run_replaces_the_occurrence_and_a_second_is_refused():
    shop = OnceShop()
    shop.go_to(0, 1)
    printed = shop.cli("trigger shop/pay")
    assert f"replaces the occurrence due: {shop.at(0)}" in printed
    assert "warning" not in printed
    shop.go_to(0, 2)
    refusal = shop.refused()
    assert "2021-03-01 is held by manual run" in refusal
    assert "--force" not in refusal
    assert shop.paste(refusal) == ["show", "docs"]
    assert (shop.paid_until(1), shop.outstanding()) == ([0, 1], [])


def test_a_run_replaces_the_occurrence_of_its_month_and_counts_toward_max_runs():
    shop = OnceShop(cron="0 9 2 * *", once={"id": "pay", "per": "month"}, max_runs=1)
    assert f"due: {shop.at(1)}" in shop.cli("trigger shop/pay")
    shop.go_to(32, 12)
    assert "no occurrence in 2021-04, so a manual run is an extra one, beyond max_runs" in shop.refused()
    assert (shop.paid_until(33), shop.outstanding()) == ([0], [])


def test_a_run_after_a_pause_replaces_the_occurrence_that_it_left_out():
    shop = OnceShop()
    shop.cli("disable shop/pay")
    shop.go_to(0, 9.5)
    assert f"due: {shop.at(0)}" in shop.cli("trigger shop/pay")
    shop.go_to(0, 9.75)
    assert "twice" not in shop.cli("enable shop/pay --catch-up")
    assert (shop.paid_until(1), shop.outstanding()) == ([0, 1], [])


@pytest.mark.parametrize("once", [None, {"id": "other", "per": "day"}])
def test_the_occurrence_stays_settled_after_an_edit_of_once(once):
    shop = OnceShop()
    shop.cli("disable shop/pay")
    shop.cli("trigger shop/pay")
    shop.go_to(0, 1)
    shop.edit(once=once)
    assert "twice" not in shop.cli("enable shop/pay")
    assert (shop.paid_until(1), shop.outstanding()) == ([0, 1], [])


def test_a_test_run_replaces_nothing_and_can_be_withdrawn():
    shop = OnceShop()
    printed = shop.cli("trigger shop/pay --param dry_run=true --period 2021-03-01")
    assert "replaces the" not in printed
    assert shop.paste(printed) == ["cancel"]
    assert (shop.paid_until(0), shop.outstanding()) == ([0], [])


@pytest.mark.parametrize(("hour", "verb"), [(8, "trigger"), (10, "backfill")])
def test_after_a_test_run_the_refusal_offers_a_forced_run_that_settles_the_occurrence(hour, verb):
    shop = OnceShop()
    shop.cli("trigger shop/pay --param dry_run=true --period 2021-03-01")
    shop.go_to(0, hour)
    refusal = shop.refused()
    assert "not done" in refusal.partition("--force")[0]
    assert shop.paste(refusal) == ["show", verb]
    assert (shop.paid_until(1), shop.outstanding()) == ([0, 1], [])


@pytest.mark.parametrize(("day", "reason"), [(0, "2021-03-01 is held by run"), (1, "2021-03-01 is outstanding")])
def test_after_a_failure_the_refusal_offers_its_rerun(day, reason):
    shop = OnceShop()
    shop.failing.add("pay")
    shop.go_to(day, 1 if day else 10)
    refusal = shop.refused()
    assert reason in refusal
    assert "may have run, wholly or in part" in refusal.partition("fencepost rerun")[0]
    assert shop.paste(refusal) == ["rerun"]
    assert (shop.paid_until(1), shop.outstanding()) == ([0, 1], [])


def test_yesterdays_waiting_retry_refuses_a_run_and_can_be_started():
    shop = OnceShop(required=False)
    add_retried_report(shop, once={"id": "report", "per": "day"})
    shop.add_dependant("mail", after="report", once={"id": "mail", "per": "day"})
    shop.failing.add("report")
    shop.go_to(1, 1)
    assert "2021-03-01 is still to run" in shop.refused("trigger shop/mail")
    assert shop.paste(shop.refused("trigger shop/report")) == ["rerun"]
    shop.go_to(1, 2)
    assert shop.done["report"] == shop.done["mail"] == [0]


@pytest.mark.parametrize("times", [{"cron": "0 9 * * 2-5"}, {"exclude": ["2021-03-01"]}, {"start": "2021-03-02"}])
def test_a_period_without_an_occurrence_is_refused(times):
    shop = OnceShop(**times)
    refusal = shop.refused()
    assert f"no occurrence in 2021-03-01, so a manual run is an extra one; the next is due {shop.at(1)}" in refusal
    assert shop.paste(refusal) == ["runs", "docs"]
    assert shop.paid_until(1) == [1]


def test_a_period_before_one_that_has_run_is_refused():
    shop = OnceShop()
    shop.go_to(0, 10)
    shop.edit(timezone="America/Los_Angeles")
    assert "has no occurrence in 2021-02-28" in shop.refused()
    assert shop.paid_until(0) == [0]


def test_a_schedule_in_shadow_mode_is_refused():
    shop = OnceShop(shadow=True, required=False)
    assert "another scheduler" in shop.refused().partition("--force")[0]
    assert shop.paid_until(0) == []


def test_of_two_waiting_runs_only_one_launches():
    shop = OnceShop()
    shop.cli("trigger shop/pay")
    assert "only the first of the two to start will run" in shop.cli("trigger shop/pay --overlap allow")
    assert (shop.paid_until(0), shop.outstanding()) == ([0], [])


def test_the_advice_for_a_waiting_dependant_does_not_take_the_period_from_the_manual_run():
    shop = OnceShop()
    add_retried_report(shop)
    shop.add_dependant("mail", after="report", once={"id": "mail", "per": "day"}, idempotent=False)
    shop.failing.add("report")
    shop.go_to(0, 10)
    printed = shop.cli("trigger shop/mail")
    assert "fencepost" not in printed
    assert (shop.paid_until(1, "mail"), shop.outstanding()) == ([0, 1], [])


def test_a_forced_run_needs_a_reason_which_the_audit_log_keeps_and_can_be_rerun():
    shop = OnceShop()
    shop.go_to(0, 10)
    for options in ("--force", "--force --because TEXT"):
        assert "--force needs a reason" in shop.refused(f"trigger shop/pay {options}")
    with pytest.raises(ValueError, match="force needs a reason"):
        shop.client.trigger("shop/pay", force=True)
    shop.failing.add("pay")
    forced = shop.client.trigger("shop/pay", force=True, because="a bonus")
    assert forced.warnings[0].startswith("forced, although 2021-03-01 is held by run")
    assert not forced.replaces
    shop.go_to(0, 11)
    shown = shop.cli(f"events --run {forced.run_id}")
    assert "a bonus" in shown
    assert "forced: once" in shown
    shop.cli(f"rerun {forced.run_id}")
    assert shop.paid_until(1) == [0, 0, 1]


def test_a_forced_run_in_a_free_period_becomes_its_holder():
    shop = OnceShop(cron="0 9 * * 2-5")
    shop.cli("trigger shop/pay --force --because 'an extra day'")
    shop.go_to(0, 1)
    shop.edit(cron="0 9 * * *")
    with pytest.raises(fencepost.Conflict, match="is held by manual run"):
        shop.client.trigger("shop/pay")
    assert (shop.paid_until(1), shop.outstanding()) == ([0, 1], [])


def test_an_assistant_cannot_force_a_run():
    (tool,) = (each for each in MUTATING_TOOLS if each.name == "trigger")
    assert "force" in tool.without


async def test_the_api_requires_a_reason_and_keeps_a_result_under_its_key():
    site = await site_with(schedule(**DAILY))
    assert (await site.voter.ask("POST", "/v1/trigger", NAME | {"force": True}, key=site.key())).status == 400
    first_key, second_key = site.key(), site.key()
    run_id = decoded(await site.voter.ask("POST", "/v1/trigger", NAME, key=first_key))["run_id"]
    site.succeed(run_id)
    assert decoded(await site.voter.ask("POST", "/v1/trigger", NAME, key=first_key))["run_id"] == run_id
    for _ in range(2):  # the next day is free, but this request was refused for good
        reply = await site.voter.ask("POST", "/v1/trigger", NAME, key=second_key)
        assert (reply.status, decoded(reply)["code"]) == (409, "period_held")
        site.clock.now_ms += DAY_MS


async def test_a_request_that_is_committed_after_midnight_is_refused():
    site = await site_with(schedule(**DAILY))
    op = await operation_for(site, "/v1/trigger", NAME)
    site.clock.now_ms = (site.clock.now_ms // DAY_MS + 1) * DAY_MS
    assert site.live.commit(op).reason == "stale_plan"


async def test_a_late_run_replaces_the_missed_occurrence_of_its_own_period():
    site = await site_with(schedule(**DAILY))
    minute = ((site.start_ms // DAY_MS * DAY_MS + 9 * 3_600_000) - site.start_ms) // 60_000
    site.skip(minute, minute)
    assert len(await site.items()) == 1
    triggered = await site.named("/v1/trigger")
    assert (triggered["replaces"], triggered.get("warnings")) == (site.at(minute), None)
    site.succeed(triggered["run_id"])
    assert await site.items() == []


async def test_an_earlier_occurrence_that_is_not_planned_yet_refuses_a_run():
    site = await site_with(schedule(**DAILY))
    site.clock.now_ms += 2 * DAY_MS
    assert decoded(await site.send("/v1/trigger", NAME))["code"] == "earlier_period_open"
