"""A dialog does not change a pause that somebody has changed since it was opened."""

import pytest

from fencepost.runner.checkpoint.tables import queries
from tests.fencepost.console.dialogs.test_bulk_actions import hidden_fields
from tests.support.console import console
from tests.support.occurrences import JOB, ScheduleDriver, at

TICK = "schedule=demo/tick"
PAUSE, TIMED, RESUME = ("disable", {}), ("disable", {"until": at(9)}), ("enable", {})
END = {"until": at(5).removesuffix("Z")}


async def change(driver, verb, fields):
    await driver.post(verb, {"namespace": "demo", "name": "tick"} | fields)


def pause_of(driver):
    row = queries.schedule_named(driver.db, "demo", "tick")
    return row.enabled, row.resume_ms, row.is_held


@pytest.mark.parametrize("is_changed", [True, False])
@pytest.mark.parametrize(
    ("before", "dialog", "typed", "meanwhile"),
    [
        (RESUME, f"disable?{TICK}", END, PAUSE),
        (RESUME, f"disable?{TICK}", {}, TIMED),
        (RESUME, "disable-all", {}, TIMED),
        (TIMED, f"hold?{TICK}&until={at(9)}", {}, PAUSE),
        (PAUSE, f"hold?{TICK}&until=", {}, RESUME),
        (TIMED, f"enable?{TICK}", {}, PAUSE),
        (PAUSE, "enable-all?only=disabled", {}, ("disable", {"hold": True})),
    ],
)
async def test_a_dialog_is_refused_only_if_its_pause_has_changed(before, dialog, typed, meanwhile, is_changed):
    driver = ScheduleDriver()
    await driver.apply(JOB | {"cron": "0 * * * *"})
    await change(driver, *before)
    async with console((driver.owner, driver.follower)) as site:
        await site.sign_in()
        fields = hidden_fields(await site.get(f"act/{dialog}")) | typed | {"because": "maintenance"}
        if is_changed:
            await change(driver, *meanwhile)
        stored = pause_of(driver)
        outcomes = [await (await site.post(f"act/{dialog.partition('?')[0]}", **fields)).text() for _ in range(2)]
    assert (pause_of(driver) == stored) == is_changed
    assert ["has changed" in each for each in outcomes] == [is_changed] * 2, "the second one is a double click"
