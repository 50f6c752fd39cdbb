"""The tasks of an embedded worker see only their own children, and a signal to every process is still noticed."""

import os
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress

import pytest

from fencepost import Client
from fencepost.worker.engine.linux import host
from tests.support.django_state import import_path
from tests.support.pid_namespaces import UNSHARE, require_pid_namespaces
from tests.support.processes import ENVIRON, HANG_S, STABLE_OWNER, Cluster, wait_for

pytestmark = [pytest.mark.host, pytest.mark.gate, pytest.mark.processes]

APPLICATION = """
import asyncio, contextlib, ctypes, os, signal, subprocess, sys, threading, time
from os import wait as imported_wait
from unittest import mock
import fencepost, psutil
from fencepost.worker.engine.python_tasks import tasks
from fencepost.worker.task import CURRENT_TRACKER

tasks.HELPER_AFTER_S = 0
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
async def reap():  # blocks the event loop
    child, reaped = subprocess.Popen(["true"]), []
    with contextlib.suppress(ChildProcessError):
        while True:
            reaped.append(os.waitpid(-1, 0)[0])
    assert reaped == [child.pid]

@fencepost.task("wait-for-each")
def wait_for_each():
    for _ in range(3):
        children = [subprocess.Popen([program]) for program in ("true", "false")]
        assert {os.wait()[0] for _ in children} == {each.pid for each in children}

def peek_and_reap():
    return os.waitpid(os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOWAIT).si_pid, 0)

def poll():
    while (found := os.waitid(os.P_PGID, os.getpgrp(), os.WEXITED | os.WNOHANG)) is None:
        time.sleep(0.01)
    return found.si_pid, found.si_status << 8

def is_last_live_process():
    others = (each for each in psutil.process_iter(["status"]) if each.pid not in {1, os.getpid()})
    return all(each.info["status"] == "zombie" for each in others)

@fencepost.task("wait-for-fork")
def wait_for_fork():
    # The worker's own thread would often reap the sentinel first.
    with mock.patch("fencepost.worker.engine.tracked_work.child_sentinels._reap"):
        waits = [lambda: os.waitpid(0, 0), lambda: os.wait3(options=0), lambda: os.wait4(pid=-1, options=0)]
        for wait in (os.wait, imported_wait, peek_and_reap, poll, *waits):
            subprocess.run(["true"])
            if (child := os.fork()) == 0:
                while not is_last_live_process():
                    time.sleep(0.01)
                os._exit(3)
            assert wait()[:2] == (child, 3 << 8)

@fencepost.task("stop-children")
def stop_children():
    with subprocess.Popen(["sleep", "600"]):
        pids = " ".join(str(each.pid) for each in psutil.Process().children())
        subprocess.run(f"kill {pids}", shell=True)

@fencepost.task("lose-child")
def lose_child():
    subprocess.run(["sh", "-c", "kill $$"])
    convert()
    assert CURRENT_TRACKER.get().exits.signal_wait_s() <= 1, "a retired sentinel was taken for a lost one"

@fencepost.task("leave-helper")
def leave_helper():
    helpers.append(subprocess.Popen(["cat"], stdin=subprocess.PIPE))

helpers = []

# Like rsync, it handles the signal. It first outlasts several checks of whether the sentinel is still needed.
COPY = "trap 'exit 20' TERM; sleep 0.3; : > started; while :; do sleep 0.1; done"

@fencepost.task("copy-subprocess")
def copy_with_subprocess():
    convert()  # outlives the attempt's first sentinel
    subprocess.run(COPY, shell=True)

@fencepost.task("copy-system")
def copy_with_system():
    os.system(COPY)

@fencepost.task("copy-asyncio")
async def copy_with_asyncio():
    await (await asyncio.create_subprocess_shell(COPY)).wait()

@fencepost.task("signal-group")
def signal_group():
    subprocess.run(["false"])
    with subprocess.Popen(["sleep", "600"]):
        os.killpg(0, signal.SIGTERM)

@fencepost.task("export")
def export():
    subprocess.run(["sh", "-c", ": > started; exec sleep 600"])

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
    options = {"cwd": folder, "env": ENVIRON | {"PYTHONPATH": import_path()}, "start_new_session": True}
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


def children_of_init(runtime):
    (init,) = host.children(runtime.pid)
    return host.children(init.pid)


def signal_every_process(leader, role):
    for pid in session_members(leader):  # as systemd does with a cgroup
        if role != "init" or pid != leader.pid:  # `unshare` stands for the container runtime
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGTERM)


@pytest.mark.parametrize("role", ["plain", "subreaper", "init"])
def test_tasks_manage_their_children_until_every_process_is_signalled(cluster, tmp_path, capfd, role):
    with application(cluster, tmp_path, role) as (process, submit):
        for task in ("scrape", "convert", "reap", "wait-for-each", "signal-group"):
            assert submit(task).wait(HANG_S).state == "Succeeded", task
            if role == "init":
                wait_for("the sentinel to exit", lambda: not children_of_init(process))
        job = submit("export")
        wait_for("the export to start", (tmp_path / "started").exists)
        signal_every_process(process, role)
        assert job.wait(HANG_S).reason == "interrupted"
    wait_for("its processes to exit", lambda: not session_members(process))
    assert capfd.readouterr().err.count("docker run --init") == (role == "init")


def test_pid_1_hides_its_sentinel_from_tasks(cluster, tmp_path):
    with application(cluster, tmp_path, "init") as (_, submit):
        for task in ("wait-for-fork", "stop-children"):
            assert submit(task).wait(HANG_S).state == "Succeeded", task


def test_pid_1_notices_a_signal_that_a_subprocess_handles(cluster, tmp_path):
    with application(cluster, tmp_path, "init") as (process, submit):
        assert submit("lose-child").wait(HANG_S).state == "Succeeded"
        assert submit("leave-helper").wait(HANG_S).state == "Succeeded"
        wait_for("only the helper to remain", lambda: len(children_of_init(process)) == 1)
        for starter in ("system", "asyncio", "subprocess"):
            job = submit(f"copy-{starter}")
            wait_for("the copy to start", (tmp_path / "started").exists)
            (tmp_path / "started").unlink()
            signal_every_process(process, "init")
            assert job.wait(HANG_S).reason == "interrupted", starter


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
