"""Code and schedules can be deployed in either order."""

from datetime import UTC, datetime

import pytest

import fencepost
from fencepost.worker import task as registry


@pytest.fixture
def client():
    return fencepost.testing.Client(now=datetime(2026, 1, 1, tzinfo=UTC))


def define(name, calls):
    @fencepost.task(name)
    def work(run: fencepost.Run):
        calls.append((run.task, run.instant.minute))


def test_an_occurrence_between_a_rename_and_its_apply_runs_once_and_blocks_nothing(client):
    calls = []
    define("old", calls)
    client.put_schedule("shop/tick", task="old", every="1m")
    client.advance("1m")
    del registry._tasks["old"]
    define("new", calls)
    client.advance("150s")
    client.put_schedule("shop/tick", task="new", every="1m")
    client.advance("90s")
    assert calls == [("old", 1), ("new", 2), ("new", 4), ("new", 5)]


def test_a_waiting_run_that_a_worker_fits_keeps_its_call(client):
    calls = []
    define("old", calls), define("new", calls)
    client.put_schedule("shop/tick", task="old", every="1m", jitter="50s", max_runs=1)
    client.advance("1m")
    client.put_schedule("shop/tick", task="new", every="1m", jitter="50s", max_runs=1)
    client.advance("1m")
    assert calls == [("old", 1)]


PAST = ["2026-01-01T00:01:00Z", "2026-01-01T00:02:00Z"]


@pytest.mark.parametrize(
    ("stored", "edit"),
    [
        ({"every": "1m", "end": PAST[1]}, {"run_timeout": "5m"}),
        ({"every": "1m", "end": PAST[1]}, {"end": PAST[0], "every": "2m"}),
        ({"every": "1m", "end": PAST[1]}, {"args": {"unknown": 1}}),
        ({"every": "1m", "max_runs": 2}, {"args": {"unknown": 1}}),
        ({"at": PAST}, {"run_timeout": "5m"}),
        ({"at": PAST}, {"at": PAST[1:]}),
    ],
)
def test_a_schedule_that_has_ended_does_not_reject_an_apply_or_run_again(client, stored, edit):
    define("work", calls := [])
    client.put_schedule("shop/tick", task="work", **stored)
    client.advance("2d")
    assert client.put_schedule("shop/tick", task="work", **stored | edit).schedules[0].outcome == "changed"
    client.advance("1h")
    assert calls == [("work", 1), ("work", 2)]


@pytest.mark.parametrize(
    ("stored", "edit"),
    [
        ({"every": "1d"}, {"end": PAST[1]}),
        ({"at": PAST}, {"at": ["2026-01-01T00:03:00Z"]}),
        ({"every": "1m", "max_runs": 2}, {"max_runs": 3, "args": {"unknown": 1}}),
    ],
)
def test_an_edit_that_is_meant_to_run_and_cannot_is_still_refused(client, stored, edit):
    define("work", [])
    client.put_schedule("shop/tick", task="work", **stored)
    client.advance("2d")
    with pytest.raises(fencepost.Refused):
        client.put_schedule("shop/tick", task="work", **stored | edit)
