"""The cutover of a change of times, on real calendars. The oracle counts runs by local period, and sees no cutover."""

import random
from collections import Counter
from datetime import UTC, datetime, timedelta
from itertools import pairwise, product, takewhile
from zoneinfo import ZoneInfo

import pytest
from msgspec import json
from msgspec.structs import replace

from fencepost.models.shift import Shift
from fencepost.runner.calendar import occurrences, tallies, zones
from fencepost.runner.checkpoint.ops.schedule_ops import Retiming
from fencepost.runner.checkpoint.records import Head
from fencepost.runner.planning.calendars import whole_timing
from fencepost.runner.planning.cutovers import decide
from fencepost.runner.planning.due_schedules import zone_pins
from fencepost.runner.planning.edited_rows import edited_row
from fencepost.runner.schedule_spec import AnyOf, At, Cron, Every, Manual, Moves, ServedPeriod
from tests.support.checkpoint import spec
from tests.support.zones import zone_with

HOUR_MS, DAY_MS = 3_600_000, 86_400_000
ZONES = ["UTC", "Europe/Berlin", "America/New_York", "Asia/Tokyo", "Australia/Sydney", "Pacific/Honolulu"]


def ms(text):
    """Read `MONTH-DAY HOUR:MINUTE` in UTC, in 2027. 10 April is a Saturday."""
    return int(datetime.fromisoformat(f"2027-{text}Z").timestamp()) * 1000


NEW_YEAR_MS = ms("01-01 00:00")


def times(trigger, zone="UTC", **keys):
    return replace(spec(), trigger=Cron(trigger) if isinstance(trigger, str) else trigger, timezone=zone, **keys)


def head(now_ms):
    return Head("cluster", 1, 1, None, 1, now_ms, 0, frozen=False, restored_ms=None)


class Edited:
    """A schedule's row, and the times that each of its calendars gave while it was in force."""

    def __init__(self, definition, now_ms=NEW_YEAR_MS):
        self.row, self.now_ms, self.runs = edited_row(None, definition, head(now_ms), None), now_ms, []

    def advance(self, now_ms):
        timing = whole_timing(self.row)
        found = list(takewhile(lambda each: each.at_ms <= now_ms, occurrences(timing, self.now_ms)))
        assert sum(each.count for each in tallies(timing, self.now_ms, now_ms)) == len(found)
        self.runs += [(each.at_ms, timing.in_force(each.at_ms).timezone) for each in found if each.skipped is None]
        self.now_ms = now_ms

    def edit(self, now_ms, definition, *, is_immediate=False):
        """Return whether the edit is accepted."""
        self.advance(now_ms)
        retiming = Retiming(definition.full_name, is_immediate=is_immediate)
        cutover, comparison = decide(self.row, self.row, definition, retiming, head(now_ms))
        if comparison is not None and not comparison.boundary.is_in_order:
            return False
        self.row = edited_row(self.row, definition, head(now_ms), cutover)
        return True

    def next_runs(self, count):
        self.runs.clear()
        while len(self.runs) < count:
            self.advance(self.now_ms + DAY_MS)
        return [f"{datetime.fromtimestamp(at_ms / 1000, UTC):%m-%d %H:%M}" for at_ms, _ in self.runs[:count]]


SIX, PAYDAYS = times("0 6 * * *"), times("0 6 1,15 * *")
EARLY = {"exclude": ("sat,sun",), "shift": Shift("previous")}


def listed(*days):
    return At(tuple(ms(f"{day} 06:00") for day in days))


