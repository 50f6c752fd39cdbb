"""The Helm how-to, followed on real kubelets with the real image. The volumes are local directories."""

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.node_release import LONG_S, ON_NODE1, Release, build_chart_image
from tests.support.processes import ROOT, wait_for
from tests.support.real_node import running_node
from tests.support.releases import export_source, release_build

pytestmark = [pytest.mark.host, pytest.mark.real_node, pytest.mark.timeout(2400)]

ONE_WORKER = "95503831"
"""Release 0.3.0, whose chart has one worker."""
RECEIVER = """
from http.server import BaseHTTPRequestHandler, HTTPServer
class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        with open("notifications", "ab") as file:
            file.write(self.rfile.read(int(self.headers["Content-Length"])))
        self.send_response(204)
        self.end_headers()
HTTPServer(("10.244.0.1", 8080), Handler).serve_forever()
"""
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


def released_image(folder):
    """Return an archive of the image with the tag 0, in which release 0.3.0 replaces the installed package."""

    def buildah(*words):
        return subprocess.run(["buildah", *map(str, words)], capture_output=True, text=True, check=True).stdout.strip()

    container = buildah("from", "--pull-never", "localhost/fencepost")
    try:
        (packages,) = Path(buildah("mount", container)).glob("opt/fencepost/lib/*/site-packages")
        for installed in packages.glob("fencepost*"):
            shutil.rmtree(installed)
        for released in release_build(ONE_WORKER).glob("fencepost*"):
            shutil.copytree(released, packages / released.name)
        buildah("commit", "--quiet", container, f"docker-archive:{folder}/0.tar:localhost/fencepost:0")
    finally:
        buildah("rm", container)
    return folder / "0.tar"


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

        release.write_values(2)
        release.run_documented("helm upgrade")
        assert {pod["spec"]["containers"][0]["image"] for pod in release.pods()} == {"localhost/fencepost:2"}

        release.add_volume("replacement")
        release.run_documented("delete pvc data", "delete pod")
        setup_log = "kubectl -n fencepost logs fencepost-voter-3 -c setup 2>&1 || true"
        disk = wait_for("the new disk", lambda: re.search(r"--disk (\S+)", release.run(setup_log)), LONG_S)[1]
        wait_for("the replacement", lambda: release.cli(f"voter replace node3 --disk {disk}"), LONG_S)
        release.wait_until_ready()

        (release.starts.parent / "finish").touch()
        wait_for("the result", lambda: "billing/long" in release.cli("runs --state Succeeded"), LONG_S)
        assert (release.starts.read_text(), release.cli("logs billing/long")) == ("long 1\n", "begun\ndone\n")

        release.run_documented("fencepost backup --into", " cp fencepost-voter-1")
        assert [path.suffix for path in (tmp_path / "backups").glob("*.backup")] == [".backup"]


def test_an_upgraded_installation_outlasts_the_node_of_a_worker(images, tmp_path):
    export_source(ONE_WORKER, tmp_path / "released")
    with running_node() as node, node.second_node() as second:
        for each in (node, second):
            for archive in (released_image(tmp_path) if each is node else tmp_path / "0.tar", images[0]):
                each.control("import", archive)
        release = Release(node, tmp_path)
        voters = json.dumps({"antiAffinityKey": "", "nodeSelector": ON_NODE1})
        release.more_values, release.pod_count = (
            f"""  extraConfig: 'networks = ["10.244.0.0/24"]'\nvoter: {voters}\n""",
            4,
        )
        release.install(tmp_path / "released", 0, release_build(ONE_WORKER))
        release.start_job("old", more=RULE)
        (tmp_path / "receiver.py").write_text(RECEIVER)
        release.run("touch notifications; setsid python3 receiver.py </dev/null >/dev/null 2>&1 &")

        (tmp_path / "deploy").unlink()
        (tmp_path / "deploy").symlink_to(ROOT / "deploy")
        release.write_values(1)
        release.run_documented("helm upgrade")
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
