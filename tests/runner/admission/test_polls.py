import asyncio
import hashlib
from typing import Any

import pytest
from msgspec.structs import replace

from fencepost.runner import schedule_spec
from fencepost.worker.protocol import PollReply
from tests.support.clock import simulate
from tests.support.rows import NOON_MS, spec
from tests.support.runner import (
    FakeWorker,
    cancel,
    elapsed_s,
    running,
    tick,
    trigger_run,
    voter,
)


def test_an_idle_poll_is_held_until_a_claim_arrives() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(tick(every_s=3_600))
            worker = FakeWorker(one)
            await worker.poll()
            begun = elapsed_s()
            assert (await worker.poll(3.0)).claims == []
            assert elapsed_s() - begun == pytest.approx(3.0, abs=0.01)
            async with asyncio.TaskGroup() as group:
                polling = group.create_task(worker.poll(5.0))
                await asyncio.sleep(0.5)
                await trigger_run(one)
                begun = elapsed_s()
            assert len(polling.result().claims) == 1
            assert elapsed_s() - begun < 0.05

    simulate(scenario)


def test_a_poll_is_never_held_past_the_contact_timeout() -> None:
    async def scenario() -> None:
        one = voter(contact_s=3.0)
        async with running(one):
            await one.apply(tick(every_s=3_600))
            worker = FakeWorker(one)
            await trigger_run(one)
            await worker.launched()
            for _ in range(10):
                begun = elapsed_s()
                await worker.poll(5.0)
                assert elapsed_s() - begun == pytest.approx(1.0, abs=0.01)
            assert one.states() == ["Active"]

    simulate(scenario)


def test_an_unacknowledged_claim_is_resent_after_a_delay() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(tick(every_s=3_600))
            worker = FakeWorker(one)
            await trigger_run(one)
            claim = await worker.claim()
            begun = elapsed_s()
            assert (await worker.poll(5.0)).claims == [claim], "its reply may have been lost"
            assert elapsed_s() - begun == pytest.approx(1.0, abs=0.05)
            worker.hold(claim)
            begun = elapsed_s()
            assert (await worker.poll(4.0)).claims == [], "it lists the claim itself"
            assert elapsed_s() - begun == pytest.approx(4.0, abs=0.05)

    simulate(scenario)


def test_a_worker_that_repolls_with_free_slots_gets_its_claim_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """The poll that it gave up may see the claim first, and its answer reaches nobody."""

    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(tick(every_s=3_600))
            await trigger_run(one)
            worker, read = FakeWorker(one, slots=0), one.node.read
            waits_s = dict[object, float]()

            async def late(query: Any) -> Any:
                await asyncio.sleep(waits_s.get(asyncio.current_task(), 0.0))
                return await read(query)

            async with asyncio.TaskGroup() as group:
                given_up = group.create_task(worker.poll(5.0))
                await asyncio.sleep(0.5)
                # Reads of polls wait for the command that is under way, and long lists for longer.
                waits_s |= {given_up: 0.02, asyncio.current_task(): 0.03}
                monkeypatch.setattr(one.node, "read", late)
                worker.slots, begun = 1, elapsed_s()
                assert len((await worker.poll(5.0)).claims) == 1
                assert elapsed_s() - begun < 0.1
            assert given_up.done()

    simulate(scenario)


def test_a_stop_ends_a_held_poll_and_is_repeated_until_confirmed() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(tick(every_s=3_600))
            worker = FakeWorker(one)
            run_id = await trigger_run(one)
            claim = await worker.launched()
            async with asyncio.TaskGroup() as group:
                polling = group.create_task(worker.poll(5.0))
                await asyncio.sleep(0.5)
                await cancel(one, run_id)
            assert [stop.run_id for stop in polling.result().stops] == [run_id]
            begun = elapsed_s()
            assert [stop.run_id for stop in (await worker.poll(5.0)).stops] == [run_id]
            assert elapsed_s() - begun == pytest.approx(1.0, abs=0.05)
            assert (await worker.report(worker.stopped(claim))).kind == "recorded"
            assert (await worker.poll()).stops == []
            assert one.states() == ["Cancelled"]

    simulate(scenario)


