"""The Helm how-to, followed on real kubelets with the real image. The volumes are local directories."""

import json
import re
import shutil

import pytest

from tests.support.node_release import (
    LONG_S,
    ON_NODE1,
    Release,
    build_chart_image,
    documented_values,
    released_image,
    section_commands,
)
from tests.support.processes import ROOT, wait_for
from tests.support.real_node import running_node
from tests.support.releases import CLUSTER_VERSIONS, COMMITS, PREVIOUS, export_source, release_build

pytestmark = [pytest.mark.host, pytest.mark.real_node, pytest.mark.timeout(2400)]

ONE_WORKER = "95503831"
"""Release 0.3.0, whose chart has one worker."""
RULE = """
[[endpoint]]
namespace = "billing"
name = "alerts"
url = "http://10.244.0.1:8080/"
sign_with = []

[[notify]]
namespace = "billing"
name = "on-call"
on = ["failed", "unknown"]
endpoint = "alerts"
body = "events"
"""


@pytest.fixture(scope="module")
def images(tmp_path_factory):
    """Build the image, and return archives of it with the tags 1 and 2."""
    folder = tmp_path_factory.mktemp("images")
    yield build_chart_image(folder, 1, 2)
    shutil.rmtree(folder)


def test_a_job_runs_once_through_an_upgrade_and_the_loss_of_a_volume(images, tmp_path):
    with running_node() as node:
        for archive in images:
            node.control("import", archive)
        release = Release(node, tmp_path)
        release.install()
        release.start_job()

        doctor = "kubectl -n fencepost exec fencepost-worker-1 -- fencepost doctor --config /etc/fencepost/worker.toml"
        found = {each["check"]: each["verdict"] for each in json.loads(release.run(f"{doctor} --json || true"))}
        assert (found["kubernetes"], found["rbac"]) == ("good", "good")

        release.change_values(image="localhost/fencepost:2")
        assert {pod["spec"]["containers"][0]["image"] for pod in release.pods()} == {"localhost/fencepost:2"}

        release.add_volume("replacement")
        release.run_documented("delete pvc data", "delete pod fencepost-voter-3")
        setup_log = "kubectl -n fencepost logs fencepost-voter-3 -c setup 2>&1 || true"
        disk = wait_for("the new disk", lambda: re.search(r"--disk (\S+)", release.run(setup_log)), LONG_S)[1]
        wait_for("the replacement", lambda: release.cli(f"voter replace node3 --disk {disk}"), LONG_S)
        release.wait_until_ready()

        (release.starts.parent / "finish").touch()
        wait_for("the result", lambda: "billing/long" in release.cli("runs --state Succeeded"), LONG_S)
        assert (release.starts.read_text(), release.cli("logs billing/long")) == ("long 1\n", "begun\ndone\n")

        release.run_documented("fencepost backup --into", " cp fencepost-voter-1")
        assert [path.suffix for path in (tmp_path / "backups").glob("*.backup")] == [".backup"]


def install_with_a_mistyped_tag(release):
    with pytest.raises(AssertionError, match="cannot pull its image"):
        release.install(release.folder / "released", "mistyped", release_build(PREVIOUS))
    release.write_values(image="localhost/fencepost:0")
    release.run_section("Correct a mistyped image tag")
    release.load_voters()


def roll_back_too_late(release):
    """Roll back to the corrected installation, lose a second voter's pod, and follow the guide forward."""

    def wait_for_crash(pod):
        log = f"kubectl -n fencepost logs {pod} 2>&1 || true"
        wait_for(f"{pod} to crash", lambda: "start a newer release" in release.run(log), LONG_S)

    release.run("helm rollback fencepost 2 -n fencepost")
    wait_for_crash("fencepost-voter-3")
    release.run("kubectl -n fencepost delete pod fencepost-voter-1")
    wait_for_crash("fencepost-voter-1")
    release.run("\n".join(["CRASHING_VOTERS=fencepost-voter-1", *section_commands("If a rollback came too late")]))
    release.run("kubectl -n fencepost rollout status statefulset --timeout 10m")


