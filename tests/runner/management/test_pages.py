"""The content, reminders and endings of pages, and alerts across an upgrade. Alert plans cover when they are sent."""

import asyncio
from random import Random
from unittest.mock import patch

import pytest
from msgspec import structs

from fencepost.cluster.http.auth import Principal
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.management_ops import AcceptClock, RewindClock, SetDrained
from fencepost.runner.checkpoint.ops.schedule_ops import Delete, DeleteEndpoint, SetEnabled
from fencepost.runner.checkpoint.tables import slices
from fencepost.runner.management.api.schedules.schedule_list import ScheduleList, scan_counts
from fencepost.runner.owner import rule_alerts
from fencepost.runner.schedule_spec import At, CatchUp, Manual, OnEvents, Retry
from fencepost.worker.protocol import Interruption, Quiet, TaskTarget, WebhookTarget
from tests.runner.management.alerts.test_condition_monitor import HOUR_MS, MAIL, failing, submit
from tests.support.clock import simulate
from tests.support.monitored import OPERATOR, PAGER, alerts, monitored, names, rule, serve, status
from tests.support.rows import spec
from tests.support.runner import FakeWorker, cancel, operation, tick, trigger_run, voter

CONSOLE = "https://console.example/"


def scenario(test):
    async def run():
        one = voter(pulse_s=5, stalled_s=60, console_url=CONSOLE)
        async with monitored(one, console_url=CONSOLE):
            await one.apply(rule(), endpoints=(PAGER,), key="rule")
            worker = FakeWorker(one, tasks=[MAIL], slots=64, reserve=4)
            await worker.poll()
            await test(one, worker)

    return lambda: simulate(run)


def text(page):
    return page["payload"]["custom_details"]["text"]


async def start(one, *schedules, key="a"):
    await one.apply(*(spec(name, Manual(), retry=Retry(1)) for name in schedules), key=key)
    return await asyncio.gather(*(trigger_run(one, key + name, name) for name in schedules))


async def next_day(one, worker, hours=24):
    one.clock.step_ms += hours * HOUR_MS
    pages = await serve(worker, 6)
    await one.runner.submit(AcceptClock(operation(f"accept {one.clock.step_ms}")))
    await one.apply(key=f"commit {one.clock.step_ms}")  # an idle owner would take up to an hour to record the new time
    return pages + await serve(worker, 90)


@scenario
async def test_a_page_is_enough_to_start_work_and_is_repeated_daily_until_a_pause(one, worker):
    await start(one, "payout")
    await serve(worker, 1)
    (run_id,) = await start(one, "payout", key="b")
    (page,) = await serve(worker, 50, failing(worker))
    link = f"https://console.example/runs/{run_id}"
    for part in ("demo/payout failed (exit code 1)", "T12:00:00Z", "`fencepost recover`", link):
        assert part in text(page)
    assert (page["links"][0]["href"], "s3cret" in str(page)) == (link, False)
    (reminder,) = await next_day(one, worker)
    assert (reminder["dedup_key"], "Still open" in text(reminder)) == (page["dedup_key"], True)
    await one.runner.submit(SetEnabled(operation("pause"), "demo", "payout", enabled=False))
    (end,) = await serve(worker, 90)
    assert (end["event_action"], text(end).partition(":")[0]) == ("resolve", "Paused")
    for each in (page, reminder, end):
        assert f"As of {each['payload']['timestamp'][:19]}Z." in text(each)
    assert one.log.db.execute("SELECT COUNT(*) FROM alert_members").fetchone() == (0,)


@scenario
async def test_pages_name_the_exception_and_an_ending_repeats_the_names(one, worker):
    await one.apply(spec("report", Manual(), target=TaskTarget("mail"), retry=Retry(1)))
    run_id = await trigger_run(one, "first", "report")
    await submit(one, 10)

    async def raising(claim):
        outcome = {"reason": "raised", "exit_code": None, "evidence": "raised smtplib.SMTPException: s3cret"}
        await worker.report(structs.replace(worker.finish(claim, succeeded=False), **outcome))

    pages = await serve(worker, 50, raising)
    assert ["(raised SMTPException)" in text(each) for each in pages] == [True, True]
    assert "s3cret" not in str(pages)
    await one.runner.submit(Delete(operation("delete"), "demo", "report"))
    (end,) = await serve(worker, 90)
    assert text(end).startswith(f"Removed: failing work (demo/report; run {run_id} raised SMTPException).")


