"""The default catch-up window, from planning to what the commands report. Delay plans simulate the waits."""

from datetime import UTC, datetime

import pytest

import fencepost.testing
from fencepost.runner.checkpoint.ops.attempt_ops import SetDeadlines
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import format_timestamp
from fencepost.runner.planning.due_schedules import plan_before_edit
from tests.support.console import console
from tests.support.live_management import NAME
from tests.support.management import decoded
from tests.support.occurrences import ScheduleDriver
from tests.support.payroll import NEXT, PREVIOUS, Payroll, ms
from tests.support.required import schedule, site_with

DAILY = {"cron": "0 9 * * *", "exclude": None, "idempotent": True, "since": "01-05 00:00"}  # from a Monday
HOUR = {"catch_up": {"window_s": 3_600}}


async def daily(**settings):
    return await Payroll.declared(None, **DAILY | settings)


@pytest.mark.parametrize(
    ("settings", "back_at", "launched"),
    [
        ({}, "01-05 10:01", ["01-05"]),
        ({}, "01-06 08:59", ["01-05"]),
        ({}, "01-06", ["01-06"]),
        ({}, "09-30 08:00", ["09-29"]),
        ({"catch_up": {"policy": "all"}}, "01-08 12:00", ["01-08"]),
        ({"catch_up": {"policy": "none"}}, "01-05 12:00", []),
        ({"cron": "0 9 6 1 *"}, "12-31", ["01-06"]),
        ({"exclude": ["sat,sun"]}, "01-11 12:00", ["01-09"]),
        ({"end": "2026-01-05T10:00:00Z"}, "01-06 08:59", ["01-05"]),
        ({"end": "2026-01-05T10:00:00Z"}, "01-06 09:01", []),
        ({"cron": "0,10 9 * * *", "catch_up": {"policy": "all"}}, "01-05 09:30", ["01-05", "01-05 09:10"]),
        ({"cron": None, "at": "2026-01-05T09:00:00Z"}, "01-05 10:01", []),
        ({"idempotent": None}, "01-05 10:00", ["01-05"]),
        ({"idempotent": None}, "01-05 10:01", []),
        ({"idempotent": False}, "01-05 10:01", []),
        ({"required": False}, "01-05 10:01", []),
        (HOUR, "01-05 10:01", []),
    ],
    ids=str,
)
async def test_what_starts_after_an_outage(settings, back_at, launched):
    site = await daily(**settings)
    site.jump_to(back_at)
    assert [nominal for nominal, _ in site.payments] == launched


@pytest.mark.parametrize(
    ("shift", "back_at", "launched"),
    [(PREVIOUS, "01-24", ["01-25"]), (NEXT, "02-24", ["01-25"]), (NEXT, "02-26", ["02-25"])],
)
async def test_a_shifted_occurrence_may_start_until_the_next_is_due(shift, back_at, launched):
    site = await Payroll.declared(shift, idempotent=True)
    site.jump_to(back_at)
    assert site.payments == [(nominal, back_at) for nominal in launched]


async def test_a_run_without_a_worker_gives_way_to_the_next_occurrence():
    site = await daily()
    site.live_until("01-06 08:59", work=False)
    assert site.outstanding() == {}
    site.live_until("01-06 15:00", work=False)
    site.work()
    assert (site.payments, site.outstanding()) == ([("01-06", "01-06 15:00")], {"01-05": "missed_window"})


@pytest.mark.parametrize(("start", "outstanding"), [("01-05 10:01", {}), ("01-05 10:00", {"01-06": "overlap"})])
async def test_the_next_occurrence_waits_only_behind_a_late_run(start, outstanding):
    site = await daily()
    site.jump_to(start, work=False)
    attempt = site.start()
    site.live.contacts = ScheduleDriver().live.contacts
    days = {"from": format_timestamp(ms("01-05")), "to": format_timestamp(ms("01-06"))}
    _, forecast = decoded(await site.owner.ask("GET", "/v1/why", **NAME | days))
    assert ("skipped" in forecast["says"]) == bool(outstanding)
    site.live_until("01-06 12:00", work=False)
    site.finish(attempt)
    site.work()
    assert (len(site.payments), site.outstanding()) == (2 - len(outstanding), outstanding)


async def test_a_trigger_does_not_queue_behind_a_late_run():
    site = await daily()
    site.jump_to("01-05 15:00", work=False)
    site.start()
    assert (await site.post("trigger"))["state"] == "Skipped"


async def test_a_pause_a_restore_and_an_edit_in_a_freeze_still_leave_the_occurrence_out():
    paused, restored, frozen = await daily(), await daily(), await daily()
    await paused.change("disable")
    restored.restore_at(restored.back_up(), "01-05 12:00")
    await frozen.post("freeze", {})
    paused.clock.now_ms = frozen.clock.now_ms = ms("01-05 12:00")
    await paused.change("enable")
    (before_edit,), _ = plan_before_edit(frozen.row(), queries.head(frozen.db), frozen.clock.now_ms)
    frozen.live.commit(before_edit)
    await frozen.post("unfreeze", {})
    for site, outstanding in ((paused, {}), (restored, {"01-05": "restored"}), (frozen, {"01-05": "frozen"})):
        site.live_until("01-05 13:00")
        assert (site.payments, site.outstanding()) == ([], outstanding)


