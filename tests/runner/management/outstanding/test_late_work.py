"""When required work is late, as `status` shows it, on the real state machine."""

import pytest

from fencepost.runner.checkpoint.ops.job_ops import StartJobs, TrackJobs
from fencepost.runner.checkpoint.ops.management_ops import Operation, RewindClock
from fencepost.runner.checkpoint.tables import queries, slices
from fencepost.runner.checkpoint.tables.jobs import job_deadlines
from fencepost.runner.checkpoint.tables.schedules import busy_schedules
from fencepost.runner.management.api.outstanding import late_search
from fencepost.runner.management.api.outstanding.late_in_freeze import FreezeDeadlines
from tests.support.item_commands import command_of
from tests.support.required import DAY_MS, JOB, MINUTE_MS, chain, schedule, site_with

HOUR_MS = 3_600_000


async def late_at(site, at_ms):
    """Return the name and count of each late group, after checking that each is a critical condition."""
    site.clock.now_ms = at_ms
    status = await site.get("/v1/status")
    groups = {each["name"]: each["count"] for each in status["late"]}
    conditions = [each for each in status["conditions"] if each["name"] == "late"]
    assert {each["subject"]: each["count"] for each in conditions if each["severity"] == "critical"} == groups
    return groups


async def becomes_late_at(site, at_ms, name="payout"):
    """Check the limit to the millisecond, and return what the work waits for."""
    assert name not in await late_at(site, at_ms - 1)
    assert name in await late_at(site, at_ms)
    return next(each["waits_for"] for each in (await site.get("/v1/status"))["late"] if each["name"] == name)


async def test_a_hung_run_is_late_after_a_day_and_stays_untouched():
    site = await site_with()
    run_id = site.launch(site.due(1))
    assert "still running" in await becomes_late_at(site, site.at_ms(1) + DAY_MS)
    assert await site.items() == []
    printed = await site.cli("status")
    assert "Required work is late: demo/payout (1 run)" in printed.out
    assert "No action needed" not in printed.out
    metrics = await site.voter.ask("GET", "/metrics")
    assert b'fencepost_late_occurrences{namespace="demo"} 1.0' in metrics.body
    site.finish(run_id, succeeded=True)
    assert await late_at(site, site.clock.now_ms) == {}


async def test_the_default_is_the_timeout_of_the_run_if_that_is_longer():
    site = await site_with(schedule(command={"argv": ["pay"], "timeout": "30h"}))
    site.launch(site.due(1))
    await site.apply(schedule())
    await becomes_late_at(site, site.at_ms(1) + 30 * HOUR_MS)


async def test_a_retry_and_a_hold_do_not_restart_the_limit():
    site = await site_with(schedule(required_within="1h", retry={"attempts": 2, "backoff": "2h", "max": "2h"}))
    site.fail(site.due(1))
    assert "its next attempt" in await becomes_late_at(site, site.at_ms(61))
    await site.named("/v1/disable", hold=True)
    assert "suspended" in (await site.get("/v1/status"))["late"][0]["waits_for"]


async def test_an_edit_of_the_settings_applies_to_unfinished_runs():
    site = await site_with(schedule(required=False))
    site.due(1)
    assert await late_at(site, site.at_ms(1) + 2 * DAY_MS) == {}
    await site.apply(schedule())
    assert await late_at(site, site.clock.now_ms) == {"payout": 1}
    await site.apply(schedule(required_within="3d"))
    assert await late_at(site, site.clock.now_ms) == {}


async def test_the_limit_counts_from_the_jittered_start():
    site = await site_with(schedule(cron="0 * * * *", jitter="30m", required_within="1m"))
    minute = next(n for n in range(1, 61) if site.at_ms(n) % HOUR_MS == 0)
    site.due(minute)
    site.clock.now_ms += HOUR_MS
    (group,) = (await site.get("/v1/status"))["late"]
    assert site.at(minute + 1) < group["since"] < site.at(minute + 32)


async def test_a_dependant_counts_from_the_due_time_of_its_upstream():
    load, check, payout = chain()
    site = await site_with(load, check, payout | {"required_within": "1h"})
    run_id = site.launch(site.due(1, "load"))
    assert f"run {run_id} of demo/load" in await becomes_late_at(site, site.at_ms(61))
    site.finish(run_id, succeeded=True)
    assert await late_at(site, site.at_ms(62)) == {"payout": 1}
    site.work()
    assert await late_at(site, site.at_ms(63)) == {}


async def test_a_paused_dependant_is_not_late():
    site = await site_with(*chain())
    site.due(1, "load")
    await site.named("/v1/disable")
    assert await late_at(site, site.at_ms(1) + 2 * DAY_MS) == {}


