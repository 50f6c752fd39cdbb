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
