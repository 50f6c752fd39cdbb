"""Which failures ask for a retry, which were cut off, and what a task's own `idempotent=False` adds."""

import asyncio
import json
import logging
import os
import signal
import subprocess
import sys
import threading
from contextlib import contextmanager
from importlib import import_module

import pytest
from msgspec import UNSET

import fencepost
from fencepost.worker import task as registry
from fencepost.worker.engine.commands.command import command_outcome
from fencepost.worker.engine.commands.record import Record
from fencepost.worker.engine.isolation.isolated_tasks import IsolatedTaskEngine, isolated_outcome
from fencepost.worker.engine.isolation.task_exit import EXIT_PERMANENT, RESULT
from fencepost.worker.engine.outcome_table import Ending, StopCause, apply_verdict
from fencepost.worker.engine.python_tasks.signature import signatures
from fencepost.worker.engine.python_tasks.tasks import TaskEngine
from fencepost.worker.engine.task_process import REQUEST
from fencepost.worker.outcome import Outcome
from tests.support import commands
from tests.support.tasks import submit, until

ASKED, CUT_OFF = "retry_requested", "cut_off"

MODULE = """
import asyncio, os, signal, time
from pathlib import Path
import fencepost

STARTED, RELEASE = Path(__file__).with_name("started"), Path(__file__).with_name("release")
task = lambda name: fencepost.task(name, isolation="process", retry_on=ConnectionError, idempotent=False)

@task("pay")
@fencepost.task("pay-without-list", isolation="process", idempotent=False)
def pay(run, how: str):
    if how == "killed":
        os.kill(os.getpid(), signal.SIGKILL)
    if how == "exits":
        os._exit(1)
    if how == "own handler":
        signal.signal(signal.SIGTERM, lambda *_: RELEASE.touch())
    STARTED.write_text(f"{os.getpid()}\\n")
    while how == "gives up":
        run.raise_if_cancelled()
        time.sleep(0.002)
    while how != "listed" and not (RELEASE.exists() or run._cancelled.is_announced):
        time.sleep(0.002)
    raise ConnectionError

@task("pay-async")
async def pay_async(how: str):
    STARTED.write_text(f"{os.getpid()}\\n")
    await asyncio.Event().wait()
"""


@pytest.fixture(autouse=True)
def empty_registry(monkeypatch):
    monkeypatch.setattr("fencepost.worker.task_policy._policies", {})
    for name in ("_tasks", "_isolated", "_hooks", "_setups"):
        monkeypatch.setattr(registry, name, {})


def task_engine(folder, function, **policy):
    fencepost.task("work", **policy)(function)
    return TaskEngine(signatures(registry.registered()), commands.HostClock(), folder)


def isolated_engine(folder, tmp_path, monkeypatch):
    (tmp_path / "paying_jobs.py").write_text(MODULE)
    monkeypatch.syspath_prepend(tmp_path)
    import_module("paying_jobs")
    del sys.modules["paying_jobs"]
    tasks = signatures(registry.registered())
    return IsolatedTaskEngine(tasks, commands.engine(folder), commands.HostClock(), folder, drain_s=3600)


async def outcome_of(folder, function, setting=UNSET, **policy):
    return await (await submit(task_engine(folder, function, **policy), idempotent=setting)).observe()


async def outcome_of_shutdown(folder, react, setting=UNSET, **policy):
    """Return the outcome of a plain task that calls `react` once its worker has asked it to stop."""
    started, stopped = threading.Event(), threading.Event()

    def work(run):
        started.set()
        assert stopped.wait(30)
        react(run)

    call = await submit(task_engine(folder, work, **policy), idempotent=setting)
    outcome = asyncio.ensure_future(call.observe())
    await until(started.is_set)
    call.interrupt()
    stopped.set()
    return await outcome


def raising(fault):
    def work(_run):
        raise fault

    return work


def later():
    return fencepost.RetryLater(1)


class Busy(fencepost.RetryLater):
    def __init__(self):
        Exception.__init__(self)  # without a delay


class Hopeless(fencepost.PermanentError, ConnectionError):
    pass