async def test_the_hour_of_version_12_lasts_until_an_apply_that_starts_nothing():
    site = Payroll()
    site.clock.now_ms = ms(DAILY["since"])
    site.live.version = 12
    await site.edit(cron="0 9 * * *", idempotent=True)
    assert (await site.edit())["schedules"][0]["outcome"] == "unchanged"
    site.live.version = 13
    site.jump_to("01-05 12:00")
    assert (await site.edit())["schedules"][0]["outcome"] == "changed"
    assert decoded(await site.owner.ask("GET", "/v1/schedules"))[0]["default_window"] == "next_occurrence"
    assert (await site.edit())["schedules"][0]["outcome"] == "unchanged"
    site.live_until("01-05 13:00")
    site.jump_to("01-06 12:00")
    assert (site.payments, site.outstanding()) == ([("01-06", "01-06 12:00")], {"01-05": "missed_window"})


@pytest.mark.parametrize(
    ("settings", "default"),
    [
        ({}, "next_occurrence"),
        ({"idempotent": None}, "hour_unless_queued"),
        ({"required": False}, "hour"),
        (HOUR, None),
    ],
)
async def test_a_list_names_the_default_and_an_export_keeps_it(settings, default):
    site = await daily(**settings)
    (listed,) = decoded(await site.owner.ask("GET", "/v1/schedules"))
    assert (listed.get("default_window"), listed["catch_up"]["window_s"]) == (default, 3_600)
    (exported,) = decoded(await site.owner.ask("GET", "/v1/schedules/demo/tick"))["schedules"]
    assert ("window_s" in exported["catch_up"]) == (default is None)
    assert (await site.apply(exported))["schedules"][0]["outcome"] == "unchanged"


async def test_show_the_console_and_the_audit_log_report_the_default():
    site = await site_with(schedule(cron="0 9 * * *", idempotent=True, **HOUR))
    assert "# catch_up.window" not in (await site.cli("show demo/payout")).out
    await site.apply(schedule(cron="0 9 * * *", idempotent=True))
    (line,) = (each for each in (await site.cli("show demo/payout")).out.splitlines() if "catch_up.window" in each)
    assert line.startswith("# catch_up.window: until the next")
    changes = [
        change["key"]
        for event in await site.get("/v1/events")
        for change in (event.get("fact") or {}).get("changes") or ()
    ]
    assert changes == ["catch_up.window"]
    async with console((site.voter, site.follower)) as browser:
        await browser.sign_in()
        assert "until the next occurrence" in await browser.get("schedules/demo/payout")


async def test_a_new_deadline_neither_revives_a_run_nor_lies_in_the_past():
    site = await daily(idempotent=False)
    site.live_until("01-05", work=False)
    run_id = site.record("01-05").run_id
    for now, wanted, stored in (("09:30", "11:00", "11:00"), ("09:31", "09:30", "11:00"), ("11:00", "12:00", "11:00")):
        site.clock.now_ms = ms(f"01-05 {now}")
        site.live.commit(SetDeadlines({run_id: ms(f"01-05 {wanted}"), "unknown": 1}))
        assert queries.run(site.db, run_id).expires_ms == ms(f"01-05 {stored}")


@pytest.mark.parametrize(
    ("is_idempotent", "is_added_late", "paid"), [(False, False, [10]), (False, True, [10]), (True, False, [10, 15])]
)
def test_an_export_starts_no_payment_after_the_hour(monkeypatch, is_idempotent, is_added_late, paid):
    monkeypatch.setattr("fencepost.worker.task._tasks", {})
    monkeypatch.setattr("fencepost.worker.task_policy._policies", {})
    hours = []
    with fencepost.testing.Client(now=datetime(2027, 1, 4, 5, tzinfo=UTC)) as client:
        fencepost.task("check", idempotent=True)(lambda: None)
        fencepost.task("pay", idempotent=is_idempotent)(lambda: hours.append(client.now.hour))
        client.put_schedule("shop/export", task="export", cron="0 6 * * *", idempotent=True)
        client.put_schedule("shop/check", task="check", after="export", idempotent=True)
        client.advance("2h" if is_added_late else "0s")
        client.put_schedule("shop/pay", task="pay", after="check", idempotent=is_idempotent)
        client.advance("3h" if is_added_late else "5h")
        client.trigger("shop/pay")
        client.advance("5h")
        fencepost.task("export", idempotent=True)(lambda: None)  # until now, no worker could run it
        client.advance("1h")
        (export,) = (each for each in client.schedules() if each.name == "export")
    assert (hours, export.default_window == "next_occurrence") == (paid, is_idempotent)


def test_the_test_client_does_not_count_a_wait_behind_a_running_task():
    paid = []
    with fencepost.testing.Client(now=datetime(2027, 1, 4, 5, tzinfo=UTC)) as client:

        @fencepost.task(name="late_starts.pay")
        def pay():
            paid.append(client.now.hour)
            if len(paid) == 1:
                client.advance("3h")

        client.put_schedule("shop/pay", task="late_starts.pay", cron="0 6 * * *", overlap="queue_one")
        client.trigger("shop/pay")
        client.advance("4h")
    assert paid == [5, 8]
