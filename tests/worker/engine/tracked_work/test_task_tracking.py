"""An in-process attempt has no outcome while work that it handed off is still running."""

import asyncio
import multiprocessing
import os
import signal
import socket
import subprocess
import threading
from importlib import import_module

import anyio
import anyio.to_process
import pytest
from anyio.to_thread import run_sync
from structlog.testing import capture_logs

from fencepost import detached
from fencepost.worker.engine.python_tasks import loop_watchdog, tasks
from tests.support import handoffs
from tests.support.handoffs import (
    Job,
    asyncio_subprocess,
    cancel_during,
    nested_executor,
    outcome_after_release,
    wait_for_start,
)
from tests.support.tasks import outcome_of, start, until

HANDOFFS = [pytest.param(handoff, id=name) for name, handoff in handoffs.HANDOFFS.items()]


@pytest.fixture
def job(tmp_path):
    made = Job(tmp_path)
    yield made
    for cleanup in made.cleanups:
        cleanup()


@pytest.mark.parametrize("handoff", HANDOFFS)
async def test_a_cancelled_attempt_waits_for_its_work(tmp_path, job, handoff):
    assert (await cancel_during(tmp_path, job, handoff)).reason == "possibly_complete"


@pytest.mark.host
@pytest.mark.parametrize("handoff", HANDOFFS)
def test_tracking_works_on_uvloop(tmp_path, job, handoff):
    assert import_module("uvloop").run(cancel_during(tmp_path, job, handoff)).reason == "possibly_complete"


@pytest.mark.host
@pytest.mark.parametrize("loop", ["asyncio", "uvloop"])
def test_a_cancelled_attempt_waits_for_sync_to_async(tmp_path, job, loop):
    block = import_module("asgiref.sync").sync_to_async(Job.block)
    assert import_module(loop).run(cancel_during(tmp_path, job, block)).reason == "possibly_complete"


async def test_a_timed_out_attempt_waits_for_its_work(tmp_path, job):
    async def work(_):
        future = job.pool.submit(job.block)
        while not future.running():  # without yielding, so that the timeout cannot come first
            threading.Event().wait(0.001)
        await asyncio.wrap_future(future)

    assert (await outcome_after_release(job, *await start(tmp_path, work, timeout_ms=1))).is_interrupted


async def test_a_failed_gather_waits_for_the_other_coroutines(tmp_path, job):
    async def fail():
        raise ValueError

    async def work(_):
        await asyncio.gather(job.wait(), fail())

    assert (await outcome_after_release(job, *await start(tmp_path, work))).reason == "raised"


@pytest.mark.parametrize("in_thread", [asyncio.to_thread, run_sync])
async def test_a_shell_that_times_out_in_a_thread_leaves_its_children_tracked(tmp_path, job, monkeypatch, in_thread):
    def time_out(shell, *_, **__):
        wait_for_start(job)
        raise subprocess.TimeoutExpired(shell.args, 1)

    async def work(_):
        await in_thread(subprocess.run, ["sh", "-c", f"({job.script}); true"])

    monkeypatch.setattr(subprocess.Popen, "communicate", time_out)
    assert (await outcome_after_release(job, *await start(tmp_path, work))).reason == "raised"


async def test_a_failure_waits_for_a_process_that_an_executor_started(tmp_path, job):
    async def work(_):
        job.cleanups.append((await asyncio.to_thread(subprocess.Popen, ["sh", "-c", job.script])).wait)
        raise ValueError

    assert (await outcome_after_release(job, *await start(tmp_path, work))).reason == "raised"


async def kill_asyncio_shell_and_fail(folder, job):
    async def work(_):
        job.process = await asyncio.create_subprocess_shell(f"({job.script}); true")
        await until(job.started.exists)
        job.process.kill()
        raise TimeoutError

    assert (await outcome_after_release(job, *await start(folder, work))).reason == "raised"


async def test_children_of_a_killed_asyncio_shell_stay_tracked(tmp_path, job, monkeypatch):
    """asyncio signals the process without its `Popen`."""
    monkeypatch.setattr(subprocess.Popen, "kill", lambda process: os.kill(process.pid, signal.SIGKILL))
    await kill_asyncio_shell_and_fail(tmp_path, job)


