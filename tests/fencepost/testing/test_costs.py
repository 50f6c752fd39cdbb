"""Counts the work behind the targets of the benchmark `apply-cost`."""

import logging
from datetime import UTC, datetime

import pytest

import fencepost.testing
from fencepost.runner.calendar import fire_times
from fencepost.schedules.schedule_set import load_schedule_files
from fencepost.schedules.validation import validate

NOW = datetime(2027, 1, 5, 12, tzinfo=UTC)
SCHEDULES = 20


def count_calls(monkeypatch, owner, name):
    calls, original = [], getattr(owner, name)

    def counted(*arguments, **keywords):
        calls.append(arguments)
        return original(*arguments, **keywords)

    monkeypatch.setattr(owner, name, counted)
    return calls


def write_payments(path, days, per, holidays):
    tables = [f'[[calendar]]\nname = "bank"\ndates = {holidays}']
    tables += (
        f'[[schedule]]\nnamespace = "hr"\nname = "pay{n}"\ncron = "{n} {n} {days}"\ntimezone = "Europe/Berlin"\n'
        f'exclude = ["sat,sun", "calendar:bank"]\nshift = {{ to = "previous" }}\n'
        f'once = {{ id = "pay{n}", per = "{per}" }}\ncommand.argv = ["pay", "{n}"]'
        for n in range(SCHEDULES)
    )
    path.write_text("\n".join(tables))
    return path


@pytest.mark.parametrize(("days", "per"), [("20 * *", "month"), ("* * thu", "week"), ("* * *", "day")])
def test_once_and_shift_need_only_the_nearest_occurrences(tmp_path, monkeypatch, caplog, days, per):
    caplog.set_level(logging.ERROR)
    found = count_calls(monkeypatch, fire_times, "FireTime")
    slow_searches = count_calls(monkeypatch, fire_times, "fire_times_by_period")
    path, holidays = tmp_path / "pay.toml", ["2027-03-26", "2027-12-24..2027-12-26", "2030-01-01"]

    def occurrences_per_schedule(action):
        found.clear()
        action()
        return len(found) / SCHEDULES

    with fencepost.testing.Client(now=NOW) as client:
        write_payments(path, days, per, holidays)
        now_ms = int(NOW.timestamp()) * 1000
        assert 0 < occurrences_per_schedule(lambda: validate(load_schedule_files([path], []), now_ms)) <= 3
        assert occurrences_per_schedule(lambda: client.load_schedules(path)) <= 15
        assert occurrences_per_schedule(lambda: client.load_schedules(path)) == 0
        write_payments(path, days, per, [*holidays, "2027-06-16"])
        assert 0 < occurrences_per_schedule(lambda: client.load_schedules(path)) <= 20
    assert not slow_searches
