"""Every engine satisfies the contract in `worker/engine/base.py`."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import nullcontext
from pathlib import Path

import pytest

from fencepost.worker.capability import MINT, CapabilityMisuse, LaunchCapability
from fencepost.worker.engine.base import Engine, Refused, Work, WorkRef
from fencepost.worker.outcome import Outcome, Receipt
from fencepost.worker.protocol import kind_of
from fencepost.worker.protocol.kinds import TARGET_KINDS
from tests.support import pods
from tests.support.commands import HostClock
from tests.support.engines import HARNESSES, EngineHarness

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("kill_leftovers")]


@pytest.fixture(params=[pytest.param(name, marks=pods.MARKS if name == "pods" else []) for name in HARNESSES])
async def rig(request: pytest.FixtureRequest, folder: Path) -> AsyncIterator[EngineHarness]:
    made = HARNESSES[request.param](folder)
    async with getattr(made, "running", nullcontext)():
        yield made


def permission(rig: EngineHarness, **options: float) -> LaunchCapability:
    return LaunchCapability(rig.run_id, 1, 7, mint=MINT, **options)


async def end_of(work: Work) -> Outcome:
    async with asyncio.timeout(60):
        while isinstance(outcome := await work.observe(), Receipt):
            assert outcome == work.receipt
    work.release()
    return outcome


async def observing(rig: EngineHarness, work: Work) -> asyncio.Task[Outcome]:
    task = asyncio.ensure_future(end_of(work))
    await rig.wait_for_launch()
    return task


async def test_a_capability_allows_one_submission_of_its_own_attempt(rig: EngineHarness) -> None:
    async with rig.incarnation() as engine:
        with pytest.raises(CapabilityMisuse):
            await engine.submit(LaunchCapability("r2", 1, 7, mint=MINT), rig.claim())
        assert rig.launch_count() == 0
        once = permission(rig)
        ended = await observing(rig, await engine.submit(once, rig.claim()))
        with pytest.raises(CapabilityMisuse):
            await engine.submit(once, rig.claim())
        rig.finish_job()
        assert (await ended).succeeded
        assert rig.launch_count() == 1


async def test_nothing_starts_with_an_expired_capability(rig: EngineHarness) -> None:
    async with rig.incarnation() as engine:
        try:
            outcome = await end_of(
                await engine.submit(permission(rig, expires_at_s=HostClock().mono_s() - 1), rig.claim())
            )
        except Refused:
            pass
        else:
            assert not outcome.succeeded
        assert rig.launch_count() == 0


async def test_a_refused_submission_spends_its_capability(rig: EngineHarness) -> None:
    async with rig.incarnation() as engine:
        once = permission(rig)
        with pytest.raises(Refused):
            await engine.submit(once, rig.unstartable_claim())
        with pytest.raises(CapabilityMisuse):
            await engine.submit(once, rig.claim())
        assert rig.launch_count() == 0


async def test_a_stop_is_confirmed_once_no_work_is_alive(rig: EngineHarness) -> None:
    async with rig.incarnation() as engine:
        work = await engine.submit(permission(rig), rig.claim())
        ended = await observing(rig, work)
        work.stop()
        work.stop()
        outcome = await ended
        assert not await rig.is_alive()
        assert not outcome.succeeded
        assert not outcome.before_stop


async def test_work_that_is_stopped_immediately_exits_or_never_starts(rig: EngineHarness) -> None:
    async with rig.incarnation() as engine:
        work = await engine.submit(permission(rig), rig.claim())
        work.stop()
        assert not (await end_of(work)).succeeded
        assert not await rig.is_alive()


@pytest.mark.parametrize("receipt_kept", [True, False])
async def test_the_next_incarnation_gets_the_real_outcome_or_reports_unknown(
    rig: EngineHarness, *, receipt_kept: bool
) -> None:
    async with rig.incarnation() as engine:
        work = await engine.submit(permission(rig), rig.claim())
        receipt = work.receipt
        assert receipt is not None
        assert 0 < len(receipt.execution_id) <= 256
        observer = await observing(rig, work)
        observer.cancel()
        await asyncio.wait([observer])
        kind = kind_of(rig.claim().target)
    async with rig.incarnation() as engine:
        known = receipt.execution_id if receipt_kept else None
        trace = WorkRef(rig.run_id, 1, known, kind, claim=rig.claim(), consumed_ms=receipt.started_ms)
        await taken_up(rig, engine, trace)
        assert engine.check_liveness(trace).alive is False


async def taken_up(rig: EngineHarness, engine: Engine, trace: WorkRef) -> None:
    work = engine.reattach(trace)
    assert (work is not None) == any(row.outlives_worker for kind, row in TARGET_KINDS.items() if kind == trace.kind)
    if work is not None:
        assert await rig.is_alive()
        rig.finish_job()
        assert (await end_of(work)).succeeded
        assert rig.launch_count() == 1
