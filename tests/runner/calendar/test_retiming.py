"""Which changes of a calendar repeat or leave out a run. Times are UTC in June 2026, whose first day is a Monday."""

from calendar import monthrange
from datetime import datetime
from itertools import permutations, product
from zoneinfo import ZoneInfo

import pytest

from fencepost.runner.calendar import Timing
from fencepost.runner.calendar.retiming import Gap, History, Repeat, compare_calendars
from fencepost.runner.calendar.served_periods import find_served_periods, surplus_times
from fencepost.runner.schedule_spec import Cron, Every


def ms(text):
    return int(datetime.fromisoformat(f"2026-06-{text}Z").timestamp()) * 1000


def timing(trigger, anchor):
    if isinstance(trigger, int):
        return Timing(Every(trigger * 60), "UTC", ms(anchor))
    expression, _, zone = trigger.partition(" in ")
    return Timing(Cron(expression), zone or "UTC")


def compare(old, new, last, now):
    match compare_calendars(timing(old, last), timing(new, now), History(ms(last), True, 0), ms(now)):
        case Repeat():
            return "repeat"
        case Gap(is_certain=is_certain):
            return "gap" if is_certain else "possible gap"
    return None


def test_a_daily_job_is_flagged_exactly_if_that_day_has_no_run_or_two():
    for old, new, now in product((3, 6, 7, 20), (3, 6, 7, 20), (0, 3, 6, 12, 23)):
        runs = (old <= now) + (new > now)
        last = f"{10 if old <= now else 9:02}T{old:02}:00"
        found = compare(f"0 {old} * * *", f"0 {new} * * *", last, f"10T{now:02}:30")
        assert found == ["gap", None, "repeat"][runs], (old, new, now)


@pytest.mark.parametrize(
    ("old", "new", "last", "now", "expected"),
    [
        ("0 * * * *", "30 * * * *", "10T06:00", "10T06:10", "repeat"),
        ("0 * * * *", "30 * * * *", "10T06:00", "10T06:40", None),
        ("*/2 * * * *", "1-59/2 * * * *", "10T06:10", "10T06:10:30", "repeat"),
        ("1-59/2 * * * *", "*/2 * * * *", "10T06:09", "10T06:10:30", "gap"),
        ("0 9,10 * * *", "0 10,11 * * *", "10T10:00", "10T10:30", "repeat"),
        ("0 6 * * mon", "0 6 * * fri", "01T06:00", "03T12:00", "repeat"),
        ("0 6 * * mon", "0 6 * * fri", "01T06:00", "06T12:00", None),
        ("0 6 * * fri", "0 6 * * tue", "05T06:00", "10T12:00", "gap"),
        ("0 6 1 * *", "0 6 25 * *", "01T06:00", "10T12:00", "repeat"),
        ("0 6 1 6 *", "0 6 1 12 *", "01T06:00", "10T12:00", "repeat"),
        ("0 6 * * mon-fri", "0 7 * * *", "10T06:00", "10T06:30", "repeat"),
        # Across midnight, and between zones whose days differ.
        ("30 23 * * *", "30 0 * * *", "10T23:30", "10T23:45", "repeat"),
        ("30 23 * * *", "30 0 * * *", "09T23:30", "10T12:00", "possible gap"),
        ("0 2 * * *", "0 2 * * * in America/Los_Angeles", "10T02:00", "10T03:00", "repeat"),
        ("0 2 * * *", "0 2 * * * in America/Los_Angeles", "10T02:00", "10T12:00", "possible gap"),
        ("0 6 * * *", "0 6 * * * in Europe/Berlin", "09T06:00", "10T05:00", "gap"),
        ("0 23 * * *", "0 1 * * * in Europe/Berlin", "09T23:00", "10T12:00", "possible gap"),
        # Another frequency is meant to change the number of runs.
        ("0 6 * * *", "0 * * * *", "10T06:00", "10T06:30", None),
        ("0 6 * * *", "0 6,7 * * *", "10T06:00", "10T06:30", None),
        ("0 * * * *", "0 18 * * *", "10T06:00", "10T06:30", None),
        ("0 6 * * *", "0 6 * * mon", "09T06:00", "10T05:00", None),
        ("*/10 * * * *", "*/15 * * * *", "10T06:10", "10T06:12", None),
        ("* * * * * *", "*/2 * * * * *", "10T06:10:07", "10T06:10:07", None),
        # Intervals, in minutes.
        (5, 10, "10T06:00", "10T06:04:59", None),
        (1440, 1500, "09T06:00", "10T05:00", "possible gap"),
        (1440, "0 7 * * *", "10T06:00", "10T06:30", "repeat"),
    ],
)
def test_changes_of_other_calendars(old, new, last, now, expected):
    assert compare(old, new, last, now) == expected


def day_in(month, day):
    """Return the number of a day in a month of 2027; `L` is the last."""
    return monthrange(2027, month)[1] if day == "L" else day


@pytest.mark.parametrize("zone", ["UTC", "America/New_York", "Pacific/Auckland"])
@pytest.mark.parametrize(("old", "new"), list(permutations([1, 28, "L"], 2)))
@pytest.mark.parametrize(
    "months", [(4,), pytest.param(range(2, 13), marks=pytest.mark.exhaustive)], ids=["April", "February to December"]
)
def test_a_monthly_job_is_counted_by_the_month_on_every_day(zone, old, new, months):
    def local_ms(month, day, hour=9):
        return int(datetime(2027, month, day_in(month, day), hour, tzinfo=ZoneInfo(zone)).timestamp()) * 1000

    calendars = [Timing(Cron(f"0 9 {day} * *"), zone) for day in (old, new)]
    for month, hour in product(months, (8, 12)):
        for day in range(1, day_in(month, "L") + 1):
            now_ms = local_ms(month, day, hour)
            is_paid = local_ms(month, old) < now_ms
            runs = is_paid + (local_ms(month, new) > now_ms)
            history = History(local_ms(month if is_paid else month - 1, old), True, 0)
            found = compare_calendars(*calendars, history, now_ms)
            served = find_served_periods(*calendars, history, now_ms)
            skipped = [at_ms for period in served for at_ms in surplus_times(calendars[1], period)]
            assert skipped == ([local_ms(month, new)] if runs == 2 else []), (month, day, hour)
            assert isinstance(found, Gap) == (runs == 0), (month, day, hour)
            assert isinstance(found, Repeat) or runs < 2, (month, day, hour)


@pytest.mark.parametrize("day", range(8, 15))
def test_a_daily_job_is_counted_by_the_day_also_on_a_day_off(day):
    last = min(day, 12)  # Friday
    assert compare("0 6 * * mon-fri", "0 6 * * tue-sat", f"{last:02}T06:00", f"{day:02}T12:00") is None
