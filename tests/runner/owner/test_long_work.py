"""Which work the owner announces, and the owner's own timeouts inside a busy window."""

import asyncio

import pytest
from msgspec.structs import replace

from fencepost.runner.checkpoint.ops.management_ops import RewindClock
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Backfill
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.owner import long_work
from fencepost.runner.owner.ticker import Ticker
from tests.support.clock import VirtualClock, simulate
from tests.support.monitored import PAGER, rule
from tests.support.runner import NOON_MS, operation, running, tick, voter

HOUR_MS = 3_600_000


def hourly(count, **changes):
    return tuple(tick(f"s{n}", every_s=3_600, **changes) for n in range(count))


def test_only_a_large_command_is_announced_and_with_its_entry():
    async def scenario():
        one = voter()
        async with running(one):
            await one.apply(*hourly(199))
            assert one.node.announced == []
            before = await one.node.barrier()
            assert (await one.apply(*hourly(200), key="k2")).kind == "done"
            planning, command = one.node.announced
            assert planning.entry_index == 0
            assert before < command.entry_index <= await one.node.barrier()

    simulate(scenario)


@pytest.mark.parametrize("failing", [2, 3])
def test_a_rule_is_announced_only_while_many_schedules_fail(monkeypatch, failing):
    async def scenario():
        one = voter()
        async with running(one):
            await one.apply(*hourly(failing))
            one.log.db.execute("UPDATE schedules SET troubled_by = 'failed'")
            assert (await one.apply(rule(), endpoints=(PAGER,), key="rule")).kind == "done"
            assert bool(one.node.announced) is (failing == 3)

    monkeypatch.setattr(long_work, "LONG_REWRITE_ROWS", 3)
    simulate(scenario)


def test_a_rewind_is_announced():
    async def scenario():
        one = voter()
        async with running(one):
            await one.runner.submit(RewindClock(operation("rewind")))
            assert one.node.announced[-1].entry_index > 0

    simulate(scenario)


def test_a_few_large_definitions_are_announced():
    async def scenario():
        one = voter()
        async with running(one):
            await one.apply(*hourly(40, target=replace(tick().target, argv=("echo", "x" * 4_000))))
            assert one.node.announced

    simulate(scenario)


@pytest.mark.parametrize(("pattern", "is_allowed"), [("command", True), ("task:billing.*", False)])
@pytest.mark.parametrize("kind", [Apply, Backfill])
def test_a_command_outside_the_callers_target_patterns_is_not_announced(kind, pattern, is_allowed):
    async def scenario():
        one = voter()
        caller = replace(operation("k2"), targets=(pattern,))
        async with running(one):
            (spec,) = hourly(1)
            await one.apply(spec)
            revision = queries.schedule_named(one.log.db, *spec.full_name).definition_revision
            past = tuple(range(NOON_MS - 200 * HOUR_MS, NOON_MS, HOUR_MS))
            op = Apply(caller, (), hourly(200)) if kind is Apply else Backfill(caller, *spec.full_name, revision, past)
            result = await one.runner.submit(op)
            assert (result.reason != "out_of_scope") is is_allowed
            assert bool(one.node.announced) is is_allowed

    simulate(scenario)


def test_the_watchdog_waits_for_followers_inside_the_window():
    async def scenario():
        one = voter()
        async with running(one):
            for name in ("first", "second"):
                one.node.busy_until_mono_s = one.clock.mono_s() + 5
                one.node.unblocked.clear()
                asyncio.get_running_loop().call_later(4.5, one.node.unblocked.set)
                await one.apply(tick(name), key=name)
            assert one.node.resigned == []

    simulate(scenario)


def test_requests_that_keep_opening_windows_do_not_hide_a_stuck_loop(monkeypatch):
    monkeypatch.setattr(Ticker, "run", lambda *_: asyncio.Event().wait())

    async def scenario():
        one = voter()
        one.node.busy_until_mono_s = float("inf")
        async with running(one):
            await asyncio.sleep(7.5)
            assert one.node.resigned == ["the owner's loop has stalled for 1 s"]

    simulate(scenario)


def test_a_fast_clock_does_not_decide_alone_while_the_followers_are_busy():
    async def scenario():
        one = voter(voters=3)
        one.clock.step_ms += 4_000  # too little to count as a step
        correct = VirtualClock(NOON_MS)
        one.node.peers = [correct, correct]
        async with running(one):
            last_readings = one.node.clocks()
            one.node.clocks = lambda: last_readings
            one.node.busy_until_mono_s = one.clock.mono_s() + 5
            await asyncio.sleep(6.5)  # the leader steps down only now
            await one.apply(tick())
            assert queries.head(one.log.db).now_ms <= correct.wall_ms()

    simulate(scenario)
