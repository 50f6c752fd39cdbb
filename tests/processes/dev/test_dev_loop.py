"""`fencepost dev --tasks` reloads edited code and shows its output, also on an imitation of macOS."""

import os
import re
import subprocess
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread

import pytest

import fencepost
from tests.support.one_machine import dev, environment_of
from tests.support.processes import wait_for

pytestmark = pytest.mark.processes

JOBS = """
import pathlib, threading, time
import fencepost

@fencepost.task("greet")
def greet({parameter}: str):
    import wording
    print(wording.GREETING, {parameter})

@fencepost.task("slow")
def slow():
    print("slow began")
    while not pathlib.Path("go").exists():
        fencepost.current_run().raise_if_cancelled()
        time.sleep(0.02)

fencepost.schedule("demo/greet", fencepost.call(greet, {parameter}="{value}"), every=1)
"""


@pytest.fixture
def project(tmp_path):
    (tmp_path / "schedules.toml").touch()
    (tmp_path / "wording.py").write_text("GREETING = 'hello'")
    (tmp_path / "jobs.py").write_text(JOBS.format(parameter="name", value="Ada"))
    return tmp_path


def wait_for_line(output, text):
    wait_for(f"{text!r} in {output}", lambda: text in output.read_text())


def client_of(project):
    return fencepost.Client.from_config(project / ".fencepost/operator.toml")


@pytest.mark.parametrize("system", ["Darwin", "Linux"])
def test_an_edit_is_loaded_once_it_is_valid_and_running_tasks_have_finished(project, system):
    with (
        dev(project, "--tasks", "jobs", env=environment_of(system)) as (_, output),
        client_of_started(output) as client,
    ):
        job = client.submit("slow", namespace="demo", id="a", retry={"attempts": 3})
        wait_for_line(output, "slow began")
        (project / "jobs.py").write_text("def greet(")
        wait_for_line(output, "(jobs.py, line 1)\njobs.py changed; not reloading")
        (project / "jobs.py").write_text(JOBS.format(parameter="person", value="Bob"))
        wait_for_line(output, "the reload waits for in-process tasks to finish: ")  # `greet` may be running too
        wait_for_line(output, "slow (demo/job:a); if one hangs")
        (project / "go").touch()
        wait_for_line(output, "hello Bob")
        assert job.status().state == "Succeeded"
    assert output.read_text().count("slow began") == 1
    assert "cannot run" not in output.read_text().partition("reloading")[2].partition("demo/greet changed")[0]
    assert "restarted" not in output.read_text()
    assert '"level"' not in output.read_text()


def test_the_start_and_a_reload_each_import_the_application_twice(project):
    jobs = "import sys\nprint('worker' if 'worker' in sys.argv else 'loader', file=open('imports', 'a'))\n" + JOBS
    (project / "jobs.py").write_text(jobs.format(parameter="name", value="Ada"))
    with dev(project, "--tasks", "jobs") as (_, output), client_of_started(output) as client:
        client.submit("slow", namespace="demo", id="a")
        wait_for_line(output, "slow began")
        (project / "jobs.py").write_text(jobs.format(parameter="name", value="Bob"))
        wait_for_line(output, "slow (demo/job:a); if one hangs")
        assert (project / "imports").read_text().split() == ["loader", "worker", "loader"]
        (project / "go").touch()
        wait_for_line(output, "hello Bob")
    assert (project / "imports").read_text().split() == ["loader", "worker", "loader", "worker"]


def client_of_started(output):
    wait_for_line(output, "hello Ada")
    return client_of(output.parent)


def test_a_module_that_only_a_task_imports_is_reloaded_although_a_thread_never_ends(project):
    with (project / "jobs.py").open("a") as jobs:
        jobs.write("threading.Thread(target=threading.Event().wait).start()\n")
    with dev(project, "--tasks", "jobs") as (_, output):
        wait_for_line(output, "hello Ada")
        before = (wording := project / "wording.py").stat()
        wording.write_text("GREETING = 'howdy'")
        os.utime(wording, ns=(before.st_atime_ns, before.st_mtime_ns + 1))  # Python's cache compares whole seconds
        wait_for_line(output, "howdy Ada")


def test_a_tasks_log_lines_and_traceback_are_printed_once(project):
    with (project / "jobs.py").open("a") as jobs:
        jobs.write(
            "import structlog\nfencepost.task('fail')(lambda: structlog.get_logger().info('noted') or {}['key'])"
        )
    with dev(project, "--tasks", "jobs") as (_, output), client_of_started(output) as client:
        client.submit("fail", namespace="demo", id="a")
        wait_for_line(output, "demo/job:a Failed")
    assert [output.read_text().count(each) for each in ('"event": "noted"', "Traceback")] == [1, 1]


