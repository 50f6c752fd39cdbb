"""Which exceptions bypass `retry_on` after a timeout and after a shutdown, wherever a task runs."""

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

MODULE = """
import asyncio, time
from pathlib import Path
import fencepost

class Declined(Exception):
    pass

def task(name):
    return fencepost.task(name, isolation="process", retry={"attempts": 3}, retry_on=ConnectionError)

def charge(run, simulates):
    with Path(__file__).with_name("charges").open("a") as file:
        file.write("x")
    if simulates:
        run.cancel(timed_out=simulates == "timeout")

def react(how, cancellation):
    if how == "from it":
        raise Declined from cancellation
    raise {
        "cancellation": cancellation,
        "listed": ConnectionError(),
        "unlisted": Declined(),
        "group": ExceptionGroup("", [ConnectionError(), Declined()]),
    }[how]

@task("plain")
def plain(run, how: str, simulates: str = ""):
    charge(run, simulates)
    try:
        while True:
            run.raise_if_cancelled()
            time.sleep(0.002)
    except asyncio.CancelledError as cancellation:
        if how == "own timeout":
            asyncio.run(asyncio.wait_for(asyncio.Event().wait(), 0.001))
        react(how, cancellation)

@task("async")
async def awaiting(run, how: str, simulates: str = ""):
    charge(run, simulates)
    try:
        run.raise_if_cancelled()
        await asyncio.Event().wait()
    except asyncio.CancelledError as cancellation:
        if how == "own timeout":
            await asyncio.wait_for(asyncio.Event().wait(), 0.001)
        react(how, cancellation)
"""
MAIN_CASES = [("timeout", "unlisted", False), ("timeout", "from it", True), ("shutdown", "unlisted", True)]
OTHER_CASES = [
    ("timeout", "cancellation", True),
    ("timeout", "listed", True),
    ("timeout", "group", False),
    ("timeout", "own timeout", False),
]

pytestmark = pytest.mark.parametrize("name", ["plain", "async"])


@pytest.fixture
def charges(tmp_path, monkeypatch):
    for name in ("_tasks", "_isolated", "_hooks", "_setups"):
        monkeypatch.setattr(registry, name, {})
    (tmp_path / "charging_jobs.py").write_text(MODULE)
    monkeypatch.syspath_prepend(tmp_path)
    import_module("charging_jobs")
    yield tmp_path / "charges"
    del sys.modules["charging_jobs"]


async def time_out(engine, name, how, timeout_ms):
    """Return the outcome of a timeout. On a busy host, a short one may expire before the task is waiting."""
    while True:
        work = await submit(engine, name, f"r{timeout_ms}", timeout_ms=timeout_ms, how=how)
        outcome = await work.observe()
        if outcome.reason != "not_started":
            return outcome
        timeout_ms *= 3


async def shut_down(engine, name, how, charges):
    work = await submit(engine, name, how=how)
    outcome = asyncio.ensure_future(work.observe())
    await until(charges.exists)
    work.interrupt()
    return await outcome


@pytest.mark.usefixtures("kill_leftovers")
@pytest.mark.parametrize("is_isolated", [False, pytest.param(True, marks=pytest.mark.processes)])
@pytest.mark.parametrize(("cause", "how", "is_retried"), MAIN_CASES)
async def test_on_a_worker(tmp_path, charges, name, is_isolated, cause, how, is_retried):
    tasks, clock = signatures(registry.registered()), commands.HostClock()
    if is_isolated:
        engine = IsolatedTaskEngine(tasks, commands.engine(tmp_path), clock, tmp_path, drain_s=3600)
    else:
        engine = TaskEngine(tasks, clock, tmp_path)
    if cause == "timeout":
        outcome = await time_out(engine, name, how, 300 if is_isolated else 5)
    else:
        outcome = await shut_down(engine, name, how, charges)
    assert "raised charging_jobs.Declined" in outcome.evidence
    assert outcome.permanent is not is_retried


@pytest.mark.parametrize(("cause", "how"), [case[:2] for case in MAIN_CASES + OTHER_CASES])
def test_in_an_applications_tests(charges, name, cause, how):
    job = fencepost.testing.Client().submit(name, namespace="shop", id="1", args={"how": how, "simulates": cause})
    assert (job.wait().state, len(charges.read_text())) == ("Quiesced", 1)
