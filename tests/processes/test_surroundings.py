"""Voters and workers keep working when their log reader fails or a task changes the working directory."""

import os
import subprocess
from contextlib import suppress

import pytest

from fencepost import Client
from tests.support.processes import ENVIRON, FENCEPOST, HANG_S, Cluster, wait_for

pytestmark = pytest.mark.processes

TASKS = """
import os, tempfile, time
from pathlib import Path
from fencepost import task

@task("fail")
async def fail(run):
    raise ValueError("x" * 2000)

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
