"""What an in-process task's exception means after a stop request, and a task that does not stop at all."""

import asyncio
import os
import signal
import socket
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from unittest.mock import AsyncMock, Mock

import pytest
from anyio.to_thread import run_sync
from structlog.testing import capture_logs

from fencepost.worker import observation, task_policy
from fencepost.worker import task as registry
from fencepost.worker.engine.base import StillRunning, WorkRef
from fencepost.worker.engine.python_tasks import tasks
from fencepost.worker.engine.python_tasks.signature import signatures
from fencepost.worker.ledger import row as rows
from fencepost.worker.outcome import Outcome, Receipt
from tests.support.commands import HostClock
from tests.support.fake_owner import claim
from tests.support.handoffs import Job, wait_for_start
from tests.support.tasks import start, submit, until

FAILED, INTERRUPTED = "raised", "interrupted"


@pytest.fixture
def job(tmp_path):
    made = Job(tmp_path)
    yield made
    for cleanup in made.cleanups:
        cleanup()


async def reason_after_shutdown(folder, job, function):
    """Interrupt a task once its job has started, and release the job once the request has reached the task."""
    call, outcome = await start(folder, function)
    await until(job.started.exists)
    call.interrupt()
    await until(lambda: registry.stop_request(call._run).was_seen)
    job.release.touch()
    return (await asyncio.wait_for(outcome, 30)).reason


def block_and_fail(job):
    job.block()
    raise ValueError


async def wait_and_fail(job):
    await job.wait()
    raise ValueError


async def shell(job, script, stop=None):
    process = await asyncio.create_subprocess_shell(script, start_new_session=True)
    try:
        job.started.touch()
        await process.wait()
    finally:
        if stop is not None:
            stop(process.pid, signal.SIGKILL)
        await process.wait()


def waiting_script(job):
    return f"until [ -e {job.release} ]; do sleep 0.01; done"


async def unreaped_process(job, status):
    job.cleanups.append(subprocess.Popen(["sh", "-c", f"{job.script}; exit {status}"]).wait)  # noqa: ASYNC220 - tested
    await asyncio.Event().wait()


async def failing_thread(job):
    threading.Thread(target=block_and_fail, args=(job,)).start()
    await asyncio.Event().wait()


async def queued_job(job):
    with registry.detached():
        job.pool.submit(job.block)
        job.pool.submit(job.block)
    await asyncio.get_running_loop().run_in_executor(job.pool, pytest.fail)


async def finished_earlier(job):
    await asyncio.to_thread(int)
    await job.wait()


async def cleanup_in_a_thread(job):
    try:
        await job.wait()
    finally:
        await asyncio.to_thread(int)


async def awaited_before_raising(job):
    charge = asyncio.ensure_future(asyncio.to_thread(job.block))
    try:
        await asyncio.shield(charge)
    finally:
        await charge


CASES = {
    "failing job": (FAILED, lambda job: asyncio.to_thread(block_and_fail, job)),
    "failing anyio job": (FAILED, lambda job: run_sync(block_and_fail, job)),
    "failing shielded task": (FAILED, lambda job: asyncio.shield(wait_and_fail(job))),
    "failing thread": (FAILED, failing_thread),
    "cancelled children": (FAILED, lambda job: asyncio.gather(job.wait(), asyncio.sleep(600))),
    "failing shell": (FAILED, lambda job: shell(job, f"({waiting_script(job)}); exit 3")),
    "killed process": (FAILED, lambda job: shell(job, "exec sleep 600", os.killpg)),
    "unreaped failure": (FAILED, lambda job: unreaped_process(job, 3)),
    "job that never started": (FAILED, queued_job),
    "work that finished earlier": (FAILED, finished_earlier),
    "cleanup": (FAILED, cleanup_in_a_thread),
    "unreaped success": (INTERRUPTED, lambda job: unreaped_process(job, 0)),
    "work that the task awaited before raising": (INTERRUPTED, awaited_before_raising),
    "one of two jobs fails": (
        INTERRUPTED,
        lambda job: asyncio.gather(asyncio.to_thread(job.block), wait_and_fail(job)),
    ),
}


