"""A large burst is planned as fast as it is claimed, and the wait makes no occurrence a misfire."""

import asyncio
from collections import Counter

import pytest
from msgspec.structs import replace

from fencepost.models.jobs import JobBody
from fencepost.runner.calendar import Timing, plan
from fencepost.runner.calendar.planning import MAX_COUNTED
from fencepost.runner.checkpoint.ops.attempt_ops import ClaimOp
from fencepost.runner.checkpoint.ops.job_ops import StartJobs, SubmitJob
from fencepost.runner.checkpoint.ops.schedule_ops import Materialise, SetEnabled
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schedules.planned import Need
from fencepost.runner.ids import format_timestamp, run_id
from fencepost.runner.management.definitions.job import job_spec
from fencepost.runner.owner import turn
from fencepost.runner.owner.overload import Backlogs
from fencepost.runner.planning import next_fire_times
from fencepost.runner.planning.due_schedules import NextFireTime
from fencepost.runner.schedule_spec import At, CatchUp, Every, Missed, PoolSpec
from fencepost.worker.protocol import PermitRequest, Reports, TaskTarget
from fencepost.worker.protocol.task_form import TaskForm
from tests.support.checkpoint import CLUSTER
from tests.support.clock import simulate
from tests.support.rows import NOON_MS, schedule, spec
from tests.support.runner import FakeWorker, operation, running, voter

DUE_MS = NOON_MS + 10_000
NO_CATCH_UP = CatchUp(policy="none")
SLOTS = 80


def burst(size, **changes):
    return [spec(f"s{n}", At((DUE_MS,)), schedule_id=f"s{n}", **changes) for n in range(size)]


async def execute(one, worker, size, job_s):
    """Run jobs that take `job_s` until `size` have succeeded."""
    while queries.counts_by_state(one.log.db)["Succeeded"] < size:
        claims = (await worker.poll(1.0)).claims
        for claim in claims:
            worker.hold(claim)
        requests = (PermitRequest(claim.binding, "x") for claim in claims)
        await one.admission.permits(worker.principal, worker.permits(*requests))
        await asyncio.sleep(job_s)
        await one.admission.reports(worker.principal, Reports(1, worker.next_number(), [*map(worker.finish, claims)]))
        for claim in claims:
            worker.drop(claim)


def run_burst(size, job_s, *others, **changes):
    """Execute a burst on one worker, beside an idle one for `others`; return the commands."""
    commands = []

    async def scenario():
        one = voter()
        async with running(one):
            pools = (PoolSpec("default", SLOTS), PoolSpec("other", 1))
            await one.apply(*burst(size, **changes), *others, pools=pools)
            await asyncio.sleep(9)
            await FakeWorker(one, "idle", pools=frozenset({"other"})).poll()
            await execute(one, FakeWorker(one, slots=SLOTS, pools=frozenset({"default"})), size, job_s)
            commands.extend(one.log.commands)

    simulate(scenario)
    return commands


def claims_its_last_runs_at_once(commands):
    """Return whether the last command that plans also claims as many runs."""
    *_, last = (Counter(map(type, each.ops)) for each in commands if Materialise in map(type, each.ops))
    return last[ClaimOp] >= last[Materialise]


@pytest.mark.parametrize(("job_s", "is_paced"), [(0.01, True), (0.9, False)])
def test_runs_are_stored_as_pending_only_if_slots_turn_over_slowly(job_s, is_paced):
    commands = run_burst(5 * SLOTS, job_s)
    assert claims_its_last_runs_at_once(commands) is is_paced


def test_a_paced_burst_does_not_hold_up_another_pool_of_its_namespace():
    other = spec("other", At((DUE_MS + 1,)), pool="other")
    commands = run_burst(4 * SLOTS, 0.1, other)
    claims = [op.worker for command in commands for op in command.ops if isinstance(op, ClaimOp)]
    assert claims.index("idle") == SLOTS
    assert sum(any(isinstance(op, Materialise) for op in command.ops) for command in commands) < 30


@pytest.mark.parametrize(("policy", "is_paced"), [("latest", True), ("none", False)])
def test_occurrences_that_a_failover_would_skip_are_stored_once_they_are_overdue(policy, is_paced, monkeypatch):
    monkeypatch.setattr(turn, "MAX_DEFERRAL_MS", 50)
    commands = run_burst(5 * SLOTS, 0.1, catch_up=CatchUp(policy=policy))
    assert claims_its_last_runs_at_once(commands) is is_paced


