"""A tzdata change neither adds nor loses an occurrence, and DST policies still apply."""

from datetime import UTC, datetime
from itertools import pairwise, takewhile
from random import Random

import pytest

from fencepost.runner.calendar import occurrences, timing_of, zones
from fencepost.runner.calendar.pinned_zone import decode_pin, planning_zone
from fencepost.runner.calendar.tally import tallies
from fencepost.runner.calendar.zone_cutover import updated_offsets
from fencepost.runner.schedule_spec import Cron, Every
from tests.support.rows import spec
from tests.support.zones import zone_with

HOUR, DAY = 3600, 86_400
START = int(datetime(2026, 11, 1, tzinfo=UTC).timestamp())
WINTER, SUMMER = zone_with(-8 * HOUR), zone_with(-7 * HOUR)
FALLS_BACK = zone_with(-7 * HOUR, (START + DAY + 9 * HOUR, -8 * HOUR))  # at 02:00 local time
SPRINGS_FORWARD = zone_with(-8 * HOUR, (START + DAY + 10 * HOUR, -7 * HOUR))


def between(timing, after_s, until_s):
    return list(takewhile(lambda each: each.at_ms <= until_s * 1000, occurrences(timing, after_s * 1000)))


@pytest.fixture
def run_hours(monkeypatch):
    """Plan under successive (hour, rules) owners; return the run times in hours since START."""

    def plan(cron, owners, until=72, **policy):
        schedule, stored, planned = spec("job", Cron(cron), timezone="America/Vancouver", **policy), None, []
        for (hour, rules), (next_hour, _) in pairwise([*owners, (until, None)]):
            monkeypatch.setattr(zones, "zone", lambda _, rules=rules: rules)
            now_s = START + round(hour * HOUR)
            stored = updated_offsets(schedule, stored, now_s * 1000) or stored
            assert updated_offsets(schedule, stored, now_s * 1000) is None, "the owner would never stop updating"
            timing = timing_of(schedule, 0, offsets=stored)
            planned += between(timing, now_s, START + round(next_hour * HOUR))
        history = between(timing, START, START + until * HOUR)
        assert [each.at_ms for each in history] == [each.at_ms for each in planned], "history is reproducible"
        assert sum(each.count for each in tallies(timing, START * 1000, (START + until * HOUR) * 1000)) == len(planned)
        return [(each.at_ms / 1000 - START) / HOUR for each in planned if not each.skipped]

    return plan


@pytest.mark.parametrize(
    ("old", "new", "hour", "expected"),
    [
        (SUMMER, WINTER, 9, [11, 35, 59]),
        (SUMMER, WINTER, 10.5, [10, 35, 59]),
        (WINTER, SUMMER, 9, [10, 34, 58]),
        (WINTER, SUMMER, 10.5, [11, 34, 58]),
    ],
)
def test_daily_job_runs_once_a_day(run_hours, old, new, hour, expected):
    assert run_hours("0 3 * * *", [(0, old), (hour, new)]) == expected


@pytest.mark.parametrize(
    ("old", "new", "cron", "policy", "expected"),
    [
        (SUMMER, FALLS_BACK, "30 1 * * *", {"dst_fold": "first"}, [8.5, 32.5, 57.5]),
        (SUMMER, FALLS_BACK, "30 1 * * *", {"dst_fold": "last"}, [8.5, 33.5, 57.5]),
        (SUMMER, FALLS_BACK, "30 1 * * *", {"dst_fold": "both"}, [8.5, 32.5, 33.5, 57.5]),
        (WINTER, SPRINGS_FORWARD, "30 2 * * *", {"dst_gap": "next"}, [10.5, 34, 57.5]),
        (WINTER, SPRINGS_FORWARD, "30 2 * * *", {"dst_gap": "skip"}, [10.5, 57.5]),
    ],
)
def test_dst_policies_apply_to_a_new_transition(run_hours, old, new, cron, policy, expected):
    assert run_hours(cron, [(0, old), (30, new)], **policy) == expected


