"""Tracking changes nothing outside tasks, and works beside libraries that patch the same calls."""

import asyncio
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from importlib import import_module
from pathlib import Path

import anyio
import pytest
from starlette.applications import Starlette
from starlette.middleware import Middleware
from starlette.middleware.base import BaseHTTPMiddleware
from starlette.responses import Response
from starlette.routing import Route

from fencepost import detached
from tests.support.handoffs import HANDOFFS, Job, cancel_during
from tests.support.tasks import outcome_of


@pytest.mark.host
@pytest.mark.parametrize("order", ["before", "after"])
@pytest.mark.parametrize("library", ["sentry", "opentelemetry"])
def test_tracking_and_tracing_both_work(tmp_path, library, order):
    argv = [sys.executable, "-m", "tests.support.traced_application", library, order, tmp_path]
    done = subprocess.run(argv, cwd=Path(__file__).parents[4], capture_output=True, text=True, check=False, timeout=200)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "Exception in thread" not in done.stderr


async def idle(_):
    pass


async def test_a_threads_run_method_is_not_replaced(tmp_path):
    class Probe(threading.Thread):
        def start(self):
            super().start()
            self.join()

        def __setattr__(self, name, value):
            assert name != "run"
            super().__setattr__(name, value)

    assert (await outcome_of(tmp_path, lambda _: Probe().start())).succeeded


async def test_a_tasks_thread_can_detach_work(tmp_path):
    release = threading.Event()

    def start_helper():
        with detached():
            threading.Thread(target=release.wait).start()

    def work(_):
        threading.Thread(target=start_helper).start()
        raise ValueError

    try:
        assert (await outcome_of(tmp_path, work)).reason == "raised"
    finally:
        release.set()


async def test_the_loop_keeps_its_task_factory(tmp_path):
    loop = asyncio.get_running_loop()
    loop.set_task_factory(factory := lambda loop, coro, **options: asyncio.Task(coro, loop=loop, **options))
    await outcome_of(tmp_path, idle)
    assert loop.get_task_factory() is factory


async def test_a_later_patch_of_the_loops_class_takes_effect(tmp_path, monkeypatch):
    loop = asyncio.get_running_loop()
    await outcome_of(tmp_path, idle)
    create = type(loop).create_task
    monkeypatch.setattr(type(loop), "create_task", lambda self, coro, **_: create(self, coro, name="traced"))
    task = asyncio.create_task(idle(None))
    await task
    assert task.get_name() == "traced"


async def test_the_application_keeps_its_default_executor_and_tasks_do_not_queue_behind_it(tmp_path):
    async def work(_):
        return await asyncio.to_thread(int, "7")

    loop, release = asyncio.get_running_loop(), threading.Event()
    loop.set_default_executor(ThreadPoolExecutor(1, "application"))
    busy = loop.run_in_executor(None, release.wait)
    try:
        assert (await outcome_of(tmp_path, work)).evidence == "returned 7"
    finally:
        release.set()
        await busy
    assert (await asyncio.to_thread(threading.current_thread)).name == "application_0"


async def request_through_middleware():
    """Return the status of a request to an application whose middleware uses an anyio task group."""

    async def forward(request, call_next):
        return await call_next(request)

    async def record(message):
        sent.append(message)

    sent = []
    app = Starlette(
        routes=[Route("/", lambda _: Response())], middleware=[Middleware(BaseHTTPMiddleware, dispatch=forward)]
    )
    await app({"type": "http", "method": "GET", "path": "/", "headers": []}, anyio.sleep_forever, record)
    return sent[0]["status"]


@pytest.mark.parametrize("is_eager_first", [True, False])
@pytest.mark.parametrize("loop", ["asyncio", pytest.param("uvloop", marks=pytest.mark.host)])
def test_anyio_works_under_an_eager_task_factory(tmp_path, loop, is_eager_first):
    async def work(_):
        return await request_through_middleware()

    async def application():
        if not is_eager_first:
            await outcome_of(tmp_path, idle)
        asyncio.get_running_loop().set_task_factory(asyncio.eager_task_factory)
        assert (await outcome_of(tmp_path, work)).evidence == "returned 200"
        assert await request_through_middleware() == 200

    import_module(loop).run(application())


@pytest.mark.parametrize("name", ["asyncio_task", "shield", "to_thread", "anyio", "thread"])
async def test_tracking_works_under_an_eager_task_factory(tmp_path, name):
    asyncio.get_running_loop().set_task_factory(asyncio.eager_task_factory)
    job = Job(tmp_path)
    try:
        assert not (await cancel_during(tmp_path, job, HANDOFFS[name])).before_stop
    finally:
        job.release.touch()
