"""A dependant replaces another schedule, and a rerun says which dependants it starts. Times are hours."""

import pytest

from fencepost.runner.checkpoint.ops.schedule_ops import Prune
from fencepost.runner.checkpoint.tables import queries
from tests.support.live_management import NAME
from tests.support.management import decoded
from tests.support.occurrences import HARMLESS, HOURLY, REPORT, ScheduleDriver, omitted_hours

PAY = {"command": {"argv": ["payout"]}}
PAYOUT = NAME | {"name": "payout", "cron": "30 * * * *"} | PAY
SUCCESSOR = NAME | {"name": "successor", "after": "tick"} | PAY
MAIL = NAME | {"name": "mail", "after": "report", "command": {"argv": ["mail"]}}


@pytest.fixture
def site():
    return ScheduleDriver()


async def fail_first_hour(site, *others):
    """Fail the run of hour 1, run the other schedules until 1.75, and return the failed run's ID."""
    await site.apply(HOURLY | HARMLESS, *others)
    site.advance(0.5, work=True)
    attempt = site.block(1)
    site.finish(attempt, succeeded=False)
    site.advance(1.5, 1.75, work=True)
    return attempt[0]


async def replace_payout(site, how):
    if how == "retargeted":
        await site.apply(PAYOUT | {"command": {"argv": ["other"]}})
    elif how != "kept":
        await site.post("delete", NAME | {"name": "payout"})
    await site.apply(SUCCESSOR)


async def rerun(site, run_id):
    """Rerun a run, check that every preview agrees with the launches, and return the response."""
    shown = decoded(await site.owner.ask("GET", f"/v1/runs/{run_id}"))
    (match,) = decoded(await site.owner.ask("GET", "/v1/matches", action="rerun", schedule="demo/tick"))["matches"]
    before = {name: len(hours) for name, hours in site.launched.items()}
    reply = await site.post("rerun", {"run_id": run_id})
    site.drain()
    started = {f"demo/{name}" for name, hours in site.launched.items() if len(hours) > before.get(name, 0)}
    assert shown.get("dependants") == match.get("dependants") == reply.get("dependants")
    assert {each["schedule"] for each in reply.get("dependants", ()) if each["starts"]} == started - {"demo/tick"}
    return reply


@pytest.mark.parametrize("how", ["deleted", "retargeted", "kept"])
async def test_a_rerun_does_not_repeat_the_work_of_a_replaced_schedule(site, how):
    run_id = await fail_first_hour(site, PAYOUT)
    await replace_payout(site, how)
    reply = await rerun(site, run_id)
    assert reply["dependants"] == [{"schedule": "demo/successor", "starts": False, "is_newer": True}]
    assert "will not run for it, because another schedule had its target" in reply["warnings"][0]
    assert omitted_hours(await site.backfill(1, 1, name="successor", include_skipped=True)) == {1: "earlier_definition"}
    (row,) = await site.why(1, 1, "successor")
    assert (row["launch"], "another schedule had the same target" in row["says"]) == ("may_have_run", True)
    assert "successor" not in site.launched

    await site.backfill(1, 1, name="successor", force=True)
    site.advance(2, work=True)
    assert site.launched["successor"] == [1, 2]


async def test_the_rule_outlives_the_replaced_schedule_and_an_edit_of_the_target(site):
    run_id = await fail_first_hour(site, PAYOUT)
    payout_id = queries.schedule_named(site.db, "demo", "payout").schedule_id
    await replace_payout(site, "deleted")
    await site.post("disable")
    await site.apply(SUCCESSOR | {"command": {"argv": ["payout", "--fixed"]}})
    site.advance(24 * 100)
    site.live.commit(Prune(payout_id, site.clock.now_ms, 100))
    assert queries.schedule_named(site.db, "demo", "payout") is None
    await rerun(site, run_id)
    assert "successor" not in site.launched


@pytest.mark.parametrize(("version", "hours"), [(7, None), (None, [1])])
async def test_an_enabled_schedule_of_another_namespace_counts_only_at_version_7(site, version, hours):
    site.live.old_rules = version
    run_id = await fail_first_hour(site, PAYOUT | {"namespace": "old"})
    await site.apply(SUCCESSOR)
    await rerun(site, run_id)
    assert site.launched.get("successor") == hours


@pytest.mark.parametrize(("version", "hours"), [(6, [1]), (None, None)])
async def test_a_dependant_from_an_earlier_release_is_covered_once_the_cluster_is_upgraded(site, version, hours):
    site.live.old_rules = 6
    run_id = await fail_first_hour(site, PAYOUT)
    await replace_payout(site, "deleted")
    site.live.old_rules = version
    await site.post("rerun", {"run_id": run_id})
    site.drain()
    assert site.launched.get("successor") == hours


async def test_an_upstream_run_in_progress_at_the_replacement_leaves_a_skip(site):
    await site.apply(HOURLY, PAYOUT)
    site.advance(0.5, work=True)
    attempt = site.block(1)
    site.advance(1.5, 1.75, work=True)
    await replace_payout(site, "deleted")
    site.finish(attempt)
    site.drain()
    schedule_id = queries.schedule_named(site.db, "demo", "successor").schedule_id
    skip = queries.skip_at(site.db, schedule_id, queries.run(site.db, attempt[0]).scheduled_for_ms)
    assert (skip.reason, site.launched.get("successor")) == ("earlier_definition", None)


async def test_a_rerun_names_the_whole_chain_and_warns_of_a_newer_dependant(site):
    run_id = await fail_first_hour(site, REPORT)
    await site.apply(MAIL)
    reply = await rerun(site, run_id)
    assert reply["dependants"] == [
        {"schedule": "demo/report", "starts": True, "is_newer": False},
        {"schedule": "demo/mail", "starts": True, "is_newer": True},
    ]
    (warning,) = reply["warnings"]
    assert warning.startswith("the dependant demo/mail was created after the occurrence, and will run for it")


@pytest.mark.parametrize("change", [{"shadow": True}, "disable"])
async def test_a_dependant_that_will_not_start_is_not_named(site, change):
    run_id = await fail_first_hour(site, REPORT, MAIL)
    await (site.post(change, NAME | {"name": "report"}) if change == "disable" else site.apply(REPORT | change))
    assert "dependants" not in await rerun(site, run_id)


async def test_a_batch_names_the_dependants_of_each_rerun(site):
    run_id = await fail_first_hour(site, REPORT)
    (result,) = (await site.post("rerun/batch", {"run_ids": [run_id]}))["results"]
    assert result["dependants"] == [{"schedule": "demo/report", "starts": True, "is_newer": False}]
