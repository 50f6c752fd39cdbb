"""Tasks with `isolation="process"`, under a real keeper."""

import asyncio
import os
import shutil
import signal
import sys
from contextlib import nullcontext
from importlib import import_module
from pathlib import Path
from unittest.mock import patch

import pytest

from fencepost.worker import task as registry
from fencepost.worker.engine.base import Refused, TemporarilyRefused, WorkRef
from fencepost.worker.engine.commands.record import Limits, Record
from fencepost.worker.engine.isolation.isolated_tasks import IsolatedTaskEngine, check_importable, isolated_outcome
from fencepost.worker.engine.linux import host
from fencepost.worker.engine.python_tasks.signature import signatures
from fencepost.worker.errors import Unfit
from tests.support import commands
from tests.support.tasks import submit, until

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("kill_leftovers", "application")]


SETUP = """
import importlib.util, os, sys

def setup():
    assert not (importlib.util.find_spec("gevent") and "ssl" in sys.modules), "too late to monkey-patch"
    os.environ["SETUP_RAN"] = "1"
"""


@pytest.fixture
def application(tmp_path, monkeypatch):
    for name in ("_tasks", "_isolated", "_hooks", "_setups"):
        monkeypatch.setattr(registry, name, {})
    shutil.copy(Path(commands.__file__).with_name("isolated_app.py"), tmp_path / "isolated_jobs.py")
    (tmp_path / "isolated_setup.py").write_text(SETUP)
    monkeypatch.syspath_prepend(tmp_path)
    import_module("isolated_jobs")
    registry.process_setup(import_module("isolated_setup").setup)
    yield
    del sys.modules["isolated_jobs"], sys.modules["isolated_setup"]


def engine(folder, grace_s=30.0, drain_s=0.0):
    keepers = commands.engine(folder, Limits(stop_grace_s=grace_s))
    return IsolatedTaskEngine(signatures(registry.registered()), keepers, commands.HostClock(), folder, drain_s=drain_s)


async def run(folder, name, **args):
    return await (await submit(engine(folder), name, folder.name, **args)).observe()


async def started(folder):
    path = folder / "started"
    await until(lambda: path.exists() and path.read_text().endswith("\n"))
    return host.key_of(int(path.read_text()))


@pytest.mark.parametrize("library", ["gevent", "other"])
async def test_the_process_gets_run_arguments_environment_setup_and_hooks(folder, tmp_path, monkeypatch, library):
    (tmp_path / f"{library}.py").touch()
    monkeypatch.setenv("DATABASE_URL", "postgres:///app")
    outcome = await run(folder, "describe", path="in.csv", timeout_ms=60_000)
    assert (outcome.succeeded, outcome.evidence) == (True, "returned 42")
    assert commands.output(folder).read_text().splitlines() == [
        "before describe",
        f"{folder.name} 1 7 2026-01-01T00:00:00+00:00 True",
        ".csv postgres:///app True",
        "after",
    ]


@pytest.mark.parametrize(
    ("how", "reason", "code", "evidence", "stderr"),
    [
        ("segfault", "exit", -11, "killed by signal 11", "in die"),
        ("sigkill", "exit", -9, "killed by signal 9", None),
        ("raise", "raised", None, r"raised ValueError: caf\udce9", "in die"),
    ],
)
async def test_a_crash_fails_the_attempt(folder, how, reason, code, evidence, stderr):
    outcome = await run(folder, "die", how=how)
    assert (outcome.succeeded, outcome.reason, outcome.exit_code) == (False, reason, code)
    assert outcome.evidence.startswith(evidence)
    assert stderr is None or stderr in commands.output(folder, "err").read_text()


@pytest.mark.parametrize(("variable", "succeeded"), [("CRASH_AT_EXIT", True), ("EXIT_ON_IMPORT", False)])
async def test_the_function_decides_the_outcome_not_the_interpreter(folder, monkeypatch, variable, succeeded):
    monkeypatch.setenv(variable, "1")
    assert (await run(folder, "die", how="return")).succeeded is succeeded