async def test_a_backfill_is_late_only_once_its_queue_stops_moving():
    site = await site_with(schedule(required_within="1h"))
    site.skip(1, 5)
    site.clock.now_ms += DAY_MS
    await site.follow(command_of((await site.items())[0]))
    for _ in range(3):
        assert await late_at(site, site.clock.now_ms + 50 * MINUTE_MS) == {}
        site.succeed(site.row().slot_run_id)
    await becomes_late_at(site, site.clock.now_ms + HOUR_MS)
    assert await late_at(site, site.clock.now_ms + DAY_MS) == {"payout": 1}


async def test_work_that_a_freeze_holds_back_is_late():
    site = await site_with(schedule(required_within="1h"))
    await site.post("/v1/freeze", {})
    submitted_ms = site.clock.now_ms
    await site.post("/v1/jobs", JOB | {"required_within": "30m"})
    assert "unfreeze" in await becomes_late_at(site, submitted_ms + 30 * MINUTE_MS, "pay")
    assert "unfreeze" in await becomes_late_at(site, site.at_ms(61))


async def test_a_job_counts_from_its_postponed_time():
    site = await site_with()
    await site.post("/v1/jobs", JOB | {"at": site.at(10), "required_within": "1h"})
    await site.post("/v1/jobs/reschedule", {"namespace": "demo", "id": "j", "at": site.at(100)})
    site.clock.now_ms = site.at_ms(100)
    site.live.commit(StartJobs((site.row("job:j").schedule_id,)))
    await becomes_late_at(site, site.at_ms(160), "pay")
    site.work()
    assert await late_at(site, site.clock.now_ms) == {}


async def test_a_job_with_a_past_time_counts_from_its_submission():
    site = await site_with()
    await site.post("/v1/jobs", JOB | {"at": site.at(-5_000)})
    await becomes_late_at(site, site.clock.now_ms + DAY_MS, "pay")
    await site.post("/v1/jobs/cancel", {"namespace": "demo", "id": "j"})
    assert await late_at(site, site.clock.now_ms) == {}


async def test_reruns_of_jobs_are_late_only_once_their_queue_stops_moving():
    site = await site_with()
    jobs = [await site.post("/v1/jobs", JOB | {"id": each, "required_within": "1h"}) for each in "abc"]
    run_ids = [site.fail(each["run_id"]) for each in jobs]
    assert await late_at(site, site.clock.now_ms + DAY_MS) == {}
    for run_id in run_ids:
        await site.post("/v1/rerun", {"run_id": run_id})
    for run_id in run_ids[:2]:
        assert await late_at(site, site.clock.now_ms + 50 * MINUTE_MS) == {}
        site.succeed(run_id)
    await becomes_late_at(site, site.clock.now_ms + HOUR_MS, "pay")


async def test_after_a_rewind_a_job_counts_from_that():
    site = await site_with()
    true_ms = site.clock.now_ms
    site.clock.now_ms += 30 * DAY_MS
    await site.post("/v1/jobs", JOB)
    assert site.live.commit(RewindClock(Operation("olga", "k", "d"), to_ms=true_ms)).detail["finished"]
    await becomes_late_at(site, true_ms + DAY_MS, "pay")


async def test_tracking_stored_jobs_ignores_finished_and_optional_ones():
    site = await site_with()
    site.succeed((await site.post("/v1/jobs", JOB))["run_id"])
    await site.post("/v1/jobs", JOB | {"id": "optional", "required": False})
    site.live.commit(TrackJobs((site.row("job:j").schedule_id, site.row("job:optional").schedule_id, "none")))
    assert site.db.execute("SELECT * FROM job_deadlines").fetchall() == []


@pytest.mark.parametrize("path", ["/v1/jobs", "/v1/apply"])
async def test_the_limit_needs_required(path):
    site = await site_with()
    setting = {"required": False, "required_within": "1h"}
    reply = await site.send(path, JOB | setting if path == "/v1/jobs" else {"schedules": [schedule(**setting)]})
    assert reply.status == 422
    assert b"only to required work" in reply.body


def steps_of_a_check(site):
    """Count the steps of SQLite's virtual machine, which grow with every row that a query passes over."""
    steps = []
    site.db.set_progress_handler(lambda: steps.append(1), 1)
    found = [
        late_search.find(site.db, each, site.clock.now_ms)
        for each in slices.complete(
            site.db, late_search.scan_possibly_late_work(None, site.clock.now_ms, FreezeDeadlines())
        )
    ]
    site.db.set_progress_handler(None, 0)
    return len(steps), [each.has_more for each in found]


