"""In `--from` and `--to`, a date is a whole scheduled date. In `--since` and `--until`, it is midnight UTC."""

import json
from datetime import date, datetime, time, timedelta
from zoneinfo import ZoneInfo

import pytest

import fencepost
import fencepost.testing
from fencepost.errors import Exit
from tests.support.item_commands import command_of
from tests.support.occurrences import HARMLESS
from tests.support.required import BANK, Site, schedule, site_with

DAY = 24 * 60
"""Minutes. The site starts at midnight UTC on 1 January 2026."""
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


async def test_a_resolution_closes_the_evenings_that_it_names():
    site = await missed("0 21 * * *", 2 * 60, timezone="America/New_York")  # from 31 December, in New York
    assert (await site.cli(RESOLVE.format("--from 2026-01-01 --to 2026-01-02"))).err == ""
    for item in await site.items():
        await site.cli(command_of(item))
    assert days_paid(site) == [1, 4, 5]


async def test_a_dependant_has_the_zone_of_its_upstream():
    site = await site_with(schedule("load", cron="0 0 * * *", timezone="Europe/Berlin"), schedule(after="load"))
    site.skip(23 * 60, 23 * 60, name="load")
    site.clock.now_ms = site.at_ms(5 * DAY)
    assert "2026-01-01T23:00:00Z" in (await site.cli(RESOLVE.format("--from 2026-01-02 --to 2026-01-02"))).out


@pytest.mark.parametrize("bounds", ["--from 2026-01-04 --to 2026-01-04", "--to 2026-01-04", "--from today --to today"])
async def test_why_explains_one_local_day(bounds):
    site = await missed("0 21 * * *", 2 * 60, timezone="America/New_York")
    printed = await site.cli(f"why demo/payout {bounds} --json")
    assert printed.err == ""
    assert [each["at"] for each in json.loads(printed.out)] == ["2026-01-05T02:00:00Z"]


class Paused:
    """A daily payout that is paused from the start of a day."""

    def __init__(self, monkeypatch, first, **times):
        monkeypatch.setattr("fencepost.worker.task._tasks", {})
        monkeypatch.setattr("fencepost.worker.task_policy._policies", {})
        self.paid = []
        fencepost.task("pay")(self._pay)
        self.client = fencepost.testing.Client(now=datetime.combine(first, time(), ZoneInfo(times["timezone"])))
        self.client.put_schedule("shop/pay", task="pay", **times)
        self.client.pause("shop/pay")

    def _pay(self, run: fencepost.Run):
        self.paid.append(run.local_time.day)

    def backfill(self, since, until):
        self.client.resume("shop/pay")
        self.client.backfill("shop/pay", since=since, until=until)
        self.client.advance(60)
        return self.paid


# The clocks go forward on 28 March, in Nuuk at 23:00 on the day before.
@pytest.mark.parametrize(
    ("cron", "zone"),
    [("0 0 * * *", "Europe/Berlin"), ("59 23 * * *", "Pacific/Kiritimati"), ("30 23 * * *", "America/Nuuk")],
)
@pytest.mark.parametrize("first", [26, 28])
def test_a_backfill_runs_the_dates_that_its_jobs_receive(monkeypatch, cron, zone, first):
    shop = Paused(monkeypatch, date(2027, 3, 24), cron=cron, timezone=zone)
    shop.client.advance(timedelta(days=8))
    assert shop.backfill(date(2027, 3, first), date(2027, 3, first + 1)) == [first, first + 1]


def test_today_ends_now(monkeypatch):
    shop = Paused(monkeypatch, date(2027, 3, 1), cron="0 6,9,18 * * *", timezone="Asia/Tokyo")
    shop.client.advance(timedelta(days=1, hours=12))
    today = date(2027, 3, 2)
    assert shop.backfill(today, today) == [2, 2]
    assert not shop.client.resolve_range("shop/pay", "done", since=today, until=today, because="paid").changed
    with pytest.raises(fencepost.Refused):
        shop.client.resolve_range("shop/pay", "done", since=today, until=date(2027, 3, 3), because="paid")


def test_the_days_of_a_pause_have_a_zone_that_was_set_later(monkeypatch):
    shop = Paused(monkeypatch, date(2027, 3, 1), cron="0 6 * * *", timezone="America/New_York")
    shop.client.advance(timedelta(days=6))
    shop.client.put_schedule("shop/pay", task="pay", cron="0 6 * * *", timezone="Asia/Tokyo")
    assert shop.backfill(date(2027, 3, 3), date(2027, 3, 4)) == [3, 4]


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


@pytest.mark.parametrize("command", ["runs --until", "jobs --until"])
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