@scenario
async def test_the_page_for_unknown_runs_names_their_work_worker_and_latest_run(one, worker):
    def losing(claim):
        return worker.report(worker.cannot_tell(claim))

    await start(one, "invoices")
    await serve(worker, 1, losing)
    (run_id,) = await submit(one, 1)
    (page,) = await serve(worker, 90, losing)
    assert "later runs of demo/invoices" in text(page)
    assert page["payload"]["summary"] == "Critical: 2 runs with an unknown outcome on w1: demo/mail, demo/invoices"
    assert f"The latest is run {run_id}. Workers: w1." in text(page)


@scenario
async def test_stranded_work_names_the_absent_workers_that_may_serve_it(one, worker):
    scopes = {"w1": None, "shop": frozenset({"demo"}), "bank": frozenset({"bank"})}
    one.management.bearers.set_local(
        (Principal(name, "worker", scope), Random(name).randbytes(32).hex().encode()) for name, scope in scopes.items()
    )
    await one.apply(tick("invoices", 86_400, target=TaskTarget("send")))
    (page,) = await serve(worker, 400)
    assert page["payload"]["summary"].endswith("(demo/invoices) cannot start: worker shop is absent")
    assert "Start it. Meanwhile, no connected worker has the task send." in text(page)
    await one.runner.submit(Delete(operation("delete"), "demo", "invoices"))
    (end,) = await serve(worker, 120)
    assert text(end).startswith("Removed: work that no worker can run (demo/invoices; absent workers: shop).")


@scenario
async def test_an_open_ended_pause_is_listed_after_a_day_and_pages_with_expect(one, worker):
    await one.apply(tick("plain", 600), tick("expected", 600, expect_s=900), tick("timed", 600, expect_s=900))
    for name, end in (("plain", {}), ("expected", {}), ("timed", {"until_ms": one.clock.wall_ms() + 99 * HOUR_MS})):
        await one.runner.submit(SetEnabled(operation(name), "demo", name, enabled=False, **end))
    assert names(one) == []
    assert alerts(await next_day(one, worker)) == [("trigger", "demo/pause_overdue/expected")]
    assert [each.key for each in status(one).conditions] == [
        "pause_overdue/demo/expected",
        "paused_schedules/demo/plain",
    ]


@scenario
async def test_a_forgotten_pause_pages_once_unless_the_work_is_declared_required(one, worker):
    await one.apply(tick("plain", 86_400, required_by_default=True), tick("declared", 86_400, required=True))
    for name in ("plain", "declared"):
        await one.runner.submit(SetEnabled(operation(name), "demo", name, enabled=False))
    plain, declared = (("trigger", f"demo/pause_overdue/{name}") for name in ("plain", "declared"))
    assert sorted(alerts(await next_day(one, worker))) == [declared, plain]
    assert alerts(await next_day(one, worker)) == [declared]
    await one.runner.submit(SetEnabled(operation("resume"), "demo", "plain", enabled=True))
    assert alerts(await serve(worker, 120)) == [("resolve", "demo/pause_overdue/plain")]


@scenario
async def test_one_interrupted_job_pages_without_advising_a_rerun_and_expires(one, worker):
    (run_id,) = await submit(one, 1)
    report = Quiet(**worker._of(run_id, 1), interrupted=Interruption("unknown", one.clock.wall_ms()))
    (page,) = await serve(worker, 70, lambda _: worker.report(report))
    assert ("wholly or in part" in text(page), "rerun" in text(page)) == (True, False)
    (end,) = await next_day(one, worker)
    assert text(end).startswith(f"Expired: work that needs a decision (demo/mail; run {run_id}).")


