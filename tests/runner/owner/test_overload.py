"""Backpressure, batched skips and fair shares; whole scenarios are in tests/explore/simulate/test_overload.py."""

import asyncio
from collections import Counter

import pytest
from msgspec.structs import replace

from fencepost.runner.checkpoint.ops.attempt_ops import FenceOp
from fencepost.runner.checkpoint.ops.schedule_ops import Materialise, Trigger
from fencepost.runner.checkpoint.ops.versions import required_version
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.owner.op_queue import OpQueue
from fencepost.runner.owner.overload import MIN_SHARE_OPS, SHORTEST_TURNS_PER_S, Backlogs
from fencepost.runner.planning.due_schedules import (
    Contention,
    next_fire_time_of,
    plan_catch_up,
    plan_due,
    split_deferred,
)
from fencepost.runner.planning.next_fire_times import NextFireTimes
from tests.support.clock import simulate
from tests.support.occurrences import JOB, ScheduleDriver
from tests.support.rows import NOON_MS, schedule
from tests.support.runner import FakeWorker, operation, running, tick, voter


async def deferred_site(overlap, outage_s=0, version=2):
    """Plan five one-second occurrences at once; the first `outage_s` fell due in an outage and the rest under load."""
    site = ScheduleDriver()
    await site.apply(JOB | {"every_s": 1, "overlap": overlap})
    (row,) = queries.schedules(site.db)
    site.clock.now_ms += 5_000
    (plan,), _ = plan_catch_up(row, site.clock.now_ms)
    for part in split_deferred(row, plan, row.watermark_ms + outage_s * 1_000, version):
        assert site.live.commit(part).kind == "done"
    return site


def launched_seconds(site):
    return [round(hours * 3_600) for hours in site.drain()]


@pytest.mark.parametrize(
    ("overlap", "outage_s", "expected"),
    [
        ("skip", 0, [1]),
        ("skip", 3, [1, 2, 3]),
        ("queue_one", 0, [1, 2]),
        ("queue_all", 0, [1, 2, 3, 4, 5]),
        ("allow", 0, [1, 2, 3, 4, 5]),
        ("cancel_previous", 0, [5]),
    ],
)
@pytest.mark.parametrize("version", [1, 2])
async def test_deferred_occurrences_meet_the_overlap_policy(overlap, outage_s, expected, version):
    site = await deferred_site(overlap, outage_s, version)
    assert launched_seconds(site) == expected
    assert queries.counts_by_state(site.db)["Skipped"] == 5 - len(expected)


@pytest.mark.parametrize(("version", "expected"), [(1, [1, 1]), (2, [2])])
def test_a_deferred_plan_is_one_operation_only_from_cluster_version_2(version, expected):
    row = schedule("a", spec=tick())
    (plan,), _ = plan_catch_up(row, NOON_MS + 5_000)
    assert list(map(required_version, split_deferred(row, plan, NOON_MS, version))) == expected


@pytest.mark.parametrize("fields", [{"deferred": -1}, {"deferred": 3}, {"deferred": 1, "caught_up": 1}])
async def test_an_invalid_deferred_count_is_refused(fields):
    site = await deferred_site("skip")
    (row,) = queries.schedules(site.db)
    site.clock.now_ms += 3_000
    (plan,), _ = plan_catch_up(row, site.clock.now_ms)
    assert site.live.commit(replace(plan, **fields)).reason == "malformed_plan"


async def test_backfill_replays_a_batch_of_skips():
    site = await deferred_site("skip")
    await site.backfill(1 / 3_600, 5 / 3_600, include_skipped=True)
    assert launched_seconds(site) == [1, 2, 3, 4, 5]


def test_a_blocked_schedule_records_skips_in_batches_and_resumes_when_its_run_finishes(monkeypatch):
    monkeypatch.setattr(Backlogs, "record_skips", lambda *_: True)

    async def scenario():
        one = voter()
        async with running(one):
            await one.apply(tick())
            worker = FakeWorker(one)
            claim = await worker.launched()
            await asyncio.sleep(14.5)
            plans = [op for command in one.log.commands for op in command.ops if isinstance(op, Materialise)]
            assert [len(op.due) for op in plans] == [1, 1, 1, 4, 1, 4]
            await worker.report(worker.finish(claim))
            await asyncio.sleep(0.1)
            assert one.states() == ["Succeeded", "Pending"]
            assert queries.counts_by_state(one.log.db)["Skipped"] == 13

    simulate(scenario)