EXAMPLES = {
    "later, before the run": (SIX, {"04-10 05:00": times("0 7 * * *")}, ["04-10 07:00", "04-11 07:00"]),
    "later, after the run": (SIX, {"04-10 06:30": times("0 7 * * *")}, ["04-11 07:00"]),
    "earlier": (SIX, {"04-10 05:00": times("0 4 * * *")}, ["04-10 06:00", "04-11 04:00"]),
    "rolled back": (SIX, {"04-10 05:00": times("0 7 * * *"), "04-10 06:30": SIX}, ["04-10 07:00", "04-11 06:00"]),
    "every minute and back": (
        times("0 18 * * *"),
        {"04-10 12:00": times("* * * * *"), "04-10 12:05": times("0 18 * * *")},
        ["04-10 18:00", "04-11 18:00"],
    ),
    "a typo leaves no trace": (
        times("0 6 1 * *"),
        {"04-12 12:00": SIX, "04-12 12:01": times("0 6 15 * *")},
        ["05-15 06:00"],
    ),
    "an earlier day": (times("0 6 25 * *"), {"04-10 12:00": times("0 6 5 * *")}, ["04-25 06:00", "05-05 06:00"]),
    "daily to monthly": (SIX, {"04-03 12:00": times("0 6 1 * *")}, ["05-01 06:00"]),
    "monthly to weekly": (times("0 6 1 * *"), {"04-10 12:00": times("0 6 * * 1")}, ["04-12 06:00"]),
    "another hour": (PAYDAYS, {"04-10 12:00": times("0 9 1,15 * *")}, ["04-15 09:00"]),
    "other paydays": (PAYDAYS, {"04-05 12:00": times("0 6 10,25 * *")}, ["04-25 06:00", "05-10 06:00"]),
    "fewer paydays": (PAYDAYS, {"04-10 12:00": times("0 6 1 * *")}, ["05-01 06:00"]),
    "west": (SIX, {"04-10 08:00": times("0 6 * * *", "America/New_York")}, ["04-11 10:00"]),
    "east": (SIX, {"04-10 03:00": times("0 6 * * *", "Asia/Tokyo")}, ["04-10 06:00", "04-10 21:00"]),
    "the same instant on an earlier date": (
        times("0 1 * * *"),
        {"04-10 12:00": times("0 21 * * *", "America/New_York")},
        ["04-12 01:00", "04-13 01:00"],
    ),
    "hourly": (times("0 * * * *"), {"04-10 12:10": times("30 * * * *")}, ["04-10 13:30"]),
    "every second": (times("0 18 * * *"), {"04-10 12:00": times("* * 13 * * *")}, ["04-10 13:00"]),
    "excluding the paid day frees nothing": (
        times("0 6 1 * *"),
        {"04-10 12:00": times("0 6 15 * *", exclude=("2027-04-01",))},
        ["05-15 06:00"],
    ),
    "an exclusion stops a former time": (
        SIX,
        {"04-10 05:00": times("0 4 * * *", exclude=("2027-04-10",))},
        ["04-11 04:00"],
    ),
    "a new day that is shifted into the past": (
        times("0 6 26 * *", **EARLY),
        {"04-24 12:00": times("0 6 25 * *", **EARLY)},
        ["04-26 06:00", "05-25 06:00"],
    ),
    "a list follows the rule": (
        times(listed("03-05", "04-05", "05-05")),
        {"04-10 12:00": times(listed("04-20", "05-20", "06-20"))},
        ["05-20 06:00"],
    ),
    "a single time does not": (SIX, {"04-10 07:00": times(At((ms("04-10 09:00"),)))}, ["04-10 09:00"]),
    "nor one beside a trigger": (
        SIX,
        {"04-10 06:30": times(AnyOf((Cron("0 7 * * *"), At((ms("04-10 09:00"),)))))},
        ["04-10 09:00", "04-11 07:00"],
    ),
    "a manual spell frees nothing": (
        SIX,
        {"04-10 06:30": times(Manual()), "04-10 06:40": times("0 7 * * *")},
        ["04-11 07:00"],
    ),
    "an interval begins at the former time": (SIX, {"04-10 05:00": times(Every(86_400))}, ["04-10 06:00"]),
    "or sooner": (SIX, {"04-10 12:00": times(Every(3_600))}, ["04-10 13:00"]),
    "the former times last until an origin": (
        SIX,
        {"04-10 12:00": times(Every(86_400, ms("04-13 04:00")))},
        ["04-11 06:00", "04-12 06:00", "04-13 04:00"],
    ),
}


@pytest.mark.parametrize(("first", "edits", "expected"), EXAMPLES.values(), ids=EXAMPLES)
def test_examples(first, edits, expected):
    schedule = Edited(first, ms("02-20 00:00"))
    assert all(schedule.edit(ms(now), definition) for now, definition in edits.items())
    assert schedule.next_runs(len(expected)) == expected


def test_two_dates_on_one_instant_are_refused_unless_the_change_is_immediate():
    schedule, tokyo = Edited(times("0 22 * * *")), times("0 7 * * *", "Asia/Tokyo")
    assert not schedule.edit(ms("04-10 12:00"), tokyo)
    assert schedule.edit(ms("04-10 12:00"), tokyo, is_immediate=True)
    assert schedule.next_runs(2) == ["04-10 22:00", "04-11 22:00"]


def test_nothing_counts_from_before_the_creation():
    schedule = Edited(SIX, ms("04-10 06:10"))
    schedule.edit(ms("04-10 06:30"), times("0 7 * * *"))
    assert schedule.next_runs(1) == ["04-10 07:00"]


@pytest.mark.parametrize(
    "state",
    [
        {"early_spans": json.encode([(ms("04-11 06:00"), ms("04-11 06:30"))]).decode()},
        {"served": json.encode([ServedPeriod(0, ms("04-12 00:00"), 1, None, 1, 1)]).decode()},
        {"moves": json.encode(Moves(carried=(ms("04-11 06:00"),))).decode()},
    ],
    ids=["run early by a wrong clock", "served under 0.12.0", "shifted into a pause"],
)
def test_the_former_times_stay_for_a_period_that_is_already_decided(state):
    schedule = Edited(SIX)
    schedule.row = replace(schedule.row, **state)
    schedule.edit(ms("04-10 12:00"), times("0 9 * * *"))
    assert schedule.next_runs(2) == ["04-11 06:00", "04-12 09:00"]


