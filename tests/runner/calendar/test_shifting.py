"""Moved times, compared with `numpy.busday_offset` and with `zoneinfo`."""

from datetime import UTC, date, datetime, time, timedelta
from itertools import takewhile
from random import Random
from zoneinfo import ZoneInfo

import pytest

from fencepost.models.shift import Shift
from fencepost.runner.calendar import occurrences, timing_of
from fencepost.runner.calendar.shifting import moved_ms
from fencepost.runner.schedule_spec import Cron, NamedDates
from tests.support.rows import spec

WEEKDAYS = ("mon", "tue", "wed", "thu", "fri", "sat", "sun")
# They have half hours, clock changes at midnight or on a Friday, and dates that differ from those of UTC.
ZONES = ("UTC", "Europe/Berlin", "America/Santiago", "Australia/Lord_Howe", "Asia/Jerusalem", "Pacific/Kiritimati")


def ms(moment):
    return int(moment.timestamp()) * 1_000


def first_instant(day, time_of_day, zone):
    """Return the first minute at which the local clock shows this time or a later one."""
    wall = datetime.combine(day, time_of_day)
    moment = wall.replace(tzinfo=zone).astimezone(UTC) - timedelta(hours=1)
    while moment.astimezone(zone).replace(tzinfo=None) < wall:
        moment += timedelta(minutes=15)
    return moment


def random_holidays(random, first):
    days = {first + timedelta(random.randrange(-60, 460)) for _ in range(random.randrange(60))}
    closure = first + timedelta(random.randrange(400))
    return sorted(days | {closure + timedelta(n) for n in range(random.choice((0, 5, 28, 40)))})


@pytest.mark.host
@pytest.mark.gate
@pytest.mark.parametrize("seeds", [range(30), pytest.param(range(30, 1_000), marks=pytest.mark.exhaustive)])
def test_moved_dates_are_those_of_numpy(seeds):
    numpy = pytest.importorskip("numpy")
    compared = unplaced = 0
    for random in map(Random, seeds):
        zone, first = ZoneInfo(random.choice(ZONES)), date(random.randrange(2026, 2040), 1, 1) + timedelta(180)
        weekend = random.sample(WEEKDAYS, random.randrange(4))
        holidays = random_holidays(random, first)
        shift = Shift(random.choice(("next", "previous")), random.choice((0, 0, 1, 3, 20)))
        time_of_day = time(random.choice((0, 1, 2, 9, 23)), random.choice((0, 30)))
        declared = spec(
            trigger=Cron(f"{time_of_day.minute} {time_of_day.hour} * * *"),
            timezone=zone.key,
            exclude=(*weekend, "calendar:bank"),
            calendars=(NamedDates("bank", tuple(map(str, holidays))),),
            shift=shift,
        )
        timing, days = timing_of(declared, 0), [first + timedelta(n) for n in range(370)]
        expected_days = numpy.busday_offset(
            days,
            shift.days if shift.to == "next" else -shift.days,
            roll="forward" if shift.to == "next" else "backward",
            weekmask=[each not in weekend for each in WEEKDAYS],
            holidays=holidays,
        ).tolist()
        nominal_ms = [ms(first_instant(day, time_of_day, zone)) for day in days]
        found = takewhile(
            lambda each, last_ms=nominal_ms[-1]: each.at_ms <= last_ms, occurrences(timing, nominal_ms[0] - 1)
        )
        assert [(each.at_ms, each.skipped) for each in found] == [(at_ms, None) for at_ms in nominal_ms]
        for day, at_ms, expected in zip(days, nominal_ms, expected_days, strict=True):
            is_too_far = abs((expected - day).days) > 31
            expected_ms = None if is_too_far else ms(first_instant(expected, time_of_day, zone))
            assert moved_ms(timing, at_ms) == expected_ms, (declared, day)
            compared, unplaced = compared + 1, unplaced + is_too_far
    assert 0 < unplaced < compared / 2


@pytest.mark.parametrize(
    ("to", "exclude", "fold", "nominal", "moved"),
    [
        ("next", "sun", "first", "2026-03-29T03:00+02:00", "2026-03-30T02:30+02:00"),  # out of a gap
        ("next", "sat", "first", "2026-03-28T02:30+01:00", "2026-03-29T03:00+02:00"),  # into one
        ("previous", "mon", "first", "2026-10-26T02:30+01:00", "2026-10-25T02:30+02:00"),
        ("previous", "mon", "last", "2026-10-26T02:30+01:00", "2026-10-25T02:30+01:00"),
    ],
)
def test_the_time_of_day_follows_the_dst_rules_of_the_moved_date(to, exclude, fold, nominal, moved):
    settings = {"timezone": "Europe/Berlin", "exclude": (exclude,), "dst_fold": fold, "shift": Shift(to)}
    timing = timing_of(spec(trigger=Cron("30 2 * * *"), **settings), 0)
    assert moved_ms(timing, ms(datetime.fromisoformat(nominal))) == ms(datetime.fromisoformat(moved))
