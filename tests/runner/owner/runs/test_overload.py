"""How an overloaded owner defers occurrences, batches skips and shares its turns among namespaces.

A *turn* is one batch of operations that the owner commits. A namespace is *busy* if recent turns left some of its due
work undone, and *quiet* otherwise. Whole scenarios are in tests/explore/simulate/test_overload.py.
"""

import asyncio
from collections import Counter

import pytest
from msgspec.structs import replace

from fencepost.runner.checkpoint.ops.attempt_ops import FenceOp
from fencepost.runner.checkpoint.ops.schedule_ops import Materialise, Trigger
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

HOUR_S = 3_600
"""`ScheduleDriver` takes and returns times in hours."""
FULL_TURN_OPS = 300


async def plan_late(overlap, outage_s=0):
    """Plan the occurrences of seconds 1 to 5 at once, and return the driver.

    The first `outage_s` of them fell due during an outage, so they all queue. The rest were *deferred* by load, so the
    overlap policy applies to them as if they had been planned on time.
    """
    driver = ScheduleDriver()
    await driver.apply(JOB | {"every_s": 1, "overlap": overlap})
    (row,) = queries.schedules(driver.db)
    driver.clock.now_ms += 5_000
    (plan,), _ = plan_catch_up(row, driver.clock.now_ms)
    for part in split_deferred(row, plan, row.watermark_ms + outage_s * 1_000):
        assert driver.live.commit(part).kind == "done"
    return driver


def launched_seconds(driver):
    """Run all waiting runs, and return the second for which each launch so far was scheduled."""
    return [round(hours * HOUR_S) for hours in driver.drain()]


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
async def test_deferred_occurrences_meet_the_overlap_policy(overlap, outage_s, expected):
    driver = await plan_late(overlap, outage_s)
    assert launched_seconds(driver) == expected
    assert queries.counts_by_state(driver.db)["Skipped"] == 5 - len(expected)


def test_a_deferred_plan_is_one_operation():
    row = schedule("a", spec=tick())
    (plan,), _ = plan_catch_up(row, NOON_MS + 5_000)
    assert [op.deferred for op in split_deferred(row, plan, NOON_MS)] == [4]


@pytest.mark.parametrize("fields", [{"deferred": -1}, {"deferred": 3}, {"deferred": 1, "caught_up": 1}])
async def test_an_invalid_deferred_count_is_refused(fields):
    """The plan has three occurrences. It cannot defer them all, or both defer and catch up."""
    driver = await plan_late("skip")
    (row,) = queries.schedules(driver.db)
    driver.clock.now_ms += 3_000
    (plan,), _ = plan_catch_up(row, driver.clock.now_ms)
    assert driver.live.commit(replace(plan, **fields)).reason == "malformed_plan"


async def test_backfill_replays_a_batch_of_skips():
    driver = await plan_late("skip")
    await driver.backfill(1 / HOUR_S, 5 / HOUR_S, include_skipped=True)
    assert launched_seconds(driver) == [1, 2, 3, 4, 5]


def test_a_blocked_schedule_records_skips_in_batches_and_resumes_when_its_run_finishes(monkeypatch):
    monkeypatch.setattr(Backlogs, "record_skips", lambda *_: True)  # batch at any rate of skips

    async def scenario():
        owner = voter()
        async with running(owner):
            await owner.apply(tick())
            worker = FakeWorker(owner)
            claim = await worker.launched()
            await asyncio.sleep(14.5)
            plans = [op for command in owner.log.commands for op in command.ops if isinstance(op, Materialise)]
            # The first plan made the run. Each later one records skips, and two of them record four at once.
            assert [len(op.due) for op in plans] == [1, 1, 1, 4, 1, 4]
            await worker.report(worker.finish(claim))
            await asyncio.sleep(0.1)
            assert owner.states() == ["Succeeded", "Pending"]
            assert queries.counts_by_state(owner.log.db)["Skipped"] == 13

    simulate(scenario)


@pytest.mark.parametrize(("per_s", "batched"), [(90, False), (150, True)])
def test_skips_are_batched_only_at_a_sustained_high_rate(per_s, batched):
    backlogs = Backlogs()
    assert any(backlogs.record_skips("a", per_s, second * 1_000) for second in range(30)) is batched