PERIODS = {
    "day": (DAY_MS, lambda day: day),
    "week": (7 * DAY_MS, lambda day: day - timedelta(days=day.weekday())),
    "month": (31 * DAY_MS, lambda day: day.replace(day=1)),
}


def draw(rng, unit, count, zone):
    def pick(values, count):
        return ",".join(map(str, sorted(rng.sample(values, count))))

    hours = pick([0, 2, 4, 6, 7, 12, 18, 23], count if unit == "day" else 1)
    days = {"day": "* * *", "week": f"* * {pick(range(7), count)}", "month": f"{pick([1, 2, 10, 25, 28], count)} * *"}
    return times(f"30 {hours} {days[unit]}", zone)


def play(rng, length_ms, draw_in):
    """Make up to ten edits around the clock changes of March and April."""
    zone = rng.choice(ZONES)
    history = [draw_in(zone)]
    schedule = Edited(history[0], ms("03-05 00:07") + rng.randrange(30) * DAY_MS - 2 * length_ms)
    now_ms = schedule.now_ms + 2 * length_ms
    for _ in range(rng.randint(1, 10)):
        now_ms += rng.choice([60_000, rng.randrange(7 * HOUR_MS), rng.randrange(length_ms // 2)])
        zone = rng.choice(ZONES) if rng.random() < 0.3 else zone
        definition = rng.choice([draw_in(zone)] * 4 + history[-2:-1])
        if definition != history[-1] and schedule.edit(now_ms, definition):
            history.append(definition)
        else:
            assert definition == history[-1] or {each.timezone for each in history} != {definition.timezone}
    schedule.advance(now_ms + 4 * length_ms)
    last = Edited(history[-1], schedule.now_ms - length_ms)
    last.advance(schedule.now_ms)
    assert schedule.runs[-len(last.runs) :] == last.runs, "the last definition takes effect"
    return schedule.runs


@pytest.mark.parametrize("count", [1, 2])
@pytest.mark.parametrize("unit", PERIODS)
def test_every_local_period_keeps_its_number_of_runs(unit, count):
    length_ms, period_of = PERIODS[unit]
    for seed in range(25):
        rng = random.Random(f"{unit}/{count}/{seed}")
        runs = play(rng, length_ms, lambda zone, rng=rng: draw(rng, unit, count, zone))
        counts = Counter(period_of(datetime.fromtimestamp(at / 1000, ZoneInfo(zone)).date()) for at, zone in runs)
        periods = sorted(counts)
        assert {counts[each] for each in periods[1:-1]} == {count}, seed
        assert max(later - each for each, later in pairwise(periods)) <= timedelta(milliseconds=length_ms), seed


def test_an_interval_of_several_days_keeps_its_gaps():
    for seed in range(25):
        rng = random.Random(seed)
        runs = play(rng, 14 * DAY_MS, lambda zone, rng=rng: times(Every(14 * 86_400, rng.randrange(14) * DAY_MS), zone))
        assert all(7 * DAY_MS <= later - each <= 21 * DAY_MS for (each, _), (later, _) in pairwise(runs)), seed


def test_an_interval_whose_former_times_are_not_stored_has_its_next_run_before_another_takes_over():
    schedule = Edited(times(Every(7 * 86_400, ms("03-01 06:00"))))
    schedule.row = replace(schedule.row, retimed_ms=ms("04-10 11:00"))
    assert schedule.edit(ms("04-10 12:00"), times(Every(7 * 86_400, ms("03-03 06:00"))))
    assert schedule.next_runs(2) == ["04-12 06:00", "04-21 06:00"]


@pytest.mark.parametrize("offset_h", [1, -1])
@pytest.mark.parametrize("former_zone", ["UTC", "Europe/Berlin"])
def test_an_update_of_tzdata_during_a_pending_cutover_keeps_each_date(monkeypatch, former_zone, offset_h):
    def install(rules):
        monkeypatch.setattr(zones, "zone", lambda name: UTC if name == "UTC" else rules)
        for pin in zone_pins([edited.row], head(edited.now_ms), edited.now_ms).values():
            edited.row = replace(edited.row, zone_offsets=pin.offsets)

    old, new, edit_ms = zone_with(0), zone_with(offset_h * 3_600), ms("04-10 12:05")
    for former, later, wait_h in product(("30 23", "15 12", "45 11"), ("15 0", "0 12", "30 12", "0 23"), (0, 11, 12)):
        edited = Edited(times(f"{former} * * *", former_zone), ms("04-09 00:00"))
        install(old)
        assert edited.edit(edit_ms, times(f"{later} * * *", "Europe/Berlin"))
        install(old)
        edited.advance(edit_ms + wait_h * HOUR_MS)
        install(new)
        edited.advance(ms("04-14 06:00"))
        timing = whole_timing(edited.row)
        days = [datetime.fromtimestamp(at_ms / 1000, timing.in_force(at_ms).zone).day for at_ms, _ in edited.runs]
        assert days[:5] == [9, 10, 11, 12, 13], (former, later, wait_h)
