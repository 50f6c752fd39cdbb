"""The answers that follow from a calendar's form, against walks that take no shortcut."""

import random
from datetime import UTC, date, datetime, timedelta
from itertools import islice, product

import pytest
from msgspec.structs import replace

from fencepost.runner.calendar import Timing, occurrences
from fencepost.runner.calendar import timing as timing_module
from fencepost.runner.calendar.cron.expression import parse
from fencepost.runner.calendar.cron.fire_times import cron_fire_times, fire_times_by_period
from fencepost.runner.calendar.dst import DstPolicy
from fencepost.runner.calendar.due_twice import HORIZON_DAYS, find_due_twice
from fencepost.runner.calendar.exclusions import parse_exclusions
from fencepost.runner.calendar.shifting import last_day_at_risk, moved_by, moved_ms
from fencepost.runner.calendar.timing import MAX_SKIPS, BusinessDays
from fencepost.runner.calendar.zones import zone
from fencepost.runner.schedule_spec import MAX_MOVE_MS, AnyOf, Cron, Every
from tests.explore.calendar.drawing import POLICIES
from tests.explore.calendar.oracle import offset_transitions

DAY_S = 86_400
DAY_MS = DAY_S * 1000
CHANGES = [
    ("Europe/Berlin", "2027-03-28"),
    ("Europe/Berlin", "2027-10-31"),
    ("America/Nuuk", "2029-03-25"),  # the gap ends at midnight
    ("America/Nuuk", "2027-10-31"),
    ("America/Havana", "2020-11-01"),  # midnight on the first of a month is repeated
    ("America/St_Johns", "2009-11-01"),  # the date goes back, into the previous month
    ("America/Santiago", "2027-09-05"),  # the gap starts at midnight
    ("Australia/Lord_Howe", "2027-04-03"),  # by half an hour
    ("Antarctica/Casey", "2018-03-10"),  # back by three hours
    ("Asia/Pyongyang", "2018-05-04"),  # from 23:30 to midnight
    ("Pacific/Apia", "2011-12-30"),  # a whole date is left out
]
PERIOD_OF = {
    "day": lambda day: day,
    "week": lambda day: day.isocalendar()[:2],
    "month": lambda day: (day.year, day.month),
    "quarter": lambda day: (day.year, (day.month - 1) // 3),
    "year": lambda day: day.year,
}


def change_s(name, day):
    middle = datetime.fromisoformat(day).replace(tzinfo=UTC)
    (found,) = offset_transitions(zone(name), middle - timedelta(days=2), middle + timedelta(days=2))
    return int(found.timestamp())


def result_of(steps):
    try:
        while True:
            next(steps)
    except StopIteration as end:
        return end.value


def walk_for_due_twice(timing, per, after_ms):
    """Return the first two runs in one period, as local times, by visiting every occurrence."""
    first = next((each for each in islice(occurrences(timing, after_ms), MAX_SKIPS) if not each.skipped), None)
    seen = {}
    for each in occurrences(timing, after_ms) if first else ():
        if each.at_ms >= first.at_ms + HORIZON_DAYS * DAY_MS:
            break
        if each.skipped:
            continue
        local = datetime.fromtimestamp(each.at_ms // 1000, zone(timing.timezone))
        earlier = seen.setdefault(PERIOD_OF[per](local.date()), local.isoformat())
        if earlier != local.isoformat():
            return earlier, local.isoformat()
    return None


@pytest.fixture
def is_due_twice(monkeypatch):
    """Return a function that asserts that the search and the walk agree, and returns whether they found two runs."""

    def compare(timing, per, after_ms):
        found = result_of(find_due_twice(timing, per, after_ms))
        with monkeypatch.context() as patch:
            patch.setattr(timing_module, "cron_fire_times", fire_times_by_period)
            assert (found and (found.first, found.second)) == walk_for_due_twice(timing, per, after_ms), (timing, per)
        return found is not None

    return compare


def triggers_near(at_s, name):
    """Yield triggers that are due once in a period, with a time in or beside a clock change's gap or fold."""
    for side_s, delta_s in product((-1, 0), (-900, 0, 900)):
        offset = datetime.fromtimestamp(at_s + side_s, zone(name)).utcoffset()
        wall = datetime.fromtimestamp(at_s + delta_s, UTC) + offset
        time = f"{wall.minute} {wall.hour}"
        yield Cron(f"{time} * * *"), "day"
        yield Cron(f"{time} * * {wall:%a}"), "week"
        yield Cron(f"{time} {wall.day} * *"), "month"
        yield Cron(f"*/60 {wall.hour} {wall.day} {wall.month} *"), "year"
        yield AnyOf((Cron(f"{time} * * {wall:%a}"), Cron(f"0 12 * * {wall + timedelta(days=1):%a}"))), "day"
        for days, per in ((1, "day"), (7, "week"), (31, "month")):
            yield (
                Every(
                    days * DAY_S, origin_ms=int(wall.timestamp() - 62 * days * DAY_S - offset.total_seconds()) * 1000
                ),
                per,
            )


def test_due_twice_agrees_with_a_walk_at_every_kind_of_clock_change(is_due_twice):
    rng, answers = random.Random(1), []
    for name, day in CHANGES:
        at_s = change_s(name, day)
        for trigger, per in triggers_near(at_s, name):
            policy = rng.choice(POLICIES)
            timing = Timing(trigger, name, policy=policy, end_ms=(at_s + 40 * DAY_S) * 1000)
            answers.append(is_due_twice(timing, per, (at_s - rng.randrange(40 * DAY_S)) * 1000))
    assert 30 < sum(answers) < len(answers) / 2


def draw_cron(rng):
    hour, minute = rng.choice((0, 1, 2, 9, 23)), rng.choice((0, 30, 45))
    days = rng.choice(("5 * *", "L * *", "LW * *", "1W * *", "31 * *", "1,15 * *", "1-7 * *", "* * fri#5", "* * 5L"))
    rare = rng.choice(("29 2 *", "L 2 *", "1 */3 *", "1 1,4 *", "13 * fri", "* * mon", "28,29 2 *", "1,31 1,12 *"))
    return Cron(f"{minute} {hour} {rng.choice((days, rare))}")


def test_due_twice_agrees_with_a_walk_for_drawn_calendars(is_due_twice):
    rng, answers = random.Random(2), []
    for _ in range(200):
        name, day = rng.choice(CHANGES)
        after_ms = (change_s(name, day) - rng.randrange(7 * 366 * DAY_S)) * 1000
        interval = Every(rng.choice((7, 30, 31, 92, 365, 366)) * DAY_S + rng.choice((0, 0, 1800)))
        trigger = rng.choice((draw_cron(rng), draw_cron(rng), AnyOf((draw_cron(rng), draw_cron(rng))), interval))
        exclusions = parse_exclusions(rng.choice(((), (), ("sat,sun",), ("tue-sun",), ("mon-sun 00:00-00:15",))))
        timing = Timing(trigger, name, after_ms, rng.choice(POLICIES), exclusions)
        answers.append(is_due_twice(timing, rng.choice(("week", "month", "month", "quarter", "year")), after_ms))
    assert 40 < sum(answers) < 160


@pytest.mark.parametrize(("name", "day"), CHANGES)
def test_fire_times_far_from_a_clock_change_are_those_of_the_general_search(name, day):
    rng, at_s = random.Random(day), change_s(name, day)
    for text in ("30 2 * * *", "0 0 * * *", "45 23 * * *", "15 */5 * * *", "0 1 * * sun", "0 0 1 * *") * 4:
        search = (parse(text), zone(name), at_s + rng.randrange(-6 * DAY_S, 4 * DAY_S), rng.choice(POLICIES))
        assert list(islice(cron_fire_times(*search), 15)) == list(islice(fire_times_by_period(*search), 15))


def draw_shift(rng, first):
    starts = (first + timedelta(days=rng.randrange(120)) for _ in range(rng.randrange(8)))
    closures = [f"{each}..{each + timedelta(days=rng.choice((0, 0, 0, 2, 9, 35)))}" for each in starts]
    closed = parse_exclusions((*closures, *rng.choice(((), ("sat,sun",), ("sat,sun",), ("tue-sun",)))))
    return BusinessDays(rng.choice(("previous", "next")), rng.choice((0, 0, 1, 3, 4, 15, 20)), closed)


def test_every_day_after_the_last_at_risk_finds_a_business_day():
    rng, first, with_skips, ruled_out = random.Random(3), date(2027, 1, 1), 0, 0
    first_day = (first - date(1970, 1, 1)).days
    for _ in range(200):
        shift = draw_shift(rng, first)
        timing = Timing(Cron("0 0 * * *"), "UTC", shift=shift)
        skipped = [day for day in range(first_day - 40, first_day + 200) if moved_ms(timing, day * DAY_MS) is None]
        assert all(day <= last_day_at_risk(shift) for day in skipped), shift
        with_skips += bool(skipped)
        ruled_out += last_day_at_risk(shift) < 0
    assert with_skips > 30
    assert ruled_out > 30


def test_the_search_for_times_that_move_into_the_past_stops_only_after_the_last():
    rng, with_moves = random.Random(4), 0
    for name, day in CHANGES * 15:
        due_ms = (change_s(name, day) + rng.randrange(-9 * DAY_S, 2 * DAY_S)) * 1000
        shift = draw_shift(rng, date.fromisoformat(day) - timedelta(days=60))
        trigger = rng.choice((Cron("30 23 * * *"), Cron("30 2 * * *"), Cron("0 0 * * sun,wed"), Every(DAY_S)))
        timing = Timing(trigger, name, change_s(name, day) * 1000 - 99 * DAY_MS, DstPolicy(), shift=shift)
        nearby = occurrences(replace(timing, end_ms=due_ms + MAX_MOVE_MS), due_ms)
        expected = [each.at_ms for each in nearby if (moved_ms(timing, each.at_ms) or each.at_ms) <= due_ms]
        assert moved_by(timing, due_ms, due_ms) == expected
        with_moves += bool(expected)
    assert with_moves > 20
