"""A voter is reverted to a copy of its data directory, as by a VM snapshot, while its worker carries on."""

import re
import shlex
import shutil

import pytest

from tests.support.processes import ROOT, Cluster, events, running_cluster, wait_for
from tests.support.side_effects import RECORD_LAUNCH, command_schedule, launches

pytestmark = pytest.mark.processes

RULE = """
[[notify]]
namespace = "*"
run_in = "test"
name = "on-call"
on = ["condition"]
command.argv = ["sh", "-c", 'echo "$FENCEPOST_NOTICE" >> notified']
"""
STOPPED = "rollback detected: the voters have lost history, and this worker starts no work"


def restart_voter(cluster, between=lambda: None):
    cluster.kill("node1")
    between()
    cluster.start_voters()
    cluster.wait_for_owner()


def trigger(cluster, name):
    assert cluster.cli("trigger", f"test/{name}").returncode == 0
    return cluster.runs("--schedule", f"test/{name}")[0]["run_id"]


def follow_the_runbook(cluster):
    """Run the section's `fencepost` commands on this cluster's folders."""
    section = (ROOT / "docs" / "incidents" / "data-rolled-back.md").read_text()
    for line in re.findall(r"(?m)^fencepost (.*)", section):
        backup = next(cluster.folder.glob("*.backup"), "")
        paths = {"/etc/fencepost": cluster.dir, "/var/backups/fencepost": cluster.folder, "$BACKUP": backup}
        done = cluster.cli(
            *shlex.split(re.sub("|".join(map(re.escape, paths)), lambda each, paths=paths: str(paths[each[0]]), line))
        )
        assert done.returncode == 0, done.stderr


def wait_for_state(cluster, run_id, state):
    wait_for(state, lambda: (cluster.json("show", run_id) or {}).get("state") == state)


@pytest.mark.parametrize("later_epochs", [0, pytest.param(2, marks=[pytest.mark.exhaustive, pytest.mark.timeout(300)])])
def test_a_reverted_voter_halts_until_the_documented_recovery(tmp_path, later_epochs):
    cluster = Cluster(tmp_path, voters=1)
    data, snapshot = cluster.dir / "data" / "node1", tmp_path / "snapshot"

    def revert():
        shutil.rmtree(data)
        shutil.copytree(snapshot, data)

    with running_cluster(tmp_path, workers=0, made=cluster):
        cluster.apply(
            "".join(command_schedule(name, RECORD_LAUNCH, every="365d") for name in ("charge", "other")) + RULE
        )
        run_id = trigger(cluster, "charge")
        restart_voter(cluster, lambda: shutil.copytree(data, snapshot))
        for _ in range(later_epochs):
            restart_voter(cluster)
        cluster.start("worker")
        wait_for_state(cluster, run_id, "Succeeded")
        assert cluster.json("status")["rollback"] is None

        restart_voter(cluster, revert)
        rollback = wait_for("the halt", lambda: cluster.json("status")["rollback"])
        assert rollback["evidence"] == ("epoch" if later_epochs else "token")
        assert "fencepost backup --from" in cluster.cli("status").stdout
        refused = cluster.cli("unfreeze")
        assert refused.returncode != 0
        assert "fencepost restore" in refused.stderr
        assert events(cluster, "node1", "rollback detected: the voters have lost history, and no work starts")
        wait_for("the worker's error", lambda: events(cluster, "worker", STOPPED))
        if later_epochs:  # only in the exhaustive case, because conditions are checked every few seconds
            notified = tmp_path / "notified"
            wait_for("the notification", lambda: notified.exists() and "rolled back" in notified.read_text())

        cluster.processes["node1"].terminate()
        cluster.processes.pop("node1").wait()
        follow_the_runbook(cluster)
        cluster.start_voters()
        cluster.wait_for_owner()
        assert cluster.cli("unfreeze").returncode == 0
        wait_for_state(cluster, trigger(cluster, "other"), "Succeeded")
        status = cluster.json("status")
        assert (status["rollback"], status["rollback_reports"], status["frozen"]) == (None, [], None)
        assert cluster.json("show", run_id)["state"] == "Unknown"
        assert launches(tmp_path, "charge").total() == 1
        if later_epochs:
            wait_for("the recovery", lambda: "Resolved: a rollback" in notified.read_text(), 150)


def test_one_reverted_voter_of_three_halts_the_majority_that_it_forms(tmp_path):
    with running_cluster(tmp_path, workers=0, made=Cluster(tmp_path)) as cluster:
        cluster.apply(command_schedule("charge", RECORD_LAUNCH, every="365d"))
        run_id = trigger(cluster, "charge")
        data, snapshot = cluster.dir / "data" / "node2", tmp_path / "snapshot"
        cluster.kill(*cluster.voters)
        shutil.copytree(data, snapshot)
        cluster.start("node1", "node2", "worker")
        wait_for_state(cluster, run_id, "Succeeded")

        cluster.kill("node1", "node2")
        shutil.rmtree(data)
        shutil.copytree(snapshot, data)
        cluster.start("node2", "node3")
        wait_for("the halt", lambda: (cluster.json("status") or {}).get("rollback"))
        assert launches(tmp_path, "charge").total() == 1
