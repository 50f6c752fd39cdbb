"""Remembered searches give the results of fresh ones, and keep those of an edit few."""

from itertools import islice
from random import Random

import pytest

from fencepost.runner.calendar import Timing, searches, timing
from fencepost.runner.calendar.dst import DstPolicy
from fencepost.runner.calendar.exclusions import parse_exclusions
from fencepost.runner.schedule_spec import Cron, Every
from tests.support.deployments import Site, hourly

MARCH_MS = 1_805_000_000_000  # two weeks before Berlin's clocks change in 2027
DAY_MS = 86_400_000


@pytest.mark.parametrize(
    "calendar",
    [
        Timing(Cron("30 2 * * *"), "Europe/Berlin", policy=DstPolicy("skip", "first")),
        Timing(Cron("0 9 * * *"), "UTC", exclusions=parse_exclusions(("2027-03-20", "2027-03-21"), ())),
        Timing(Every(7 * 3_600), "UTC", start_ms=MARCH_MS + 3 * DAY_MS, end_ms=MARCH_MS + 20 * DAY_MS),
    ],
)
def test_results_do_not_depend_on_earlier_searches(calendar, monkeypatch):
    monkeypatch.setattr(searches, "_MAX_KNOWN", 15)
    random = Random(0)
    for _ in range(200):
        after_ms = MARCH_MS + random.randrange(30 * 48) * 1_800_000 - MARCH_MS % 1_800_000 - random.randrange(2)
        assert searches.next_run(calendar, after_ms) == timing.next_run(calendar, after_ms)
        expected = list(islice(timing.occurrences(calendar, after_ms), 3))
        assert list(islice(searches.occurrences(calendar, after_ms), 3)) == expected


@pytest.mark.parametrize("days", ["* * *", "* * thu", "1 * *"])
def test_a_retiming_searches_each_calendar_a_few_times(days, tmp_path, monkeypatch):
    site = Site(tmp_path)
    site.send(hourly("tick", cron=f"7 6 {days}", idempotent=False, required=True))
    site.advance(6.2, work=True)
    started = []
    search = timing.occurrences
    monkeypatch.setattr(timing, "occurrences", lambda *args: started.append(args) or search(*args))
    searches._known_of.cache_clear()
    applied = site.send(hourly("tick", cron=f"7 8 {days}", idempotent=False, required=True))
    assert any("skip" in note for note in applied["definition_notes"])
    assert 2 <= len(started) <= 14
