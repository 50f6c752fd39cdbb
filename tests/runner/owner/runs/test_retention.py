"""The owner prunes expired history in small steps, without delaying other work."""

import asyncio
from typing import Any

import pytest

from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.ops.management_ops import CancelOp, Operation
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Delete, Materialise, Prune, Trigger
from fencepost.runner.checkpoint.records import Run
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.owner import retention
from fencepost.runner.owner.retention import RetentionScan, ScanResult, scan_expired
from fencepost.runner.owner.trusted_time import TimeEstimate
from tests.support.checkpoint import CheckpointDriver, spec
from tests.support.clock import simulate
from tests.support.history import read_history
from tests.support.runner import FakeWorker, Voter, running, tick, trigger_run, voter

DAY_MS = 86_400_000


def prunes(commands: list[ops.Command]) -> list[Prune]:
    return [op for command in commands for op in command.ops if isinstance(op, Prune)]


def test_old_runs_are_pruned_while_new_ones_launch() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(tick(every_s=10, retention_s=20))
            worker = FakeWorker(one, slots=1)
            done = []
            for _ in range(9):
                claim = await worker.launched()
                done.append(claim.binding.run_id)
                assert (await worker.report(worker.finish(claim))).kind == "recorded"
                worker.drop(claim)
            runs = [row.run_id for row in read_history(one.log.db, limit=99)]
            assert done[0] not in runs
            assert done[-1] in runs
            assert set(runs) <= set(done)
            gone = await worker.report(worker.finish_of(done[0]))
            assert gone.kind == "no_such_run"
            assert {op.schedule_id for op in prunes(one.log.commands)} == {runs_of(one)}
            assert len(prunes(one.log.commands)) < 15, "found nothing: looked at a minute later"

    simulate(scenario)


def runs_of(one: Any) -> str:
    return str(queries.schedules(one.log.db)[0].schedule_id)


def test_a_takeover_with_untrusted_clocks_prunes_nothing() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(tick(every_s=3_600, retention_s=60))
            await trigger_run(one, "t1")
            await one.runner.submit(CancelOp(Operation("operator", "c1", "d"), one.runs()[0].run_id))
            owned = one.runner.owned
            assert owned is not None
            owned.served.served_s = 1_000.0
            assert owned.retention_after == ""
            one.clock.step_ms += 40 * DAY_MS
            await asyncio.sleep(2.0)
            assert isinstance(owned.time_estimate, TimeEstimate)
            assert owned.time_estimate.stepped
            assert owned.retention_after is None
            assert len(one.runs()) == 1
            owned.time_estimate = None
            assert owned.retention_after is None, "nor before the first look at the clocks"

    simulate(scenario)


def full_checkpoint(schedules: int, runs_each: int) -> CheckpointDriver:
    driver = CheckpointDriver(now_ms=DAY_MS)
    driver.acquire()
    names = [f"s{n:03d}" for n in range(schedules)]
    assert driver.apply(*(spec(name, schedule_id=name, retention_s=60) for name in names)).kind == "done"
    for name in names:
        for n in range(runs_each):
            key = f"{DAY_MS:012x}"
            operation = driver.operation(f"{key[:8]}-{key[8:]}-7000-8000-{n:04x}{name.encode().hex()}")
            made = driver.do(Trigger(operation, "demo", name))
            driver.cancel(made.detail["run_id"])
    return driver


def grow(sweep: RetentionScan, schedule_id: str, runs: int) -> None:
    made = OpResult("done", detail={"runs": ["r"] * runs})
    sweep.on_committed(Materialise(schedule_id, 1, 0, 0, missed=(), due=()), made, 0.0)


def forget(driver: CheckpointDriver, sweep: RetentionScan, served_s: float) -> list[str]:
    """Propose and commit what the sweep has to forget at an instant; return of which schedules."""
    prunes = sweep.due_prunes(served_s, driver.now_ms, lambda _: False)
    assert sum(op.limit for op in prunes) <= retention.MAX_ROWS
    for op in prunes:
        sweep.on_committed(op, driver.do(op), served_s)
    return [op.schedule_id for op in prunes]


