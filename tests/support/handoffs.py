"""The ways in which a task hands off work, and a check that its attempt waits for that work."""
# ruff: noqa: ASYNC220 - blocking calls are among the ways

import asyncio
import multiprocessing
import os
import signal
import subprocess
import threading
from concurrent.futures import Executor, Future, ProcessPoolExecutor, ThreadPoolExecutor
from multiprocessing.pool import ThreadPool

from anyio.to_thread import run_sync
from starlette.concurrency import run_in_threadpool

from fencepost import detached
from tests.support.tasks import start, until


class Job:
    """Work that runs until released, as a function, a coroutine or a shell script."""

    def __init__(self, folder):
        self.started, self.release, self.finished = (folder / name for name in ("started", "release", "finished"))
        self.script = f": >{self.started}; until [ -e {self.release} ]; do sleep 0.01; done; : >{self.finished}"
        self.pool = ThreadPoolExecutor(2)
        self.cleanups = [self.release.touch, self.pool.shutdown]

    def block(self):
        self.started.touch()
        while not self.release.exists():
            threading.Event().wait(0.002)
        self.finished.touch()

    async def wait(self):
        self.started.touch()
        await until(self.release.exists)
        self.finished.touch()


class OwnExecutor(Executor):
    """Runs each job in a thread that is not tracked."""

    def submit(self, job):
        future = Future()
        future.set_running_or_notify_cancel()
        with detached():
            threading.Thread(target=lambda: future.set_result(job())).start()
        return future


async def task_group(job):
    async with asyncio.TaskGroup() as group:
        group.create_task(asyncio.to_thread(job.block))


async def nested_executor(job):
    await asyncio.wrap_future(job.pool.submit(job.pool.submit, job.block))


async def process_pool(job):
    pool = ProcessPoolExecutor(1, multiprocessing.get_context("spawn"))
    job.cleanups.append(pool.shutdown)
    await asyncio.get_running_loop().run_in_executor(pool, subprocess.call, ["sh", "-c", job.script])


async def asyncio_subprocess(job):
    job.process = await asyncio.create_subprocess_shell(job.script)


async def killed_shell(job):
    job.process = await asyncio.create_subprocess_shell(f"({job.script}); true")
    try:
        await job.process.wait()
    finally:
        job.process.kill()


async def popen(job):
    job.cleanups.append(subprocess.Popen(["sh", "-c", job.script]).wait)


async def thread(job):
    threading.Thread(target=job.block).start()


async def nested_thread(job):
    """The outer thread finishes at once."""
    threading.Thread(target=lambda: threading.Thread(target=job.block).start()).start()


async def anyio_in_thread(job):
    """A thread does not inherit the task's context, so anyio has none to pass on."""

    def start_thread():
        threading.Thread(target=job.block).start()

    threading.Thread(target=lambda: asyncio.run(run_sync(start_thread))).start()


async def asyncio_task(job):
    job.task = asyncio.create_task(job.wait())


async def shell_killed_by_pid(job):
    with subprocess.Popen(["sh", "-c", f"({job.script}); true"]) as shell:
        wait_for_start(job)
        os.kill(shell.pid, signal.SIGKILL)


async def shell_killed_earlier(job):
    with subprocess.Popen(["sh", "-c", f"({job.script}); true"]) as shell:
        wait_for_start(job)
        shell.kill()


async def terminated_thread_pool(job):
    with ThreadPool(1) as pool:
        pool.apply_async(job.block)
        wait_for_start(job)


async def open_multiprocessing_pool(job):
    pool = multiprocessing.get_context("spawn").Pool(1)
    job.cleanups.append(pool.terminate)
    pool.imap(os.system, [job.script])


def wait_for_start(job):
    """Block the loop, so that the cancellation cannot come first."""
    while not job.started.exists():
        threading.Event().wait(0.002)


HANDOFFS = {
    "to_thread": lambda job: asyncio.to_thread(job.block),
    "executor": lambda job: asyncio.get_running_loop().run_in_executor(job.pool, job.block),
    "own_executor": lambda job: asyncio.get_running_loop().run_in_executor(OwnExecutor(), job.block),
    "gather": lambda job: asyncio.gather(asyncio.to_thread(job.block), asyncio.sleep(600)),
    "anyio": lambda job: run_sync(job.block),
    "anyio_abandoned": lambda job: run_sync(job.block, abandon_on_cancel=True),
    "starlette": lambda job: run_in_threadpool(job.block),
    "shield": lambda job: asyncio.shield(job.wait()),
} | {
    each.__name__: each
    for each in (
        *(process_pool, nested_executor, asyncio_subprocess, killed_shell, shell_killed_earlier, shell_killed_by_pid),
        *(terminated_thread_pool, open_multiprocessing_pool, popen, thread, nested_thread, asyncio_task),
        *(anyio_in_thread, task_group),
    )
}
SLOW_HANDOFFS = ("process_pool", "open_multiprocessing_pool")


_DEFER_CANCELLATION = (HANDOFFS["anyio"], HANDOFFS["starlette"])
"""From anyio 4.17, the function itself waits for these threads when it is cancelled."""


async def outcome_after_release(job, call, outcome, *, defers_cancellation=False):
    """Check that the attempt is still open after its function finished, then release the job."""
    await until(job.started.exists)
    await until(call._body.cancelling if defers_cancellation else call._body.done)
    done, _ = await asyncio.wait([outcome], timeout=0.02)
    job.release.touch()
    result = await asyncio.wait_for(outcome, 30)
    assert not done, "the attempt ended while its work was running"
    assert job.finished.exists()
    if hasattr(job, "process"):
        await job.process.wait()
    return result


async def cancel_during(folder, job, handoff):
    async def work(_):
        await handoff(job)
        await asyncio.Event().wait()

    call, outcome = await start(folder, work)
    await until(lambda: job.started.exists() and (handoff not in SPAWNS or hasattr(job, "process")))
    call.stop()
    return await outcome_after_release(job, call, outcome, defers_cancellation=handoff in _DEFER_CANCELLATION)


SPAWNS = (asyncio_subprocess, killed_shell)
