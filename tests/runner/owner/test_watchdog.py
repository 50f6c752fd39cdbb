"""A crashed or stuck owner loop gives up leadership, and replies that depend on ownership follow the commit."""

import asyncio
import sqlite3
from typing import Any

import pytest

from fencepost.cluster.errors import OutcomeUnknown
from fencepost.runner.owner.ticker import Ticker
from fencepost.worker.protocol import NotOwner, Reports
from tests.support.clock import simulate
from tests.support.runner import FakeWorker, elapsed_s, running, tick, trigger_run, voter


def test_an_exception_in_a_turn_stops_the_runner() -> None:
    async def scenario() -> None:
        one = voter()

        async def broken(_: Any) -> Any:
            raise sqlite3.OperationalError("disk I/O error")

        async def breaking() -> None:
            async with running(one):
                one.node.read = broken
                with pytest.raises(OutcomeUnknown):
                    await one.apply(tick())
                await asyncio.sleep(1)

        with pytest.raises(ExceptionGroup) as ended:
            await breaking()
        assert ended.group_contains(sqlite3.OperationalError)
        assert not one.runner.is_owner

    simulate(scenario)


def test_a_turn_that_hangs_outside_a_proposal_causes_a_step_down() -> None:
    async def scenario() -> None:
        one = voter()

        async def hung(_: Any) -> Any:
            await asyncio.Event().wait()

        async with running(one):
            await asyncio.sleep(3)
            one.node.read = hung
            one.runner.request_turn()
            begun_s = elapsed_s()
            while not one.node.resigned:  # noqa: ASYNC110 -- virtual time: the node has no hook only for tests
                await asyncio.sleep(0.05)
            assert elapsed_s() - begun_s <= 1.5
            assert one.node.resigned == ["the owner's loop has stalled for 1 s"]

    simulate(scenario)


def test_a_commit_that_waits_a_second_for_stalled_disks_causes_no_step_down() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await asyncio.sleep(3)
            one.node.unblocked.clear()
            asyncio.get_running_loop().call_later(1.5, one.node.unblocked.set)
            await one.apply(tick())
            assert one.node.resigned == []

    simulate(scenario)


def test_a_turn_that_hangs_during_shutdown_causes_a_step_down() -> None:
    async def scenario() -> None:
        one = voter()

        async def hung(_: Any) -> Any:
            await asyncio.Event().wait()

        async with running(one):
            await asyncio.sleep(3)
            one.node.read = hung
            standing_down = asyncio.ensure_future(one.runner.stand_down("stopping"))
            await asyncio.sleep(2.5)
            assert one.node.resigned == ["the owner's loop has stalled for 1 s"]
            standing_down.cancel()

    simulate(scenario)


def test_an_owner_whose_ticker_is_dead_steps_down(monkeypatch: pytest.MonkeyPatch) -> None:
    async def dead(*_: object) -> None:
        await asyncio.Event().wait()

    monkeypatch.setattr(Ticker, "run", dead)

    async def scenario() -> None:
        one = voter()
        async with running(one):
            await asyncio.sleep(1.5)
            assert one.node.resigned == []
            await asyncio.sleep(1.0)
            assert one.node.resigned == ["the owner's loop has stalled for 1 s"]

    simulate(scenario)


def test_a_report_is_answered_only_after_its_commit() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(tick(every_s=3_600))
            await trigger_run(one)
            worker = FakeWorker(one)
            claim = await worker.launched()
            message = Reports(1, worker.next_number(), [worker.finish(claim)])
            one.node.unblocked.clear()
            async with asyncio.TaskGroup() as group:
                asked = group.create_task(unknown(one.admission.reports(worker.principal, message)))
                await asyncio.sleep(0.1)
                assert not asked.done()
                one.node.depose("node2")
            assert asked.result()
            assert isinstance(await one.admission.reports(worker.principal, message), NotOwner)

    simulate(scenario)


async def unknown(asking: Any) -> bool:
    try:
        await asking
    except OutcomeUnknown:
        return True
    return False
