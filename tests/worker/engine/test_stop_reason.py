"""`run.stop_reason` in each task engine and in `fencepost.testing`. A task that sees one and returns never succeeds."""

import asyncio
import sys
from importlib import import_module

import pytest

import fencepost
from fencepost.worker import task as registry
from fencepost.worker.engine.isolation.isolated_tasks import IsolatedTaskEngine
from fencepost.worker.engine.python_tasks.signature import signatures
from fencepost.worker.engine.python_tasks.tasks import TaskEngine
from tests.support import commands
from tests.support.tasks import submit, until
from tests.worker.engine.test_retry_on_after_stops import time_out

MODULE = """
import asyncio, time
from pathlib import Path
import fencepost

SEEN = Path(__file__).with_name("seen")

def begin(run, how):
    SEEN.write_text(str(run.stop_reason))
    if how == "cancellation":
        fencepost.Client.from_env().cancel(run.id)
    elif how:
        run.cancel(timed_out=how == "timeout")

@fencepost.task("plain", isolation="process")
def plain(run, how: str):
    begin(run, how)
    while run.stop_reason is None:
        time.sleep(0.002)
    SEEN.write_text(run.stop_reason)

@fencepost.task("async", isolation="process")
async def awaiting(run, how: str):
    begin(run, how)
    try:
        while run.stop_reason is None:
            await asyncio.sleep(0.002)
    except asyncio.CancelledError:
        pass
    SEEN.write_text(run.stop_reason)
"""

pytestmark = [
    pytest.mark.parametrize("name", ["plain", "async"]),
    pytest.mark.parametrize("reason", ["cancellation", "timeout", "shutdown"]),
]


@pytest.fixture
def seen(tmp_path, monkeypatch):
    for name in ("_tasks", "_isolated", "_hooks", "_setups"):
        monkeypatch.setattr(registry, name, {})
    (tmp_path / "stopping_jobs.py").write_text(MODULE)
    monkeypatch.syspath_prepend(tmp_path)
    yield import_module("stopping_jobs").SEEN
    del sys.modules["stopping_jobs"]


@pytest.mark.usefixtures("kill_leftovers")
@pytest.mark.parametrize("is_isolated", [False, pytest.param(True, marks=pytest.mark.processes)])
async def test_on_a_worker(tmp_path, seen, name, reason, is_isolated):
    tasks, clock = signatures(registry.registered()), commands.HostClock()
    if is_isolated:
        engine = IsolatedTaskEngine(tasks, commands.engine(tmp_path), clock, tmp_path, drain_s=3600)
    else:
        engine = TaskEngine(tasks, clock, tmp_path)
    if reason == "timeout":
        outcome = await time_out(engine, name, "", 300 if is_isolated else 5)
    else:
        work = await submit(engine, name, how="")
        observing = asyncio.ensure_future(work.observe())
        await until(lambda: seen.exists() and seen.read_text() == "None")
        request_stop = work.stop if reason == "cancellation" else work.interrupt
        request_stop()
        outcome = await observing
    assert seen.read_text() == reason
    assert outcome.reason == ("possibly_complete" if reason == "cancellation" else "interrupted")


def test_in_an_applications_tests(seen, name, reason):
    job = fencepost.testing.Client().submit(name, namespace="shop", id="1", args={"how": reason})
    assert job.wait().state == ("Cancelled" if reason == "cancellation" else "Quiesced")
    assert seen.read_text() == reason
