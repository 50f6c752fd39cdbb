"""A task that has returned succeeds only when the work that its own code started has ended."""

import asyncio
import os
import signal
import subprocess
import threading

import pytest

from fencepost import detached
from fencepost.worker.engine.python_tasks import tasks
from fencepost.worker.protocol.leftover_work import HELPERS
from tests.support import handoffs
from tests.support.handoffs import Job, outcome_after_release, wait_for_start
from tests.support.tasks import outcome_of, start, until


@pytest.fixture
def job(tmp_path):
    made = Job(tmp_path)
    yield made
    for cleanup in made.cleanups:
        cleanup()


async def daemon_thread(job):
    threading.Thread(target=job.block, name="beat", daemon=True).start()


async def executor_job(job):
    job.pool.submit(job.block)


async def polling_task(job):
    async def poll():
        job.started.touch()
        while not job.release.exists():
            await asyncio.to_thread(threading.Event().wait, 0.01)

    job.task = asyncio.create_task(poll())


async def returned(folder, job, handoff):
    """Start a task that hands off its work and returns. Return once its call waits for that work."""

    async def work(_):
        await handoff(job)
        return 42

    call, outcome = await start(folder, work)
    await until(lambda: job.started.exists() and call.result is not None)
    return call, outcome


@pytest.mark.parametrize(
    "handoff",
    [
        *(handoffs.thread, daemon_thread, handoffs.nested_thread, handoffs.asyncio_task, handoffs.popen),
        *(handoffs.shell_killed_earlier, handoffs.terminated_thread_pool),
    ],
)
async def test_a_success_waits_for_the_applications_work(tmp_path, job, handoff):
    outcome = await outcome_after_release(job, *await returned(tmp_path, job, handoff))
    assert (outcome.succeeded, outcome.evidence) == (True, "returned 42")


async def test_a_plain_task_waits_for_its_thread(tmp_path, job):
    call, outcome = await start(tmp_path, lambda _: threading.Thread(target=job.block).start())
    await until(lambda: call.result is not None)
    job.release.touch()
    assert ((await outcome).succeeded, job.finished.exists()) == (True, True)


async def test_libraries_idle_pools_and_detached_work_delay_nothing(tmp_path, job):
    library = {"__name__": "tracer", "asyncio": asyncio, "threading": threading, "subprocess": subprocess}
    source = """def start(job):
        threading.Thread(target=job.block).start()
        job.cleanups.append(subprocess.Popen(["sh", "-c", job.script]).wait)
        return asyncio.create_task(job.wait())"""
    exec(compile(source, "/venv/site-packages/tracer.py", "exec"), library)

    async def work(_):
        job.task = library["start"](job)
        await asyncio.wrap_future(job.pool.submit(int))
        with detached():
            await handoffs.thread(job)

    outcome = await outcome_of(tmp_path, work)
    assert (outcome.succeeded, outcome.evidence, job.task.cancel()) == (True, "", True)


@pytest.mark.parametrize(
    ("handoff", "name"),
    [
        (daemon_thread, "thread beat"),
        (handoffs.asyncio_task, "asyncio task Job.wait"),
        (polling_task, "asyncio task polling_task.<locals>.poll"),
        (handoffs.popen, "process "),
    ],
)
async def test_a_helper_is_named_and_left_running(tmp_path, job, monkeypatch, handoff, name):
    _, waiting = await returned(tmp_path, job, handoff)
    monkeypatch.setattr(tasks, "HELPER_AFTER_S", 0)
    outcome = await asyncio.wait_for(waiting, 30)
    assert (outcome.succeeded, outcome.evidence.startswith(f"returned 42; {HELPERS}{name}")) == (True, True)
    assert not job.finished.exists()
    assert not hasattr(job, "task") or job.task.cancel()


@pytest.mark.parametrize("handoff", [handoffs.thread, executor_job, handoffs.asyncio_subprocess])
async def test_other_work_never_counts_as_a_helper(tmp_path, job, monkeypatch, handoff):
    monkeypatch.setattr(tasks, "HELPER_AFTER_S", 0)
    assert (await outcome_after_release(job, *await returned(tmp_path, job, handoff))).evidence == "returned 42"


async def test_a_failure_waits_even_for_a_helper(tmp_path, job, monkeypatch):
    async def work(_):
        await daemon_thread(job)
        raise ValueError

    monkeypatch.setattr(tasks, "HELPER_AFTER_S", 0)
    assert (await outcome_after_release(job, *await start(tmp_path, work))).reason == "raised"


@pytest.mark.parametrize(
    ("request_stop", "grace_s", "reason", "cause"),
    [
        (tasks.Call.interrupt, 3600, "interrupted", "shutdown"),
        (tasks.Call._time_out, 0, "interrupted", "timeout"),
        (tasks.Call.stop, 0, "possibly_complete", None),
    ],
)
async def test_a_cancelled_asyncio_task_is_no_success(tmp_path, job, monkeypatch, request_stop, grace_s, reason, cause):
    monkeypatch.setattr(tasks, "STOP_GRACE_S", grace_s)
    call, waiting = await returned(tmp_path, job, handoffs.asyncio_task)
    request_stop(call)
    outcome = await asyncio.wait_for(waiting, 30)
    assert (outcome.reason, outcome.result, outcome.stop_cause) == (reason, "succeeded", cause)
    assert (job.task.cancelled(), "asyncio task Job.wait" in outcome.evidence) == (True, True)


async def test_the_announcement_of_a_shutdown_cancels_nothing(tmp_path, job, monkeypatch):
    monkeypatch.setattr(tasks, "STOP_GRACE_S", 0)
    call, outcome = await returned(tmp_path, job, handoffs.asyncio_task)
    call.announce_shutdown()
    assert (await outcome_after_release(job, call, outcome)).succeeded


@pytest.mark.parametrize("handoff", [handoffs.asyncio_task, daemon_thread])
async def test_work_that_ends_by_itself_after_a_timeout_succeeds(tmp_path, job, monkeypatch, handoff):
    """It is not reported as stuck either, because the wait for a possible helper is limited."""
    monkeypatch.setattr(tasks, "STOP_DEADLINE_S", 0.001)
    call, outcome = await returned(tmp_path, job, handoff)
    call._time_out()
    assert (await outcome_after_release(job, call, outcome)).succeeded


@pytest.mark.parametrize(("number", "cause"), [(signal.SIGKILL, "background"), (signal.SIGPIPE, None)])
async def test_a_process_that_is_killed_interrupts_the_run(tmp_path, job, number, cause):
    async def upload(job):
        job.upload = subprocess.Popen(["sh", "-c", job.script])  # noqa: ASYNC220 - the task does not wait for it

    _, waiting = await returned(tmp_path, job, upload)
    os.kill(job.upload.pid, number)
    outcome = await asyncio.wait_for(waiting, 30)
    assert (outcome.is_interrupted, outcome.result, outcome.stop_cause) == (bool(cause), "succeeded", cause)
    job.upload.wait()


async def test_a_process_that_the_task_kills_does_not(tmp_path, job):
    def stop_later(tunnel):
        job.block()
        tunnel.kill()

    def work(_):
        job.tunnel = subprocess.Popen(["sleep", "600"])
        threading.Thread(target=stop_later, args=(job.tunnel,)).start()
        wait_for_start(job)

    call, outcome = await start(tmp_path, work)
    await until(lambda: call.result is not None)
    job.release.touch()
    assert (await asyncio.wait_for(outcome, 30)).succeeded
    assert job.tunnel.wait() == -signal.SIGKILL
