"""Voters and workers keep working when their log reader fails or a task misbehaves."""

import os
import subprocess
from contextlib import suppress

import pytest

from fencepost import Client
from tests.support.processes import ENVIRON, FENCEPOST, HANG_S, Cluster, events, wait_for

pytestmark = pytest.mark.processes

TASKS = """
import ctypes, os, tempfile, time
from pathlib import Path
from fencepost import task
from fencepost.process.worker import crash_dumps

crash_dumps.FROZEN_S = 1.0

@task("fail")
async def fail(run):
    raise ValueError("x" * 2000)

@task("crash")
def crash(run):
    ctypes.string_at(0)

@task("freeze")
async def freeze(run):
    ctypes.PyDLL(None).sleep(2)

@task("fork")
def fork(run):
    if (pid := os.fork()) == 0:
        os.dup2(os.open(os.devnull, os.O_WRONLY), 2)  # Python 3.15 crashes when a thread's child process finalizes
        ctypes.pythonapi.Py_Exit(0)
    os.waitpid(pid, 0)

@task("wander")
def wander(run, until: str):
    with tempfile.TemporaryDirectory() as folder:
        os.chdir(folder)
    Path(until + ".moved").touch()
    while not Path(until).exists():
        time.sleep(0.01)
"""


@pytest.fixture
def cluster(tmp_path):
    (tmp_path / "tasks.py").write_text(TASKS)
    made = Cluster(tmp_path, voters=1)
    yield made
    made.stop()


def start_with_relative_paths(cluster, stderr):
    for name, words in (("node1", ["runner"]), ("worker", ["worker", "--tasks", "tasks"])):
        argv = [*FENCEPOST, *words, "--config", f"cluster/{name}.toml"]
        streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL, "stderr": stderr}
        cluster.processes[name] = subprocess.Popen(argv, cwd=cluster.folder, env=ENVIRON, **streams)
    cluster.wait_for_owner()
    return Client.from_config(cluster.dir / "operator.toml")


@pytest.mark.parametrize("reader", ["stalled", "exited"])
def test_a_failed_log_reader_stops_nothing(cluster, reader):
    read_fd, write_fd = os.pipe()
    os.set_blocking(write_fd, False)
    with suppress(BlockingIOError):
        while True:
            os.write(write_fd, bytes(4096))
    os.set_blocking(write_fd, True)
    if reader == "exited":
        os.close(read_fd)
    with start_with_relative_paths(cluster, write_fd) as client:
        jobs = [client.submit("fail", namespace="test", id=str(n)) for n in range(5)]
        assert [job.wait(HANG_S).state for job in jobs] == ["Failed"] * 5
    cluster.stop()
    assert [each.returncode for each in cluster.processes.values()] == [0, 0]
    os.close(write_fd)
    if reader == "stalled":
        os.close(read_fd)


def test_a_task_that_changes_directory_disturbs_no_other_work(cluster, tmp_path):
    with start_with_relative_paths(cluster, subprocess.DEVNULL) as client:
        job = client.submit("wander", namespace="test", id="1", args={"until": str(tmp_path / "done")})
        wait_for("the task to change directory", (tmp_path / "done.moved").exists)
        command = 'command = { argv = ["touch", "done"] }'
        cluster.apply(f'[[schedule]]\nnamespace = "test"\nname = "touch"\nevery = "1d"\n{command}\n')
        assert cluster.cli("trigger", "test/touch").returncode == 0
        assert job.wait(HANG_S).state == "Succeeded"


def test_a_task_that_freezes_or_crashes_its_worker_is_named(cluster):
    cluster.start_voters()
    cluster.start("worker", options=["--tasks", "tasks"])
    with Client.from_config(cluster.dir / "operator.toml") as client:
        assert client.submit("fork", namespace="test", id="fork").wait(HANG_S).state == "Succeeded"
        bystander = client.submit("wander", namespace="test", id="wait", args={"until": str(cluster.folder / "never")})
        wait_for("the bystander", (cluster.folder / "never.moved").exists)
        frozen = client.submit("freeze", namespace="test", id="freeze").wait(HANG_S)
        culprit = f"task freeze, run {frozen.run_id}, attempt 1"
        wait_for(
            "its report", lambda: any(culprit in each["running"] for each in events(cluster, "worker", "worker_frozen"))
        )
        crashed = client.submit("crash", namespace="test", id="crash")
        cluster.processes.pop("worker").wait(HANG_S)
        before, _, dump = cluster.log("worker").read_text().partition("Fatal Python error")
        current = dump.partition("Current thread")[2].partition("\n\n")[0]
        assert "most recent call first" not in before, "reading stacks without the GIL can crash the worker"
        assert f"in task crash, run {crashed.status().run_id}, attempt 1" in current
        assert bystander.status().run_id not in current
    cluster.kill("node1")
