"""The owner records a success whatever its value, and gives a job that needs a result to a worker that has them."""

import asyncio

import pytest
from msgspec.structs import replace

from fencepost.cluster.errors import NotApplied
from fencepost.cluster.messages import MAX_COMMAND_BYTES
from fencepost.models.jobs import JobBody
from fencepost.runner.checkpoint.ops.job_ops import SubmitJob
from fencepost.runner.management.definitions.job import job_spec
from fencepost.runner.schedule_spec import PoolSpec
from fencepost.worker.protocol import Reports, TaskTarget
from fencepost.worker.protocol.returned import Returned
from fencepost.worker.protocol.targets import supported_extensions
from fencepost.worker.protocol.task_form import TaskForm
from tests.support.clock import simulate
from tests.support.runner import FakeWorker, operation, running, voter

TASKS = [TaskForm("add")]


def submit(one, n=0, **call):
    spec = job_spec(JobBody("demo", f"j{n}", call=TaskTarget("add", **call)), 0)
    return one.runner.submit(SubmitJob(operation(f"k{n}"), replace(spec, schedule_id=f"s{n}"), 0, bounded=False))


def problems(one):
    return [problem for (problem,) in one.log.db.execute("SELECT problem FROM job_results")]


@pytest.mark.parametrize(
    ("value", "problem"),
    [("7", None), ("{", "not_encodable"), ("1e999", "not_encodable"), (f'"{"é" * 32_768}"', "too_large")],
    ids=range(4),
)
def test_a_bad_value_does_not_deny_its_report(value, problem):
    async def scenario():
        async with running(one := voter()):
            await submit(one)
            worker = FakeWorker(one, tasks=TASKS)
            await worker.report(replace(worker.finish(await worker.launched()), returned=Returned(value)))
            assert (one.states(), problems(one)) == (["Succeeded"], [problem])

    simulate(scenario)


def test_version_12_refuses_the_submission_but_records_the_report():
    async def scenario():
        one = voter()
        one.node.cluster_version = 12
        async with running(one):
            with pytest.raises(NotApplied):
                await submit(one, store_result=True)
            await submit(one, 1)
            worker = FakeWorker(one, tasks=TASKS)
            await worker.report(replace(worker.finish(await worker.launched()), returned=Returned("7")))
            assert (one.states(), problems(one)) == (["Succeeded"], [])

    simulate(scenario)


def test_a_worker_of_0_12_does_not_get_a_job_that_needs_a_result():
    async def scenario():
        async with running(one := voter()):
            older = FakeWorker(one, tasks=TASKS, extensions=supported_extensions() - {"task.store_result"})
            await older.poll()
            await submit(one, store_result=True)
            assert (await older.poll(5.0)).claims == []
            assert (await FakeWorker(one, "w2", "i2", "l2", tasks=TASKS).claim()).target.store_result is True

    simulate(scenario)


def test_many_large_results_are_divided_among_commands(monkeypatch):
    count, large, sizes = 65, Returned(f'"{"x" * 65_534}"'), []
    assert count * len(large.value) > MAX_COMMAND_BYTES

    async def scenario():
        async with running(one := voter()):
            await one.apply(key="pools", pools=(PoolSpec("default", count),))
            await asyncio.gather(*(submit(one, n) for n in range(count)))
            worker = FakeWorker(one, tasks=TASKS, slots=count + 1)
            claims = (await worker.poll(5.0)).claims
            await asyncio.gather(*map(worker.permit, claims))
            reports = [replace(worker.finish(each), returned=large) for each in claims]
            propose = one.node.propose
            monkeypatch.setattr(one.node, "propose", lambda raw, *rest: sizes.append(len(raw)) or propose(raw, *rest))
            await one.admission.reports(worker.principal, Reports(1, worker.next_number(), reports))
            assert problems(one) == [None] * count
            assert max(sizes) < MAX_COMMAND_BYTES

    simulate(scenario)
