"""A date means midnight UTC. A change warns if whole days in the schedule's zone would select other work."""

import pytest

from fencepost.errors import Exit
from tests.support.item_commands import command_of
from tests.support.occurrences import HARMLESS
from tests.support.required import BANK, Site, schedule, site_with

DAY = 24 * 60
"""Minutes. The site starts at midnight UTC on 1 January 2026."""
DATES = "--from 2026-01-02 --to 2026-01-04"
RESOLVE = "resolve demo/payout {} --done --because 'paid by hand'"


async def missed(cron="0 6 * * *", minute=6 * 60, **settings):
    """Return a site whose daily payout, due at this minute in UTC, was missed from 1 to 5 January."""
    site = await site_with(schedule(cron=cron, **settings))
    for day in range(5):
        site.skip(day * DAY + minute, day * DAY + minute)
    return site


def whole_days(warning):
    return warning.partition(", write ")[2]


def days_paid(site):
    return [1 + minute // DAY for _, minute in site.work()]


@pytest.mark.parametrize("option", ["", " --dry-run"])
async def test_a_resolution_names_the_last_day_and_its_bounds_keep_that_day_from_being_paid_again(option):
    site = await missed()
    printed = await site.cli(RESOLVE.format(DATES) + option)
    assert printed.code is Exit.DONE
    assert "leaves out demo/payout of 2026-01-04T06:00:00Z; for whole days in UTC" in printed.err
    assert "2026-01-04" not in printed.out, "the date keeps its meaning"
    assert (await site.cli(RESOLVE.format(whole_days(printed.err)))).err == ""
    for item in await site.items():
        await site.cli(command_of(item))
    assert days_paid(site) == [1, 5]


async def test_a_resolution_names_a_last_day_that_has_a_run():
    site = await site_with(schedule(cron="0 6 * * *"))
    site.skip(DAY + 6 * 60, DAY + 6 * 60)
    last = site.fail(site.due(3 * DAY + 6 * 60))
    site.succeed(site.due(4 * DAY + 6 * 60))
    printed = await site.cli(RESOLVE.format(DATES))
    assert "leaves out demo/payout of 2026-01-04T06:00:00Z;" in printed.err
    assert f"give its ID, {last}" in (await site.cli(RESOLVE.format(whole_days(printed.err)))).out


async def test_a_backfill_at_midnight_in_berlin_names_the_first_day():
    site = await missed("0 0 * * *", 23 * 60, timezone="Europe/Berlin")
    printed = await site.cli(f"backfill demo/payout {DATES} --include-skipped --dry-run")
    assert "leaves out demo/payout of 2026-01-01T23:00:00Z;" in printed.err
    assert whole_days(printed.err) == "--from 2026-01-02T00:00:00+01:00 --to 2026-01-04T23:59:59.999+01:00"
    await site.cli(f"backfill demo/payout {whole_days(printed.err)} --include-skipped")
    assert days_paid(site) == [1, 2, 3]


async def test_an_evening_in_new_york_is_included_from_the_day_before():
    site = await missed("0 21 * * *", 2 * 60, timezone="America/New_York")
    printed = await site.cli("backfill demo/payout --from 2026-01-02 --to 2026-01-03T12:00Z --include-skipped")
    assert "so this includes demo/payout of 2026-01-02T02:00:00Z;" in printed.err
    assert days_paid(site) == [2, 3]


async def test_a_dependant_has_the_zone_of_its_upstream():
    site = await site_with(schedule("load", cron="0 0 * * *", timezone="Europe/Berlin"), schedule(after="load"))
    site.skip(23 * 60, 23 * 60, name="load")
    site.clock.now_ms = site.at_ms(5 * DAY)
    printed = await site.cli(RESOLVE.format("--from 2026-01-02 --to 2026-01-02T12:00Z"))
    assert "leaves out demo/payout of 2026-01-01T23:00:00Z; for whole days in Europe/Berlin" in printed.err


async def test_the_days_of_a_pause_are_named_too():
    site = await site_with(schedule(cron="0 6 * * *"))
    await site.named("/v1/disable")
    site.clock.now_ms = site.at_ms(5 * DAY)
    printed = await site.cli(RESOLVE.format("--from 2026-01-01 --to 2026-01-03"))
    assert "leaves out demo/payout of 2026-01-03T06:00:00Z;" in printed.err


async def test_nothing_is_said_if_both_readings_select_the_same_work():
    site = await missed("0 0 * * *", DAY)
    assert (await site.cli(f"backfill demo/payout {DATES} --include-skipped --dry-run")).err == ""
    site = await missed()
    await site.cli(RESOLVE.format("--from 2026-01-04T06:00Z --to 2026-01-04T06:00Z"))
    assert (await site.cli(f"backfill demo/payout {DATES} --include-skipped")).err == ""
    assert "midnight" not in (await site.cli("disable demo/payout --until 2026-02-01")).err


async def test_a_day_with_too_many_occurrences_to_list_still_warns_and_does_not_fail():
    site = await site_with()
    site.skip(1, 3 * DAY)
    printed = await site.cli("backfill demo/payout --from 2026-01-01T23:59Z --to 2026-01-02 --include-skipped")
    assert (printed.code, len(site.work())) == (Exit.DONE, 2)
    assert "write --to 2026-01-02T23:59:59.999Z" in printed.err


@pytest.mark.parametrize("command", ["rerun", "rerun --dry-run", "resolve --done --because paid"])
@pytest.mark.parametrize("until", ["2026-01-02", "today"])
async def test_a_bulk_action_names_the_runs_that_differ(command, until):
    site = await site_with(schedule(cron="0 6 * * *", **HARMLESS))
    first, second = (site.fail(site.due(day * DAY + 6 * 60)) for day in range(2))
    printed = await site.cli(f"{command} --namespace demo --since 2026-01-01 --until {until}")
    assert (printed.code, first in printed.out, second in printed.out) == (Exit.DONE, True, False)
    assert "leaves out demo/payout of 2026-01-02T06:00:00Z;" in printed.err
    assert whole_days(printed.err).startswith("--since 2026-01-01T00:00:00Z --until 2026-01-02T23:59:59.999Z")


async def test_a_cancellation_names_the_jobs_that_differ():
    site = Site()
    await site.post("/v1/jobs", {"namespace": "demo", "id": "j", "call": {"task": "pay"}, "at": "2026-01-03T09:00Z"})
    printed = await site.cli("cancel --namespace demo --until 2026-01-03")
    assert (printed.out, "leaves out demo/j of 2026-01-03T09:00:00Z;" in printed.err) == ("cancelled 0 runs", True)


async def test_a_redelivery_names_failed_and_missed_webhooks():
    hook = schedule(cron="0,30 0 * * *", timezone="Europe/Berlin", webhook={"endpoint": "bank"}, retry={"attempts": 1})
    site = await site_with(hook, endpoints=[BANK])
    site.skip(23 * 60, 23 * 60)
    site.fail(site.due(23 * 60 + 30))
    printed = await site.cli("redeliver --endpoint demo/bank --since 2026-01-02 --dry-run")
    assert "leaves out demo/payout of 2026-01-01T23:00:00Z, demo/payout of 2026-01-01T23:30:00Z;" in printed.err
    assert "would send 2" in (await site.cli(f"redeliver --endpoint demo/bank {whole_days(printed.err)} --dry-run")).out


@pytest.mark.parametrize("command", ["runs --until", "jobs --until", "why demo/payout --to"])
async def test_a_list_that_ends_at_a_date_says_how_to_include_that_day(command):
    site = await site_with(schedule(cron="0 6 * * *"))
    site.fail(site.due(6 * 60))
    await site.post("/v1/jobs", {"namespace": "demo", "id": "j", "call": {"task": "pay"}})
    site.clock.now_ms = site.at_ms(2 * DAY)
    printed = await site.cli(f"{command} 2026-01-01")
    assert "leaves out the rest of 2026-01-01" in printed.err
    assert "2026-01-01T06:00:00Z" not in printed.out
    whole = await site.cli(f"{command} {printed.err.split()[-1]}")
    assert ("2026-01-01T06:00:00Z" in whole.out, whole.err) == (True, "")