@pytest.mark.host
def test_children_of_a_killed_asyncio_shell_stay_tracked_on_uvloop(tmp_path, job):
    import_module("uvloop").run(kill_asyncio_shell_and_fail(tmp_path, job))


async def test_a_job_that_was_queued_by_a_failed_submit_never_starts(tmp_path, job, monkeypatch):
    """`ThreadPoolExecutor.submit` queues the job before it starts a thread, which fails at the process limit."""

    def at_limit():
        raise RuntimeError("can't start new thread")

    async def work(_):
        await asyncio.get_running_loop().run_in_executor(job.pool, job.started.touch)

    with monkeypatch.context() as patched:
        patched.setattr(job.pool, "_adjust_thread_count", at_limit)
        assert (await outcome_of(tmp_path, work)).reason == "raised"
    job.pool.submit(int)
    job.pool.shutdown()
    assert not job.started.exists()


async def test_a_job_that_began_before_its_submit_failed_is_awaited(tmp_path, job, monkeypatch):
    def at_limit():
        wait_for_start(job)
        raise RuntimeError("can't start new thread")

    async def work(_):
        job.pool.submit(job.block)

    job.pool.submit(int).result()
    monkeypatch.setattr(job.pool, "_adjust_thread_count", at_limit)
    assert (await outcome_after_release(job, *await start(tmp_path, work))).reason == "raised"


async def test_a_process_that_a_library_starts_in_an_executor_is_not_awaited(tmp_path, job):
    library = {"__name__": "browser", "asyncio": asyncio, "Popen": subprocess.Popen}
    source = "async def launch(argv): return await asyncio.to_thread(Popen, argv)"
    exec(compile(source, tmp_path / "site-packages/browser.py", "exec"), library)

    async def work(_):
        job.cleanups.append((await library["launch"](["sh", "-c", job.script])).wait)
        raise ValueError

    assert (await outcome_of(tmp_path, work)).reason == "raised"


async def library_subprocess(job, stdin):
    library = {"__name__": "browser", "asyncio": asyncio}
    source = "async def launch(script, stdin): return await asyncio.create_subprocess_shell(script, stdin=stdin)"
    exec(compile(source, "/venv/site-packages/browser.py", "exec"), library)
    return await library["launch"](job.script, stdin)


@pytest.mark.parametrize("loop", ["asyncio", pytest.param("uvloop", marks=pytest.mark.host)])
@pytest.mark.parametrize("pipe_ended_by", [None, "close", "write_eof"])
def test_success_waits_for_a_librarys_asyncio_subprocess_that_has_all_its_input(tmp_path, job, loop, pipe_ended_by):
    async def work(_):
        job.process = await library_subprocess(job, pipe_ended_by and subprocess.PIPE)
        if pipe_ended_by:
            getattr(job.process.stdin, pipe_ended_by)()

    async def scenario():
        return await outcome_after_release(job, *await start(tmp_path, work))

    assert import_module(loop).run(scenario()).succeeded


async def test_only_a_failure_waits_for_a_helper_that_a_library_drives_through_a_pipe(tmp_path, job):
    started = []

    async def work(_):
        started.append(await library_subprocess(job, subprocess.PIPE))
        if started[1:]:
            raise ValueError

    outcome = await outcome_of(tmp_path, work)
    assert (outcome.succeeded, outcome.evidence) == (True, "")
    call, failure = await start(tmp_path, work)
    await until(lambda: started[1:])
    assert (await outcome_after_release(job, call, failure)).reason == "raised"
    await asyncio.gather(*(each.wait() for each in started))


async def subprocess_as_its_own_task(job):
    job.process = await asyncio.create_task(asyncio.create_subprocess_shell(job.script))


async def subprocess_with_an_open_pipe(job):
    job.process = await asyncio.create_subprocess_shell(job.script, stdin=subprocess.PIPE)


async def anyio_subprocess(job):
    job.process = await anyio.open_process(job.script, stdin=None, stdout=None, stderr=None)


