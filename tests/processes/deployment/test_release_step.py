"""`validate` and `apply` in a release step, before or after the new workers start."""

import pytest

from tests.support.processes import STABLE_OWNER, Cluster, wait_for

pytestmark = pytest.mark.processes

SHOP = """
import fencepost

@fencepost.task("{task}")
def report(run: fencepost.Run, {parameter}: str):
    with open("reports", "a") as file:
        print(run.task, "{parameter}", run.instant.timestamp(), file=file)

fencepost.schedule("shop/report", "{task}", args={{"{argument}": "x"}}, every="1s")
"""
UNSTABLE = """
from datetime import UTC, datetime, timedelta
import fencepost

fencepost.task("work")(lambda run, since="": None)
now = datetime.now(UTC).replace(microsecond=0)
fencepost.schedule("shop/once", "work", at=now + timedelta(hours=1))
fencepost.schedule("shop/frozen", "work", args={"since": now.isoformat()}, every="1h")
fencepost.schedule("shop/stable", "work", every="1h")
fencepost.schedule("shop/wrong", "work", args={"until": 1}, every="1h")
"""


def test_schedules_and_workers_can_be_deployed_in_either_order(tmp_path):
    def release(module, task, parameter, argument=None):
        text = SHOP.format(task=task, parameter=parameter, argument=argument or parameter)
        (tmp_path / f"{module}.py").write_text(text)
        return module

    def start_worker(module):
        if (old := cluster.processes.pop("worker", None)) is not None:
            old.terminate()
            old.wait(60)
        cluster.start("worker", options=["--tasks", module])

    def reports():
        path = tmp_path / "reports"
        return [line.rsplit(" ", 1) for line in path.read_text().splitlines()] if path.exists() else []

    def wait_for_report(call):
        wait_for(call, lambda: call in dict(reports()))

    cluster = Cluster(tmp_path, voters=1).set_timing(poll_s=0.5, **STABLE_OWNER)
    try:
        cluster.start_voters()
        start_worker(release("v1", "report", "month"))
        assert cluster.call("apply", "--set", "shop", "--tasks", "v1").returncode == 0
        wait_for_report("report month")

        mistaken = cluster.call("apply", "--set", "shop", "--tasks", release("typo", "report", "quarter", "qarter"))
        assert (mistaken.returncode, "no parameter 'qarter'" in mistaken.stderr) == (1, True)
        assert "task report does not take these arguments" in mistaken.stderr
        early = cluster.call("apply", "--set", "shop", "--tasks", release("v2", "report", "quarter"))
        assert (early.returncode, "no parameter 'quarter'" in early.stdout + early.stderr) == (0, True)
        start_worker("v2")
        wait_for_report("report quarter")

        start_worker(release("v3", "summary", "quarter"))
        (stranded,) = wait_for(
            "a stranded run",
            lambda: (
                "no connected worker has" in cluster.cli("status").stdout and cluster.json("runs", "--state", "Pending")
            ),
        )
        assert cluster.call("apply", "--set", "shop", "--tasks", "v3").returncode == 0
        wait_for("its success", lambda: cluster.json("show", stranded["run_id"])["state"] == "Succeeded")
        assert "follow_edit" in cluster.cli("events", "--limit", "200").stdout
    finally:
        cluster.stop()
    instants = [instant for _, instant in reports()]
    assert len(instants) == len(set(instants))


def test_validate_warns_about_declarations_that_change_at_each_import(tmp_path):
    (tmp_path / "shop.py").write_text(UNSTABLE)
    done = Cluster(tmp_path, voters=1).call("validate", "--tasks", "shop")
    wrong, once, frozen = (line for line in done.stderr.splitlines() if "warning: " in line)
    assert done.returncode == 0
    assert "shop/wrong: task work does not take these arguments: unknown argument `until`" in wrong
    assert "shop.py:7: shop/once differs at each import (at), so every apply can run it again" in once
    assert "shop.py:8: shop/frozen differs at each import (call.args.since)" in frozen