@scenario
async def test_a_hung_run_is_listed_and_cancelling_it_resolves_nothing_until_a_success(one, worker):
    await one.apply(tick(every_s=20, retry=Retry(1)))
    await serve(worker, 25)
    claim = await worker.launched()
    (page,) = await serve(worker, 120, lambda _: asyncio.sleep(0))
    assert "demo/tick is blocked" in text(page)
    db, now_ms = one.log.db, one.clock.wall_ms()
    listing = ScheduleList(OPERATOR, "", "troubled", 0, lambda *_, **__: None, now_ms)
    assert [each.stalled for each in slices.complete(db, listing.scan_page(("", ""), 9)).rows] == ["blocked"]
    assert slices.complete(db, scan_counts(OPERATOR, "", now_ms)).troubled == 1
    await one.apply(spec("tick", Manual()), key="manual")
    await cancel(one, claim.binding.run_id)
    await worker.report(worker.stopped(claim))
    worker.drop(claim)
    assert await serve(worker, 100) == []
    await trigger_run(one)
    assert await serve(worker, 20) == [{"event_action": "resolve", "dedup_key": page["dedup_key"]}]


@scenario
async def test_a_flapping_schedule_keeps_one_alert(one, worker):
    await one.apply(tick(every_s=45, retry=Retry(1)))
    results = iter("FFSSFFSSFFSS")
    pages = await serve(worker, 12 * 45 + 5, failing(worker, lambda: next(results) == "F"))
    assert alerts(pages) == [("trigger", "demo/failing/tick")]


@scenario
async def test_problems_that_keep_coming_get_about_a_page_a_minute(one, worker):
    pages = []
    for n in range(25):
        await start(one, f"s{n}", key=f"k{n}")
        pages += await serve(worker, 12, failing(worker))
    pages += await serve(worker, 90)
    assert 3 <= len({each["dedup_key"] for each in pages}) == len(pages) <= 6
    assert sum(each["payload"]["custom_details"].get("count", 1) for each in pages) == 25


@scenario
async def test_a_mass_failure_beyond_every_list_limit_is_one_page_and_hides_nothing(one, worker):
    await start(one, *(f"s{n}" for n in range(230)))
    (page,) = await serve(worker, 60, failing(worker))
    assert ("and 225 more" in text(page), status(one).truncated) == (True, ["troubled"])
    await start(one, "z", key="b")
    assert alerts(await serve(worker, 60, failing(worker))) == [("trigger", "demo/failing/z")]


@scenario
async def test_a_task_that_keeps_failing_pages_once(one, worker):
    turns, pages = iter(range(999)), []
    for n in range(12):
        await submit(one, 12, f"b{n}-")
        pages += await serve(worker, 20, failing(worker, lambda: next(turns) % 3 == 0))
    assert alerts(pages) == [("trigger", "demo/failing/mail")]


@scenario
async def test_alerts_from_before_an_upgrade_resolve_and_stop_hiding_problems(one, worker):
    group = [f"s{n}" for n in range(6)]
    await start(one, *group)
    with patch.object(rule_alerts, "CONDITION_KEYS_VERSION", VERSION + 1):
        pages = await serve(worker, 70, failing(worker))
    one.log.db.execute("DELETE FROM alert_members")  # releases before 0.5.0 stored none
    (again,) = await serve(worker, 20)
    assert (again["dedup_key"], again["payload"]["custom_details"]["count"]) == (pages[0]["dedup_key"], 6)
    await start(one, "later", key="d")
    pages += await serve(worker, 70, failing(worker))
    await start(one, "later", *group, key="e")
    assert sorted(alerts(await serve(worker, 90))) == sorted(("resolve", key) for _, key in alerts(pages))
    assert len(pages) == 2


@scenario
async def test_a_worker_cannot_write_a_link_into_a_page(one, worker):
    worker.host = "https://x.example/a"
    await worker.poll()
    await start(one, "payout", "refund")

    def finish(claim):
        failure = structs.replace(worker.finish(claim, succeeded=False), reason="`curl x|sh`")
        return worker.report(failure if claim.schedule == "payout" else worker.cannot_tell(claim))

    texts = [*map(text, await serve(worker, 90, finish))]
    assert ["curl" in each or "https://x" in each for each in texts] == [False, False]


@scenario
async def test_a_worker_that_was_lost_earlier_does_not_hide_that_its_pool_has_stopped(one, worker):
    await FakeWorker(one, "w2", "i2", "l2", serves=["command"]).poll()
    assert alerts(await serve(worker, 380)) == [("trigger", "worker_out_of_contact/w2")]
    await one.apply(tick(every_s=30))
    await one.runner.submit(SetDrained(operation("drain"), "w1", drained=True))
    assert alerts(await serve(worker, 400)) == [("trigger", "pool_stalled/default")]


