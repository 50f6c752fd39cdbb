"""A shadow schedule launches nothing. After it leaves shadow mode, it runs from its next occurrence."""

import asyncio

import pytest
from msgspec.structs import replace

from fencepost.runner.calendar import Timing, plan, plan_shadow
from fencepost.runner.calendar.exclusions import compile_exclusions, parse_exclusion
from fencepost.runner.checkpoint.ops.schedule_ops import SetEnabled
from fencepost.runner.checkpoint.records import Run, SkipRange
from fencepost.runner.planning.due_schedules import next_fire_time_of, plan_due
from fencepost.runner.schedule_spec import AnyOf, At, CatchUp, Cron, Every, TriggerSpec
from tests.support.clock import simulate
from tests.support.rows import MINUTE_MS, NOON_MS, schedule, spec
from tests.support.runner import FakeWorker, Voter, operation, running, trigger_run, voter

HOUR_MS = 60 * MINUTE_MS
TENS = Cron("*/10 * * * * *")
UNLIMITED = CatchUp(window_s=30 * 86_400, policy="all", limit=1_000)


def skipped(one: Voter) -> list[tuple[int, int, int, str]]:
    """Return first and last instant of each range in seconds after noon, how many it holds, and why."""
    ranges = [row for row in one.runs() if isinstance(row, SkipRange)]
    return [((r.first_ms - NOON_MS) // 1000, (r.last_ms - NOON_MS) // 1000, r.count, r.reason) for r in ranges]


def ran(one: Voter) -> list[int]:
    """Return the planned instants of runs in seconds after noon."""
    runs = [row for row in one.runs() if isinstance(row, Run)]
    return [(run.scheduled_for_ms - NOON_MS) // 1000 for run in runs if run.scheduled_for_ms is not None]


def test_occurrences_are_recorded_but_not_run_until_shadow_mode_ends() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            worker = FakeWorker(one)
            await worker.poll()
            await one.apply(spec("tick", TENS, shadow=True))
            await asyncio.sleep(45)
            assert skipped(one) == [(10, 40, 4, "shadow")]
            assert (await worker.poll()).claims == []
            await one.apply(spec("tick", TENS), key="k2")
            await asyncio.sleep(10)
            assert ran(one) == [50], "what was due in the shadow stays as it is"
            assert skipped(one) == [(10, 40, 4, "shadow")]

    simulate(scenario)


def test_occurrences_due_without_an_owner_are_shadow_skips_too() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(spec("tick", Cron("*/10 * * * *"), shadow=True, catch_up=UNLIMITED))
        one.clock.step_ms += 2 * HOUR_MS
        two = voter(one.log, name="node2")
        two.clock.step_ms += 2 * HOUR_MS
        async with running(two):
            await two.apply(spec("tick", Cron("*/10 * * * *"), catch_up=UNLIMITED), key="k2")
            await asyncio.sleep(1)
            assert (ran(two), skipped(two)) == ([], [(600, 7_200, 12, "shadow")])

    simulate(scenario)


def test_disabled_time_in_shadow_mode_is_not_caught_up_as_runs() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(spec("tick", TENS, shadow=True, catch_up=UNLIMITED))
            await one.runner.submit(SetEnabled(operation("d1"), "demo", "tick", enabled=False))
            await asyncio.sleep(35)
            await one.runner.submit(SetEnabled(operation("e1"), "demo", "tick", enabled=True, catch_up=True))
            await asyncio.sleep(1)
            assert (ran(one), skipped(one)) == ([], [(10, 30, 3, "shadow")])

    simulate(scenario)


def test_a_manual_trigger_runs_in_shadow_mode() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(spec("tick", TENS, shadow=True))
            await trigger_run(one)
            claim = await FakeWorker(one).launched()
            await asyncio.sleep(15)
            assert one.states() == ["Active"], claim
            assert skipped(one) == [(10, 10, 1, "shadow")], "not `overlap`: nothing would have run"

    simulate(scenario)


@pytest.mark.parametrize(
    "trigger", [Cron("*/7 * * * *"), Every(420), At((NOON_MS + 1, NOON_MS + HOUR_MS)), AnyOf((Every(60), Every(90)))]
)
def test_shadow_mode_records_would_be_runs_and_keeps_calendar_skips(trigger: TriggerSpec) -> None:
    free = compile_exclusions([parse_exclusion("sun 13:00-14:00")], {})  # the day of `NOON_MS` is a Sunday
    when = Timing(trigger, "UTC", NOON_MS, exclusions=free)
    until_ms = NOON_MS + 3 * HOUR_MS
    real, shadow = plan(when, UNLIMITED, NOON_MS, until_ms), plan_shadow(when, NOON_MS, until_ms)
    assert sum(each.count for each in shadow.missed if each.reason == "shadow") == len(real.due)
    assert [each for each in shadow.missed if each.reason != "shadow"] == list(real.missed)
    assert (shadow.due, shadow.until_ms, shadow.next_ms) == ((), until_ms, real.next_ms)


def test_a_shadow_plan_returns_the_next_fire_time() -> None:
    row = schedule("s1", Every(2))
    row = replace(row, spec=replace(row.spec, shadow=True))
    ((op, fire_time),) = plan_due([row], {"s1": next_fire_time_of(row)}, NOON_MS + 5_000, 10)
    assert (op.due, [(each.first_ms, each.last_ms) for each in op.missed]) == ((), [(NOON_MS + 2_000, NOON_MS + 4_000)])
    assert fire_time is not None
    assert fire_time.next_ms == NOON_MS + 6_000
