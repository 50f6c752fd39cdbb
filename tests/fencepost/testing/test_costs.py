"""Counts the work behind the targets of the benchmarks `apply-cost` and `test-client`."""

import logging
from datetime import UTC, datetime
from functools import partial

import pytest

import fencepost.testing
from fencepost.runner.calendar import tally
from fencepost.runner.calendar.cron import fire_times
from fencepost.runner.owner import loop
from fencepost.schedules.schedule_set import load_schedule_files
from fencepost.schedules.validation import validate
from fencepost.testing.inline_worker import InlineWorker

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


def test_a_run_takes_three_turns_and_one_poll(monkeypatch):
    runs = []
    fencepost.task("report")(lambda: runs.append(1))
    with fencepost.testing.Client(now=NOW) as client:
        client.put_schedule("shop/report", cron="0 * * * *", task="report")
        turns, polls = count_calls(monkeypatch, loop, "read_view"), count_calls(monkeypatch, InlineWorker, "_poll")
        client.advance("2d")
    assert len(runs) == 48
    assert len(turns) <= 3 * 48 + 10
    assert len(polls) <= 48 + 5


def test_a_punctual_monthly_run_counts_no_empty_days(monkeypatch):
    runs = []
    fencepost.task("report")(lambda: runs.append(1))
    with fencepost.testing.Client(now=NOW) as client:
        client.put_schedule("shop/report", cron="0 0 1 * *", task="report")
        counted_days = count_calls(monkeypatch, tally, "_count_cron")
        client.advance("90d")
    assert (len(runs), len(counted_days)) == (3, 0)


def starts_of_mixed_work():
    """Return when each attempt starts, among dependants, retries, simultaneous runs and jobs that tasks submit."""
    starts = []
    with fencepost.testing.Client(now=NOW) as client:

        @fencepost.task("step")
        def step(run, label: str, failures: int = 0, submits: int = 0):
            starts.append((f"{client.now:%H:%M}", label))
            for n in range(submits):
                client.submit("step", args={"label": f"job{n}"}, namespace="a", id=f"{run.id}-{n}", delay=60 * n)
            assert run.attempt > failures

        retry = {"attempts": 2, "backoff": "10m", "jitter": "0s"}
        put = partial(client.put_schedule, task="step", idempotent=True)
        put("a/load", cron="0 * * * *", args={"label": "load", "failures": 1}, retry=retry)
        put("a/report", after="load", args={"label": "report", "submits": 2})
        put("a/left", cron="30 * * * *", args={"label": "twin"})
        put("a/right", cron="30 */1 * * *", args={"label": "twin", "failures": 0})
        client.advance("115m")
    return starts


def test_the_clock_moves_on_only_when_nothing_is_left_to_do():
    assert starts_of_mixed_work() == [
        *[("12:30", "twin")] * 2,
        ("13:00", "load"),
        ("13:10", "load"),
        ("13:10", "report"),
        ("13:10", "job0"),
        ("13:11", "job1"),
        *[("13:30", "twin")] * 2,
    ]