@pytest.mark.parametrize(
    ("fault", "retry_on", "kind"),
    [
        (later(), None, ASKED),
        (later(), (), ASKED),
        (ConnectionResetError(), ConnectionError, ASKED),
        (ConnectionError(), None, None),
        (KeyError(), ConnectionError, None),
        (asyncio.CancelledError(), None, None),
        (Hopeless(), ConnectionError, None),
        (ExceptionGroup("", [later(), ExceptionGroup("", [ConnectionError()])]), ConnectionError, ASKED),
        (ExceptionGroup("", [later(), ConnectionError()]), None, None),
    ],
)
@pytest.mark.parametrize("idempotent", [None, False])
async def test_without_a_stop_request(tmp_path, fault, retry_on, kind, idempotent):
    outcome = await outcome_of(tmp_path, raising(fault), retry_on=retry_on, idempotent=idempotent)
    assert outcome.failure_kind == kind
    assert outcome.retry_request == (kind and ("explicit" if isinstance(fault, fencepost.RetryLater) else "listed"))
    assert outcome.permanent is (kind is None and (idempotent is False or retry_on is not None))
    assert outcome.retry_excluded is (outcome.permanent and not isinstance(fault, Hopeless))


def give_up(run):
    run.raise_if_cancelled()


def wrap_it(run):
    try:
        run.raise_if_cancelled()
    except asyncio.CancelledError as cancellation:
        raise ConnectionError from cancellation


def group_it(*others):
    def work(run):
        try:
            run.raise_if_cancelled()
        except asyncio.CancelledError as cancellation:
            raise BaseExceptionGroup("", [cancellation, *others]) from None

    return work


def wait_for_a_job(_run):
    fencepost.Client("http://testing.invalid", "token").wait("r2")  # it raises before any request


@pytest.mark.parametrize(
    ("react", "kind"),
    [
        (give_up, CUT_OFF),
        (raising(later()), ASKED),
        (raising(Busy()), ASKED),
        (raising(ExceptionGroup("", [later()])), ASKED),
        (group_it(later()), CUT_OFF),
        (group_it(ConnectionError()), CUT_OFF),
        (raising(ConnectionError()), CUT_OFF),
        (raising(KeyError()), CUT_OFF),
        (raising(asyncio.CancelledError()), CUT_OFF),
        (wrap_it, CUT_OFF),
        (wait_for_a_job, CUT_OFF),
        (raising(fencepost.PermanentError()), None),
    ],
)
async def test_after_a_stop_request(tmp_path, react, kind):
    outcome = await outcome_of_shutdown(tmp_path, react, retry_on=ConnectionError, idempotent=False)
    assert (outcome.failure_kind, outcome.permanent) == (kind, kind != ASKED)
    assert outcome.retry_excluded is (kind == CUT_OFF)
    assert outcome.stop_cause == ("shutdown" if kind == CUT_OFF else None)
    assert outcome.retry_request == ("after_stop" if kind == ASKED else None)
    assert kind != ASKED or outcome.retry_after_ms is not None  # the owner counts no such request without it
    if react in {give_up, wait_for_a_job}:
        assert "raised asyncio.exceptions.CancelledError" in outcome.evidence


async def test_giving_up_while_a_thread_charges_is_an_interruption(tmp_path):
    @fencepost.around_task
    @contextmanager
    def finish_the_charge(_run):
        try:
            yield
        finally:
            charged.set()

    def work(run):
        threading.Thread(target=charged.wait, args=(30,)).start()
        run.raise_if_cancelled()

    charged = threading.Event()
    outcome = await outcome_of_shutdown(tmp_path, work, idempotent=False)
    assert (outcome.reason, outcome.failure_kind) == ("interrupted", None)


@pytest.mark.parametrize(("gives_up", "kind"), [(False, CUT_OFF), (True, ASKED)])
@pytest.mark.parametrize("idempotent", [None, False])
async def test_an_injected_cancellation_is_no_consent(tmp_path, gives_up, kind, idempotent):
    async def work():
        try:
            started.set()
            await asyncio.Event().wait()
        finally:
            if gives_up:
                raise later()

    started = asyncio.Event()
    call = await submit(task_engine(tmp_path, work, retry_on=(), idempotent=idempotent))
    outcome = asyncio.ensure_future(call.observe())
    await started.wait()
    call.interrupt()
    assert ((await outcome).failure_kind, (await outcome).permanent) == (kind, idempotent is False and not gives_up)


@pytest.mark.processes
@pytest.mark.parametrize(("is_stopping", "kind"), [(False, ASKED), (True, CUT_OFF)])
async def test_a_listed_failure_that_a_signal_to_every_process_explains(tmp_path, is_stopping, kind):
    def work():
        subprocess.run(["sh", "-c", "kill -TERM $$"], check=True)

    engine = task_engine(tmp_path, work, retry_on=subprocess.CalledProcessError)
    engine.calls.is_worker_stopping = lambda: is_stopping
    outcome = await (await submit(engine)).observe()
    assert (outcome.failure_kind, outcome.reason, outcome.permanent) == (kind, "raised", False)


