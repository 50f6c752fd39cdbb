"""A schedule that returns after a removal neither repeats nor drops a day without a word."""

import pytest

from fencepost.runner.planning.due_schedules import next_fire_time_of
from tests.support.required import schedule, site_with

HOUR = 60
DAY = 24 * HOUR
REMOVED = "The schedule was removed, as recorded at 2026-01-01T07:00:00Z"


def daily(hour, **settings):
    return schedule(cron=f"0 {hour} * * *", **settings)


async def deploy(site, minute, *schedules):
    """Apply the whole set at a time, strictly and with pruning, and return the warnings."""
    site.clock.now_ms = max(site.clock.now_ms, site.at_ms(minute))
    body = {"schedules": [schedule("other", cron=None, manual=True, required=False), *schedules]}
    return (await site.post("/v1/apply", body, source="file", set="shop", prune="true", strict="true")).get(
        "warnings", []
    )


async def removed_at_seven(removal, *schedules):
    site = await site_with(*schedules)
    await deploy(site, 0, *schedules)
    site.clock.now_ms = site.at_ms(7 * HOUR)
    await (deploy(site, 7 * HOUR) if removal == "prune" else site.named("/v1/delete"))
    return site


@pytest.mark.parametrize("removal", ["prune", "delete"])
async def test_only_the_days_of_a_removal_have_its_caution(removal):
    site = await removed_at_seven(removal, daily(9))
    await deploy(site, 10 * HOUR, daily(9))
    site.skip(DAY + 9 * HOUR, DAY + 9 * HOUR)
    assert (await site.items())[0]["action"]["caution"] is None
    span = f"demo/payout --from {site.at(9 * HOUR)} --to {site.at(9 * HOUR)}"
    before, command, _ = (await site.cli(f"why {span}")).out.partition("fencepost backfill")
    assert command
    assert REMOVED in before
    assert REMOVED in (await site.cli(f"backfill {span}")).out


@pytest.mark.parametrize("removal", ["prune", "delete"])
@pytest.mark.parametrize(("hour", "next_hour"), [(6, 9), (10, 10)])
async def test_a_revival_at_another_time_keeps_its_day(removal, hour, next_hour):
    site = await removed_at_seven(removal, daily(9, required=True))
    assert not await deploy(site, 8 * HOUR, daily(hour, required=True))
    assert next_fire_time_of(site.row()).next_ms == site.at_ms(next_hour * HOUR)