def test_a_held_upgrade_can_be_rolled_back_and_a_late_rollback_repaired(images, tmp_path):
    def cluster_version():
        return json.loads(wait_for("the status", lambda: release.cli("status --json")))["cluster_version"]

    def tags():
        return {pod["spec"]["containers"][0]["image"].partition(":")[2] for pod in release.pods()}

    export_source(COMMITS[PREVIOUS], tmp_path / "released")
    old = CLUSTER_VERSIONS[PREVIOUS]
    with running_node() as node:
        for archive in (released_image(tmp_path, PREVIOUS), images[0]):
            node.control("import", archive)
        release = Release(node, tmp_path)
        install_with_a_mistyped_tag(release)
        release.start_job("before")

        release.use_chart(ROOT)
        release.change_values(**documented_values("holdClusterVersion") | {"image": "localhost/fencepost:1"})
        release.start_job("held")
        assert (tags(), cluster_version()) == ({"1"}, old)
        release.run_documented("helm rollback")
        release.start_job("back")
        assert (tags(), cluster_version()) == ({"0"}, old)

        release.change_values(holdClusterVersion=0)
        wait_for("the new cluster version", lambda: cluster_version() > old)
        roll_back_too_late(release)
        assert tags() == {"1"}
        release.start_job("forward")
        (release.starts.parent / "finish").touch()
        names = ["before", "held", "back", "forward"]
        wait_for("the results", lambda: all(release.latest_run(name)["state"] == "Succeeded" for name in names), LONG_S)
        assert release.starts.read_text().splitlines() == [f"{name} 1" for name in names]


def test_an_upgraded_installation_outlasts_the_node_of_a_worker(images, tmp_path):
    export_source(ONE_WORKER, tmp_path / "released")
    with running_node() as node, node.second_node() as second:
        for each in (node, second):
            for archive in (released_image(tmp_path, ONE_WORKER) if each is node else tmp_path / "0.tar", images[0]):
                each.control("import", archive)
        release = Release(node, tmp_path)
        release.values["voter"]["nodeSelector"] = ON_NODE1
        del release.values["console"], release.values["worker"]["probes"]  # newer than that chart
        release.pod_count = 4
        release.install(tmp_path / "released", 0, release_build(ONE_WORKER))
        release.start_job("old", more=RULE)
        release.start_receiver()

        release.use_chart(ROOT)
        release.values["worker"]["probes"] = True
        release.write_values(image="localhost/fencepost:1")
        release.run_section("From a cluster version below 12")
        nodes = {pod["metadata"]["name"]: pod["spec"]["nodeName"] for pod in release.pods()}
        assert {nodes["fencepost-worker-1"], nodes["fencepost-worker-2"]} == {"node1", "node2"}

        workers = {each["host"]: each["name"] for each in json.loads(release.cli("status --json"))["workers"]}
        lost, survivor = (workers[name] for name in sorted(workers, key=nodes.get, reverse=True))
        held_by_lost = []
        while len(held_by_lost) < 2:  # workers take turns
            release.start_job(name := f"job{len(release.starts.read_text().splitlines())}", exit_code=3)
            held_by_lost += [name] * (release.latest_run(name)["attempts"][0]["worker"] == lost)
        fails, cancelled = (release.latest_run(name)["run_id"] for name in held_by_lost)
        second.control("off")

        assert release.cli(f"cancel {cancelled}")
        wait_for("the cancellation", lambda: release.latest_run(held_by_lost[1])["state"] == "Cancelled", LONG_S)
        release.start_job("new")
        (release.starts.parent / "finish").touch()
        for name, state in (("old", "Succeeded"), ("new", "Succeeded"), (held_by_lost[0], "Failed")):
            wait_for(name, lambda name=name, state=state: release.latest_run(name)["state"] == state, LONG_S)
        assert release.latest_run(held_by_lost[0])["attempts"][0]["worker"] == survivor
        wait_for("the notification", lambda: fails in (tmp_path / "notifications").read_text(), LONG_S)
        assert '"unknown"' not in (tmp_path / "notifications").read_text()
        wait_for("cleanup", lambda: not node.request("GET", "/api/v1/namespaces/jobs/pods")["items"])
        starts = release.starts.read_text().splitlines()
        assert len(starts) == len({line.split()[0] for line in starts})