@pytest.mark.parametrize(
    "handoff",
    [nested_executor, asyncio_subprocess, subprocess_as_its_own_task, subprocess_with_an_open_pipe, anyio_subprocess],
)
async def test_success_waits_for_executor_jobs_and_asyncio_subprocesses(tmp_path, job, handoff):
    async def work(_):
        await handoff(job)

    assert (await outcome_after_release(job, *await start(tmp_path, work))).succeeded


@pytest.mark.parametrize("terminated", [False, True])
async def test_a_job_whose_pool_process_died_is_not_awaited(tmp_path, terminated):
    def work(_):
        pool.apply_async(os._exit, (1,))
        if terminated:
            pool.terminate()
        raise ValueError

    with multiprocessing.get_context("spawn").Pool(1) as pool:
        assert (await outcome_of(tmp_path, work)).reason == "raised"


@pytest.mark.parametrize("file", ["site-packages/dbpool.py", "dbpool/core.py"])
async def test_a_timed_out_socket_read_fails_despite_detached_and_library_work(tmp_path, job, file):
    (tmp_path / "dbpool-1.dist-info").mkdir()
    (tmp_path / "dbpool-1.dist-info/RECORD").write_text("dbpool/core.py,,\n")
    library = {"__name__": "dbpool", "asyncio": asyncio}
    exec(compile("def open(job): return asyncio.ensure_future(job.wait())", tmp_path / file, "exec"), library)
    background = []

    async def work(_):
        background.append(library["open"](job))
        with detached():
            job.pool.submit(job.block)
        ours, theirs = socket.socketpair()
        with ours, theirs:
            ours.setblocking(False)
            await asyncio.get_running_loop().sock_recv(ours, 1)

    assert (await outcome_of(tmp_path, work, timeout_ms=10)).reason == "timeout"
    assert background[0].cancel()


async def test_leftover_asyncio_tasks_are_cancelled_after_the_grace_period(tmp_path, monkeypatch):
    monkeypatch.setattr(tasks, "STOP_GRACE_S", 0.01)

    async def work(_):
        await asyncio.wait([asyncio.create_task(asyncio.sleep(600))])

    assert (await outcome_of(tmp_path, work, timeout_ms=10)).reason == "timeout"


async def test_an_anyio_job_that_never_got_a_thread_is_not_awaited(tmp_path, job):
    async with (limiter := anyio.CapacityLimiter(1)):

        async def work(_):
            await run_sync(job.block, limiter=limiter)

        assert (await outcome_of(tmp_path, work, timeout_ms=10)).reason == "timeout"
    assert not job.started.exists()


def test_idle_anyio_worker_processes_are_not_awaited(tmp_path):
    async def work(_):
        return await anyio.to_process.run_sync(abs, -3)

    assert asyncio.run(outcome_of(tmp_path, work)).evidence == "returned 3"


async def test_the_applications_task_factory_still_creates_tasks(tmp_path):
    class Traced(asyncio.Task):
        pass

    async def work(_):
        async with anyio.create_task_group() as group:
            group.start_soon(anyio.sleep_forever)
            group.cancel_scope.cancel()
        child = asyncio.create_task(asyncio.sleep(0))
        await child
        return type(child).__name__

    asyncio.get_running_loop().set_task_factory(lambda loop, coro, **options: Traced(coro, loop=loop, **options))
    assert (await outcome_of(tmp_path, work)).evidence == "returned 'Traced'"


@pytest.mark.parametrize("in_child", [False, True])
async def test_a_task_that_blocks_the_loop_is_named_while_it_blocks(tmp_path, monkeypatch, in_child):
    monkeypatch.setattr(loop_watchdog, "BLOCKED_S", 0.01)
    monkeypatch.setattr(tasks, "_log", tasks.get_logger("test"))

    async def block():
        for _ in range(2000):
            if not logs:
                threading.Event().wait(0.005)

    async def work(_):
        await (asyncio.gather(block()) if in_child else block())

    with capture_logs() as logs:
        outcome = await outcome_of(tmp_path, work)
    assert (logs[0]["event"], logs[0]["task"], logs[0]["run_id"]) == ("task_blocks_event_loop", "work", "r1")
    assert outcome.evidence.startswith("blocked the event loop at ")
