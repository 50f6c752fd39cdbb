"""A clock jump suspends planning, and `clock accept` is the only way to resume it early."""

import asyncio
import re
from random import Random
from uuid import UUID

import pytest

from fencepost.cluster.errors import NotApplied
from fencepost.runner import schedule_spec
from fencepost.runner.checkpoint.ops.credential_ops import AddCredential, RevokeCredential
from fencepost.runner.checkpoint.ops.management_ops import AcceptClock, SetFrozen
from fencepost.runner.checkpoint.ops.schedule_ops import Delete, SetEnabled, Trigger
from fencepost.runner.ids import uuid7
from fencepost.runner.management.api.replies import not_applied
from tests.support.clock import simulate
from tests.support.rows import spec
from tests.support.runner import Voter, operation, running, voter

HOUR_MS = 3_600_000


async def accept(one: Voter, key: str = "c1") -> str:
    return (await one.runner.submit(AcceptClock(operation(key)))).kind


def planned(one: Voter) -> int:
    return sum(row.count if hasattr(row, "count") else 1 for row in one.runs())


def test_an_accepted_clock_step_is_trusted_at_once() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(spec("tick", schedule_spec.Every(1), catch_up=schedule_spec.CatchUp(policy="none")))
            await asyncio.sleep(2)
            one.clock.step_ms += HOUR_MS
            await asyncio.sleep(2)
            stopped = planned(one)
            await asyncio.sleep(3)
            assert (one.runner.clock_state(), planned(one)) == ("clock_stepped", stopped)
            assert await accept(one) == "done"
            await asyncio.sleep(1.5)
            assert one.runner.clock_state() == "ok"
            assert planned(one) - stopped >= HOUR_MS // 1000, "the hour that was jumped over is on record"

    simulate(scenario)


def test_an_accepted_backward_step_plans_nothing_twice() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(spec("tick", schedule_spec.Every(1)))
            await asyncio.sleep(5)
            one.clock.step_ms -= 60_000
            await asyncio.sleep(2)
            assert one.runner.clock_state() == "clock_stepped"
            assert await accept(one) == "done"
            await asyncio.sleep(10)  # what fell due by the clock of the doubtful time is decided
            decided = planned(one)
            await asyncio.sleep(30)
            assert (one.runner.clock_state(), planned(one)) == ("clock_behind", decided)
            await asyncio.sleep(40)
            assert planned(one) > decided

    simulate(scenario)


def test_accepting_a_steady_clock_does_not_affect_planning() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(spec("tick", schedule_spec.Every(1)))
            await asyncio.sleep(2)
            before = planned(one)
            assert await accept(one) == "done"
            await asyncio.sleep(2)
            assert (one.runner.clock_state(), planned(one)) == ("ok", before + 2)

    simulate(scenario)


def test_a_repeated_key_does_not_accept_a_later_step() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(spec("tick", schedule_spec.Every(1)))
            assert await accept(one) == "done"
            one.clock.step_ms += HOUR_MS
            await asyncio.sleep(2)
            assert await accept(one) == "done", "the answer of then"
            await asyncio.sleep(1)
            assert one.runner.clock_state() == "clock_stepped"

    simulate(scenario)


DAY_MS = 24 * HOUR_MS


def key_of(one: Voter, number: int) -> str:
    """Return a key as a client mints it whose clock agrees with that of the voter."""
    return uuid7(one.clock.wall_ms(), Random(number))


async def all_changes_are_done(one: Voter, number: int, name: str = "tick") -> None:
    held = (
        lambda by: SetFrozen(by, frozen=True),
        lambda by: SetFrozen(by, frozen=False),
        lambda by: SetEnabled(by, "demo", name, enabled=False),
        lambda by: SetEnabled(by, "demo", name, enabled=True),
        lambda by: Trigger(by, "demo", "tick"),
        lambda by: AddCredential(by, f"w{number}", "worker", None, ("default",), "d" * 63 + str(number)),
        lambda by: RevokeCredential(by, f"w{number}", False, ("worker",)),
        AcceptClock,
    )
    for n, op in enumerate(held):
        result = await one.runner.submit(op(operation(key_of(one, 100 * number + n))))
        assert result.kind == "done", result


def test_a_leap_that_reverts_leaves_no_trace() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(spec("tick", schedule_spec.Every(1), catch_up=schedule_spec.CatchUp(policy="none")))
            await asyncio.sleep(5)
            one.clock.step_ms += 35 * DAY_MS
            await asyncio.sleep(18)
            assert one.runner.clock_state() == "clock_stepped"
            one.clock.step_ms -= 35 * DAY_MS
            await asyncio.sleep(17)
            assert one.runner.clock_state() == "ok"
            assert 35 <= planned(one) <= 41, "each second once: 28 of them late"
            await all_changes_are_done(one, 1)

    simulate(scenario)


def test_a_lasting_leap_waits_for_acceptance_without_blocking_other_changes() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            minutely = schedule_spec.Every(60)
            kept = spec("kept", minutely, catch_up=schedule_spec.CatchUp(policy="none"), schedule_id=str(UUID(int=7)))
            manual = spec("manual", schedule_spec.Manual(), schedule_id=str(UUID(int=8)))
            await one.apply(spec("tick", minutely), kept, manual)
            one.clock.step_ms += 60 * HOUR_MS  # its machine was suspended for a weekend, and did not notice
            await asyncio.sleep(HOUR_MS / 1000)
            assert (one.runner.clock_state(), planned(one)) == ("clock_stepped", 0)
            await all_changes_are_done(one, 1, "manual")
            await asyncio.sleep(2)
            assert one.runner.clock_state() == "ok"
            on_record = [row for row in one.runs() if row.schedule == "kept"]
            assert sum(getattr(row, "count", 1) for row in on_record) == 61 * 60, "each minute is run or skipped, once"

    simulate(scenario)


