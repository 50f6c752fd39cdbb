"""A retry goes to another worker and waits a bounded time for it, so that a broken worker cannot use up its attempts."""

import asyncio
from collections import Counter
from contextlib import asynccontextmanager

import pytest
from msgspec.structs import replace

from fencepost.runner.checkpoint.ops.job_ops import SubmitJob
from fencepost.runner.checkpoint.ops.management_ops import Rerun, SetDrained
from fencepost.runner.schedule_spec import At, Retry
from fencepost.worker.protocol import CommandTarget, RemoteTarget, TaskTarget
from fencepost.worker.protocol.task_form import TaskForm
from tests.support.clock import simulate
from tests.support.rows import endpoint, spec, webhook
from tests.support.runner import FakeWorker, operation, running, tick, trigger_run, voter

CALL, COMMAND = TaskTarget("charge", {}), CommandTarget(("true",))
RETRY = Retry(attempts=3)
FOREVER = 10_000


def worker(one, name, slots=8, **fields):
    return FakeWorker(one, name, f"i-{name}", f"l-{name}", slots=slots, **{"tasks": [TaskForm("charge")], **fields})


async def work(each, duration_s, failure=None):
    """Take attempts as slots allow. Each lasts `duration_s`, and fails with this reason if one is given."""

    async def run(claim):
        assert (await each.permit(claim)).kind == "granted"
        await asyncio.sleep(duration_s)
        await each.report(replace(each.finish(claim, succeeded=failure is None), reason=failure))
        each.drop(claim)

    async with asyncio.TaskGroup() as group:
        while True:
            for claim in (await each.poll()).claims:
                if (claim.binding.run_id, claim.binding.attempt) not in each.held:
                    each.hold(claim)
                    group.create_task(run(claim))
            await asyncio.sleep(0.25)


@asynccontextmanager
async def fleet(one, *workers):
    async with running(one), asyncio.TaskGroup() as group:
        await one.apply(endpoints=(endpoint(),), key="endpoints")
        tasks = [group.create_task(work(*each)) for each in workers]
        await asyncio.sleep(1)
        yield
        for task in tasks:
            task.cancel()


async def submit(one, names, target=CALL):
    jobs = [
        spec(f"job:{n}", At((0,)), schedule_id=f"j{n}", target=target, retry=RETRY, deadline_s=3_600) for n in names
    ]
    await one.runner.submit_all([SubmitJob(operation(each.name), each, 0, bounded=False) for each in jobs])


def test_none_of_a_hundred_jobs_fails_beside_a_broken_worker():
    async def scenario():
        one = voter()
        async with fleet(one, (worker(one, "broken"), 0, "raised"), (worker(one, "healthy"), 2)):
            await submit(one, range(100))
            await asyncio.sleep(40)
        assert Counter(one.states()) == {"Succeeded": 100}
        assert sum(each.worker == "broken" for each in one.attempts()) > 50, "it did attract the first attempts"

    simulate(scenario)


def route(workers, for_s, *, start=None, before=None):
    """Occupy the worker `busy` if there is one, then start a run; return each of its attempts' worker and delay."""

    async def scenario():
        one = voter()
        async with fleet(one, *workers(one)):
            await submit(one, ["long"], TaskTarget("hog", {}))
            if before is not None:
                await one.runner.submit(before)
            await asyncio.sleep(1)
            await (submit(one, ["x"]) if start is None else start(one))
            await asyncio.sleep(for_s)
        attempts = [each for each in one.attempts() if each.state.value != "Admitted"]
        found.extend((each.worker, (each.claimed_ms - attempts[0].claimed_ms) // 10_000 * 10) for each in attempts)

    found = []
    simulate(scenario)
    return found


def broken(one, name="broken", **fields):
    return worker(one, name, **fields), 0, "raised"


def busy(one, tasks=("charge", "hog"), **fields):
    return worker(one, "busy", 1, tasks=[TaskForm(each) for each in tasks], **fields), FOREVER


async def trigger(one, definition):
    await one.apply(definition)
    await trigger_run(one)


def test_each_retry_waits_a_minute_for_a_busy_worker():
    assert route(lambda one: [broken(one), busy(one)], 130) == [("broken", 0), ("broken", 60), ("broken", 120)]


@pytest.mark.parametrize(("target", "failure"), [(COMMAND, "refused"), (RemoteTarget("ledger"), "remote")])
def test_the_retries_of_a_schedule_wait_too(target, failure):
    def start(one):
        return trigger(one, tick(every_s=86_400, target=target, retry=RETRY))

    assert route(lambda one: [(worker(one, "broken"), 0, failure), busy(one)], 10, start=start) == [("broken", 0)]


@pytest.mark.parametrize(
    ("workers", "before"),
    [
        (lambda one: [broken(one)], None),
        (lambda one: [broken(one), busy(one, tasks=("hog",))], None),
        (lambda one: [broken(one), busy(one, pools=frozenset({"gpu"}))], None),
        (lambda one: [broken(one), busy(one)], SetDrained(operation("d"), "busy", drained=True)),
    ],
    ids=["single worker", "lacks the task", "other pool", "drained"],
)
def test_a_retry_does_not_wait_unless_another_worker_could_take_it(workers, before):
    assert route(workers, 10, before=before) == [("broken", 0)] * 3


def test_a_retry_prefers_another_host_to_another_instance_on_the_same_one():
    def workers(one):
        return [broken(one, "a", host="h1"), broken(one, "b", host="h1"), (worker(one, "c", 1, host="h2"), 0)]

    assert route(workers, 10) == [("a", 0), ("c", 0)]


def test_a_run_that_failed_everywhere_returns_at_once_to_where_it_failed_first():
    assert route(lambda one: [broken(one, "a"), broken(one, "b")], 10) == [("a", 0), ("b", 0), ("a", 0)]


def test_a_rerun_does_not_wait():
    async def start(one):
        await trigger(one, tick(every_s=86_400, target=CALL))
        await asyncio.sleep(2)
        await one.runner.submit(Rerun(operation("r"), one.attempts()[-1].run_id))

    assert route(lambda one: [broken(one), busy(one)], 5, start=start) == [("broken", 0)] * 2


def test_a_webhook_prefers_another_worker_without_waiting():
    def start(one):
        return trigger(one, webhook(trigger=tick(every_s=86_400).trigger, retry=RETRY))

    assert route(lambda one: [broken(one), (worker(one, "small", 1), 0)], 10, start=start)[-1] == ("small", 0)
    assert route(lambda one: [broken(one), busy(one)], 10, start=start) == [("broken", 0)] * 3
