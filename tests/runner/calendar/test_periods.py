"""The period of a run, and the unit that a trigger implies."""

from datetime import UTC, date, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from fencepost.runner.calendar.periods import Unit, local_date, period_in, period_of, unit_of
from fencepost.runner.schedule_spec import After, AnyOf, At, Cron, Every, Manual

DAY_MS = 86_400_000
NAMES = {
    Unit.DAY: lambda day: day,
    Unit.WEEK: lambda day: day.isocalendar()[:2],
    Unit.MONTH: lambda day: (day.year, day.month),
    Unit.QUARTER: lambda day: (day.year, (day.month + 2) // 3),
    Unit.YEAR: lambda day: day.year,
}


def ms(text):
    return int(datetime.fromisoformat(text).timestamp()) * 1000


@pytest.mark.parametrize("unit", NAMES)
@pytest.mark.parametrize("name", ["UTC", "America/Santiago", "Pacific/Kiritimati"])  # Santiago skips a midnight
def test_periods_follow_each_other_and_hold_the_times_of_one_local_name(unit, name):
    zone = ZoneInfo(name)

    def name_at(at_ms):
        return NAMES[unit](datetime.fromtimestamp(at_ms // 1000, zone).date())

    period = period_in(unit, ms("2027-12-30T12:00Z"), zone)
    while (span := period.span_in(zone)).start_ms < ms("2029-01-02T00:00Z"):
        assert name_at(span.start_ms - 1) != name_at(span.start_ms) == name_at(span.end_ms - 1) != name_at(span.end_ms)
        assert period_in(unit, span.start_ms, zone) == period == period_in(unit, span.end_ms - 1, zone)
        period = period_in(unit, span.end_ms, zone)
        assert period.span_in(zone).start_ms == span.end_ms


def test_runs_in_different_zones_share_the_period_of_their_local_dates():
    utc, new_york = ms("2027-01-10T02:00Z"), ms("2027-01-11T02:00Z")
    assert local_date(utc, 0) == local_date(new_york, -5 * 3_600) == date(2027, 1, 10)
    assert period_of(Unit.DAY, utc, 0) == period_of(Unit.DAY, new_york, -5 * 3_600)
    assert period_of(Unit.DAY, utc, 0) != period_of(Unit.DAY, utc, -5 * 3_600)


def test_an_hour_that_the_clock_repeats_is_two_periods():
    first = datetime(2027, 10, 31, 0, 30, tzinfo=UTC)
    times_ms = [int(each.timestamp()) * 1000 for each in (first, first + timedelta(hours=1))]
    early, late = (period_in(Unit.HOUR, at_ms, ZoneInfo("Europe/Berlin")) for at_ms in times_ms)
    assert (early.end_s, late.end_s) == (late.start_s, late.start_s + 3_600)


def test_an_hour_begins_on_the_local_clock():
    period = period_of(Unit.HOUR, ms("2027-01-10T09:10+05:30"), 19_800)
    assert period.span_in(UTC) == (ms("2027-01-10T09:00+05:30"), ms("2027-01-10T10:00+05:30"))


CRONS = {
    Unit.MINUTE: ["* * * * *", "*/5 * * * * *"],
    Unit.HOUR: ["@hourly", "*/15 * * * *", "0 * * * mon-fri"],
    Unit.DAY: ["@daily", "0 6 * * mon-fri", "0 9,17 * * *", "0 6 * 6-8 *", "0 6 1-28 * *"],
    Unit.WEEK: ["@weekly", "0 6 * * mon,thu", "0 * * * sat", "0 6 * 12 fri"],
    Unit.MONTH: ["@monthly", "0 6 L * *", "0 6 31 * *", "0 6 1,11,21 * *", "0 6 1,2 * *", "0 6 * * 5L", "0 6 15W * *"],
    Unit.QUARTER: ["0 6 1 */3 *", "0 6 L 3,6,9,12 *"],
    Unit.YEAR: ["@yearly", "0 6 29 2 *", "0 6 1 1,7 *"],
}


@pytest.mark.parametrize(
    ("trigger", "unit"),
    [
        *((Cron(cron), unit) for unit, crons in CRONS.items() for cron in crons),
        (Every(10), Unit.MINUTE),
        (Every(900), Unit.HOUR),
        (Every(86_400), Unit.DAY),
        (Every(14 * 86_400), Unit.WEEK),
        (Every(30 * 86_400), Unit.MONTH),
        (At((0, 31 * DAY_MS, 59 * DAY_MS, 60 * DAY_MS)), Unit.MONTH),
        (AnyOf(tuple(Cron(f"0 6 * * {day}") for day in range(1, 6))), Unit.DAY),
        (AnyOf(tuple(Cron(f"0 6 {2 * month} {month} *") for month in range(1, 13))), Unit.MONTH),
        (AnyOf((Cron("@monthly"), At((0, DAY_MS)))), Unit.MONTH),
        (At((0,)), None),
        (After("load"), None),
        (Manual(), None),
    ],
    ids=str,
)
def test_the_unit_of_a_trigger(trigger, unit):
    assert unit_of(trigger) is unit
