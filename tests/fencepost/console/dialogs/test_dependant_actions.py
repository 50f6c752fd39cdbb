"""The console names the dependants that a rerun starts, and what a dependant's pause left out."""

from html import unescape
from urllib.parse import unquote

import pytest

from tests.fencepost.console.dialogs.test_bulk_actions import hidden_fields, serve
from tests.support.live_management import NAME
from tests.support.occurrences import HARMLESS, HOURLY, REPORT, ScheduleDriver, at


@pytest.mark.parametrize("dialog", ["rerun?run_id={}", "rerun-all?state=Failed"])
async def test_a_rerun_dialog_names_a_dependant_and_warns_that_it_is_newer(dialog):
    driver = ScheduleDriver()
    await driver.apply(HOURLY | HARMLESS)
    attempt = driver.block(1)
    driver.finish(attempt, succeeded=False)
    driver.advance(1.5)
    await driver.apply(REPORT)
    async with serve(driver) as site:
        await site.sign_in()
        text = await site.get(f"act/{dialog.format(attempt[0])}")
    assert "On success, the dependant demo/report starts too (1 occurrence)." in text
    assert "the dependant demo/report was created after the occurrence, and will run for it" in text


async def test_enabling_a_dependant_shows_the_backfill_of_its_pause():
    driver = ScheduleDriver()
    await driver.apply(HOURLY, REPORT)
    await driver.post("disable", NAME | {"name": "report"})
    driver.advance(1, 2, work=True)
    async with serve(driver) as site:
        await site.sign_in()
        fields = hidden_fields(await site.get("act/enable?schedule=demo/report"))
        text = await (await site.post("act/enable", **fields, because="fixed")).text()
    assert "The pause left out 2 occurrences" in text
    assert f"act/backfill?schedule=demo/report&from={at(1)}&to={at(2)}" in unquote(unescape(text))


async def test_a_backfill_warns_of_a_dependant_that_it_holds_back():
    driver = ScheduleDriver()
    driver.advance(2.5)
    await driver.apply(HOURLY, HOURLY | {"name": "old", "command": REPORT["command"]})
    driver.advance(2.75)
    await driver.apply(REPORT)
    async with serve(driver) as site:
        await site.sign_in()
        dialog = await site.get(f"act/backfill?schedule=demo/tick&from={at(1)}&to={at(2)}")
        outcome = await (await site.post("act/backfill", **hidden_fields(dialog), because="onboarding")).text()
    warning = "the dependant demo/report was created or revived after 2 of the occurrences, and will not run"
    assert warning in dialog
    assert warning in outcome