@pytest.mark.parametrize(("job_s", "is_paced"), [(0.01, True), (0.9, False)])
def test_one_off_jobs_are_claimed_as_they_start_while_slots_turn_over_quickly(job_s, is_paced):
    async def scenario():
        one, size = voter(), 5 * SLOTS
        async with running(one):
            await one.apply(pools=(PoolSpec("default", SLOTS),))
            specs = (
                job_spec(JobBody(namespace="demo", id=f"j{n}", call=TaskTarget("noop", {})), DUE_MS)
                for n in range(size)
            )
            await one.runner.submit_all(
                [SubmitJob(operation(each.name), replace(each, schedule_id=each.name), None, False) for each in specs]
            )
            await asyncio.sleep(9)
            await execute(one, FakeWorker(one, slots=SLOTS, tasks=[TaskForm("noop")]), size, job_s)
        *_, last = (each.ops for each in one.log.commands if StartJobs in map(type, each.ops))
        assert (
            len(next(op for op in last if type(op) is StartJobs).schedule_ids)
            == sum(type(op) is ClaimOp for op in last)
        ) is is_paced
        assert {result.kind for results in one.log.results for result in results}.isdisjoint({"denied", "refused"})

    simulate(scenario)


def with_slow_owner(monkeypatch, during_backlog, *others):
    """Plan 200 schedules without catch-up, at two a second, and call `during_backlog` after 70 s; return the plans."""
    monkeypatch.setattr(next_fire_times, "MAX_DUE", 1)
    plans = []

    async def scenario():
        one = voter()
        async with running(one):
            await one.apply(*burst(200, catch_up=NO_CATCH_UP), *others)
            for each in others:
                await one.runner.submit(SetEnabled(operation("off"), "demo", each.name, enabled=False))
            await asyncio.sleep(5)
            propose = one.node.propose

            async def propose_slowly(*args):
                await asyncio.sleep(0.5)
                return await propose(*args)

            one.node.propose = propose_slowly
            await asyncio.sleep(75)
            await during_backlog(one)
            await asyncio.sleep(60)
            plans.extend(op for command in one.log.commands for op in command.ops if isinstance(op, Materialise))

    simulate(scenario)
    return plans


def test_the_owners_backlog_makes_no_occurrence_a_misfire(monkeypatch):
    async def disable_the_last(one):
        await one.runner.submit(SetEnabled(operation("k2"), "demo", "s99", enabled=False))

    plans = with_slow_owner(monkeypatch, disable_the_last)
    assert [(op.due, op.missed, op.caught_up) for op in plans] == [((DUE_MS,), (), 0)] * 200


def test_a_backlog_does_not_excuse_a_pause(monkeypatch):
    async def enable(one):
        await one.runner.submit(SetEnabled(operation("k2"), "demo", "paused", enabled=True, catch_up=True))

    at_ms = DUE_MS + 1_000
    paused = spec("paused", At((at_ms,)), schedule_id="paused", catch_up=NO_CATCH_UP)
    (op,) = (op for op in with_slow_owner(monkeypatch, enable, paused) if op.schedule_id == "paused")
    assert (op.due, op.missed) == ((), (Missed(at_ms, at_ms, 1, "missed_window"),))


def test_a_backlog_does_not_excuse_an_outage():
    backlogs, row = Backlogs(), schedule()
    for now_ms in (NOON_MS, NOON_MS + 5_000):
        backlogs.record_turn(now_ms, {"demo"}, ())
    assert backlogs.excused_since_ms(row, NOON_MS + 6_000) == NOON_MS
    assert backlogs.excused_since_ms(row, NOON_MS + 90_000) is None
    backlogs.record_turn(NOON_MS + 90_000, {"demo"}, ())
    assert backlogs.excused_since_ms(row, NOON_MS + 91_000) == NOON_MS + 90_000


def test_the_window_and_earlier_lateness_still_apply_during_a_backlog():
    minutely, catch_up = Timing(Every(60), "UTC"), CatchUp(window_s=270, policy="none")
    assert plan(minutely, catch_up, 0, 360_000, behind_ms=0).due == (120_000, 180_000, 240_000, 300_000, 360_000)
    assert plan(minutely, catch_up, 0, 360_000, behind_ms=270_000).due == (240_000, 300_000, 360_000)


def test_a_plan_after_a_long_backlog_is_bounded():
    found = plan(Timing(Every(1), "UTC"), CatchUp(window_s=86_400), 0, 80_000_000, behind_ms=0)
    assert (len(found.due), found.until_ms, found.next_ms) == (
        MAX_COUNTED,
        MAX_COUNTED * 1_000,
        MAX_COUNTED * 1_000 + 1_000,
    )


def test_schedules_that_fall_due_together_are_planned_in_order_of_run_id(monkeypatch):
    monkeypatch.setattr(next_fire_times, "MANY_TIMERS", 0)
    fire_times, ids = next_fire_times.NextFireTimes(CLUSTER), [f"s{n}" for n in range(100)]
    for each in ids:
        fire_times.store(each, NextFireTime("demo", True, 1, 0, DUE_MS, Need("default", "command")))
    in_order = sorted(ids, key=lambda each: run_id(CLUSTER, each, format_timestamp(DUE_MS), DUE_MS))
    assert list(fire_times.schedules_to_read(DUE_MS)) == in_order


def test_an_idle_slot_of_another_pool_does_not_pace_a_burst_to_one_run_per_command():
    commands = run_burst(4 * SLOTS, 0.1, spec("later", At((DUE_MS + 3_600_000,)), pool="other"))
    assert sum(any(isinstance(op, Materialise) for op in command.ops) for command in commands) < 30
