"""Calls between the worker's event loop and that of the tasks, which runs in another thread."""

import asyncio
import threading
from contextvars import ContextVar

import pytest

from fencepost.worker.engine.python_tasks import loops
from fencepost.worker.engine.python_tasks.lifespans import BackgroundLoop
from fencepost.worker.engine.python_tasks.loops import LoopBridge
from tests.support.processes import HANG_S

JOB = ContextVar("job")


@pytest.fixture
def task_loop():
    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner, BackgroundLoop(runner.get_loop()):
        yield runner.get_loop()


def test_the_calls_of_one_iteration_cross_together_in_order_and_in_their_contexts(task_loop, monkeypatch):
    monkeypatch.setattr(loops, "MAX_GATHER_S", HANG_S)
    seen = []

    async def send_jobs():
        bridge, finished = LoopBridge(task_loop), asyncio.Event()

        def run(job):
            seen.append(("run", job, JOB.get()))
            bridge.to_worker(finish, job)

        def finish(job):
            seen.append(("finish", job, JOB.get()))
            finished.set()

        for job in range(50):
            JOB.set(job)
            bridge.to_tasks(run, job)
        assert seen == []
        await finished.wait()

    asyncio.run(send_jobs())
    assert seen == [(step, job, job) for step in ("run", "finish") for job in range(50)]


def test_results_arrive_while_a_later_task_blocks_the_loop(task_loop):
    arrived, in_time = {job: threading.Event() for job in ("first", "second")}, []

    async def send_jobs():
        bridge, finished = LoopBridge(task_loop), asyncio.Event()
        for event in arrived.values():
            bridge.to_tasks(bridge.to_worker, event.set)
            bridge.to_tasks(lambda event=event: in_time.append(event.wait(HANG_S)))
        bridge.to_tasks(bridge.to_worker, finished.set)
        await finished.wait()

    asyncio.run(send_jobs())
    assert in_time == [True, True]
