"""What a pause missed is reported by Enable, marked in the history, and can be backfilled at once."""

import re
from html import unescape

import pytest

from tests.fencepost.console.dialogs.test_resolve_actions import act
from tests.fencepost.console.dialogs.test_trigger_dialog import words
from tests.support.console import console
from tests.support.occurrences import HOUR_MS, JOB, ScheduleDriver, at
from tests.support.payroll import NEXT, PREVIOUS, Payroll

SECOND = 1_000 / HOUR_MS
TICK = "schedule=demo/tick"


def backfill_query(page):
    return unescape(re.search(r'act/backfill\?([^"]*from=[^"]*)"', page)[1])


async def paused_for_70_seconds():
    driver = ScheduleDriver()
    await driver.apply(JOB | {"cron": "*/10 * * * * *"})
    driver.advance(10 * SECOND, 15 * SECOND, work=True)
    await driver.post("disable")
    driver.advance(85 * SECOND)
    return driver


async def test_enable_and_the_history_offer_the_backfill_of_exactly_the_gap():
    driver = await paused_for_70_seconds()
    async with console((driver.owner, driver.follower)) as site:
        await site.sign_in()
        _, outcome = await act(site, "enable", TICK)
        assert "It missed 7 occurrences, due 00:00:20 to 00:01:20." in words(outcome)
        driver.advance(90 * SECOND, work=True)
        page = await site.get("schedules/demo/tick")
        history = re.findall(r"(\d\d:[\d:]+) (Succeeded|Paused)", words(page.replace("<td", " <td")))
        assert history == [("00:01:30", "Succeeded"), ("00:00:15", "Paused"), ("00:00:10", "Succeeded")]
        assert backfill_query(page) == backfill_query(outcome)
        assert "7 runs are queued" in (await act(site, "backfill", backfill_query(outcome)))[1]


async def test_a_typed_range_may_end_in_the_future_and_can_be_changed():
    driver = await paused_for_70_seconds()
    await driver.post("enable")
    query = f"{TICK}&in=UTC&from={at(15 * SECOND)[:-1]}&to={at(120 * SECOND)[:-1]}"
    async with console((driver.owner, driver.follower)) as site:
        await site.sign_in()
        dialog, outcome = await act(site, "backfill", query)
        assert "7 runs are queued" in outcome
        form = await site.get(f"act/backfill?{backfill_query(dialog)}")
    assert re.findall(r'name="(?:from|to)_time" value="([^"]+)"', form) == ["00:00:15", "00:02:00"]


@pytest.mark.parametrize(("shift", "first", "last"), [(PREVIOUS, "01-22", "01-24"), (NEXT, "01-25 12:00", "01-27")])
async def test_a_payday_that_was_shifted_into_the_pause_is_found(shift, first, last):
    payroll = await Payroll.declared(shift)
    payroll.live_until(first)
    await payroll.change("disable")
    payroll.live_until(last)
    async with console((payroll.owner, payroll.follower)) as site:
        await site.sign_in()
        _, outcome = await act(site, "enable", TICK)
        assert re.search(r"paused from \w+ 2\d Jan \S+ to today 09:00", words(outcome))
        assert "It missed 1 occurrence, due Sun 25 Jan 09:00." in words(outcome)
        await act(site, "backfill", backfill_query(outcome))
    payroll.work()
    payroll.live_until("01-30")
    assert payroll.payments == [("01-25", last)]
