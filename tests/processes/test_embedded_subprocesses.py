"""The tasks of an embedded worker see only their own children, and a signal to every process is still noticed."""

import os
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress

import pytest

from fencepost import Client, WaitTimeout
from fencepost.worker.engine import host
from tests.support.django_state import import_path
from tests.support.pid_namespaces import UNSHARE, require_pid_namespaces
from tests.support.processes import ENVIRON, HANG_S, STABLE_OWNER, Cluster, wait_for

pytestmark = [pytest.mark.host, pytest.mark.gate, pytest.mark.processes]

APPLICATION = """
import contextlib, ctypes, os, pathlib, signal, subprocess, sys, threading, time
import fencepost, psutil

prctl = ctypes.CDLL(None).prctl
if sys.argv[1] == "subreaper":
    prctl(36, 1, 0, 0, 0)
assert (os.getpid() == 1) == (sys.argv[1] == "init")
signal.signal(signal.SIGTERM, lambda *_: None)  # a server that drains its requests first

@fencepost.task("scrape")
def scrape():
    subprocess.run(["grep", "-q", "ERROR", os.devnull])
    subprocess.Popen(["sleep", "600"])
    children = psutil.Process().children(recursive=True)
    for child in children:
        child.kill()
        child.wait()
    prctl(37, ctypes.byref(is_subreaper := ctypes.c_int()), 0, 0, 0)
    assert (len(children), is_subreaper.value) == (1, sys.argv[1] == "subreaper")

@fencepost.task("convert")
def convert():
    subprocess.Popen(["true"])
    psutil.wait_procs(psutil.Process().children())

@fencepost.task("reap")
def reap():
    child, reaped = subprocess.Popen(["true"]), []
    with contextlib.suppress(ChildProcessError):
        while True:
            reaped.append(os.waitpid(-1, 0)[0])
    assert reaped == [child.pid]

@fencepost.task("signal-group")
def signal_group():
    subprocess.run(["false"])
    with subprocess.Popen(["sleep", "600"]):
        os.killpg(0, signal.SIGTERM)

@fencepost.task("export")
def export():
    subprocess.run(["sh", "-c", ": > started; exec sleep 600"])
    pathlib.Path("returned").touch()

@fencepost.task("fork")
def fork():
    subprocess.run(["true"])
    if os.fork() == 0:
        os.setsid()
        time.sleep(600)

with fencepost.serving(sys.argv[2]):
    sys.stdin.read()
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    made = Cluster(tmp_path_factory.mktemp("cluster"), voters=1).set_timing(**STABLE_OWNER)
    try:
        made.start_voters()
        yield made
    finally:
        made.stop()


@contextmanager
def application(cluster, folder, role):
    """Run the application in a new session. Yield its process, and a function that submits a task."""
    if role == "init":
        require_pid_namespaces()
    (folder / "main.py").write_text(APPLICATION)
    argv = [*UNSHARE * (role == "init"), sys.executable, "main.py", role, cluster.dir / "worker.toml"]
    options = {"cwd": folder, "env": ENVIRON | {"PYTHONPATH": import_path("newest")}, "start_new_session": True}
    with (
        subprocess.Popen(argv, stdin=subprocess.PIPE, **options) as process,
        Client.from_config(cluster.dir / "operator.toml") as client,
    ):
        try:
            yield process, lambda task: client.submit(task, namespace="test", id=f"{task}-{process.pid}")
            process.stdin.close()
            process.wait(HANG_S)
        finally:
            process.kill()


def session_members(leader):
    found = (host.read_process(int(each)) for each in os.listdir("/proc") if each.isdigit())  # noqa: PTH208 - names
    return [each.pid for each in found if each is not None and each.alive and each.session == leader.pid]


@pytest.mark.parametrize("role", ["plain", "subreaper", "init"])
def test_tasks_manage_their_children_until_every_process_is_signalled(cluster, tmp_path, role):
    with application(cluster, tmp_path, role) as (process, submit):
        for task in ("scrape", "convert", "reap", "signal-group"):
            assert submit(task).wait(HANG_S).state == "Succeeded", task
        job = submit("export")
        wait_for("the export to start", (tmp_path / "started").exists)
        for pid in session_members(process):  # as systemd does with a cgroup
            if role != "init" or pid != process.pid:  # `unshare` stands for the container runtime
                os.kill(pid, signal.SIGTERM)
        if role == "init":  # it has no sentinel, so the result waits for the application to stop its worker
            wait_for("the task to return", (tmp_path / "returned").exists)
            with pytest.raises(WaitTimeout):
                job.wait(3)
            process.stdin.close()
        assert job.wait(HANG_S).reason == "interrupted"
    wait_for("its processes to exit", lambda: not session_members(process))


def test_a_killed_application_leaves_no_process_although_a_fork_survives(cluster, tmp_path):
    with application(cluster, tmp_path, "plain") as (process, submit):
        assert submit("fork").wait(HANG_S).state == "Succeeded"
        forks = host.children(process.pid)
        try:
            assert len(set(session_members(process)) - {each.pid for each in forks}) == 2
            process.kill()
            wait_for("its processes to exit", lambda: not session_members(process))
        finally:
            for each in forks:
                with suppress(ProcessLookupError):
                    os.kill(each.pid, signal.SIGKILL)