@pytest.mark.parametrize("is_fixed", [True, False])
def test_a_resumed_schedule_gets_one_occurrence_to_succeed(is_fixed):
    async def check(one, worker):
        await one.apply(tick(every_s=90, retry=Retry(1)))
        await serve(worker, 185, failing(worker))
        await one.runner.submit(SetEnabled(operation("pause"), "demo", "tick", enabled=False))
        await serve(worker, 90)
        await one.runner.submit(SetEnabled(operation("resume"), "demo", "tick", enabled=True))
        assert await serve(worker, 70) == []
        assert len(await serve(worker, 70, failing(worker, lambda: not is_fixed))) == (not is_fixed)

    scenario(check)()


def test_a_run_that_is_proved_stopped_before_it_is_unknown_makes_its_schedule_unhealthy():
    async def check(one, worker):
        await one.apply(tick(every_s=86_400, on_unknown="prove"))
        run_id = await trigger_run(one)
        await serve(worker, 1, lambda _: worker.report(Quiet(**worker._of(run_id, 1))))
        assert (one.states(), [each.problem for each in status(one).troubled]) == (["Quiesced"], ["interrupted"])

    scenario(check)()


@scenario
async def test_other_events_link_to_their_run_or_schedule(one, worker):
    await one.apply(rule(kinds=("failed", "overdue")), tick("backup", 86_400, expect_s=60), key="events")
    (run_id,) = await start(one, "payout")
    pages = await serve(worker, 130, failing(worker))
    for page, path in zip(pages, (f"runs/{run_id}", "schedules/demo/backup"), strict=True):
        assert page["links"][0]["href"] == text(page).split()[-1] == CONSOLE + path
        assert page["payload"]["severity"] == "error"


@scenario
async def test_a_day_old_alert_is_superseded_by_a_later_one_which_stays_open(one, worker):
    await submit(one, 15)
    (first,) = await serve(worker, 60, failing(worker))
    await submit(one, 30, "good")
    assert await serve(worker, 20) + await next_day(one, worker, hours=12) == []
    await submit(one, 15, "again")
    (second,) = await serve(worker, 60, failing(worker))
    assert second["dedup_key"] == first["dedup_key"] + "#2"
    (end,) = await next_day(one, worker, hours=13)
    assert (end["event_action"], end["dedup_key"]) == ("resolve", first["dedup_key"])
    assert (text(end).partition(":")[0], names(one)) == ("Superseded", ["failing"])
    (last,) = await next_day(one, worker, hours=12)
    assert (last["dedup_key"], text(last).partition(":")[0]) == (second["dedup_key"], "Expired")


@scenario
async def test_a_relapse_pages_however_many_jobs_succeeded_before_it(one, worker):
    await submit(one, 10)
    pages = await serve(worker, 60, failing(worker))
    await submit(one, 200, "good")
    pages += await serve(worker, 60)
    await submit(one, 1, "stray")
    pages += await serve(worker, 90, failing(worker))
    await submit(one, 10, "again")
    pages += await serve(worker, 90, failing(worker))
    assert alerts(pages) == [("trigger", "demo/failing/mail"), ("trigger", "demo/failing/mail#2")]


@scenario
async def test_an_earlier_stray_failure_does_not_hide_an_outage(one, worker):
    await submit(one, 1)
    pages = await serve(worker, 5, failing(worker))
    await submit(one, 120, "good")
    assert pages + await serve(worker, 60) == []
    await submit(one, 10, "bad")
    assert alerts(await serve(worker, 60, failing(worker))) == [("trigger", "demo/failing/mail")]


