"""A worker gets one run at a time that was lost twice in a row, and the last loss explains itself."""

import asyncio

import pytest
from msgspec.structs import replace

from fencepost.runner.checkpoint.ops.job_ops import SubmitJob
from fencepost.runner.management.api.runs import run_routes
from fencepost.runner.schedule_spec import At, Retry
from fencepost.worker.protocol import Accept, CannotTell, TaskTarget
from fencepost.worker.protocol.task_form import TaskForm
from tests.support.clock import simulate
from tests.support.management import OPERATOR
from tests.support.monitored import PAGER, monitored, rule, serve
from tests.support.runner import FakeWorker, operation, running, tick, trigger_run, voter

TASKS = [TaskForm("report", ())]
ISOLATED = f"{'0' * 36}/7/7"


def harmless(name, **settings):
    policies = {"retry": Retry(attempts=3), "on_unknown": "prove", "idempotent": True}
    return tick(name, every_s=86_400, target=TaskTarget("report"), **policies, **settings)


async def submit(one, name, **settings):
    job = replace(harmless(name, overlap="allow", **settings), name=f"job:{name}", trigger=At((0,)))
    await one.runner.submit(SubmitJob(operation(name), job, 0, bounded=False))


async def launch_all(worker, for_s=25):
    """Launch whatever arrives during this much simulated time."""
    launched = []
    for _ in range(for_s):
        for claim in (await worker.poll()).claims:
            worker.hold(claim, "accepted")
            assert (await worker.permit(claim)).kind == "granted"
            launched.append(claim)
        await asyncio.sleep(1)
    return launched


async def lose(worker, claim, execution_id="process 7"):
    binding = claim.binding
    fields = {name: getattr(binding, name) for name in ("run_id", "attempt", "incarnation", "ledger")}
    await worker.report(Accept(**fields, execution_id=execution_id, started_ms=1))
    await worker.report(CannotTell(**fields, process_exited=True))
    worker.held.pop((binding.run_id, binding.attempt), None)


def shown(one, run_id):
    return run_routes.show_run(one.log.db, OPERATOR, run_id, diagnose=one.runner.fleet().diagnose)


@pytest.mark.parametrize("origin", ["job", "schedule"])
def test_each_worker_gets_one_at_a_time_and_other_work_passes(origin):
    async def scenario():
        one = voter()
        async with running(one):
            worker = FakeWorker(one, tasks=TASKS, slots=16)
            for name in "abc":
                if origin == "job":
                    await submit(one, name)
                else:
                    await one.apply(harmless(name), key=f"apply {name}")
                    await trigger_run(one, name=name, key=name)
            for _ in range(2):
                together = await launch_all(worker)
                assert len(together) == 3
                await asyncio.gather(*(lose(worker, claim) for claim in together))

            (first,) = await launch_all(worker)
            waiting = next(each for each in together if each.schedule != first.schedule)
            assert "lost twice in a row" in shown(one, waiting.binding.run_id).waits_for
            await submit(one, "other")
            assert [each.schedule for each in await launch_all(worker, 2)] == ["job:other"]
            await worker.report(worker.finish(first))
            assert len(await launch_all(worker, 2)) == 1
            assert len(await launch_all(FakeWorker(one, "w2", "i2", "l2", tasks=TASKS), 2)) == 1

    simulate(scenario)


@pytest.mark.parametrize(
    ("event", "settings", "execution_id"),
    [
        ("failed", {}, "process 7"),
        ("condition", {}, "process 7"),
        ("condition", {"required": True}, "process 7"),
        ("failed", {}, ISOLATED),
    ],
)
def test_the_page_says_that_the_attempts_ran_out(event, settings, execution_id):
    async def scenario():
        one = voter()
        async with monitored(one):
            await one.apply(rule(kinds=(event,)), endpoints=(PAGER,))
            await submit(one, "culprit", **settings)
            worker = FakeWorker(one, tasks=TASKS, slots=16)
            (page,) = await serve(worker, 180, lambda claim: lose(worker, claim, execution_id))
            details = page["payload"]["custom_details"]
            for text in (details["text"], shown(one, details["run_id"]).unknown_because):
                assert "ran out of attempts" in text
                assert ('isolation="process"' in text) is (execution_id != ISOLATED)

    simulate(scenario)
