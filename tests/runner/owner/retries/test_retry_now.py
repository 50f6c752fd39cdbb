"""The owner starts a retry whose wait was ended, although it had set the run aside until much later."""

import asyncio

import pytest
from msgspec.structs import replace

from fencepost.runner.checkpoint.ops.job_ops import SubmitJob
from fencepost.runner.checkpoint.ops.management_ops import RetryNow
from fencepost.runner.schedule_spec import At, Retry
from fencepost.worker.protocol import TaskTarget, WebhookTarget
from fencepost.worker.protocol.task_form import TaskForm
from tests.support.clock import simulate
from tests.support.rows import endpoint
from tests.support.runner import FakeWorker, elapsed_s, operation, running, tick, trigger_run, voter

SIX_HOURS = Retry(attempts=3, backoff_ms=21_600_000, max_ms=21_600_000)


@pytest.mark.parametrize("origin", ["skip", "allow", "job"])
@pytest.mark.parametrize("target", [TaskTarget("pay"), WebhookTarget("ledger")], ids=["task", "webhook"])
def test_a_waiting_retry_is_claimed_at_once(origin, target):
    async def scenario():
        one = voter()
        async with running(one):
            work = tick(every_s=86_400, target=target, retry=SIX_HOURS, overlap="skip" if origin == "skip" else "allow")
            await one.apply(work, endpoints=(endpoint(),))
            if origin == "job":
                job = replace(work, name="job:j", trigger=At((0,)), schedule_id=tick("j").schedule_id)
                await one.runner.submit(SubmitJob(operation("j"), job, 0, bounded=False))
            else:
                await trigger_run(one)
            worker = FakeWorker(one, tasks=[TaskForm("pay", ())])
            claim = await worker.launched()
            is_task = isinstance(target, TaskTarget)
            await worker.report(worker.finish(claim, succeeded=False) if is_task else worker.http_result(claim, 503))
            worker.drop(claim)
            for _ in range(5):
                assert not (await worker.poll()).claims
                await asyncio.sleep(1)  # simulated time

            asked_s = elapsed_s()
            assert (await one.runner.submit(RetryNow(operation("now"), claim.binding.run_id))).kind == "done"
            assert (await worker.launched()).binding.attempt == 2
            assert elapsed_s() - asked_s < 1

    simulate(scenario)
