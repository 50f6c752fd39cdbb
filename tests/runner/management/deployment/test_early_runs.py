"""A wrong clock has run a later day's payout. A new time of day must not pay that day again."""

import pytest

from fencepost.runner.calendar import next_run
from fencepost.runner.checkpoint.ops.management_ops import Operation, RewindClock
from fencepost.runner.planning.calendars import stored_timing
from tests.support.required import DAY_MS, schedule, site_with

RECEIPT = schedule("receipt", after="payout")
HARMLESS = {"idempotent": True}
ONCE = {"once": {"id": "payout", "per": "day"}}


async def ran_early(keys, dependants):
    """Return a site whose 06:00 payout has run three days early, and the time of that occurrence."""
    site = await site_with(schedule(cron="0 6 * * *", **keys), *dependants)
    right_ms = site.clock.now_ms
    early_ms = (right_ms // DAY_MS + 3) * DAY_MS + DAY_MS // 4
    site.succeed(site.due((early_ms - site.start_ms) // 60_000))
    assert site.live.commit(RewindClock(Operation("op", site.key(), "d"), right_ms)).detail["finished"]
    site.clock.now_ms = right_ms
    return site, early_ms


@pytest.mark.parametrize(
    ("keys", "dependants"),
    [({}, []), (HARMLESS, [RECEIPT]), (HARMLESS, []), (ONCE, [])],
    ids=["undeclared", "dependant", "idempotent", "once"],
)
async def test_new_times_begin_after_the_periods_that_ran_early(keys, dependants):
    site, early_ms = await ran_early(keys, dependants)
    await site.apply(schedule(cron="0 7 * * *", **keys), *dependants)
    assert next_run(stored_timing(site.row()), early_ms).at_ms == early_ms + DAY_MS + DAY_MS // 24


async def test_an_edit_that_keeps_the_times_is_accepted_and_so_are_new_times_after_that_day():
    site, early_ms = await ran_early({}, [])
    await site.apply(schedule(cron="0 6 * * *", start=site.at(1), retention="90d"))
    site.clock.now_ms = early_ms + DAY_MS // 2
    await site.apply(schedule(cron="0 7 * * *"))
    assert site.row().spec.trigger.expression == "0 7 * * *"
