"""Pages and dialogs name the right day and period, also for a payday that is shifted or paid by hand."""

import re
from datetime import UTC, datetime

import pytest

from fencepost.console.times import Times
from tests.fencepost.cli.test_periods import Payout
from tests.fencepost.console.dialogs.test_bulk_actions import hidden_fields
from tests.fencepost.console.dialogs.test_trigger_dialog import confirm, words
from tests.fencepost.console.test_incident_overview import section
from tests.support.console import console
from tests.support.management import decoded
from tests.support.occurrences import JOB, ScheduleDriver
from tests.support.payroll import NEXT, PREVIOUS, Payroll
from tests.support.required import site_with

PAGE = "schedules/demo/payout"


@pytest.mark.parametrize(("shift", "days"), [(PREVIOUS, [23, 25]), (NEXT, [25, 26])])
async def test_a_shifted_run_is_found_on_both_of_its_days_and_no_other(shift, days):
    payroll = await Payroll.declared(shift)
    payroll.live_until("01-27")
    found = []
    for day in range(22, 28):
        span = {"since": f"2026-01-{day}", "until": f"2026-01-{day}T23:59:59Z"}
        listed = decoded(await payroll.owner.ask("GET", "/v1/runs", **span))
        rerun = {"action": "rerun", "state": "Succeeded", "succeeded": "true"}
        matched = decoded(await payroll.owner.ask("GET", "/v1/matches", **rerun, **span))
        assert len(listed) == len(matched["matches"])
        found += [day] * len(listed)
    assert found == days


async def test_a_result_has_the_zone_of_its_dialog():
    payroll = await Payroll.declared(
        None, cron="30 0 1 * *", timezone="Europe/Berlin", exclude=None, once={"id": "payroll", "per": "month"}
    )
    payroll.live_until("01-20")
    async with console((payroll.owner, payroll.follower)) as pages:
        await pages.sign_in()
        await pages.post("zone", zone="own", back="changes")
        dialog = await pages.get("act/trigger?schedule=demo/tick&period=2026-02")
        for page in (dialog, await confirm(pages, dialog)):
            assert "due 1 Feb 00:30 CET" in words(page)


def test_a_second_time_in_another_year_has_its_year():
    times = Times(datetime(2027, 1, 9, tzinfo=UTC), "utc", "UTC")
    assert words(times.then("2028-01-01T09:00:00Z", "2027-12-31T09:00:00Z")) == "31 Dec 2027 09:00"


async def test_a_trigger_is_listed_with_its_period_and_its_occurrence_with_who_paid_it():
    site = await Payout.declared()
    for day in (0, 1):
        site.succeed((await site.named("/v1/trigger", period=site.date(day)))["run_id"])
    site.occurrence(0)
    await site.named("/v1/disable", until=site.at(5_000))
    async with console((site.voter, site.follower)) as pages:
        await pages.sign_in()
        texts = [words(await pages.get(path)) for path in ("runs", "changes", PAGE)]
    for text in (*texts, await site.printed("runs"), await site.printed("events")):
        assert f"for {site.date(0)}" in text
        assert f"for {site.date(1)}" in text
    assert "which olga triggered, holds its period" in texts[2]
    assert site.at(5_000) not in texts[1]


async def test_the_periods_show_a_queued_run_and_work_that_is_not_needed():
    site = await Payout.declared()
    await site.post("/v1/resolve", {"run_id": site.fail(site.occurrence(0)), "outcome": "not_needed"})
    site.occurrence(1)
    await site.named("/v1/resolve/period", period=site.date(2), outcome="not_needed")
    async with console((site.voter, site.follower)) as pages:
        await pages.sign_in()
        states = re.findall(r"\d{4}-\d\d-\d\d(Not needed|\w+)", section(await pages.get(PAGE), "periods"))
    assert states == ["Not needed", "Pending", "Not needed"]


async def test_a_week_is_resolved_by_its_name_although_it_has_ended_since_its_dialog_opened():
    site = await Payout.declared(cron="0 6 * * 0", once={"id": "payout", "per": "week"})
    async with console((site.voter, site.follower)) as pages:
        await pages.sign_in()
        link = re.findall(r'hx-get="[./]*(act/resolve-period[^"]+)"', await pages.get(PAGE))[1]
        dialog = await pages.get(link.replace("&amp;", "&"))
        week = hidden_fields(dialog)["period"]
        assert week.startswith("the week of ")
        site.go_to(7, hour=1)
        await pages.post("act/resolve-period", **hidden_fields(dialog), outcome="done", because="paid by hand")
    (row,) = await site.get("/v1/schedules", schedule="demo/payout")
    assert [f"the week of {each['first']}" for each in row["periods"] if each["state"] == "done"] == [week]


async def test_the_resolution_of_a_coming_occurrence_leads_to_the_periods():
    site = await Payout.declared()
    async with console((site.voter, site.follower)) as pages:
        await pages.sign_in()
        span = f"from={site.date(1)}&to={site.date(1)}&outcome=done"
        assert "#periods" in await pages.get(f"act/resolve-range?schedule=demo/payout&{span}")


async def test_a_linked_range_is_narrowed_by_its_times():
    site = await site_with()
    site.skip(1, 5)
    async with console((site.voter, site.follower)) as pages:
        await pages.sign_in()
        form = await pages.get(f"act/resolve-range?schedule=demo/payout&from={site.at(1)}&to={site.at(5)}")
        fields = dict(re.findall(r'<input type="(?:date|time|hidden)" name="(\w+)" value="(.*?)"', form))
        query = "&".join(f"{name}={value}" for name, value in (fields | {"to_time": site.at(2)[11:16]}).items())
        preview = await pages.get(f"act/resolve-range?{query}&outcome=done")
        await pages.post("act/resolve-range", **hidden_fields(preview), because="paid by hand")
    assert await site.summary() == [("payout", 3, 3, "missed_window")]


async def test_a_pending_cutover_is_shown_until_it_has_passed():
    driver = ScheduleDriver()
    await driver.apply(JOB | {"cron": "0 6 * * *"})
    driver.advance(6, 29, work=True)
    await driver.apply(JOB | {"cron": "0 4 * * *"})
    async with console((driver.owner, driver.follower)) as site:
        await site.sign_in()
        for hour, is_pending in ((29, True), (30.1, False)):
            driver.advance(hour, work=True)
            listed, page = await site.get("schedules"), await site.get("schedules/demo/tick")
            assert ("cutover" in listed, "Cutover" in page) == (is_pending, is_pending)