def test_one_scan_is_bounded_and_a_round_reaches_every_schedule(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(retention, "MAX_SCANNED", 10)
    monkeypatch.setattr(retention, "MAX_PRUNES", 3)
    monkeypatch.setattr(retention, "MAX_ROWS", 6)
    driver = full_checkpoint(25, 3)
    driver.now_ms = DAY_MS + 30 * DAY_MS
    sweep = RetentionScan(60.0)
    assert sweep.due_cursor(0.0) is None, "a new owner has better things to do"
    looks = []
    while not looks or looks[-1].reached is not None:
        served_s = sweep.at_s
        after = sweep.due_cursor(served_s)
        assert after is not None
        looks.append(scan_expired(driver.db, after, driver.now_ms, driver.now_ms))
        sweep.record_scan(looks[-1], served_s)
        assert sweep.at_s - served_s == (retention.NEXT_SCAN_S if looks[-1].reached else 60.0)
    names = [f"s{n:03d}" for n in range(25)]
    assert [list(each.found) for each in looks] == [names[:10], names[10:20], names[20:]]
    served_s, turns = 100.0, []
    while (wait_s := sweep.wait_s(served_s)) is not None:
        served_s += wait_s
        turns.append(forget(driver, sweep, served_s))
    assert all(0 < len(each) <= 3 for each in turns)
    assert [name for each in turns for name in each][:25] == names, "each has its turn before any has a second one"
    assert driver.db.execute("SELECT COUNT(*) FROM runs").fetchone() == (0,)


def test_a_recently_pruned_schedule_is_pruned_again_after_a_few_runs() -> None:
    some, none = OpResult("done", detail={"runs": 3}), OpResult("done", detail={"runs": 0, "skips": 0})
    sweep = RetentionScan(60.0)
    grow(sweep, "a", 99)
    assert sweep.wait_s(0.0) is None, "nobody knows of anything to forget"
    sweep.record_scan(ScanResult(("a", "b"), None), 10.0)
    assert [op.schedule_id for op in sweep.due_prunes(10.0, 7, lambda one: one == "a")] == ["b"], (
        "a cannot be pruned now"
    )
    sweep.on_committed(Prune("b", 7, 1), none, 10.0)
    sweep.on_committed(Prune("a", 7, 1), OpResult("done", detail={"skips": 3, "more": True}), 10.0)
    assert sweep.wait_s(10.0) == pytest.approx(retention.NEXT_PRUNE_S), "there is more, and it waits for nothing else"
    assert sweep.due_prunes(10.0, 7, lambda _: False) == ()
    assert sweep.due_prunes(11.0, 7, lambda _: False) == (Prune("a", 7, retention.MAX_ROWS),)
    sweep.on_committed(Prune("a", 7, 1), some, 11.0)
    grow(sweep, "a", retention.PRUNE_EVERY_RUNS - 1)
    grow(sweep, "b", 99)
    assert sweep.wait_s(11.0) is None, "b had nothing: the round will find it"
    grow(sweep, "a", 1)
    assert sweep.wait_s(99.0) == 0.0


def test_pruning_keeps_up_with_a_thousand_one_second_schedules() -> None:
    """Counted in turns, as the owner takes them: 1,000 runs a second are forgotten with half of the turns to spare."""
    schedules = [f"s{n:04d}" for n in range(1_000)]
    surplus, most, sweep = dict.fromkeys(schedules, 0), 0, RetentionScan(60.0)
    sweep.new_runs.update(surplus)
    for second in range(60):
        for schedule_id in schedules:
            surplus[schedule_id] += 1
            grow(sweep, schedule_id, 1)
        for n in range(round(0.5 / retention.NEXT_PRUNE_S)):
            served_s = second + n * retention.NEXT_PRUNE_S
            for op in sweep.due_prunes(served_s, 0, lambda _: False):
                gone = min(surplus[op.schedule_id], op.limit // 2)  # a run and its attempt
                surplus[op.schedule_id] -= gone
                detail = {"runs": gone, "more": 2 * gone == op.limit}
                sweep.on_committed(op, OpResult("done", detail=detail), served_s)
        most = max(most, *surplus.values())
    assert most <= 3 * retention.PRUNE_EVERY_RUNS


async def ran_each_second(one: Voter, count: int) -> list[str]:
    worker, done = FakeWorker(one, slots=1), []
    for _ in range(count):
        claim = await worker.launched()
        done.append(claim.binding.run_id)
        await worker.report(worker.finish(claim))
        worker.drop(claim)
    return done


def left_of(one: Voter, done: list[str]) -> list[str]:
    return [row.run_id for row in one.runs() if isinstance(row, Run) and row.run_id in done]


def test_keep_bounds_the_retained_runs_under_continuous_load() -> None:
    async def scenario() -> None:
        one = voter(linger_s=2.0)
        async with running(one):
            await one.apply(tick(every_s=1, keep=5))
            done = await ran_each_second(one, 150)
            left = left_of(one, done)
            assert left == done[-len(left) :]
            assert 5 <= len(left) <= 5 + retention.PRUNE_EVERY_RUNS + 1
            assert len(prunes(one.log.commands)) <= 150 / retention.PRUNE_EVERY_RUNS + 5, "not one command for each run"

    simulate(scenario)


def test_a_finished_run_stays_for_a_minute_regardless_of_keep() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(tick(every_s=1, keep=1, retention_s=1))
            done = await ran_each_second(one, 200)
            assert 60 <= len(left_of(one, done)) <= 60 + retention.PRUNE_EVERY_RUNS + 2

    simulate(scenario)


def test_lowering_keep_prunes_the_excess_promptly() -> None:
    async def scenario() -> None:
        one = voter(linger_s=2.0)
        async with running(one):
            await one.apply(tick(every_s=1))
            done = await ran_each_second(one, 400)
            await one.apply(tick(every_s=3_600, keep=5), key="k2")
            await asyncio.sleep(70.0)
            assert left_of(one, done) == done[-5:]
            times_ms = [command.now_ms for command in one.log.commands if prunes([command])]
            assert len(times_ms) >= 4, "each holds the voters for some milliseconds only"
            assert times_ms[-1] - times_ms[0] < 1_000, "and the next one waits for no other cause"

    simulate(scenario)


def test_deleted_schedules_are_pruned_too() -> None:
    driver = full_checkpoint(1, 1)
    driver.do(Delete(driver.operation(), "demo", "s000"))
    later_ms = 31 * DAY_MS
    assert scan_expired(driver.db, "", later_ms, later_ms) == ScanResult(("s000",), None)
    assert scan_expired(driver.db, "s000", later_ms, later_ms) == ScanResult((), None)
