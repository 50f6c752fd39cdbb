"""Isolated and forking tasks on real workers, across restarts and with release 0.1.0."""

import subprocess
import sys

import pytest

from tests.support.processes import ENVIRON, FENCEPOST, ROOT, Cluster, wait_for

pytestmark = [pytest.mark.processes, pytest.mark.host]

STANDALONE = [*FENCEPOST, "worker", "--config", "cluster/worker.toml"]
WITH_TASKS = [*STANDALONE, "--tasks", "jobs"]
SERVE = """
import asyncio, signal, sys, fencepost
__import__(sys.argv[1])
fencepost.task("other")(lambda run: None)

async def main():
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    async with fencepost.serving("cluster/worker.toml"):
        await stop.wait()

asyncio.run(main())
"""
EMBEDDED = [sys.executable, "-c", SERVE, "jobs"]
EMBEDDED_WITHOUT_JOBS = [*EMBEDDED[:-1], "sys"]


@pytest.fixture
def cluster(tmp_path):
    (tmp_path / "jobs.py").write_text((ROOT / "tests/support/isolated_app.py").read_text())
    made = Cluster(tmp_path, voters=1)
    yield made
    (tmp_path / "release").touch()
    made.stop()


def start_worker(cluster, command, build=ROOT):
    with cluster.log("worker").open("ab") as log:
        env = {**ENVIRON, "PYTHONPATH": str(build)}
        cluster.processes["worker"] = subprocess.Popen(command, cwd=cluster.folder, env=env, stdout=log, stderr=log)
    return cluster.processes["worker"]


def trigger(cluster, task, args=""):
    call = f'call = {{ task = "{task}", args = {{ {args} }} }}'
    cluster.apply(f'[[schedule]]\nnamespace = "test"\nname = "{task}"\nevery = "365d"\n{call}')
    assert cluster.cli("trigger", f"test/{task}").returncode == 0
    return cluster.runs("--schedule", f"test/{task}")[0]["run_id"]


def attempt_in(cluster, run_id, state):
    def matching():
        return [each for each in (cluster.json("show", run_id) or {}).get("attempts", ()) if each["state"] == state]

    return wait_for(state, matching)[0]


def start_long_task(cluster):
    run_id = trigger(cluster, "deaf", 'folder = "."')
    attempt_in(cluster, run_id, "Accepted")
    wait_for("the function", (cluster.folder / "started").exists)
    return run_id


def finish_long_task(cluster, run_id):
    (cluster.folder / "release").touch()
    attempt = attempt_in(cluster, run_id, "Succeeded")
    assert len((cluster.folder / "started").read_text().split()) == 1
    return attempt


@pytest.mark.parametrize("command", [WITH_TASKS, EMBEDDED], ids=["standalone", "embedded"])
def test_forks_and_crashes_leave_the_worker_running_and_replaceable(cluster, command):
    cluster.start_voters()
    worker = start_worker(cluster, command)
    assert attempt_in(cluster, trigger(cluster, "die", 'how = "segfault"'), "Quiesced")["exit_code"] == -11
    default = subprocess.check_output([sys.executable, "-c", "import gc; print(gc.get_threshold()[0])"], text=True)
    for task in ("pool", "isolated-pool"):
        assert attempt_in(cluster, trigger(cluster, task), "Succeeded")["evidence"].endswith(f" {default.strip()}")
    run_id = start_long_task(cluster)
    (cluster.folder / "child").mkdir()
    (cluster.folder / "child/release").symlink_to(cluster.folder / "release")
    attempt_in(cluster, trigger(cluster, "fork", 'folder = "child"'), "Succeeded")
    assert worker.poll() is None
    cluster.kill("worker")
    start_worker(cluster, command)  # needs the ledger lock, which the forked child inherited
    wait_for("the new worker", lambda: "attempt_resumed" in cluster.log("worker").read_text())
    assert finish_long_task(cluster, run_id)["evidence"].endswith("returned 'released'")
    assert cluster.cli("logs", run_id).stdout == "before deaf\nafter\n"