@pytest.mark.parametrize(
    ("name", "grace_s", "evidence"),
    [
        ("deaf", 0.05, "signal 9"),
        ("abandon", 0.05, "signal 9"),
        ("polite", 30, "InterruptedError"),
        ("awaiting", 30, "CancelledError"),
    ],
)
async def test_cancellation_stops_the_process(folder, name, grace_s, evidence):
    work = await submit(engine(folder, grace_s), name, folder.name, folder=str(folder))
    process = await started(folder)
    work.stop()
    outcome = await work.observe()
    assert (outcome.succeeded, outcome.before_stop, host.is_alive(process)) == (False, False, False)
    assert evidence in outcome.evidence


async def test_a_host_shutdown_stops_the_process_and_is_no_cancellation(folder):
    work = await submit(engine(folder), "polite", folder.name, folder=str(folder))
    process = await started(folder)
    work.interrupt()
    outcome = await work.observe()
    assert (outcome.succeeded, outcome.before_stop, host.is_alive(process)) == (False, True, False)
    assert "shutdown of its host" in outcome.evidence


async def test_a_thread_that_is_not_tracked_delays_neither_the_result_nor_the_exit(folder):
    outcome = await run(folder, "leave", place=str(folder), what="detached thread")
    assert (outcome.succeeded, outcome.evidence) == (True, "returned 'charged'; left running: thread Thread-1")
    assert commands.output(folder).read_text().count("exit handler ran") == 1


@pytest.mark.parametrize(
    ("what", "reason"),
    [("exit handler", None), ("own thread", "possibly_complete"), ("own process", "possibly_complete")],
)
async def test_killing_the_process_after_the_function_returned_is_never_a_failure(folder, what, reason):
    work = await submit(engine(folder, 0.05), "leave", folder.name, place=str(folder), what=what)
    await started(folder)
    await until(lambda: any(commands.output(folder).with_name(each).exists() for each in ("result.json", "returned")))
    work.stop()
    outcome = await work.observe()
    assert (outcome.succeeded, outcome.reason) == (reason is None, reason)


async def test_the_process_waits_for_the_tasks_own_thread(folder):
    work = await submit(engine(folder), "leave", folder.name, place=str(folder), what="own thread")
    await started(folder)
    assert not commands.output(folder).with_name("result.json").exists()
    (folder / "release").touch()
    outcome = await work.observe()
    assert (outcome.succeeded, outcome.evidence) == (True, "returned 'charged'")


@pytest.mark.parametrize("how", ["subprocess", "signal handler"])
async def test_a_task_that_sigterm_cut_short_in_another_way_does_not_succeed(folder, how):
    work = await submit(engine(folder), "unaware", folder.name, place=str(folder), how=how)
    await started(folder)
    work.stop()
    assert (await work.observe()).reason == "possibly_complete"


@pytest.mark.parametrize(
    ("how", "reason"),
    [
        *((how, "possibly_complete") for how in ("thread", "shield", "process", "hung thread")),
        *((how, "raised") for how in ("failing thread", "killed process")),
    ],
)
async def test_giving_up_is_a_failure_unless_work_in_flight_may_have_completed(folder, how, reason):
    work = await submit(engine(folder), "hands-off", folder.name, place=str(folder), how=how)
    process = await started(folder)
    work.stop()
    if how == "hung thread":
        await until(commands.output(folder).with_name("result.json").exists)
        host.send_signal(process, signal.SIGKILL)
    assert (await work.observe()).reason == reason


async def test_a_timeout_stops_the_process(folder):
    for timeout_ms in (500, 2_000, 8_000, 30_000):  # on a busy host, the first may expire before the call
        work = await submit(engine(folder, 0.05), "deaf", folder.name, timeout_ms=timeout_ms, folder=str(folder))
        reason = (await work.observe()).reason
        assert commands.live_processes(folder) == []
        if reason != "not_started":
            break
        work.release()
        commands.cleanup_stack.close()
        shutil.rmtree(folder)
        folder.mkdir()
    assert reason == "timeout"