def test_waiting_runs_delay_only_their_own_namespaces_planning():
    rows = [schedule(f"{name}{n}", spec=tick(namespace=name)) for name in "ab" for n in range(20)]
    fire_times = {row.schedule_id: next_fire_time_of(row) for row in rows}
    contention = Contention(claims={"a": 30_000}, deferred_since_ms=lambda _: None)
    plans = plan_due(rows, fire_times, NOON_MS + 1_000, limit=20, contention=contention)
    # Each namespace gets half of the limit. After its first plan, "a" spends its half on claims of its waiting runs.
    assert Counter(op.schedule_id[0] for op, _ in plans) == {"a": 1, "b": 10}


def test_a_new_owner_reads_a_small_namespace_in_its_first_turn():
    fire_times = NextFireTimes()
    fire_times.queue_all({f"s{n}": "large" for n in range(1_000)} | {"payout": "small"})
    assert "payout" in fire_times.schedules_to_read(NOON_MS)


async def test_a_busy_worker_starves_neither_other_workers_nor_api_requests():
    queue = OpQueue()
    queue.open()
    from_busy_worker = [FenceOp("r", 1, "why", worker=f"busy/{n}") for n in range(100)]
    from_quiet_worker = FenceOp("r", 1, "why", worker="quiet")
    from_api = Trigger(operation("t"), "demo", "tick")
    queue.put([*from_busy_worker, from_quiet_worker, from_api])
    turn = [entry.op for entry in queue.drain(max_ops=3, max_bytes=10_000)]
    assert turn == [from_busy_worker[0], from_quiet_worker, from_api]


def test_turns_shrink_for_a_quiet_namespace_but_not_indefinitely():
    backlogs = Backlogs()

    def budget_when_due(namespace):
        return backlogs.take_budget(FULL_TURN_OPS, now_ms=0, due_ms={namespace: 0})

    assert budget_when_due("quiet") == FULL_TURN_OPS  # no namespace is busy yet
    backlogs.record_turn(0, unplanned={"busy"}, unclaimed=())
    assert budget_when_due("busy") == FULL_TURN_OPS
    for _ in range(SHORTEST_TURNS_PER_S):
        assert budget_when_due("quiet") == MIN_SHARE_OPS
    assert budget_when_due("quiet") == FULL_TURN_OPS // 3  # this second's shortest turns are used up


@pytest.mark.parametrize(
    ("due_ms", "claimed", "expected_ms"),
    [
        ({"quiet": 15}, "busy", 15),  # until the quiet namespace is due
        ({"quiet": 100, "busy": 15}, "busy", 0),  # the quiet namespace is not due soon enough
        ({}, "quiet", 40),  # for the permit request of the quiet namespace's claim
        ({"other": 30}, "quiet", 30),  # but only until another quiet namespace is due
        ({"other": -5}, "quiet", 0),  # and not at all if that one is overdue
    ],
)
def test_turns_pause_only_for_an_imminent_quiet_launch(due_ms, claimed, expected_ms):
    backlogs = Backlogs()
    backlogs.record_turn(0, unplanned={"busy"}, unclaimed=())
    backlogs.record_claim(claimed, "run", 0)
    assert backlogs.take_pause_ms(0, due_ms) == expected_ms
    assert backlogs.take_pause_ms(0, {}) == 0  # a claim causes at most one pause


def test_a_quiet_worker_that_never_requests_permits_costs_a_tenth_of_the_time():
    backlogs = Backlogs()
    duration_ms = 20_000
    paused_ms = 0
    for now_ms in range(0, duration_ms, 50):
        backlogs.record_turn(now_ms, unplanned={"busy"}, unclaimed=())
        backlogs.record_claim("quiet", f"run{now_ms}", now_ms)
        paused_ms += backlogs.take_pause_ms(now_ms, {})
    assert paused_ms == pytest.approx(duration_ms / 10, rel=0.1)


def test_a_backlog_that_clears_every_second_is_not_overload():
    backlogs = Backlogs()
    for now_ms in range(0, 5_000, 100):
        has_cleared = now_ms % 1_000 == 0
        backlogs.record_turn(now_ms, unplanned=() if has_cleared else {"bursty"}, unclaimed={"always-behind"})
    assert backlogs.overloaded(5_000) == {"always-behind": 0}  # since time 0