def test_changes_still_work_while_a_wrong_time_is_committed() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(spec("tick", schedule_spec.Every(60), catch_up=schedule_spec.CatchUp(policy="none")))
            before = key_of(one, 1)
            assert await accept(one, before) == "done"
            one.clock.step_ms += 3_650 * DAY_MS
            await asyncio.sleep(2)
            assert await accept(one, key_of(one, 2)) == "done", "somebody was wrong"
            await asyncio.sleep(2 * HOUR_MS / 1000)
            one.clock.step_ms -= 3_650 * DAY_MS
            await asyncio.sleep(HOUR_MS / 1000)
            assert one.runner.clock_state() == "clock_behind"
            await all_changes_are_done(one, 1)
            late = await one.runner.submit(AcceptClock(operation(before)))
            assert (late.again, late.reason) == (False, "key_too_old"), "its answer is forgotten: it may not act again"

    simulate(scenario)


def test_a_new_owner_does_not_trust_a_leap_any_sooner() -> None:
    async def scenario() -> None:
        one = voter()
        other = voter(one.log, name="node2")
        async with running(one, other):
            await one.apply(spec("tick", schedule_spec.Every(60)))
            one.clock.step_ms += 5 * HOUR_MS
            other.clock.step_ms += 5 * HOUR_MS
            await asyncio.sleep(100)
            one.node.depose()
            other.node.elect()
            await other.wait_until_owner()
            await asyncio.sleep(30)
            assert other.runner.clock_state() == "clock_stepped"
            assert planned(other) <= 3

    simulate(scenario)


def daily(name: str = "payout", **changes) -> schedule_spec.ScheduleSpec:
    return spec(name, schedule_spec.Every(86_400), catch_up=schedule_spec.CatchUp(policy="none"), **changes)


def pause(one: Voter, number: int = 1, *, enabled: bool = False):
    return one.runner.submit(SetEnabled(operation(key_of(one, number)), "demo", "payout", enabled=enabled))


EDITS = {
    "pause": pause,
    "delete": lambda one: one.runner.submit(Delete(operation(key_of(one, 1)), "demo", "payout")),
    "redefine": lambda one: one.apply(daily(), key=key_of(one, 1)),
    "create": lambda one: one.apply(daily("other", required=True), key=key_of(one, 1)),
}


@pytest.mark.parametrize("edit", EDITS)
def test_an_edit_under_doubtful_clocks_neither_erases_nor_invents_an_outage(edit: str) -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(daily(required=True))
            one.clock.step_ms += 9 * DAY_MS + HOUR_MS
            await asyncio.sleep(2)
            with pytest.raises(NotApplied) as refused:
                await EDITS[edit](one)
            problem = not_applied(refused.value)
            assert (problem.status, problem.code) == (409, "clock_stepped")
            assert "fencepost clock accept" in problem.detail
            await one.apply(daily(required=True), key="unchanged")
            await one.runner.submit(SetFrozen(operation(key_of(one, 2)), frozen=True))
            await accept(one, key_of(one, 3))
            await EDITS[edit](one)
            await one.runner.submit(SetFrozen(operation(key_of(one, 4)), frozen=False))
            await asyncio.sleep(2)
            assert [(row.schedule, row.count, bool(row.outstanding_revision)) for row in one.runs()] == [
                ("payout", 9, True)
            ]

    simulate(scenario)


def test_the_advice_of_a_refused_pause_starts_no_payout_and_can_reuse_its_key() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            catch_up = schedule_spec.CatchUp(policy="latest", window_s=2 * 86_400)
            await one.apply(spec("payout", schedule_spec.Every(86_400), catch_up=catch_up, required=True))
            one.clock.step_ms += DAY_MS + HOUR_MS
            await asyncio.sleep(2)
            request = SetEnabled(operation(key_of(one, 1)), "demo", "payout", enabled=False)
            with pytest.raises(NotApplied) as refused:
                await one.runner.submit(request)
            steps = {
                "fencepost freeze": SetFrozen(operation(key_of(one, 2)), frozen=True),
                "fencepost clock accept": AcceptClock(operation(key_of(one, 3))),
                "this change again": request,
                "fencepost unfreeze": SetFrozen(operation(key_of(one, 4)), frozen=False),
            }
            for step in re.findall("|".join(steps), not_applied(refused.value).detail):
                result = await one.runner.submit(steps[step])
                assert (result.kind, result.again) == ("done", False)
                await asyncio.sleep(2)
            assert [(row.reason, bool(row.outstanding_revision)) for row in one.runs()] == [("frozen", True)]

    simulate(scenario)


def test_an_edit_during_a_small_step_can_be_retried_until_the_clocks_are_steady() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(daily())
            one.clock.step_ms += HOUR_MS // 2
            await asyncio.sleep(2)
            with pytest.raises(NotApplied) as refused:
                await pause(one)
            assert not_applied(refused.value).status == 503
            await asyncio.sleep(12)
            assert (await pause(one)).kind == "done"

    simulate(scenario)
