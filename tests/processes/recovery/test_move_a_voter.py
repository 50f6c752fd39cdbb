"""Replace a voter at a new address under a one-second schedule, without touching the other voters or the worker."""

import json
import shutil
import signal

import pytest

from tests.support.processes import Cluster, events, running_cluster, wait_for

pytestmark = [pytest.mark.processes, pytest.mark.timeout(240)]

SCHEDULE = """
[[schedule]]
namespace = "test"
name = "tick"
every = "1s"
# Killing the worker can leave a run Unknown, which must not block the later ones.
overlap = "allow"
max_concurrent = 100
command = {{ argv = ["sh", "-c", "echo $FENCEPOST_RUN_ID >> {log}"] }}
"""


def move(cluster, name, host):
    """Edit only this voter's own file."""
    file, number = cluster.dir / f"{name}.toml", int(name[-1])
    text = file.read_text()
    for port in (cluster.base + number, cluster.base + number + 100):
        text = text.replace(f"127.0.0.1:{port}", f"{host}:{port}")
    file.write_text(f"announce = true\n{text}")


def stop(cluster, name):
    cluster.processes[name].send_signal(signal.SIGTERM)
    cluster.processes.pop(name).wait(60)


def all_vote(cluster):
    status = cluster.json("status")
    return status and [each["suffrage"] for each in status["voters"]] == ["voter"] * 3


def make_owner(cluster, name):
    """Restart each other owner until the named voter takes over."""
    while (owner := cluster.wait_for_owner()) != name:
        stop(cluster, owner)
        cluster.start(owner)
        wait_for(f"{owner} to return", lambda: cluster.is_ready(owner) and cluster.has_linked(owner))


def test_a_replacement_at_a_new_address_is_found_and_becomes_the_owner(tmp_path):
    log = tmp_path / "launches"
    log.touch()

    def wait_for_launch():
        before = log.read_text().count("\n")
        wait_for("two more launches", lambda: log.read_text().count("\n") > before + 1)

    with running_cluster(tmp_path, made=Cluster(tmp_path, tls=True)) as cluster:
        cluster.wait_for_owner()
        cluster.apply(SCHEDULE.format(log=log))
        wait_for_launch()
        cluster.kill("node1")  # the others dial this one, so it must call them
        shutil.rmtree(cluster.dir / "data" / "node1")
        move(cluster, "node1", "127.0.0.4")
        assert cluster.cli("voter", "prepare", "--config", str(cluster.dir / "node1.toml")).returncode == 0
        cluster.start("node1")
        wait_for("its links", lambda: cluster.has_linked("node1"))
        status = cluster.cli("status").stdout  # answered by node1
        assert "Replacement disk not yet accepted: node1. " in status
        assert "Upgrade in progress" not in status
        wait_for("its acceptance", lambda: cluster.cli("voter", "replace", "node1").returncode == 0)
        wait_for("all three to vote", lambda: all_vote(cluster))
        wait_for_launch()
        assert [len(events(cluster, name, "listening")) for name in ("node2", "node3")] == [1, 1]

        for file in ("node2.toml", "worker.toml"):
            findings = json.loads(cluster.cli("doctor", "--config", str(cluster.dir / file), "--json").stdout)
            assert {each["verdict"] for each in findings if each["check"] == "voters"} == {"good"}, findings

        make_owner(cluster, "node1")
        wait_for_launch()
        relayed = cluster.dir / "relayed.toml"
        relayed.write_text((cluster.dir / "operator.toml").read_text().replace(f":{cluster.base + 201}", ":1"))
        assert cluster.cli("trigger", "test/tick", config=relayed.name).returncode == 0

        # Everything restarts from its old file, and the moved voter is needed for a majority.
        cluster.kill(*cluster.processes)
        cluster.start("node1", "node2", "worker")
        wait_for_launch()
        new_url = f"https://127.0.0.4:{cluster.base + 101}"
        assert [each["urls"] for each in events(cluster, "worker", "admission URLs learned")] == [[new_url]]
        assert len(events(cluster, "node2", "voter address changed")) == 1

    runs = log.read_text().split()
    assert len(runs) == len(set(runs))


def test_a_worker_that_cannot_reach_the_owner_says_so_and_doctor_explains(tmp_path):
    cluster = Cluster(tmp_path)
    blocked = f"127.0.0.1:{cluster.base + 101}"
    for name in (*cluster.voters, "worker"):  # node1 is advertised at an address on which it does not listen
        file = cluster.dir / f"{name}.toml"
        file.write_text(file.read_text().replace(f"//{blocked}", f"//127.0.0.4:{cluster.base + 101}"))
    client = cluster.dir / "operator.toml"
    client.write_text(client.read_text().replace(f":{cluster.base + 201}", ":1"))
    with running_cluster(tmp_path, made=cluster):
        make_owner(cluster, "node1")
        warning = "cannot reach the owner; another voter forwards requests"
        wait_for("the warning", lambda: events(cluster, "worker", warning))
        assert "revoke" not in cluster.cli("status").stdout
        doctor = cluster.cli("doctor", "--config", str(cluster.dir / "worker.toml")).stdout
        assert f"connection refused at http://127.0.0.4:{cluster.base + 101}" in doctor


def test_the_old_host_is_rejected_and_a_voter_that_missed_a_move_forms_a_majority_with_it(tmp_path):
    with running_cluster(tmp_path, workers=0, made=Cluster(tmp_path, workers=0, tls=True)) as cluster:
        cluster.wait_for_owner()
        cluster.kill("node1")
        (cluster.dir / "data" / "node1").rename(cluster.dir / "data" / "old")
        old = (cluster.dir / "node1.toml").read_text().replace("data/node1", "data/old")
        (cluster.dir / "old.toml").write_text(old.replace(f":{cluster.base + 201}", f":{cluster.base + 401}"))
        move(cluster, "node1", "127.0.0.4")
        assert cluster.cli("voter", "prepare", "--config", str(cluster.dir / "node1.toml")).returncode == 0
        cluster.start("node1")
        wait_for("its acceptance", lambda: cluster.cli("voter", "replace", "node1").returncode == 0)
        wait_for("all three to vote", lambda: all_vote(cluster))
        cluster.start("old")
        wait_for("its rejection", lambda: [e for e in events(cluster, "old", "no link") if "was replaced" in e["why"]])
        wait_for("all three to vote", lambda: all_vote(cluster))

        cluster.kill("node2", "node3")
        move(cluster, "node2", "127.0.0.5")
        cluster.start("node2")
        wait_for("node2 to be ready", lambda: cluster.is_ready("node2"))
        cluster.kill("node1")
        cluster.start("node3")
        wait_for("node3 to be ready", lambda: cluster.is_ready("node3"))
        cluster.apply(SCHEDULE.format(log=tmp_path / "launches"))
