"""Like a worker, the test client finishes a successful task only when the work that it started has ended."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import fencepost.testing
from fencepost.testing import prepared_call
from fencepost.worker.engine.tracked_work.tracking import Tracker
from tests.support.tasks import until


@pytest.fixture
def release():
    event = threading.Event()
    yield event
    event.set()


@pytest.fixture
def release_once_awaited(release, monkeypatch):
    """Let the work end only after the client has found it running."""
    close_if_idle = Tracker.close_if_idle

    def check(tracker, awaited):
        is_closed = close_if_idle(tracker, awaited)
        if not is_closed:
            release.set()
        return is_closed

    monkeypatch.setattr(Tracker, "close_if_idle", check)


def define_mail(how, release, sent):
    def send():
        release.wait()
        sent.append("mail")

    async def send_async():
        while not release.is_set():  # noqa: ASYNC110 - another thread may set it
            await asyncio.sleep(0.001)
        send()

    async def with_task():
        asyncio.create_task(send_async())  # noqa: RUF006 - the worker keeps it

    def with_thread():
        threading.Thread(target=send, name="mailer", daemon=how == "daemon").start()

    async def with_direct_task():
        asyncio.Task(send_async())

    def with_callback():
        is_added, is_called = threading.Event(), threading.Event()

        def callback(_):
            if how == "callback":
                is_called.set()
                send()
            else:
                pool.submit(send)
                is_called.set()

        pool = ThreadPoolExecutor(1)
        pool.submit(is_added.wait).add_done_callback(callback)
        is_added.set()
        is_called.wait()

    tasks = {"asyncio": with_task, "Task": with_direct_task, "callback": with_callback, "second job": with_callback}
    fencepost.task("mail")(tasks.get(how, with_thread))


def run_mail(*, is_async):
    with fencepost.testing.Client() as client:
        job = client.submit("mail", namespace="shop", id="1")
        if is_async:
            asyncio.run(fencepost.testing.AsyncClient(share=client).advance())
        else:
            client.advance()
        return job.status().state


@pytest.mark.usefixtures("release_once_awaited")
@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("how", ["thread", "daemon", "asyncio", "Task", "callback", "second job"])
def test_the_work_is_done_when_the_job_has_succeeded(release, how, is_async):
    define_mail(how, release, sent := [])
    assert (run_mail(is_async=is_async), sent) == ("Succeeded", ["mail"])


@pytest.mark.parametrize("how", ["daemon", "asyncio"])
def test_a_helper_is_logged_and_left_running(release, monkeypatch, caplog, how):
    monkeypatch.setattr(prepared_call, "_HELPER_AFTER_S", 0.01)
    define_mail(how, release, sent := [])
    assert (run_mail(is_async=False), sent, "detached()" in caplog.text) == ("Succeeded", [], True)


async def test_cancelling_the_test_interrupts_a_job_that_waits():
    define_mail("asyncio", threading.Event(), [])
    async with fencepost.testing.AsyncClient() as client:
        job = await client.submit("mail", namespace="shop", id="1")
        advancing = asyncio.create_task(client.advance())
        await until(lambda: any("send_async" in repr(each) for each in asyncio.all_tasks()))
        advancing.cancel()
        await asyncio.wait([advancing])
        assert (advancing.cancelled(), (await job.status()).state) == (True, "Quiesced")