@pytest.mark.filterwarnings("ignore::pytest.PytestUnhandledThreadExceptionWarning")
@pytest.mark.parametrize(("reason", "handoff"), CASES.values(), ids=CASES)
async def test_an_exception_is_a_failure_unless_work_in_flight_may_have_completed(tmp_path, job, reason, handoff):
    async def work(_):
        await handoff(job)

    assert await reason_after_shutdown(tmp_path, job, work) == reason


@pytest.mark.parametrize(
    ("idempotent", "raised", "is_permanent"),
    [
        (True, registry.PermanentError, True),
        (True, ValueError, False),
        (None, registry.PermanentError, False),
        (False, registry.PermanentError, False),
    ],
)
async def test_work_in_flight_does_not_get_a_permanent_error_retried(tmp_path, job, idempotent, raised, is_permanent):
    async def work(run):
        object.__setattr__(run, "_idempotent", idempotent)
        try:
            await asyncio.to_thread(job.block)
        except asyncio.CancelledError:
            raise raised from None

    call, observing = await start(tmp_path, work)
    await until(job.started.exists)
    call.interrupt()
    await until(lambda: registry.stop_request(call._run).has_returned)
    job.release.touch()
    outcome = await asyncio.wait_for(observing, 30)
    assert (outcome.permanent, outcome.reason) == (is_permanent, FAILED if is_permanent else INTERRUPTED)
    assert (outcome.retry_excluded, outcome.failure_kind) == (False, None)


async def test_a_job_that_gives_up_is_a_failure(tmp_path, job):
    async def work(run):
        await asyncio.to_thread(lambda: (job.block(), run.raise_if_cancelled()))

    assert await reason_after_shutdown(tmp_path, job, work) == FAILED


async def test_a_name_lookup_is_not_work_in_flight(tmp_path, job, monkeypatch):
    async def work(_):
        await asyncio.open_connection("lookup.invalid", 1)

    monkeypatch.setattr(socket, "getaddrinfo", lambda *_: job.block())
    monkeypatch.setattr(asyncio.get_running_loop(), "_debug", False)
    assert await reason_after_shutdown(tmp_path, job, work) == FAILED


async def test_the_work_of_an_exiting_hook_is_not_in_flight(tmp_path, job, monkeypatch):
    @asynccontextmanager
    async def close_connections(_):
        try:
            yield
        finally:
            await asyncio.to_thread(int)

    async def work(_):
        await job.wait()

    monkeypatch.setattr(registry, "_hooks", {close_connections: None})
    assert await reason_after_shutdown(tmp_path, job, work) == FAILED


async def test_a_blocking_task_that_gives_up_during_a_job_is_interrupted(tmp_path, job):
    def work(run):
        with ThreadPoolExecutor() as pool:  # the exception leaves the function only after the job has finished
            pool.submit(job.block)
            wait_for_start(job)
            while True:
                run.raise_if_cancelled()
                threading.Event().wait(0.002)

    call, outcome = await start(tmp_path, work)
    await until(job.started.exists)
    call.interrupt()
    await until(call._tracker.is_work_in_flight)
    job.release.touch()
    assert (await outcome).reason == INTERRUPTED


async def test_a_blocking_task_that_gives_up_between_jobs_has_failed(tmp_path, job):
    def work(run):
        job.pool.submit(job.block).result()
        run.raise_if_cancelled()

    call, outcome = await start(tmp_path, work)
    await until(job.started.exists)
    call.interrupt()
    job.release.touch()
    assert (await outcome).reason == FAILED


async def test_a_cancellation_during_a_shutdown_decides_the_outcome(tmp_path, job):
    def work(run):
        job.block()
        run.raise_if_cancelled()

    call, outcome = await start(tmp_path, work)
    await until(job.started.exists)
    call.interrupt()
    call.stop()
    job.release.touch()
    assert not (await outcome).before_stop


async def test_a_failure_before_the_request_stays_a_failure(tmp_path, job):
    async def work(_):
        job.pool.submit(job.block)
        raise ValueError

    call, outcome = await start(tmp_path, work)
    await until(lambda: job.started.exists() and call._body.done())
    call.interrupt()
    job.release.touch()
    assert (await outcome).reason == FAILED


