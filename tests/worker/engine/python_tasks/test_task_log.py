"""Every failed attempt is one error record in the application's log, in process and isolated."""

import asyncio
import logging
import subprocess
import sys
import traceback
from importlib import import_module
from pathlib import Path

import pydantic
import pytest
from msgspec import UNSET

from fencepost.runner.ids import job_name
from fencepost.worker import task as registry
from fencepost.worker.engine.base import Refused
from fencepost.worker.engine.isolation.isolated_tasks import IsolatedTaskEngine
from fencepost.worker.engine.output_folder import OutputFolder
from fencepost.worker.engine.python_tasks.signature import signatures
from fencepost.worker.engine.python_tasks.tasks import TaskEngine
from tests.support import commands
from tests.support.tasks import outcome_of, submit, until

JOB_ID = "Order 42/%s"
MODULE = """
import asyncio, contextlib, logging, os, signal, time
from pathlib import Path
import fencepost, pydantic

logging.basicConfig()
if "TASK_LOG" in os.environ:
    logging.getLogger("fencepost.tasks").addHandler(logging.FileHandler(os.environ["TASK_LOG"]))

class Charge(pydantic.BaseModel, extra="ignore"):
    cents: int

class Refund(pydantic.BaseModel):
    cents: int

class Declined(fencepost.PermanentError):
    pass

@fencepost.around_task
def refuse(run):
    if run.id == "refused-by-hook":
        raise Declined("no such tenant")
    return contextlib.nullcontext()

async def decline():
    raise Declined("card declined")

@fencepost.task("work", isolation="process")
async def work(run, how: str, c: Charge | None = None, r: Refund | None = None):
    if how == "raise":
        raise ValueError("declined")
    if how == "decline":
        await decline()
    if how == "group":
        async with asyncio.TaskGroup() as group:
            group.create_task(decline())
    if how == "later":
        raise fencepost.RetryLater(120)
    if how == "later and failed":
        raise ExceptionGroup("", [fencepost.RetryLater(120), ValueError("declined")])
    if how == "later if stopped":
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.Event().wait()
        raise fencepost.RetryLater(120)
    if how == "kill":
        os.kill(os.getpid(), signal.SIGKILL)
    if how == "hang":
        Path(__file__).with_name("started").touch()
        await asyncio.Event().wait()
    return run.job_id
"""
SECRET = "hunter2"
VALIDATED = """
import contextlib, traceback
from pathlib import Path
from typing import Annotated
from pydantic import AfterValidator, Field, validate_call
import fencepost

Token = Annotated[str, Field(min_length=20)]

def reject(value):
    raise ValueError("unknown realm")

def task(name):
    return fencepost.task(name, isolation="process", retry_on=(ValueError,))

@fencepost.around_task
@contextlib.contextmanager
def report(run):
    try:
        yield
    except Exception as error:
        Path(__file__).with_name("hook.txt").write_text("".join(traceback.format_exception(error)))
        raise

@task("login")
@validate_call
def login(token: Token, realm: Annotated[str, AfterValidator(reject)] = ""): ...

@task("awaited")
@validate_call
async def awaited(token: Token): ...

@task("chained")
def chained(token: str):
    try:
        login(token)
    except ValueError as error:
        raise ValueError("cannot log in") from error

@task("grouped")
def grouped(token: str):
    try:
        login(token)
    except ValueError as error:
        raise ExceptionGroup("logins", [error])
"""


@pytest.fixture
def engines(tmp_path, monkeypatch, request):
    request.getfixturevalue("kill_leftovers")
    for name in ("_tasks", "_isolated", "_hooks", "_setups"):
        monkeypatch.setattr(registry, name, {})
    (tmp_path / "logged_jobs.py").write_text(MODULE)
    monkeypatch.syspath_prepend(tmp_path)
    import_module("logged_jobs")
    tasks, clock = lambda: signatures(registry.registered()), commands.HostClock()
    yield {
        "thread": lambda: TaskEngine(tasks(), clock, tmp_path),
        "process": lambda: IsolatedTaskEngine(tasks(), commands.engine(tmp_path), clock, tmp_path),
    }
    del sys.modules["logged_jobs"]


