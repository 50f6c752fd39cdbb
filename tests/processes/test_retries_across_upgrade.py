"""Retries that wait while the voter is upgraded from 0.8.0, on a worker that stays on that release."""

import pytest

from fencepost import Client
from fencepost.runner.checkpoint.ops import VERSION
from tests.support.processes import HANG_S, STABLE_OWNER, Cluster, wait_for
from tests.support.releases import release_build

pytestmark = [pytest.mark.host, pytest.mark.gate, pytest.mark.processes, pytest.mark.timeout(600)]

TASKS = """
import fencepost

@fencepost.task("declared", idempotent=False, retry_on=ConnectionError)
@fencepost.task("undeclared", retry_on=ConnectionError)
def pay(run, name: str):
    with open(f"{name}.log", "a") as log:
        print(run.attempt, file=log)
    if name == "gives-up":
        run.cancel()
        run.raise_if_cancelled()
    raise fencepost.RetryLater("1h") if name == "later" else ConnectionError()
"""
SCHEDULE = """
[[schedule]]
namespace = "test"
name = "{name}"
at = "2096-01-01T00:00:00Z"
required = true
retry = {{ attempts = 3, backoff = "1h", max = "1h", on_exit_codes = [75] }}
command.shell = "echo launched >> {name}.log; exit 75"
"""
FALSE = "idempotent = false\n"
JOBS = {
    "later": ("declared", False),
    "listed": ("declared", False),
    "by-name": ("declared", None),
    "gives-up": ("declared", False),
    "old-code": ("undeclared", False),
}
"""The task of each job, and its own setting."""


def start_work(cluster):
    """Return the run IDs by name."""
    cluster.apply(SCHEDULE.format(name="exits") + FALSE + SCHEDULE.format(name="edited"))
    with Client.from_config(cluster.dir / "operator.toml") as client:
        runs = {name: client.trigger(f"test/{name}").run_id for name in ("exits", "edited")}
        settings = {"namespace": "test", "required": True, "retry": {"attempts": 3, "backoff": "1h", "max": "1h"}}
        for name, (task, idempotent) in JOBS.items():
            job = client.submit(task, id=name, args={"name": name}, idempotent=idempotent, **settings)
            runs[name] = job.status().run_id
    return runs


def wait_for_failures(cluster, count):
    def has_settled(run):
        return run["state"] == "Failed" or [each["state"] for each in run["attempts"]].count("Failed") == count

    wait_for(f"failure {count} of each run", lambda: (runs := cluster.runs()) and all(map(has_settled, runs)))


def test_work_that_was_false_all_along_keeps_its_retries(tmp_path):
    old = release_build("0.8.0")
    (tmp_path / "payments.py").write_text(TASKS)
    cluster = Cluster(tmp_path, voters=1, init_with=old).set_timing(**STABLE_OWNER)
    try:
        cluster.start("node1", program=old)
        cluster.start("worker", program=old, options=["--tasks", "payments"])
        wait_for("the voter", lambda: cluster.is_ready("node1"))
        runs = start_work(cluster)
        wait_for_failures(cluster, 1)
        cluster.apply(SCHEDULE.format(name="edited") + FALSE)
        assert {each["state"] for each in cluster.runs()} == {"Pending"}

        cluster.processes["node1"].terminate()
        cluster.processes["node1"].wait(HANG_S)
        cluster.start("node1")
        wait_for("the upgrade", lambda: (cluster.json("status") or {}).get("cluster_version") == VERSION)
        for count in (2, 3):
            done = cluster.cli("rerun", "--namespace", "test", "--state", "Pending", retry_for_s=HANG_S)
            assert done.returncode == 0, done.stderr
            wait_for_failures(cluster, count)
        cautions = {name: cluster.json("show", runs[name])["outstanding"]["action"]["caution"] for name in JOBS}
    finally:
        cluster.stop()

    launches = {name: len((tmp_path / f"{name}.log").read_text().splitlines()) for name in runs}
    assert launches == dict.fromkeys(runs, 3) | {"edited": 1}
    assert {name for name, caution in cautions.items() if caution} == {"gives-up", "old-code"}