async def test_the_next_incarnation_collects_the_result(folder):
    work = await submit(engine(folder), "deaf", folder.name, folder=str(folder))
    await started(folder)
    commands.cleanup_stack.close()
    successor, trace = engine(folder), WorkRef(folder.name, 1, work.receipt.execution_id)
    assert successor.check_liveness(trace).alive
    assert successor.late_outcome(trace) is None
    (folder / "release").touch()
    outcome = await asyncio.wait_for(successor.reattach(trace).observe(), 30)
    assert (outcome.succeeded, outcome.evidence) == (True, "returned 'released'")
    assert successor.late_outcome(trace) == outcome


async def test_invalid_arguments_start_no_process(folder):
    with pytest.raises(Refused, match="argument `path`"):
        await run(folder, "describe", path=3)
    assert commands.keepers(folder) == []


def test_code_that_the_process_could_not_import_is_rejected_at_startup():
    check_importable(signatures(registry.registered()))
    registry.around_task(lambda _: nullcontext())
    with pytest.raises(Unfit, match=r"cannot import the hook .*lambda"):
        check_importable(signatures(registry.registered()))
    exec("task('a', isolation='process')(lambda run: None)", {"__name__": "__main__", "task": registry.task})
    with pytest.raises(Unfit, match=r"task a has .*: define it at the top level"):
        check_importable(signatures(registry.registered()))


def final_record(cause="exited", exit_code=0, **fields):
    return Record("r1", 1, "boot", (1, 1), 0, "over", exit_code=exit_code, ended_ms=1, cause=cause, **fields)


@pytest.mark.parametrize("content", [b"", b'{"succeeded": tr', b"[]", b'{"evidence": "\xff"}', b"\0" * 9])
@pytest.mark.parametrize(
    ("cause", "exit_code", "reason"),
    [("exited", 0, None), ("exited", 1, "exit"), ("exited", 117, "interrupted"), ("timed_out", 0, "interrupted")],
)
def test_the_exit_status_decides_if_the_result_file_is_damaged(tmp_path, content, cause, exit_code, reason):
    (tmp_path / "result.json").write_bytes(content)
    outcome = isolated_outcome(final_record(cause, exit_code), tmp_path)
    assert (outcome.succeeded, outcome.reason, outcome.exit_code) == (reason is None, reason, exit_code)


@pytest.mark.parametrize(
    ("cause", "reason"), [("exited", None), ("timed_out", "interrupted"), ("stopped", "possibly_complete")]
)
def test_a_process_of_an_earlier_release_is_assumed_to_have_seen_a_stop_request(tmp_path, cause, reason):
    (tmp_path / "result.json").write_text('{"succeeded": true, "evidence": "returned -15", "tail": ""}')
    outcome = isolated_outcome(final_record(cause), tmp_path)
    assert (outcome.succeeded, outcome.reason) == (reason is None, reason)
    assert outcome.evidence.startswith("returned -15")


def prepend(path, code):
    path.write_text(f"{code}\n{path.read_text()}")


FAILING_HOOK = "import fencepost; fencepost.around_task(lambda run: 1 / 0)"


@pytest.mark.parametrize(
    ("file", "code", "detail"),
    [
        ("isolated_jobs.py", "import newdependency", "No module named 'newdependency'"),
        ("isolated_jobs.py", "def broken(:", "SyntaxError"),
        ("isolated_jobs.py", "import os; os._exit(0)", "exit status 0"),
        ("isolated_jobs.py", "import os; os.kill(os.getpid(), 9)", "killed by signal 9"),
        ("isolated_jobs.py", FAILING_HOOK, "ZeroDivisionError"),
        ("isolated_setup.py", "open('/missing/settings')", "/missing/settings"),
        ("isolated_jobs.py", None, "No module named 'isolated_jobs'"),
    ],
)
async def test_a_failure_before_the_call_did_not_start(folder, tmp_path, file, code, detail):
    prepend(tmp_path / file, code) if code else (tmp_path / file).unlink()
    outcome = await run(folder, "die", how="raise")
    assert (outcome.succeeded, outcome.reason, outcome.result) == (False, "not_started", "not_started")
    assert detail in outcome.evidence