ISOLATED = pytest.param("process", marks=pytest.mark.processes)
both = pytest.mark.parametrize("mode", ["thread", ISOLATED])


async def start(engine, **args):
    return await submit(engine(), schedule=job_name(JOB_ID), **args)


def only_record(caplog, level=logging.ERROR):
    (record,) = (each for each in caplog.records if each.name == "fencepost.tasks")
    assert record.levelno == level
    assert record.getMessage().startswith(f"task work, job {JOB_ID}, run r1, attempt 1: ")
    assert (record.fencepost_task, record.fencepost_job_id, record.fencepost_run_id) == ("work", JOB_ID, "r1")
    return record


@both
async def test_an_exception_is_logged_with_its_traceback(engines, mode, caplog):
    assert not (await (await start(engines[mode], how="raise")).observe()).permanent
    assert "failed (raised): raised ValueError: declined" in only_record(caplog).getMessage()
    assert 'raise ValueError("declined")' in caplog.text


@both
@pytest.mark.parametrize("how", ["decline", "group"])
async def test_a_permanent_error_is_reported_and_logged_as_such(engines, mode, how, caplog):
    outcome = await (await start(engines[mode], how=how)).observe()
    assert (outcome.succeeded, outcome.reason, outcome.permanent) == (False, "raised", True)
    assert "failed (permanent)" in only_record(caplog).getMessage()


@both
async def test_a_requested_retry_is_logged_as_routine(engines, mode, caplog):
    caplog.set_level(logging.INFO, "fencepost.tasks")
    assert (await (await start(engines[mode], how="later", is_last=False)).observe()).retry_in_ms == 120_000
    assert only_record(caplog, logging.INFO).getMessage().endswith("asked for a retry after 120 s")
    assert "Traceback" not in caplog.text


@both
@pytest.mark.parametrize(
    ("how", "is_last", "ending"),
    [
        ("later", True, "120 s; no attempts are left"),
        ("later", UNSET, "120 s"),  # an owner of an earlier release
        ("later and failed", False, "(2 sub-exceptions)"),
    ],
)
async def test_a_retry_request_that_may_hide_a_failure_is_an_error(engines, mode, how, is_last, ending, caplog):
    await (await start(engines[mode], how=how, is_last=is_last)).observe()
    assert only_record(caplog).getMessage().splitlines()[0].endswith(ending)
    assert "Traceback" in caplog.text


async def test_a_timeout_is_an_error_even_if_the_task_asks_for_a_retry(engines, caplog):
    await (await start(engines["thread"], how="later if stopped", is_last=False, timeout_ms=1)).observe()
    assert "failed (timeout)" in only_record(caplog).getMessage()


@both
async def test_a_hook_can_fail_a_run_permanently(engines, mode):
    outcome = await (await start(engines[mode], how="return", run_id="refused-by-hook")).observe()
    assert (outcome.reason, outcome.permanent) == ("raised", True)


@pytest.mark.processes
async def test_a_permanent_error_survives_an_unwritable_result_file(engines, tmp_path):
    (OutputFolder(tmp_path / "output").directory("r1", 1) / "result.json.draft").mkdir(parents=True)
    outcome = await (await start(engines["process"], how="decline")).observe()
    assert (outcome.reason, outcome.permanent) == ("exit", True)


@both
async def test_refused_arguments_are_logged(engines, mode, caplog):
    with pytest.raises(Refused):
        await start(engines[mode], how="return", c={"cents": "five"})
    assert "failed (refused): argument `c`" in only_record(caplog).getMessage()


async def test_refused_arguments_are_logged_without_their_values(tmp_path, caplog):
    class Login(pydantic.BaseModel):
        user: str
        password: pydantic.SecretStr

    def work(_run, login: Login): ...

    with pytest.raises(Refused, match=r"argument `login`: .*user: Field required") as raised:
        await outcome_of(tmp_path, work, login={"password": SECRET})
    assert "user: Field required" in caplog.text
    assert SECRET not in caplog.text + "".join(traceback.format_exception(raised.value))