async def test_a_failure_before_the_call_keeps_its_retry(tmp_path):
    fencepost.around_task(raising(KeyError()))
    outcome = await outcome_of(tmp_path, lambda: None, idempotent=False)
    assert (outcome.reason, outcome.permanent, outcome.failure_kind) == ("not_started", False, None)


@pytest.mark.parametrize(
    ("setting", "declared", "reason", "is_final"),
    [
        (UNSET, None, "shutdown", False),
        (True, None, "shutdown", False),
        (False, None, "interrupted", True),
        (True, False, "interrupted", True),
    ],
)
async def test_the_log_agrees_with_the_setting(tmp_path, caplog, setting, declared, reason, is_final):
    with caplog.at_level(logging.INFO, "fencepost.tasks"):
        await outcome_of_shutdown(tmp_path, raising(KeyError()), setting, retry_on=(), idempotent=declared)
    (message,) = (each.getMessage() for each in caplog.records if each.levelno == logging.ERROR)
    assert f"failed ({reason})" in message
    assert ("is not retried" in message) is is_final


@pytest.mark.processes
@pytest.mark.usefixtures("kill_leftovers")
@pytest.mark.parametrize(
    ("name", "how", "stop", "kind"),
    [
        ("pay", "listed", None, ASKED),
        ("pay-without-list", "exits", None, None),
        ("pay-without-list", "killed", None, CUT_OFF),
        ("pay", "gives up", "worker", CUT_OFF),
        ("pay", "own handler", "worker", CUT_OFF),
        ("pay", "waits", "outside", CUT_OFF),
        ("pay-async", "", "worker", CUT_OFF),
    ],
)
async def test_an_isolated_task(folder, tmp_path, monkeypatch, name, how, stop, kind):
    engine, started = isolated_engine(folder, tmp_path, monkeypatch), tmp_path / "started"
    work = await submit(engine, name, folder.name, how=how)
    if stop is not None:
        await until(lambda: started.exists() and started.read_text().endswith("\n"))
        work.interrupt() if stop == "worker" else os.kill(int(started.read_text()), signal.SIGTERM)
    outcome = await work.observe()
    assert (outcome.failure_kind, outcome.permanent, outcome.retry_excluded) == (kind, kind != ASKED, kind != ASKED)
    assert outcome.retry_request == ("listed" if how == "listed" else None)


def record(exit_code, cause="exited", **fields):
    return Record("r1", 1, "boot", (1, 1), 0, "over", exit_code=exit_code, cause=cause, **fields)


@pytest.mark.parametrize(
    ("ended", "kind"),
    [
        (record(0), None),
        (record(3), None),
        (record(137), None),
        (record(-signal.SIGKILL, out_of_memory=True), CUT_OFF),
        (record(-signal.SIGSEGV), CUT_OFF),
        (record(143, "timed_out"), CUT_OFF),
        (record(3, "stopped", shutdown=True), CUT_OFF),
        (record(0, "timed_out"), None),
    ],
)
def test_a_command(ended, kind):
    assert command_outcome(ended).failure_kind == kind


@pytest.mark.parametrize(
    ("ended", "result", "kind"),
    [
        (record(-signal.SIGKILL, "timed_out"), None, CUT_OFF),
        (record(EXIT_PERMANENT, "timed_out"), None, None),
        (record(1), None, None),
        (record(1), {}, None),  # written by release 0.7
        (record(-signal.SIGKILL), {"asked_for_retry": True}, ASKED),
        (record(-signal.SIGKILL), {}, None),
    ],
)
def test_the_files_of_an_isolated_task_suffice_for_a_later_worker(tmp_path, ended, result, kind):
    (tmp_path / REQUEST).write_text(json.dumps({"has_retry_on": True}))
    if result is not None:
        (tmp_path / RESULT).write_text(json.dumps({"succeeded": False, "evidence": "", "tail": "", **result}))
    assert isolated_outcome(ended, tmp_path).failure_kind == kind


@pytest.mark.parametrize(
    ("ended", "cause"),
    [
        (record(3), None),
        (record(137), None),
        (record(-signal.SIGKILL, out_of_memory=True), "kill"),
        (record(-signal.SIGKILL, "timed_out"), "timeout"),
        (record(0, "timed_out"), "timeout"),
        (record(3, "stopped", shutdown=True), "shutdown"),
    ],
)
def test_an_outcome_names_what_cut_the_work_short(ended, cause):
    assert command_outcome(ended).stop_cause == cause


def test_a_webhook_has_no_kind():
    failed = Outcome(False, "http", None, 0)
    assert apply_verdict(failed, "webhook", Ending.FAILED, StopCause.TIMEOUT).failure_kind is None
