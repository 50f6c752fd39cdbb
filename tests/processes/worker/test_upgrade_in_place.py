"""A worker of the previous release keeps running jobs after its package has been replaced on disk."""

import shutil

import pytest

from tests.support.processes import ROOT, Cluster, events, wait_for
from tests.support.releases import release_build

pytestmark = [pytest.mark.processes, pytest.mark.host]

TASKS = """
import subprocess

import fencepost

def leave_mark(name):
    subprocess.run(["sh", "-c", f"echo ran >> {name}"], check=True)

@fencepost.task("inside")
def inside():
    leave_mark("inside")

@fencepost.task("isolated", isolation="process")
def isolated():
    leave_mark("isolated")
"""
TARGETS = {
    "inside": 'call.task = "inside"',
    "isolated": 'call.task = "isolated"',
    "command": 'command.shell = "echo ran >> command"',
}
SCHEDULE = '[[schedule]]\nnamespace = "test"\nname = "{name}"\nmanual = true\n{target}\n'


@pytest.fixture
def cluster(tmp_path):
    made = Cluster(tmp_path, voters=1)
    (tmp_path / "marks.py").write_text(TASKS)
    try:
        made.start_voters()
        yield made
    finally:
        made.stop()


def test_each_engine_starts_its_first_job_from_the_new_files(cluster):
    installed = cluster.folder / "site-packages"
    shutil.copytree(release_build(), installed)
    cluster.start("worker", program=installed, options=["--tasks", "marks"])
    wait_for("the worker", lambda: events(cluster, "worker", "working"))
    shutil.rmtree(installed / "fencepost")
    shutil.copytree(ROOT / "fencepost", installed / "fencepost")
    cluster.apply("".join(SCHEDULE.format(name=name, target=target) for name, target in TARGETS.items()))
    for name in TARGETS:
        done = cluster.cli("trigger", f"test/{name}", "--wait")
        assert done.returncode == 0, done.stdout + done.stderr
        assert (cluster.folder / name).read_text() == "ran\n"
