"""A turn examines few of many interchangeable workers, and still assigns runs as if it had examined all."""

import asyncio
import cProfile
from contextlib import asynccontextmanager

import pytest
from msgspec.structs import replace

from fencepost.runner.checkpoint.ops.job_ops import SubmitJob
from fencepost.runner.checkpoint.ops.management_ops import SetDrained
from fencepost.runner.schedule_spec import At, Retry
from fencepost.worker.protocol import TaskTarget
from fencepost.worker.protocol.slots import Places, Taken
from fencepost.worker.protocol.task_form import TaskForm
from tests.support.clock import simulate
from tests.support.rows import spec
from tests.support.runner import FakeWorker, operation, running, voter

CALL = TaskTarget("charge", {})


@asynccontextmanager
async def fleet(count, **fields):
    """Yield an owner and that many idle workers, which have polled it in order."""
    async with running(one := voter()):
        await one.apply()
        workers = [
            FakeWorker(one, f"w{n:03}", f"i{n}", f"l{n}", tasks=[TaskForm("charge")], **fields) for n in range(count)
        ]
        for each in workers:
            await each.poll()
        await asyncio.sleep(0.1)
        yield one, workers


async def submit(one, count=1, target=CALL, **settings):
    """Submit jobs, and return the workers of all attempts so far."""
    specs = (spec(f"job:{n}", At((0,)), schedule_id=f"j{n}", target=target, **settings) for n in range(count))
    await one.runner.submit_all([SubmitJob(operation(each.name), each, 0, bounded=False) for each in specs])
    await asyncio.sleep(0.1)
    return [attempt.worker for attempt in one.attempts()]


def test_idle_turns_and_a_submission_make_no_more_calls_with_more_workers():
    def calls(count):
        async def scenario():
            async with fleet(count) as (one, _):
                with profile:
                    assert one.runner.fleet().diagnose(CALL, "default", "demo") is None
                    assert len(await submit(one)) == 1
                    await asyncio.sleep(3)

        profile = cProfile.Profile()
        simulate(scenario)
        return sum(entry.callcount for entry in profile.getstats())

    assert calls(10) * 1.02 >= calls(200)


def test_only_a_poll_that_changes_something_or_follows_a_silence_starts_a_turn(monkeypatch):
    async def scenario():
        async with fleet(1) as (one, (worker,)):
            await worker.poll()  # it now names this epoch
            turns = []
            monkeypatch.setattr(one.runner, "request_turn", lambda: turns.append(worker.number))
            await worker.poll(5.0)
            await worker.poll()
            assert turns == []
            worker.slots += 1
            await worker.poll()
            await asyncio.sleep(12)
            await worker.poll()
            assert turns == [5, 6]

    simulate(scenario)


@pytest.mark.parametrize("jobs", [3, 4, 5, 20])
def test_a_burst_is_spread_over_idle_workers(jobs):
    async def scenario():
        async with fleet(20) as (one, _):
            assert len(set(await submit(one, jobs))) == jobs

    simulate(scenario)


@pytest.mark.parametrize("others", ["drained", "silent", "without the task", "full for tasks"])
def test_the_only_eligible_worker_is_found(others):
    async def scenario():
        async with fleet(10) as (one, (*rest, last)):
            for each in rest:
                if others == "drained":
                    await one.runner.submit(SetDrained(operation(each.name), each.name, drained=True))
                elif others == "without the task":
                    await one.admission.poll(each.principal, replace(each.message(), tasks=[TaskForm("refund")]))
                elif others == "full for tasks":
                    table = {"places": Places(4, {"task": 1}), "taken": [Taken("task", "default", 1)]}
                    await one.admission.poll(each.principal, replace(each.message(), **table))
            await asyncio.sleep(12 if others == "silent" else 0)
            await last.poll()
            assert await submit(one) == [last.name]

    simulate(scenario)


def test_a_retry_finds_the_only_worker_on_another_host():
    async def scenario():
        async with fleet(10, host="broken") as (one, (first, *_, last)):
            last.host = "healthy"
            await last.poll()
            await submit(one, retry=Retry(attempts=2, backoff_ms=100))
            await first.report(first.finish(await first.launched(), succeeded=False))
            async with asyncio.timeout(5):  # while the others are fresh
                assert (await last.claim()).binding.attempt == 2

    simulate(scenario)


def test_a_diagnosis_considers_and_names_every_worker():
    async def scenario():
        async with fleet(3) as (one, workers):
            for _ in range(3):  # until the owner has waited for all workers
                await asyncio.gather(*(each.poll(5.0) for each in workers))
            assert one.runner.fleet({"w001", "w002"}).diagnose(CALL, "default", "demo") is None
            problem = one.runner.fleet({"w000", "w001", "w002"}).diagnose(CALL, "default", "demo")
            assert problem.message.endswith("drained: w000, w001, w002")

    simulate(scenario)