@pytest.mark.parametrize(("old", "new"), [(SUMMER, FALLS_BACK), (FALLS_BACK, SUMMER)])
def test_change_between_the_two_passes_of_a_fold(run_hours, old, new):
    assert len(run_hours("30 1 * * *", [(0, old), (32.75, new)], dst_fold="last")) == 3


@pytest.mark.parametrize(("old", "new"), [(SUMMER, WINTER), (WINTER, SUMMER)])
def test_around_the_clock_schedule_keeps_its_rhythm(run_hours, old, new):
    assert run_hours("*/30 * * * *", [(0, old), (10.2, new)]) == [n / 2 for n in range(1, 145)]


@pytest.mark.parametrize(("cron", "per_day"), [("30 1 * * *", 1), ("30 2 * * *", 1), ("*/20 4-5 * * *", 6)])
def test_any_sequence_of_owners_runs_the_same_number_each_day(run_hours, cron, per_day):
    random = Random(cron)
    releases = (SUMMER, WINTER, FALLS_BACK, SPRINGS_FORWARD, zone_with(-7 * HOUR - 1800))
    for _ in range(15):
        hours = sorted(24 * random.randrange(3) + random.randrange(28, 60) / 4 for _ in range(5))
        owners = [(hour, random.choice(releases)) for hour in (0, *hours)]
        runs = run_hours(cron, owners, until=144, dst_fold=random.choice(("first", "last")))
        assert [hour // 24 for hour in runs] == sorted([*range(6)] * per_day), owners
        local = datetime.fromtimestamp(START + runs[-per_day] * HOUR, owners[-1][1])
        assert local.hour == int(cron.split()[1][0]), "the last owner's rules apply in the end"


@pytest.mark.parametrize(("in_backup", "installed"), [(SUMMER, WINTER), (WINTER, SUMMER)])
def test_restore_counts_an_occurrence_as_past_if_either_release_does(monkeypatch, in_backup, installed):
    schedule, restored_s = spec("job", Cron("0 3 * * *"), timezone="America/Vancouver"), START + 10 * HOUR + 1800
    monkeypatch.setattr(zones, "zone", lambda _: in_backup)
    stored = updated_offsets(schedule, None, START * 1000)
    monkeypatch.setattr(zones, "zone", lambda _: installed)
    stored = updated_offsets(schedule, stored, restored_s * 1000, (START * 1000, restored_s * 1000))
    (only,) = between(timing_of(schedule, 0, offsets=stored), START, START + DAY)
    assert only.at_ms == (START + 10 * HOUR) * 1000


@pytest.mark.parametrize("name", ["Europe/Berlin", "Australia/Lord_Howe", "Africa/Casablanca"])
def test_pinned_zone_agrees_with_zoneinfo_after_renewal(monkeypatch, name):
    real, schedule = zones.zone(name), spec("job", Cron("0 3 * * *"), timezone=name)
    stored = updated_offsets(schedule, None, (START - 2000 * DAY) * 1000)
    pin = decode_pin(name, updated_offsets(schedule, stored, START * 1000))
    monkeypatch.setattr(zones, "zone", lambda _: WINTER)
    pinned = planning_zone(name, pin)
    near = [period.from_s + delta for period in pin.periods[1:] for delta in (-3601, -3600, -1, 0, 1800, 3599, 3600)]
    for at_s in (*near, *range(START - 2300 * DAY, START + 365 * DAY, 20 * DAY)):
        ours, theirs = datetime.fromtimestamp(at_s, pinned), datetime.fromtimestamp(at_s, real)
        assert (ours.isoformat(), ours.fold) == (theirs.isoformat(), theirs.fold)
        assert ours.replace(fold=1).utcoffset() == theirs.replace(fold=1).utcoffset()
    assert datetime.fromtimestamp(pin.until_s + DAY, pinned).isoformat().endswith("-08:00")


def test_only_cron_schedules_outside_utc_are_pinned():
    assert updated_offsets(spec("job", Cron("0 3 * * *")), None, START * 1000) is None
    assert updated_offsets(spec("job", Every(60), timezone="Europe/Berlin"), None, START * 1000) is None
