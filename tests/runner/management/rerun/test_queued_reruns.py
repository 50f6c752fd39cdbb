"""Reruns queue as backfills do, and can take the current definition. Times are hours after the schedule's creation."""

import asyncio

import pytest

from fencepost.models.runs import DEFINITION_CHANGED
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.management.api.bulk import bulk_routes as routes
from tests.fencepost.console.dialogs.test_bulk_actions import hidden_fields, submit
from tests.support import incident
from tests.support.console import console
from tests.support.live_management import NAME
from tests.support.management import decoded
from tests.support.occurrences import FIXED, HARMLESS, HOURLY, REPORT, ScheduleDriver, hour_of


@pytest.fixture
def site():
    return ScheduleDriver()


def fail(site, *hours):
    """Fail the run of each hour, and return their IDs."""
    run_ids = []
    for hour in hours:
        site.advance(hour)
        attempt = site.start()
        site.finish(attempt, succeeded=False)
        run_ids.append(attempt[0])
    site.launched.clear()
    site.commands.clear()
    return run_ids


@pytest.mark.parametrize("overlap", ["skip", "queue_one", "cancel_previous"])
async def test_reruns_start_oldest_first_and_a_live_occurrence_and_every_dependant_wait(site, overlap):
    await site.apply(HOURLY | {"overlap": overlap}, REPORT | {"overlap": overlap})
    await site.post("rerun/batch", {"run_ids": fail(site, 1, 2, 3, 4)[::-1], "may_have_run": True})
    first = site.start()
    site.advance(5)
    site.finish(first)
    reports = []  # the first report outlasts all runs of its upstream
    while attempt := site.start():
        if site.commands[-1] == "report":
            reports.append(attempt)
        else:
            site.finish(attempt)
    (slow,) = reports
    site.finish(slow)
    site.drain()
    assert site.launched == {"tick": [1, 2, 3, 4, 5], "report": [1, 2, 3, 4, 5]}


async def test_the_pages_of_a_rerun_come_oldest_first(site, monkeypatch):
    monkeypatch.setattr(routes, "MAX_BATCH", 2)
    await site.apply(HOURLY)
    fail(site, 1, 2, 3, 4, 5)
    pages, after = [], "0:"
    while after:
        page = decoded(await site.owner.ask("GET", "/v1/matches", action="rerun", schedule="demo/tick", after=after))
        pages.append([hour_of(each["run"]["scheduled_for"]) for each in page["matches"]])
        after = page["next"]
    assert pages == [[1, 2], [3, 4], [5]]


async def test_a_queued_run_that_a_rerun_overtakes_does_not_expire(site):
    await site.apply(HOURLY | {"overlap": "queue_one", "catch_up": {"policy": "all", "window_s": 600}})
    (failed,) = fail(site, 1)
    site.advance(2)
    second = site.start()
    site.advance(3)
    await site.post("rerun", {"run_id": failed})
    site.finish(second)
    site.advance(3.5)
    assert site.drain() == [2, 1, 3]


async def test_a_corrected_command_runs_for_the_failed_occurrence_only_on_request(site):
    await site.apply(HOURLY | HARMLESS)
    (run_id,) = fail(site, 1)
    await site.apply(HOURLY | HARMLESS | FIXED)
    (warning,) = (await site.post("rerun", {"run_id": run_id, "timeout_ms": 5}))["warnings"]
    assert "--current" in warning
    site.finish(site.start(), succeeded=False)
    assert "warnings" not in await site.post("rerun", {"run_id": run_id, "current": True})
    assert site.start() == (run_id, 3)
    assert site.commands == ["pay", "fixed"]
    assert queries.run(site.db, run_id).timeout_ms is None


@pytest.mark.parametrize(("edit", "warns"), [({"cron": "5 * * * *"}, False), ({"retry": {"attempts": 3}}, True)])
async def test_only_an_edit_of_what_a_run_copies_is_reported(site, edit, warns):
    await site.apply(HOURLY)
    (run_id,) = fail(site, 1)
    await site.apply(HOURLY | edit)
    assert (DEFINITION_CHANGED in (await site.post("rerun", {"run_id": run_id}))["warnings"]) == warns


async def test_the_current_definition_keeps_a_triggers_values_or_is_refused(site):
    manual = NAME | {"manual": True, "params": {"day": {"type": "string"}}}
    await site.apply(manual | {"call": {"task": "pay"}})
    run_id = (await site.post("trigger", NAME | {"params": {"day": "monday"}}))["run_id"]
    await site.post("cancel", {"run_id": run_id})
    for incompatible in (FIXED, {"call": {"task": "fixed"}, "params": {"week": {"type": "string"}}}):
        await site.apply(manual | incompatible)
        assert (await site.post("rerun", {"run_id": run_id, "current": True}))["code"] == "incompatible_definition"
    await site.apply(manual | {"call": {"task": "fixed"}})
    await site.post("rerun", {"run_id": run_id, "current": True})
    target = queries.target(site.db, queries.run(site.db, run_id).digest)
    assert (target.task, target.args) == ("fixed", {"day": "monday"})


def test_the_cli_offers_the_current_definition(site):
    def cli(line):
        key = [] if line.startswith("show") else ["--key", site.key()]  # the cluster's clock is in the past
        return incident.cli_output(site.owner, [*line.split(), *key])

    asyncio.run(site.apply(HOURLY | HARMLESS))
    first, _ = fail(site, 1, 2)
    asyncio.run(site.apply(HOURLY | HARMLESS | FIXED))
    for line in (f"show {first}", "rerun --schedule demo/tick --dry-run", "rerun --schedule demo/tick"):
        assert "--current" in cli(line)
    cli("cancel --schedule demo/tick")
    assert "--current" not in cli(f"rerun {first} --current") + cli("rerun --schedule demo/tick --current")
    assert (site.drain(), site.commands) == ([1, 2], ["fixed", "fixed"])


async def test_the_console_offers_the_current_definition(site):
    await site.apply(HOURLY | HARMLESS)
    first, _ = fail(site, 1, 2)
    await site.apply(HOURLY | HARMLESS | FIXED)
    async with console((site.owner, site.follower), now_ms=lambda: site.clock.now_ms) as pages:
        await pages.sign_in()
        for action, query in (("rerun", f"run_id={first}"), ("rerun-all", "state=Failed&namespace=demo")):
            dialog = await pages.get(f"act/{action}?{query}")
            assert 'name="current"' in dialog
            await submit(pages, action, **hidden_fields(dialog), current="true")
    assert (site.drain(), site.commands) == ([1, 2], ["fixed", "fixed"])
