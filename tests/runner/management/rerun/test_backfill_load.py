"""Queued backfills do not make a health check keep a voter from its heartbeats."""

import asyncio

import pytest

from fencepost.runner.checkpoint.tables import slices
from fencepost.runner.checkpoint.tables.schedules import busy_schedules, stalls
from fencepost.runner.ids import format_timestamp
from tests.support.incident import NOW_MS
from tests.support.shop import Shop

NAMES = [("a", "x"), ("a", "y"), ("b", "x")]
HOUR_MS = 3_600_000


def backfilled(hours):
    shop = Shop()
    span = {"from": format_timestamp(NOW_MS - (hours + 1) * HOUR_MS), "to": format_timestamp(NOW_MS - HOUR_MS)}
    for namespace, name in NAMES:
        named = {"namespace": namespace, "name": name}
        shop.post("/v1/apply", {"schedules": [named | {"cron": "0 * * * *", "call": {"task": name}}]})
        assert shop.post("/v1/backfill", named | span).status == 200
    return shop.owner


@pytest.mark.parametrize("schedules", [1, 2, 250])
def test_the_search_for_stalls_misses_no_queue_wherever_a_slice_ends(monkeypatch, schedules):
    db = backfilled(2).db
    monkeypatch.setattr(busy_schedules, "SLICE_ROWS", schedules)
    for runs in range(1, 12):
        monkeypatch.setattr(busy_schedules, "INDEX_SLICE_ROWS", runs)
        assert list(slices.complete(db, stalls.scan_suspects(None, NOW_MS))) == NAMES


def test_the_search_for_stalls_passes_over_at_most_one_slice_of_a_queue(monkeypatch):
    monkeypatch.setattr(busy_schedules, "INDEX_SLICE_ROWS", 3)

    def steps(hours):
        db, counted = backfilled(hours).db, []
        db.set_progress_handler(lambda: counted.append(1), 1)
        assert list(slices.complete(db, stalls.scan_suspects(None, NOW_MS))) == NAMES
        return len(counted)

    assert steps(40) == steps(4)


@pytest.mark.parametrize("path", ["/v1/status", "/metrics"])
def test_no_read_passes_over_more_than_one_queue(path):
    voter, reads = backfilled(4), []
    read = voter.node.read

    async def traced(query):
        reads.append([])
        voter.db.set_trace_callback(reads[-1].append)
        return await read(query)

    voter.node.read = traced
    assert asyncio.run(voter.ask("GET", path)).status == 200
    assert max(sum("IFNULL(backlog, 'delayed')" in sql for sql in each) for each in reads) == 1
