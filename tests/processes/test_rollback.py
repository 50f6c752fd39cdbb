"""A voter is reverted to a copy of its data directory, as by a VM snapshot, while its worker carries on."""

import shutil

import pytest

from tests.support.processes import Cluster, events, running_cluster, wait_for
from tests.support.side_effects import RECORD_LAUNCH, command_schedule, launches

pytestmark = pytest.mark.processes

STATEMENT = ("--attester", "Olga", "--statement", "All old voters are permanently stopped", "--evidence", "stopped")


def restart_voter(cluster, between=lambda: None):
    cluster.kill("node1")
    between()
    cluster.start_voters()
    cluster.wait_for_owner()


def trigger(cluster, name):
    assert cluster.cli("trigger", f"test/{name}").returncode == 0
    return cluster.runs("--schedule", f"test/{name}")[0]["run_id"]


def wait_for_state(cluster, run_id, state):
    wait_for(state, lambda: (cluster.json("show", run_id) or {}).get("state") == state)


@pytest.mark.parametrize("later_epochs", [0, pytest.param(2, marks=pytest.mark.extended)])
def test_a_reverted_voter_halts_until_the_documented_recovery(tmp_path, later_epochs):
    cluster = Cluster(tmp_path, voters=1)
    data, snapshot = cluster.dir / "data" / "node1", tmp_path / "snapshot"

    def revert():
        shutil.rmtree(data)
        shutil.copytree(snapshot, data)

    with running_cluster(tmp_path, workers=0, made=cluster):
        cluster.apply("".join(command_schedule(name, RECORD_LAUNCH, every="365d") for name in ("charge", "other")))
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
        logged = "rollback detected: the voters have lost history, and this worker starts no work"
        wait_for("the worker's error", lambda: events(cluster, "worker", logged))

        cluster.processes["node1"].terminate()
        cluster.processes.pop("node1").wait()
        done = cluster.cli("backup", "--from", str(data), "--into", str(tmp_path))
        assert done.returncode == 0, done.stderr
        (backup,) = tmp_path.glob("*.backup")
        done = cluster.cli("restore", str(backup), str(cluster.dir), *STATEMENT)
        assert done.returncode == 0, done.stderr
        cluster.start_voters()
        cluster.wait_for_owner()
        wait_for_state(cluster, trigger(cluster, "other"), "Succeeded")
        status = cluster.json("status")
        assert (status["rollback"], status["rollback_reports"], status["frozen"]) == (None, [], None)
        assert cluster.json("show", run_id)["state"] == "Unknown"
        assert launches(tmp_path, "charge").total() == 1