async def test_a_result_that_was_on_its_way_to_the_task_is_not_discarded(tmp_path, job):
    async def work(_):
        await asyncio.gather(asyncio.wait_for(asyncio.get_running_loop().run_in_executor(job.pool, job.block), 600))

    call, outcome = await start(tmp_path, work)
    await until(job.started.exists)
    job.release.touch()
    job.pool.shutdown()  # blocks the loop until the job has finished
    call.interrupt()
    assert (await outcome).succeeded


async def test_a_late_result_waits_until_the_unconfirmed_stop_is_acknowledged(monkeypatch):
    """The ledger denies a result for a lost row whose report is unanswered."""
    binding = claim(("r1", 1), incarnation="i", ledger="l").binding
    outcome, stored = Outcome(succeeded=True, reason=None, exit_code=None, ended_ms=1), {}
    work = Mock(observe=AsyncMock(side_effect=[StillRunning("stuck"), outcome]))
    ledger = Mock(row=Mock(side_effect=lambda *_: stored["row"]))

    async def store(command):
        stored["row"], decision = rows.step(stored.get("row"), command, now_ms=0)
        assert decision == rows.Done()

    async def observe_and_store():
        await store(await observation.await_result(work, ("r1", 1), ledger, store))

    monkeypatch.setattr(observation, "_ANSWER_POLL_S", 0.001)
    for command in (
        rows.Reserve(binding, "x"),
        rows.Consume("i", 1, 0, 60),
        rows.StoreReceipt(Receipt("process 1", 0)),
    ):
        await store(command)
    observing = asyncio.ensure_future(observe_and_store())
    await until(lambda: ledger.row.call_count > 1 or observing.done())
    assert (stored["row"].state, stored["row"].alive, observing.done()) == (rows.RowState.LOST, True, False)
    await store(rows.Acknowledge("recorded"))
    await observing
    assert stored["row"].outcome == outcome


def blocks(_run, job):
    job.block()


async def awaits_a_thread(_run, job):
    await asyncio.to_thread(job.block)


async def ignores_cancellation(_run, job):
    try:
        await asyncio.Event().wait()
    except asyncio.CancelledError:
        await job.wait()


@pytest.mark.parametrize(
    ("function", "location", "reason"),
    [
        (blocks, " in block ", None),
        (awaits_a_thread, " in block ", INTERRUPTED),
        (ignores_cancellation, " in until ", INTERRUPTED),
    ],
)
async def test_a_task_that_does_not_stop_is_reported_with_its_line(
    tmp_path, job, monkeypatch, function, location, reason
):
    def blocking(run):
        function(run, job)

    async def awaiting(run):
        await function(run, job)

    monkeypatch.setattr(tasks, "_log", tasks.get_logger("test"))
    monkeypatch.setattr(tasks, "STOP_DEADLINE_S", 0.05)
    engine = tasks.TaskEngine(signatures({"work": blocking if function is blocks else awaiting}), HostClock(), tmp_path)
    call, ref = await submit(engine), WorkRef("r1", 1, "process 1")
    with capture_logs() as logs:
        observing = asyncio.ensure_future(call.observe())
        await until(lambda: job.started.exists() or (function is ignores_cancellation and engine.calls))
        call._request_stop(tasks.StopCause.TIMEOUT)
        report = await observing
    assert isinstance(report, StillRunning)
    assert "after its timeout; it is at " in report.evidence
    assert location in f"{report.evidence} "
    assert [each["why"] for each in logs if each["event"] == "task_did_not_stop"] == [report.evidence]
    assert engine.check_liveness(ref).alive
    job.release.touch()
    assert (await call.observe()).reason == reason
    assert not engine.check_liveness(ref).alive


@pytest.mark.parametrize(
    ("looks", "error", "permanent"),
    [(True, KeyError, False), (False, KeyError, True), (True, registry.PermanentError, True)],
)
async def test_retry_on_does_not_filter_a_task_that_saw_the_request(tmp_path, monkeypatch, looks, error, permanent):
    monkeypatch.setattr(task_policy, "_policies", {"work": task_policy.TaskPolicy(retry_on=(OSError,))})
    started, asked = threading.Event(), threading.Event()

    def work(run):
        started.set()
        asked.wait(30)
        assert not looks or run.cancelled
        raise error

    call, outcome = await start(tmp_path, work)
    await until(started.is_set)
    call.interrupt()
    asked.set()
    assert (await asyncio.wait_for(outcome, 30)).permanent is permanent