@pytest.mark.parametrize(("per_s", "batched"), [(90, False), (150, True)])
def test_skips_are_batched_only_at_a_sustained_high_rate(per_s, batched):
    backlogs = Backlogs()
    assert any(backlogs.record_skips("a", per_s, second * 1_000) for second in range(30)) is batched


def test_waiting_runs_delay_only_their_own_namespaces_planning():
    rows = [schedule(f"{name}{n}", spec=tick(namespace=name)) for name in "ab" for n in range(20)]
    known = {row.schedule_id: next_fire_time_of(row) for row in rows}
    plans = plan_due(rows, known, NOON_MS + 1_000, 20, contention=Contention({"a": 30_000}, lambda _: None))
    assert Counter(op.schedule_id[0] for op, _ in plans) == {"a": 1, "b": 10}


def test_a_new_owner_reads_a_small_namespace_in_its_first_turn():
    fire_times = NextFireTimes()
    fire_times.queue_all({f"s{n}": "large" for n in range(1_000)} | {"payout": "small"})
    assert "payout" in fire_times.schedules_to_read(NOON_MS)


async def test_a_busy_worker_starves_neither_other_workers_nor_api_requests():
    queue = OpQueue()
    queue.open()
    others = [FenceOp("r", 1, "why", "quiet"), Trigger(operation("t"), "demo", "tick")]
    queue.put([*(FenceOp("r", 1, "why", f"busy/{n}") for n in range(100)), *others])
    assert [entry.op for entry in queue.drain(3, 10_000)][1:] == others


def test_turns_shrink_for_a_quiet_namespace_but_not_indefinitely():
    backlogs = Backlogs()
    assert backlogs.take_budget(300, 0, {"quiet": 0}) == 300
    backlogs.record_turn(0, {"busy"}, ())
    assert backlogs.take_budget(300, 0, {"busy": 0}) == 300
    budgets = [backlogs.take_budget(300, 0, {"quiet": 0}) for _ in range(SHORTEST_TURNS_PER_S + 1)]
    assert budgets == [MIN_SHARE_OPS] * SHORTEST_TURNS_PER_S + [100]


@pytest.mark.parametrize(
    ("due_ms", "claimed", "expected_ms"),
    [
        ({"quiet": 15}, "busy", 15),
        ({"quiet": 100, "busy": 15}, "busy", 0),
        ({}, "quiet", 40),
        ({"other": 30}, "quiet", 30),
        ({"other": -5}, "quiet", 0),
    ],
)
def test_turns_pause_only_for_an_imminent_quiet_launch(due_ms, claimed, expected_ms):
    backlogs = Backlogs()
    backlogs.record_turn(0, {"busy"}, ())
    backlogs.record_claim(claimed, "run", 0)
    assert backlogs.take_pause_ms(0, due_ms) == expected_ms
    assert backlogs.take_pause_ms(0, {}) == 0


def test_a_quiet_worker_that_never_requests_permits_costs_a_tenth_of_the_time():
    backlogs, paused_ms = Backlogs(), 0
    for now_ms in range(0, 20_000, 50):
        backlogs.record_turn(now_ms, {"busy"}, ())
        backlogs.record_claim("quiet", f"run{now_ms}", now_ms)
        paused_ms += backlogs.take_pause_ms(now_ms, {})
    assert paused_ms == pytest.approx(2_000, rel=0.1)


def test_a_backlog_that_clears_every_second_is_not_overload():
    backlogs = Backlogs()
    for now_ms in range(0, 5_000, 100):
        backlogs.record_turn(now_ms, {"bursty"} if now_ms % 1_000 else (), {"jobs"})
    assert backlogs.overloaded(5_000) == {"jobs": 0}