async def test_code_on_disk_that_rejects_the_arguments_did_not_start(folder, tmp_path):
    path = tmp_path / "isolated_jobs.py"
    path.write_text(path.read_text().replace("def die(_run, how):", "def die(_run, how: int):"))
    outcome = await run(folder, "die", how="raise")
    assert (outcome.reason, "argument `how`" in outcome.evidence) == ("not_started", True)


async def test_a_timeout_during_the_import_did_not_start(folder, tmp_path):
    prepend(tmp_path / "isolated_jobs.py", "import signal; signal.pause()")
    assert (await run(folder, "die", how="raise", timeout_ms=100)).reason == "not_started"


@pytest.mark.parametrize("cause", ["interpreter", "environment"])
async def test_a_process_that_cannot_start_is_not_the_jobs_fault(folder, monkeypatch, cause):
    isolated = engine(folder)
    if cause == "interpreter":
        monkeypatch.setattr(sys, "executable", "/missing/python")
    else:
        monkeypatch.setenv("LARGE", "x" * 200_000)
    with pytest.raises(TemporarilyRefused, match="cannot start the task's process"):
        await submit(isolated, "die", folder.name, how="raise")


async def test_a_release_without_the_marker_gives_no_proof(folder, tmp_path):
    package = tmp_path / "fencepost/worker/engine"
    package.mkdir(parents=True)
    for each in (package, *package.parents[:2]):
        (each / "__init__.py").touch()
    (package / "task_process.py").write_text("def main(folder): raise SystemExit('the task ran and failed')")
    outcome = await run(folder, "die", how="raise")
    assert (outcome.reason, outcome.tail.strip()) == ("exit", "the task ran and failed")


async def test_a_marker_that_reappears_after_a_reboot_is_no_proof(folder):
    await run(folder, "die", how="sigkill")
    directory, ref = commands.output(folder).parent, WorkRef(folder.name, 1, None)
    for boot_id, reason in (("an earlier boot", "exit"), (host.boot_id(), "not_started")):
        (directory / "uncalled").write_text(boot_id)
        assert engine(folder).late_outcome(ref).reason == reason


@pytest.mark.parametrize(
    ("how", "permanent", "retry_in_ms"),
    [("listed", False, None), ("later", False, 7_200_000), ("unlisted", True, None), ("crash", True, None)],
)
async def test_retry_on_and_retry_later_cross_the_process_boundary(folder, how, permanent, retry_in_ms):
    outcome = await run(folder, "selective", how=how)
    assert (outcome.succeeded, outcome.permanent, outcome.retry_in_ms) == (False, permanent, retry_in_ms)
    assert outcome.retry_excluded is permanent


@pytest.mark.parametrize("looks", [False, True])
async def test_a_subprocess_does_not_exempt_an_exception_at_a_shutdown_from_retry_on(folder, looks):
    work = await submit(engine(folder), "mail", folder.name, place=str(folder), looks=looks)
    os.kill((await started(folder))[0], signal.SIGTERM)
    outcome = await work.observe()
    assert (outcome.succeeded, outcome.permanent) == (False, not looks)