@pytest.mark.parametrize("by", ["instant", "trigger"])
def test_a_worker_is_notified_at_once_when_its_run_is_superseded(by: str) -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(tick(every_s=3 if by == "instant" else 3_600, overlap="cancel_previous"))
            worker = FakeWorker(one)
            if by == "trigger":
                await trigger_run(one, "t1")
            claim = await worker.launched()
            async with asyncio.TaskGroup() as group:
                polling = group.create_task(worker.poll(5.0))
                await asyncio.sleep(0.5)
                if by == "trigger":
                    await trigger_run(one, "t2")
                begun = elapsed_s()
            (stop,) = polling.result().stops
            assert stop.run_id == claim.binding.run_id
            assert elapsed_s() - begun < (0.05 if by == "trigger" else 2.6)
            assert one.states()[:2] == ["Cancelling", "Pending"]
            await worker.report(worker.stopped(claim))
            assert (await worker.claim()).binding.run_id != claim.binding.run_id
            assert one.states()[0] == "Cancelled"

    simulate(scenario)


def test_a_report_leaves_the_held_poll_open_for_the_next_claim() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(tick(every_s=3_600))
            worker = FakeWorker(one, slots=3)
            await trigger_run(one, "t1")
            claim = await worker.launched()
            async with asyncio.TaskGroup() as group:
                polling = group.create_task(worker.poll(5.0))
                await asyncio.sleep(0.5)
                await worker.report(worker.finish(claim))
                await asyncio.sleep(0.5)
                assert not polling.done()
                begun = elapsed_s()
                later = await trigger_run(one, "t2")
            assert [each.binding.run_id for each in polling.result().claims] == [later]
            assert elapsed_s() - begun < 0.05

    simulate(scenario)


@pytest.mark.parametrize(("leaves", "takes_nothing"), [(True, []), (False, [True])])
def test_a_worker_that_has_shut_down_is_not_listed_as_having_no_capacity(leaves, takes_nothing):
    async def scenario():
        async with running(one := voter()):
            worker = FakeWorker(one, slots=1)
            await worker.poll()
            await asyncio.sleep(0.01)
            await one.admission.poll(worker.principal, replace(worker.message(), slots=0, leaves=leaves))
            assert [each.takes_nothing for each in one.runner.workers()] == takes_nothing

    simulate(scenario)


def test_a_held_poll_reports_lost_ownership() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            worker = FakeWorker(one)
            async with asyncio.TaskGroup() as group:
                polling = group.create_task(one.admission.poll(worker.principal, worker.message(5.0)))
                await asyncio.sleep(0.5)
                one.node.depose("node2")
                await asyncio.sleep(0.01)
                assert polling.done()
            assert not isinstance(polling.result(), PollReply)
            assert (await worker.poll_non_owner()).owner == "node2"

    simulate(scenario)


def test_no_more_claims_than_slots_and_the_pool_allow() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            names = [f"s{n}" for n in range(6)]
            pool = schedule_spec.PoolSpec("narrow", 3)
            await one.apply(*(tick(name, 3_600, pool="narrow") for name in names), pools=(pool,))
            for name in names:
                await trigger_run(one, f"t-{name}", name)
            small, big = FakeWorker(one, slots=1), FakeWorker(one, "w2", slots=9)
            stranger = FakeWorker(one, "w3", pools=frozenset({"default"}), slots=9)
            await asyncio.sleep(0.1)
            for worker in (stranger, small, big):
                await worker.poll()
                await asyncio.sleep(0.1)
            claims = [len((await worker.poll()).claims) for worker in (stranger, small, big)]
            assert claims == [0, 1, 2]

    simulate(scenario)


def test_an_out_of_order_poll_is_answered_but_ignored() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(tick(every_s=3_600))
            worker = FakeWorker(one)
            await worker.poll()
            stale = worker.message(5.0)
            await trigger_run(one)
            claim = await worker.launched()
            await worker.poll()
            begun = elapsed_s()
            reply = await one.admission.poll(worker.principal, stale)
            assert isinstance(reply, PollReply)
            assert elapsed_s() - begun < 0.05
            await asyncio.sleep(0.1)
            assert one.states() == ["Active"]
            assert (await worker.report(worker.finish(claim))).kind == "recorded"

    simulate(scenario)


@pytest.mark.parametrize("late_ms", [0, 500, 5])
def test_the_idempotency_key_hashes_schedule_id_and_scheduled_time(late_ms: int) -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            worker = FakeWorker(one)
            await worker.poll()
            await one.apply(spec("once", schedule_spec.At((NOON_MS + 3_000 + late_ms,))))
            claim = await worker.claim()
            key_input = f"{claim.binding.schedule_id}{claim.scheduled_for}"
            assert claim.idempotency_key == hashlib.sha256(key_input.encode()).hexdigest()

    simulate(scenario)
