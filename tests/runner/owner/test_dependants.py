"""The owner launches a dependent schedule as soon as its upstream run succeeds, and never plans it by time."""

import asyncio

from fencepost.runner.checkpoint.ops.management_ops import SetFrozen
from fencepost.runner.checkpoint.records import Run
from fencepost.runner.schedule_spec import After
from tests.support.clock import simulate
from tests.support.rows import spec
from tests.support.runner import FakeWorker, Voter, elapsed_s, operation, running, tick, voter


def runs_of(one: Voter, name: str) -> list[Run]:
    return [row for row in one.runs() if isinstance(row, Run) and row.schedule == name]


def test_a_dependant_launches_as_soon_as_its_upstream_succeeds() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(spec("b", After("tick")), tick(every_s=20))
            worker = FakeWorker(one)
            first = await worker.launched()
            await asyncio.sleep(10)
            assert runs_of(one, "b") == []
            ended_s = elapsed_s()
            await worker.report(worker.finish(first))
            second = await worker.launched()
            assert elapsed_s() - ended_s < 0.1
            (its_run,) = runs_of(one, "b")
            assert (second.binding.run_id, its_run.scheduled_for_ms) == (
                its_run.run_id,
                runs_of(one, "tick")[0].scheduled_for_ms,
            )

    simulate(scenario)


def test_a_success_during_a_freeze_is_followed_after_the_unfreeze() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(tick(every_s=20), spec("b", After("tick")))
            worker = FakeWorker(one)
            first = await worker.launched()
            await one.runner.submit(SetFrozen(operation("f1"), frozen=True))
            await worker.report(worker.finish(first))
            worker.drop(first)
            await asyncio.sleep(5)
            assert (await worker.poll()).claims == []
            assert [run.state.value for run in runs_of(one, "b")] == ["Pending"]
            await one.runner.submit(SetFrozen(operation("f2"), frozen=False))
            assert (await worker.launched()).binding.run_id == runs_of(one, "b")[0].run_id

    simulate(scenario)


def test_a_worker_is_notified_at_once_of_a_superseded_dependant_run() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(tick(every_s=20), spec("b", After("tick"), overlap="cancel_previous"))
            worker = FakeWorker(one, slots=8)
            first = await worker.launched()
            await worker.report(worker.finish(first))
            earlier, second = await worker.launched(), await worker.launched()
            held = asyncio.create_task(worker.poll(5.0))
            await asyncio.sleep(1)
            cancelled_s = elapsed_s()
            await worker.report(worker.finish(second))
            assert [stop.run_id for stop in (await held).stops] == [earlier.binding.run_id]
            assert elapsed_s() - cancelled_s < 0.1

    simulate(scenario)
