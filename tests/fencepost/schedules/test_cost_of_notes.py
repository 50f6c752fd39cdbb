"""The notes search a calendar a bounded number of times, and only a few times in each step of the owner's loop."""

from datetime import UTC, date, datetime, timedelta

import msgspec
import pytest

from fencepost.models.definitions import ScheduleBody
from fencepost.runner.calendar import timing as timing_module
from fencepost.runner.calendar import timing_of
from fencepost.runner.management.definitions.notes import expect
from fencepost.runner.management.definitions.notes.coming_year import walk_coming_year
from fencepost.runner.management.definitions.notes.schedule import collect_notes
from fencepost.runner.management.definitions.schedule import spec_of
from fencepost.runner.management.definitions.triggers import Calendars

NOW_MS = int(datetime(2027, 1, 10, tzinfo=UTC).timestamp()) * 1000
DAY_S = 86_400


def spec(*crons, name="pay", **settings):
    body = {"namespace": "shop", "name": name, "command": {"argv": ["pay"]}, "exclude": ["sat,sun"], **settings}
    body["triggers"] = [{"cron": each} for each in crons]
    return spec_of(msgspec.convert(body, ScheduleBody), Calendars(), "")


@pytest.fixture
def run_steps(monkeypatch):
    """Return a function that gives a generator's result, and how many cron expressions each of its steps searched."""
    search, counts = timing_module.cron_fire_times, []

    def counted(*arguments):
        counts[-1] += 1
        return search(*arguments)

    def run(steps):
        counts.clear()
        try:
            while True:
                counts.append(0)
                next(steps)
        except StopIteration as end:
            return end.value, list(counts)

    monkeypatch.setattr(timing_module, "cron_fire_times", counted)
    return run


@pytest.mark.parametrize("triggers", [1, 4, 16])
def test_a_monthly_trigger_is_searched_about_once_for_each_month(run_steps, triggers):
    specs = [spec(*(f"{n} {hour} 5 * *" for hour in range(triggers)), name=f"pay{n}") for n in range(3)]
    notes, searches = run_steps(collect_notes(specs, {}, NOW_MS))
    assert len(notes) == (1 if triggers == 1 else 3)  # with several times of day, each names its own
    # With one time of day it is required by default, and the note has dates.
    omitted = "on 2027-06-05, 2027-09-05, 2027-12-05" if triggers == 1 else "in 2027-06, 2027-09, 2027-12"
    assert all(f"no run {omitted}, because" in note for note in notes)
    assert sum(searches) <= 3 * triggers * 20
    assert max(searches) <= 10


def test_frequent_triggers_neither_prolong_the_walk_nor_hide_an_omitted_month(run_steps):
    frequent = [f"{second} * * * 3-12 *" for second in range(15)]
    notes, searches = run_steps(collect_notes([spec(*frequent, "0 9 30 * *")], {}, NOW_MS))
    assert any("no run in 2027-02, for lack of that day" in note for note in notes)
    assert sum(searches) <= 500
    assert max(searches) <= 20


def test_the_search_for_a_long_wait_passes_each_time_of_a_trigger_once(run_steps):
    weekly = spec(*(f"0 {hour} * * wed" for hour in range(16)), exclude=["2027-06-02"], expect_s=8 * DAY_S)
    (note,), searches = run_steps(collect_notes([weekly], {}, NOW_MS))
    assert "nothing is due from 2027-05-" in note
    assert sum(searches) <= 16 * 22
    assert max(searches) <= 10


def test_the_note_on_expect_is_omitted_when_its_budget_runs_out(run_steps, monkeypatch):
    specs = [
        spec(f"{n} 9 * * wed", name=f"pay{n}", exclude=["2027-12-01"], expect_s=8 * DAY_S, required=False)
        for n in range(20)
    ]
    assert len(run_steps(collect_notes(specs[:1], {}, NOW_MS))[0]) == 1
    monkeypatch.setattr(expect, "MAX_SEARCHES_IN_ALL", 100)
    notes, searches = run_steps(collect_notes(specs, {}, NOW_MS))
    assert notes == []
    assert sum(searches) <= 100 + len(specs)


def test_schedules_that_need_only_one_search_do_not_share_a_step(run_steps):
    specs = [spec(f"{n} 9 * * *", name=f"pay{n}", exclude=[], expect_s=2 * DAY_S) for n in range(30)]
    assert max(run_steps(collect_notes(specs, {}, NOW_MS))[1]) == 1


def test_the_walk_has_every_date_of_a_schedule_with_few(run_steps):
    excluded = ["sat,sun", "mon 00:00-12:00", "tue 00:00-18:00"]
    timing = timing_of(spec("0 9,17 2,15 * *", "0 9 L * *", exclude=excluded, timezone="Pacific/Auckland"), 0)
    year, _ = run_steps(walk_coming_year(timing, NOW_MS))
    days = [date(2027, 1, 1) + timedelta(days=n) for n in range(365 + 31)]
    twice = {day for day in days if day.day in {2, 15}}
    once = {day for day in days if (day + timedelta(days=1)).day == 1}
    with_run = {day for day in twice | once if f"{day:%a}" in {"Wed", "Thu", "Fri"}}
    with_run |= {day for day in twice if f"{day:%a}" == "Mon"}
    assert year.with_run == with_run
    assert year.excluded == {day for day in (twice | once) - with_run if day >= date(2027, 1, 10)}