SLOW_SHOP = """
import contextlib, os, pathlib, time
import fencepost, structlog

log = structlog.get_logger()
log.info("loaded")
# One write, because the worker's log thread may write "loaded" between the parts of an unbuffered `print`.
os.write(1, f"rich tracebacks: {structlog.dev.rich is not None}\\n".encode())

@fencepost.lifespan
@contextlib.contextmanager
def start():
    print("starting", flush=True)
    while not pathlib.Path("go").exists():
        time.sleep(0.02)
    if not structlog.is_configured():
        structlog.configure(processors=[lambda _, __, event: f"shop: {event['event']} {event['card'][-4:]}"])
    yield

@fencepost.task("charge")
def charge():
    log.info("charging", card="4111111111111111")

fencepost.schedule("demo/charge", fencepost.call(charge), every=1)
"""
MISSING_TASK = "[[schedule]]\nnamespace = 'demo'\nname = 'typo'\nevery = '1s'\ncall = { task = 'chrage' }"


def test_dev_waits_for_a_slow_worker_and_prints_its_tasks_lines_as_the_application_formats_them(project):
    (project / "jobs.py").write_text(SLOW_SHOP)
    (project / "schedules.toml").write_text(MISSING_TASK)
    with dev(project, "--tasks", "jobs") as (_, output):
        wait_for_line(output, "starting")  # printed only once there is an owner, and the definitions are loaded
        assert "demo/" not in output.read_text()
        (project / "go").touch()
        wait_for_line(output, "shop: charging 1111")
        wait_for_line(output, "demo/typo cannot run: no connected worker has the task chrage")
    assert [
        line for line in output.read_text().splitlines() if "connected worker" in line and "chrage" not in line
    ] == []
    assert "rich tracebacks: True" in output.read_text()
    assert '"level"' not in output.read_text()
    assert '"event": "working"' in (project / ".fencepost/worker.log").read_text()


def test_a_worker_that_cannot_start_waits_for_the_next_edit(project):
    with dev(project, "--tasks", "jobs") as (_, output):
        wait_for_line(output, "hello Ada")
        (project / "jobs.py").write_text("import sys\nassert 'worker' not in sys.argv")
        wait_for_line(output, "(jobs.py, line 2), and will start again after the next edit")
        (project / "jobs.py").write_text(JOBS.format(parameter="name", value="Bob"))
        wait_for_line(output, "hello Bob")


def test_a_reload_does_not_wait_for_a_command(project):
    script = "echo begun >> launches; until test -e go; do sleep 0.05; done"
    (project / "schedules.toml").write_text(
        f"[[schedule]]\nnamespace = 'demo'\nname = 'wait'\nevery = '1s'\ncommand = {{ shell = '{script}', cwd = '{project}' }}"
    )
    with dev(project, "--tasks", "jobs") as (_, output):
        wait_for("the command", (project / "launches").exists)
        (project / "wording.py").write_text("GREETING = 'welcome'")
        wait_for_line(output, "reloading")
        (project / "jobs.py").write_text(JOBS.format(parameter="person", value="Bob"))
        wait_for_line(output, "welcome Bob")
        assert (project / "launches").read_text() == "begun\n"
        (project / "go").touch()
        wait_for_line(output, "demo/wait Succeeded")


class Accepting(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(204)
        self.end_headers()


def test_on_macos_webhooks_run_commands_are_explained_and_the_processes_die_with_dev(project):
    with HTTPServer(("127.0.0.1", 0), Accepting) as server:
        Thread(target=server.handle_request, daemon=True).start()
        (project / "schedules.toml").write_text(
            f"[[endpoint]]\nnamespace = 'demo'\nname = 'app'\nurl = 'http://127.0.0.1:{server.server_port}/'\nsign_with = []\n"
            "[[schedule]]\nnamespace = 'demo'\nname = 'hook'\nevery = '1s'\nwebhook = { endpoint = 'app' }\n"
            "[[schedule]]\nnamespace = 'demo'\nname = 'command'\nevery = '1s'\ncommand = { argv = ['true'] }\n"
        )
        with dev(project, env=environment_of("Darwin"), killed=True) as (_, output):
            wait_for_line(output, "demo/hook Succeeded")
    assert "commands and process isolation need Linux" in output.read_text()
    assert "demo/command Succeeded" not in output.read_text()
    subprocess.run(["git", "init", "-q"], cwd=project, check=True)
    assert b".fencepost" not in subprocess.check_output(["git", "status", "--porcelain"], cwd=project)


LIFESPAN = """
import contextlib

@fencepost.lifespan
@contextlib.contextmanager
def shared():
    print("opened {name}")
    yield
    time.sleep(4)  # longer than a reload waits for other threads
    print("closed {name}")
"""


def test_a_reload_leaves_the_lifespan_before_the_new_code_enters_it(project):
    jobs = JOBS.format(parameter="name", value="Ada")
    (project / "jobs.py").write_text(jobs + LIFESPAN.format(name="first"))
    with dev(project, "--tasks", "jobs") as (_, output):
        wait_for_line(output, "hello Ada")
        (project / "jobs.py").write_text(jobs + LIFESPAN.replace('print("opened {name}")', "1 / 0"))
        wait_for_line(output, "will start again after the next edit")
        (project / "jobs.py").write_text(jobs + LIFESPAN.format(name="second"))
        wait_for_line(output, "opened second")
    assert "ZeroDivisionError" in output.read_text()
    steps = re.findall(r"(?:opened|closed) (?:first|second)", output.read_text())
    assert steps == ["opened first", "closed first", "opened second", "closed second"]
