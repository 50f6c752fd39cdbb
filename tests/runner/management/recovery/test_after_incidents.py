"""Dependants and webhooks after a failure, pause, attestation or restore. Times are hours after the first apply."""

import pytest

from fencepost.runner.checkpoint.ops.attempt_ops import LoseOp, ReportOp
from fencepost.worker.protocol import Finish, Interruption, Quiet
from tests.support.live_management import NAME
from tests.support.management import RECOVERY, decoded
from tests.support.occurrences import HOURLY, REPORT, ScheduleDriver, omitted_hours

DEPENDANT = NAME | {"name": "report"}
WEBHOOK = {
    "endpoints": [{"namespace": "demo", "name": "bank", "url": "https://bank.test/", "sign_with": []}],
    "schedules": [NAME | {"cron": "0 * * * *", "webhook": {"endpoint": "bank"}}],
}


@pytest.fixture
def site():
    return ScheduleDriver()


def report(site, kind, attempt, **fields):
    site.live.commit(ReportOp("w1", kind(run_id=attempt[0], attempt=attempt[1], incarnation="a", ledger="l", **fields)))


def time_out(site, attempt, result, **fields):
    report(site, Quiet, attempt, interrupted=Interruption(result, site.clock.now_ms), evidence="timed out", **fields)


async def force_dependant(site):
    """Return the hours for which the dependant has run after a forced backfill."""
    await site.backfill(1, 1, name="report", force=True)
    site.drain()
    return site.launched.get("report", [])


async def test_a_dependant_follows_a_rerun_after_both_were_paused(site):
    await site.apply(HOURLY, REPORT)
    attempt = site.block(1)
    site.finish(attempt, succeeded=False)
    site.advance(1.5)
    for command in ("disable", "enable"):
        await site.post(command)
        await site.post(command, DEPENDANT)
    await site.post("rerun", {"run_id": attempt[0]})
    site.drain()
    assert site.launched["report"] == [1]


async def test_an_occurrence_whose_upstream_failed_in_shadow_mode_is_never_backfilled(site):
    await site.apply(HOURLY, REPORT | {"shadow": True})
    attempt = site.block(1)
    site.finish(attempt, succeeded=False)
    site.advance(1.5)
    await site.apply(HOURLY, REPORT)
    await site.post("rerun", {"run_id": attempt[0]})
    site.drain()
    await site.backfill(1, 1, name="report", include_skipped=True)
    site.drain()
    assert site.launched == {"tick": [1, 1]}


async def test_a_dependant_that_was_enabled_meanwhile_waits_and_an_edit_records_that(site):
    await site.apply(HOURLY, REPORT)
    site.block(1)
    await site.post("disable", DEPENDANT)
    await site.post("enable", DEPENDANT)
    assert [row["what"] for row in await site.why(1, 1, "report")] == ["waits"]
    await site.apply(HOURLY | DEPENDANT)
    assert [row["what"] for row in await site.why(1, 1, "report")] == ["redefined"]


async def test_a_rerun_is_followed_by_the_dependants_that_never_launched_and_no_other(site):
    await site.apply(HOURLY, REPORT | {"catch_up": {"policy": "all", "window_s": 600}})
    run_ids = []

    def succeed(hour):
        site.advance(hour)
        attempt = site.start()
        site.finish(attempt)
        run_ids.append(attempt[0])

    succeed(1)
    first_report = site.start()
    succeed(2)  # its report is skipped for overlap
    site.finish(first_report)
    succeed(3)
    site.advance(3.5)  # and this one expires
    assert [row["launch"] for row in await site.why(2, 3, "report")] == ["never_launched"] * 2
    await site.post("rerun/batch", {"run_ids": run_ids, "succeeded": True, "may_have_run": True})
    site.drain()
    assert site.launched["report"] == [1, 2, 3]


async def test_cancelling_the_rerun_of_a_success_starts_no_dependant(site):
    await site.apply(HOURLY)
    attempt = site.block(1)
    site.finish(attempt)
    await site.apply(REPORT)
    await site.post("rerun", {"run_id": attempt[0], "succeeded": True})
    assert (await site.post("cancel", {"run_id": attempt[0]}))["state"] == "Succeeded"
    assert site.start() is None


@pytest.mark.parametrize("was_paused", [False, True])
async def test_force_runs_the_dependant_of_a_success_after_a_timeout_once(site, was_paused):
    await site.apply(HOURLY, REPORT)
    await site.post("disable" if was_paused else "enable", DEPENDANT)
    time_out(site, site.block(1), "succeeded")
    await site.post("enable", DEPENDANT)
    assert (await site.backfill(1, 1, name="report", include_skipped=True))["runs"] == []
    assert "--force --as-of g1r2` would run it" in (await site.why(1, 1, "report"))[0]["says"]
    assert await force_dependant(site) == [1]
    assert await force_dependant(site) == [1]


async def test_force_runs_the_dependant_of_attested_work_only_once_it_has_reported_success(site):
    await site.apply(HOURLY, REPORT)
    attempt = site.block(1)
    site.live.commit(LoseOp(*attempt, "worker_lost"))
    site.advance(1.5)
    (row,) = decoded(await site.owner.ask("GET", "/v1/unknown"))
    statement = {"attester": "Olga", "statement": "It has stopped", "evidence": "no process"}
    body = {key: row[key] for key in ("run_id", "attempt", "row_revision")} | statement
    assert "code" not in await site.post("attest", body, principal=RECOVERY)
    assert await force_dependant(site) == []
    report(site, Finish, attempt, succeeded=True, ended_ms=site.clock.now_ms)
    assert await force_dependant(site) == [1]


async def test_force_never_runs_the_dependant_of_failed_or_unfinished_work(site):
    await site.apply(HOURLY, REPORT)
    attempt = site.block(1)
    rerun = {"run_id": attempt[0], "succeeded": True}
    time_out(site, attempt, "succeeded", in_flight=True)
    assert await force_dependant(site) == [], "it gave up, and only what it had started may be complete"
    await site.post("rerun", rerun)
    time_out(site, site.start(), "succeeded")
    await site.post("rerun", rerun)
    assert (await site.backfill(1, 1, name="report", force=True))["runs"] == [], "it is about to be repeated"
    site.finish(site.start(), succeeded=False)
    assert await force_dependant(site) == [], "its latest attempt failed"


async def test_a_webhook_whose_schedule_a_restore_lost_needs_force(site):
    site.restore(2.5)
    await site.post("apply", WEBHOOK)
    assert omitted_hours(await site.backfill(1, 2)) == {1: "restored", 2: "restored"}
    assert len((await site.backfill(1, 2, force=True))["runs"]) == 2


async def test_a_webhook_whose_key_survived_a_restore_needs_no_force(site):
    await site.post("apply", WEBHOOK)
    await site.post("disable")
    site.restore(2.5)
    await site.post("enable")
    assert len((await site.backfill(-1, 2))["runs"]) == 4