async def test_the_cost_grows_neither_with_late_work_nor_with_other_work(monkeypatch):
    monkeypatch.setattr(job_deadlines, "MAX_COUNTED", 25)
    monkeypatch.setattr(busy_schedules, "INDEX_SLICE_ROWS", 25)
    queue = {"overlap": "queue_all", "catch_up": {"window": "10d"}}
    site = await site_with(schedule(**queue, required_within="1m"), schedule("other", required=False, **queue))
    costs = []
    for minutes in (range(1, 31), range(41, 101)):
        for minute in minutes:
            site.due(minute), site.due(minute, "other")
            await site.post("/v1/jobs", JOB | {"id": f"r{minute}", "required_within": "1m"})
            await site.post("/v1/jobs", JOB | {"id": f"o{minute}", "required": False})
        site.clock.now_ms += 2 * MINUTE_MS
        costs.append(steps_of_a_check(site))
    assert costs[0][1] == costs[1][1] == [True, True]
    assert costs[1][0] <= costs[0][0] + 50
    assert site.db.execute("SELECT COUNT(*) FROM job_deadlines").fetchone() == (90,)


async def test_a_long_pause_of_required_work_or_its_upstream_is_overdue():
    site = await site_with(*chain(), schedule("other", required=False), schedule("timed"))
    for name in ("load", "other"):
        await site.named("/v1/disable", name)
    await site.named("/v1/disable", "timed", until=site.at(10_000))
    site.clock.now_ms = queries.head(site.db).now_ms + DAY_MS
    found = {(each["name"], each["subject"]): each for each in (await site.get("/v1/status"))["conditions"]}
    assert "demo/payout" in found["pause_overdue", "load"]["cause"]
    assert {key for key in found if "pause" in key[0]} == {("pause_overdue", "load"), ("paused_schedules", "other")}


async def test_status_notes_required_work_that_no_rule_pages_for():
    async def unpaged():
        conditions = (await site.get("/v1/status"))["conditions"]
        return [(each["namespace"], each["severity"]) for each in conditions if each["name"] == "required_unpaged"]

    site = await site_with(schedule(required=False))
    assert await unpaged() == []
    await site.post("/v1/jobs", JOB)
    rule = {"namespace": "demo", "name": "page", "command": {"argv": ["mail"]}}
    await site.apply(notify=[rule | {"on": ["failed"]}])
    assert await unpaged() == [("demo", "info")]
    await site.apply(notify=[rule | {"on": ["condition"]}])
    assert await unpaged() == []


async def test_the_dependant_of_a_backfill_counts_from_its_turn():
    load, check, payout = chain()
    site = await site_with(load, check, payout | {"required_within": "1h"})
    await site.named("/v1/disable", "load")
    site.clock.now_ms += 3 * DAY_MS
    await site.named("/v1/enable", "load")
    await site.named("/v1/backfill", "load", **{"from": site.at(1), "to": site.at(2)})
    for name in ("load", "check"):
        assert await late_at(site, site.clock.now_ms + MINUTE_MS) == {}
        site.succeed(site.row(name).slot_run_id)
    assert site.row().slot_run_id is not None
    assert await late_at(site, site.clock.now_ms + MINUTE_MS) == {}
    assert "payout" in await late_at(site, site.clock.now_ms + HOUR_MS)


@pytest.mark.parametrize("ending", ["cancelled before its launch", "resolved"])
@pytest.mark.parametrize("overlap", ["skip", "allow"])
async def test_the_rerun_of_closed_work_counts_from_its_request(ending, overlap):
    site = await site_with(schedule(required_within="1h", overlap=overlap))
    run_id = site.due(1)
    if ending == "resolved":
        await site.post("/v1/resolve", {"run_id": site.fail(run_id), "outcome": "not_needed"})
    else:
        await site.post("/v1/cancel", {"run_id": run_id})
    site.clock.now_ms += 3 * DAY_MS
    await site.post("/v1/rerun", {"run_id": run_id})
    await becomes_late_at(site, site.clock.now_ms + HOUR_MS)


async def test_the_dependant_of_a_rerun_counts_from_its_turn():
    site = await site_with(schedule("load", required=False), schedule(after="load", required_within="1h"))
    run_id = site.fail(site.due(1, "load"))
    site.clock.now_ms += 3 * DAY_MS
    await site.post("/v1/rerun", {"run_id": run_id})
    assert await late_at(site, site.clock.now_ms + 50 * MINUTE_MS) == {}
    site.succeed(run_id)
    await becomes_late_at(site, site.clock.now_ms + HOUR_MS)


async def test_the_dependant_of_a_rerun_is_late_behind_a_hung_manual_run():
    site = await site_with(schedule("load", required=False), schedule(after="load", required_within="1h"))
    run_id = site.fail(site.due(1, "load"))
    site.clock.now_ms += 3 * DAY_MS
    await site.named("/v1/trigger", "load")
    site.launch(site.row("load").slot_run_id)
    await site.post("/v1/rerun", {"run_id": run_id})
    assert f"run {run_id} of demo/load" in await becomes_late_at(site, site.clock.now_ms + HOUR_MS)
