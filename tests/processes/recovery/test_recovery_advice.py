"""Kills a worker under each engine, and follows the advice that is printed. For pods, see `worker/pods/real_node`."""

import os
import re
import shlex
import signal

import pytest

from tests.processes.access.test_credentials import invited, join
from tests.processes.worker.test_remote_adoption import ENDPOINT
from tests.support.attestations import fill_in, is_attested
from tests.support.processes import STABLE_OWNER, Cluster, wait_for
from tests.support.production import PAGE, commands
from tests.support.receiver import write_secret
from tests.support.remote_engines import TOKEN, RemoteService
from tests.support.side_effects import WAIT_FOR_RELEASE, live_pids, release_jobs

pytestmark = [pytest.mark.processes, pytest.mark.timeout(300)]

JOB = f"echo $$ >> job.effects; {WAIT_FOR_RELEASE}"
TASKS = f"""
import subprocess

import fencepost


@fencepost.task("in-process")
def in_process():
    subprocess.run({JOB!r}, shell=True, check=True)


@fencepost.task("isolated", isolation="process")
def isolated():
    subprocess.run({JOB!r}, shell=True, check=True)
"""
TARGETS = {
    "command": f"command.argv = ['sh', '-c', '{JOB}']",
    "isolated": "call.task = 'isolated'",
    "in-process": "call.task = 'in-process'",
    "remote": "remote.endpoint = 'engine'\nparams.place.default = 'FOLDER/job'",
}
RESTART = "its report usually settles"
CONFIRM = "confirm that the worker's container has exited, or its process and everything that it started"


@pytest.fixture
def cluster(tmp_path):
    (tmp_path / "shop.py").write_text(TASKS)
    made = Cluster(tmp_path).set_timing(**STABLE_OWNER, contact_s=12, poll_s=1)
    config = made.dir / "worker.toml"
    config.write_text('networks = ["127.0.0.0/8"]\n' + config.read_text())
    try:
        made.start_voters()
        start_worker(made)
        yield made
    finally:
        release_jobs(tmp_path)
        made.stop()


def start_worker(cluster):
    cluster.start("worker", options=("--tasks", "shop"))


def crash(cluster, engine):
    """Kill the worker during a run. Return the run's ID, and the advice of `unknown`."""
    target = TARGETS[engine].replace("FOLDER", str(cluster.folder))
    cluster.apply(f"[[schedule]]\nnamespace = 'test'\nname = 'job'\nmanual = true\n{target}\n")
    run_id = trigger(cluster)
    wait_for("the launch", lambda: launch_count(cluster))
    wait_for("its receipt", lambda: cluster.json("show", run_id)["attempts"][0]["execution_id"])
    cluster.kill("worker")
    wait_for("the Unknown run", lambda: cluster.json("unknown"))
    return run_id, cluster.cli("unknown").stdout


def trigger(cluster):
    return re.search(r"run_id: (\S+)", cluster.cli("trigger", "test/job").stdout)[1]


def add_recovery_staff(cluster):
    """Run the command of "Go to production", and return the configuration that it writes."""
    line, _ = commands(PAGE, "Recover from a crash")
    words = line.partition(" | ")[0].replace("/etc/fencepost", str(cluster.dir)).replace("shop ", "test ").split()
    folder = cluster.folder / "shop-recovery"
    assert join(folder, invited(cluster, *words[1:])).returncode == 0
    assert (folder / "credentials/shop-recovery.token").exists()
    return str(folder / "recovery.toml")


def launch_count(cluster):
    effects = cluster.folder / "job.effects"
    return len(effects.read_text().split()) if effects.exists() else 0


def wait_for_state(cluster, run_id, state):
    wait_for(state, lambda: cluster.json("show", run_id)["state"] == state)


def attest_as_printed(cluster, config):
    command = re.search(r"fencepost (attest .*)", cluster.cli("unknown", config=config).stdout)[1]
    assert config in command
    return is_attested(cluster.cli(*shlex.split(fill_in(command))))


@pytest.mark.parametrize("engine", ["command", "isolated", "remote"])
def test_a_restart_resolves_the_work_for_which_it_is_advised(cluster, engine, request):
    service = RemoteService(cluster.folder)
    if engine == "remote":
        request.addfinalizer(service.kill)
        service.start()
        write_secret(cluster.dir, "engine", f"Bearer {TOKEN}", "test")
        cluster.apply(ENDPOINT.format(url=service.url))
    run_id, advice = crash(cluster, engine)
    assert (RESTART in advice, CONFIRM in advice) == (True, False)
    start_worker(cluster)
    release_jobs(cluster.folder)
    service.finish_job()
    wait_for_state(cluster, run_id, "Succeeded")
    assert launch_count(cluster) == 1


def test_an_in_process_task_needs_its_subprocess_stopped_and_an_attestation(cluster):
    run_id, advice = crash(cluster, "in-process")
    assert (RESTART in advice, CONFIRM in advice) == (False, True)
    start_worker(cluster)
    wait_for("the new worker's report", lambda: cluster.json("show", run_id).get("process_exited"))
    assert cluster.json("show", run_id)["state"] == "Unknown"

    (survivor,) = live_pids(cluster.folder / "job.effects")
    os.kill(int(survivor), signal.SIGKILL)
    wait_for("its exit", lambda: not live_pids(cluster.folder / "job.effects"))
    config = add_recovery_staff(cluster)
    wait_for("the attestation", lambda: attest_as_printed(cluster, config))
    assert (cluster.json("show", run_id)["state"], launch_count(cluster)) == ("Quiesced", 1)

    release_jobs(cluster.folder)
    wait_for_state(cluster, trigger(cluster), "Succeeded")
    assert launch_count(cluster) == 2