async def test_a_timeout_is_logged_with_the_line_that_hung(engines, caplog):
    assert (await (await start(engines["thread"], how="hang", timeout_ms=1)).observe()).reason == "timeout"
    assert "failed (timeout)" in only_record(caplog).getMessage()
    assert "await asyncio.Event().wait()" in caplog.text


@both
@pytest.mark.parametrize(
    ("task", "args", "problem"),
    [
        ("login", {"token": SECRET}, "String should have at least 20 characters"),
        ("login", {"token": SECRET * 3, "realm": SECRET}, "Value error, unknown realm"),
        *((task, {"token": SECRET}, "String should have at least 20") for task in ("awaited", "chained", "grouped")),
    ],
)
async def test_validate_call_does_not_quote_arguments(engines, mode, task, args, problem, caplog, tmp_path):
    (tmp_path / "validated_jobs.py").write_text(VALIDATED)
    try:
        import_module("validated_jobs")
        outcome = await (await start(engines[mode], task=task, **args)).observe()
    finally:
        sys.modules.pop("validated_jobs", None)
    seen_by_hook = (tmp_path / "hook.txt").read_text()
    output = "".join(each.read_text() for each in tmp_path.glob("output/*/*/err"))
    assert (outcome.reason, outcome.permanent) == ("raised", False), "it is still the ValueError that retry_on lists"
    assert problem in seen_by_hook
    assert "ValidationError" in caplog.text
    assert SECRET not in f"{outcome}{caplog.text}{seen_by_hook}{output}"


@both
async def test_a_cancellation_is_not_a_failure(engines, mode, caplog, tmp_path):
    work = await start(engines[mode], how="hang")
    outcome = asyncio.ensure_future(work.observe())
    await until((tmp_path / "started").exists)
    work.stop()
    assert not (await outcome).succeeded
    assert not [each for each in caplog.records if each.name == "fencepost.tasks"]


@both
async def test_a_task_is_not_called_without_a_field_that_its_type_lacks(engines, mode, caplog):
    with pytest.raises(Refused, match=r"unknown field `r\.currency`"):
        await start(engines[mode], how="return", r={"cents": 5, "currency": "USD"})
    assert "failed (refused)" in only_record(caplog, logging.ERROR).getMessage()


@both
async def test_dropped_fields_are_logged_and_kept_as_evidence(engines, mode, caplog):
    outcome = await (await start(engines[mode], how="return", c={"cents": 5, "currency": "USD"})).observe()
    assert outcome.evidence == f"returned {JOB_ID!r}; dropped undeclared fields: c.currency"
    assert only_record(caplog, logging.WARNING).getMessage().endswith("dropped undeclared fields: c.currency")


async def test_a_schedules_run_has_no_job_id(engines):
    assert (await (await submit(engines["thread"](), how="return")).observe()).evidence == ""


@pytest.mark.processes
async def test_a_killed_process_is_logged(engines, caplog):
    await (await start(engines["process"], how="kill")).observe()
    assert "failed (exit): killed by signal 9" in only_record(caplog).getMessage()


@pytest.mark.processes
async def test_a_process_with_its_own_log_is_not_logged_again(engines, caplog, monkeypatch, tmp_path):
    monkeypatch.setenv("TASK_LOG", str(tmp_path / "task.log"))
    await (await start(engines["process"], how="raise")).observe()
    assert (tmp_path / "task.log").read_text().count(f"task work, job {JOB_ID}, run r1, attempt 1: failed") == 1
    assert "declined" not in caplog.text


@pytest.mark.host
@pytest.mark.parametrize("library", ["Sentry", "OpenTelemetry"])
def test_the_documented_hook_reports_each_failure_once(tmp_path, library):
    argv = [sys.executable, "-m", "tests.support.reporting_application", library, tmp_path]
    done = subprocess.run(argv, cwd=Path(__file__).parents[4], capture_output=True, text=True, check=False, timeout=200)
    assert done.returncode == 0, done.stdout + done.stderr