@pytest.mark.parametrize("name", ["patient", "patient-async"])
@pytest.mark.parametrize(("then", "reason"), [("finish", None), ("cancel", "raised"), ("overrun", "raised")])
async def test_a_platforms_sigterm_leaves_the_task_its_drain_time(folder, name, then, reason):
    isolated = engine(folder, drain_s=0.05 if then == "overrun" else 3600)
    work = await submit(isolated, name, folder.name, place=str(folder))
    process = await started(folder)
    host.send_signal(process, signal.SIGTERM)
    if then != "overrun":
        await until((folder / "announced").exists)
        host.send_signal(process, signal.SIGTERM)
    if then == "finish":
        (folder / "release").touch()
    if then == "cancel":
        work.stop()
    outcome = await work.observe()
    assert (outcome.reason, outcome.before_stop) == (reason, then != "cancel")


async def test_a_task_sees_no_cancellation_before_its_keeper_has_recorded_it(folder):
    work = await submit(engine(folder, drain_s=3600), "patient", folder.name, place=str(folder))
    process = await started(folder)
    with patch.object(work._command, "stop"):  # the keeper has yet to receive it
        work.stop()
    host.send_signal(process, signal.SIGTERM)
    (folder / "release").touch()
    assert (await work.observe()).succeeded


@pytest.mark.parametrize("how", ["popen", "shell", "both", "detached"])
async def test_a_killed_subprocess_interrupts_the_task_unless_it_was_detached(folder, how):
    outcome = await run(folder, "leaves", how=how)
    if how == "detached":
        assert (outcome.succeeded, outcome.evidence) == (True, "")
    else:
        assert (outcome.is_interrupted, outcome.result, outcome.stop_cause) == (True, "succeeded", "background")
        assert outcome.evidence.startswith("killed 1 background process(es) still running when the job exited: sleep")
    assert commands.live_processes(folder) == []


@pytest.mark.parametrize(
    ("how", "cause", "is_sent"),
    [("quick", None, True), ("in thread", None, True), ("slow", "background", False), ("detached", None, False)],
)
async def test_a_cancelled_asyncio_task_interrupts_the_task_unless_it_was_detached(folder, how, cause, is_sent):
    outcome = await run(folder, "mails", how=how)
    assert (outcome.succeeded, outcome.result, outcome.stop_cause) == (cause is None, "succeeded", cause)
    assert ("sent" in commands.output(folder).read_text()) == is_sent
    assert ("asyncio task mails.<locals>.send" in outcome.evidence) == (cause is not None)


@pytest.mark.parametrize(
    ("how", "age_s", "reason"),
    [
        *((how, 3, None) for how in ("run", "system", "asyncio", "poll")),
        *((how, 3, "interrupted") for how in ("orphan", "unobserved")),
        ("run", 0.5, "interrupted"),
    ],
)
async def test_a_subprocess_counts_unless_it_is_known_to_have_exited_before_the_signal(folder, how, age_s, reason):
    work = await submit(
        engine(folder, drain_s=3600), "had-helper", folder.name, place=str(folder), how=how, age_s=age_s
    )
    pid, _ = await started(folder)
    os.killpg(os.getpgid(pid), signal.SIGTERM)
    assert (await work.observe()).reason == reason


async def test_the_wrapped_functions_of_os_work_as_class_attributes_and_in_pickles(folder):
    outcome = await (await submit(engine(folder), "keeps-builtins", folder.name)).observe()
    assert outcome.succeeded, outcome.evidence


async def test_a_return_after_a_platform_killed_the_tasks_subprocess_is_interrupted(folder):
    work = await submit(engine(folder, drain_s=3600), "unaware", folder.name, place=str(folder), how="subprocess")
    pid, _ = await started(folder)
    os.killpg(os.getpgid(pid), signal.SIGTERM)
    assert (await work.observe()).reason == "interrupted"


async def test_newer_annotations_restore_their_types(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(Path(commands.__file__).parent)
    import_module("annotated_app")
    try:
        records = {
            "patch": {"price": "10.5"},
            "totals": {"day": "2026-12-01", "eu": "10.5"},
            "order": {"price": "10.5"},
        }
        assert (await run(tmp_path, "all", prices=[["10.5"]], where="a/b", **records)).succeeded
    finally:
        del sys.modules["annotated_app"]