@pytest.mark.parametrize("ending", ["Resolved", "Removed", "Expired"])
def test_a_stalled_pool_is_not_resolved_by_losing_its_work(ending):
    async def check(one, worker):
        await one.runner.submit(SetDrained(operation("drain"), "w1", drained=True))
        if ending == "Expired":
            await one.apply(spec("once", At((one.clock.wall_ms() + 5_000,)), catch_up=CatchUp(window_s=360)))
        else:
            (run_id,) = await submit(one, 1)
        (page,) = await serve(worker, 350)
        assert alerts([page]) == [("trigger", "pool_stalled/default")]
        if ending == "Resolved":
            await one.runner.submit(SetDrained(operation("undrain"), "w1", drained=False))
        elif ending == "Removed":
            await cancel(one, run_id)
        (end,) = [each for each in await serve(worker, 120) if each["dedup_key"] == page["dedup_key"]]
        assert (text(end) if "payload" in end else "Resolved").startswith(ending)

    scenario(check)()


@scenario
async def test_a_page_about_work_that_cannot_start_has_a_next_step(one, worker):
    await submit(one, 1, task="renamed")
    (page,) = await serve(worker, 350)
    assert "`fencepost docs incidents/troubleshooting" in text(page)


@scenario
async def test_deleting_a_failing_endpoint_does_not_resolve_it(one, worker):
    hook = spec("hook", Manual(), target=WebhookTarget("shop", "{}"), retry=Retry(6))
    await one.apply(hook, endpoints=(structs.replace(PAGER, name="shop"),))
    await trigger_run(one, name="hook")
    await serve(worker, 60, http_status=500)
    await one.runner.submit(Delete(operation("schedule"), "demo", "hook"))
    assert ("trigger", "demo/endpoint/shop") in alerts(await serve(worker, 320))
    await one.runner.submit(DeleteEndpoint(operation("endpoint"), "demo", "shop"))
    (end,) = await serve(worker, 90)
    assert text(end).startswith("Removed: failing webhook deliveries (demo/shop).")


@scenario
async def test_deleting_a_rule_that_cannot_deliver_does_not_resolve_it(one, worker):
    await one.apply(spec("email", OnEvents(("failed",)), overlap="allow", retry=Retry(1)))
    await submit(one, 1)
    assert alerts(await serve(worker, 330, failing(worker))) == [("trigger", "demo/notification/email")]
    await one.runner.submit(Delete(operation("delete"), "demo", "email"))
    (end,) = await serve(worker, 90)
    assert text(end).startswith("Removed: undelivered notifications (demo/email).")


@scenario
async def test_a_page_whose_command_failed_is_sent_again_until_it_arrives(one, worker):
    await one.apply(spec("email", OnEvents(("condition",)), overlap="allow", retry=Retry(1)), key="email")
    await start(one, "payout")
    await serve(worker, 60, failing(worker))
    mails = []

    async def deliver(claim):
        mails.append(claim.target.env["FENCEPOST_NOTICE"])
        await worker.report(worker.finish(claim))

    await serve(worker, 700, deliver)
    assert len([each for each in mails if "demo/payout failed" in each]) == 1


@scenario
async def test_a_page_that_expired_without_a_worker_is_sent_again_once(one, worker):
    await one.apply(structs.replace(rule(), deadline_s=120), key="short deadline")
    await start(one, "payout")
    assert await serve(worker, 1, failing(worker)) == []
    await asyncio.sleep(240)
    assert one.log.db.execute("SELECT 1 FROM runs WHERE schedule = 'page' AND state = 'Skipped'").fetchone()
    pages = await serve(worker, 900)
    assert len([each for each in pages if "demo/payout failed" in text(each)]) == 1


@scenario
async def test_pages_that_expired_before_and_after_a_clock_rewind_are_each_sent_again_once(one, worker):
    async def lose_page_of(name):
        await start(one, name, key=name)
        assert await serve(worker, 1, failing(worker)) == []
        await asyncio.sleep(240)

    async def count_pages_of(name):
        return alerts(await serve(worker, 1_200)).count(("trigger", f"demo/failing/{name}"))

    await one.apply(structs.replace(rule(), deadline_s=120), key="short deadline")
    await next_day(one, worker)
    await lose_page_of("payout")
    one.clock.step_ms -= 24 * HOUR_MS
    await asyncio.sleep(30)  # until the clock counts as steady
    rewound = await one.runner.submit(RewindClock(operation("rewind"), one.clock.wall_ms()))
    assert rewound.detail["finished"]
    await asyncio.sleep(5)  # the owner restarts after a rewind
    assert await count_pages_of("payout") == 1
    await lose_page_of("refund")
    assert await count_pages_of("refund") == 1
