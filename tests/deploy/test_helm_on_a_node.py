"""The Helm how-to, followed on real kubelets with the real image. The volumes are local directories."""

import json
import os
import re
import shutil
import subprocess
import tomllib
from pathlib import Path

import pytest

from tests.support.processes import HANG_S, ROOT, Cluster, wait_for
from tests.support.real_node import HOST_MOUNT, IMAGE, inline_toml, running_node
from tests.support.releases import export_source, release_build
from tests.support.system_calls import skip_unless_ci

pytestmark = [pytest.mark.host, pytest.mark.real_node, pytest.mark.timeout(2400)]

HOW_TO = (ROOT / "docs/operate/kubernetes.md").read_text()
LONG_S = 10 * HANG_S
ONE_WORKER = "95503831"
"""Release 0.3.0, whose chart has one worker."""
ON_NODE1 = {"kubernetes.io/hostname": "node1"}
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
    if os.geteuid() != 0 or not (shutil.which("buildah") and shutil.which("mmdebstrap")):
        skip_unless_ci("needs root, buildah and mmdebstrap; run .ci/install --extended")
    flags = "BUILD_FLAGS=--volume /etc/ssl/certs:/etc/ssl/certs:ro"
    done = subprocess.run(["nice", "make", "image", flags], cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout[-3000:] + done.stderr[-3000:]
    folder = tmp_path_factory.mktemp("images")
    for tag in (1, 2):
        target = f"docker-archive:{folder}/{tag}.tar:localhost/fencepost:{tag}"
        subprocess.run(["nice", "buildah", "push", "--quiet", "localhost/fencepost", target], check=True)
    yield sorted(folder.iterdir())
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


class Release:
    """The chart on a node. `folder` is the administrator's working directory."""

    def __init__(self, node, folder):
        self.node, self.folder, self.starts = node, folder, folder / "host/starts"
        self.starts.parent.mkdir()
        self.starts.touch()
        self.more_values, self.pod_count = 'voter: {antiAffinityKey: ""}\n', 5

    def run(self, script):
        """Run shell commands with the node's kubectl and helm, and return their output."""
        return self.node.control("exec", "bash", "-ec", f"cd {self.folder}\n{script}", timeout_s=2 * LONG_S)

    def run_documented(self, *fragments, before=""):
        """Run the one command of the how-to that contains each fragment."""
        commands = re.findall(r"(?m)^\$ (.*)", HOW_TO)
        chosen = [[each for each in commands if fragment in each] for fragment in fragments]
        assert [len(each) for each in chosen] == [1] * len(fragments), chosen
        return self.run("\n".join([before, *(each for [each] in chosen)]))

    def cli(self, command):
        """Return the output of a command in the first voter's pod; empty if it fails."""
        return self.run(f"kubectl -n fencepost exec fencepost-voter-1 -- fencepost {command} 2>/dev/null || true")

    def add_volume(self, name):
        (path := self.folder / name).mkdir()
        term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
        spec = {
            "capacity": {"storage": "10Gi"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": str(path)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
        }
        self.node.create({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec})

    def write_values(self, tag):
        """Write the how-to's values, for one node and the local image."""
        cluster_id = tomllib.loads((self.folder / "cluster/node1.toml").read_text())["cluster_id"]
        text = re.sub(
            r"image: \S+", f"image: localhost/fencepost:{tag}", re.search(r"(?s)```yaml\n(.*?)```", HOW_TO)[1]
        )
        text = re.sub(r"clusterId: \S+", f"clusterId: {cluster_id}", text)
        (self.folder / "values.yaml").write_text(text + self.more_values)

    def pods(self):
        return self.node.request("GET", "/api/v1/namespaces/fencepost/pods")["items"]

    def wait_until_ready(self):
        def count():
            conditions = [each for pod in self.pods() for each in pod["status"].get("conditions", ())]
            return sum((each["type"], each["status"]) == ("Ready", "True") for each in conditions)

        wait_for("the voters and workers", lambda: count() == self.pod_count, LONG_S)

    def install(self, source=ROOT, tag=1, init_with=None):
        """Follow steps 2 to 4, enforcing the `restricted` Pod Security Standard."""
        Cluster(self.folder, tls=True, init_with=init_with)
        (self.folder / "deploy").symlink_to(source / "deploy")
        for n in range(5):
            self.add_volume(f"volume{n}")
        self.run_documented("create namespace fencepost", "create namespace jobs", "generic fencepost-credentials")
        self.run("kubectl label namespace fencepost pod-security.kubernetes.io/enforce=restricted")
        self.write_values(tag)
        self.run_documented("helm install")

        def waiting_voters():
            voters = [pod for pod in self.pods() if "voter" in pod["metadata"]["name"]]
            return sum(
                "running" in each["state"] for pod in voters for each in pod["status"].get("initContainerStatuses", ())
            )

        wait_for("the setup containers", lambda: waiting_voters() == 3, LONG_S)
        self.run(re.search(r"(?s)```sh\n(.*?)```", HOW_TO)[1])
        self.wait_until_ready()

    def start_job(self, name="long", *, exit_code=0, more=""):
        """Start a pod on the first node that records its start and then waits for the file `finish`."""
        waits = "until [ -e /host/finish ]; do sleep 1; done"
        script = f"echo {name} $FENCEPOST_ATTEMPT >> /host/starts; echo begun; {waits}; echo done; exit {exit_code}"
        container = {"name": "job", "image": IMAGE, "command": ["sh", "-c", script], "volumeMounts": [HOST_MOUNT]}
        spec = {"containers": [container], "volumes": [{"name": "host", "hostPath": {"path": str(self.starts.parent)}}]}
        spec |= {"nodeSelector": ON_NODE1, "terminationGracePeriodSeconds": 1}
        header = f'[[schedule]]\nnamespace = "billing"\nname = "{name}"\nmanual = true'
        (self.folder / "schedules.toml").write_text(f"{header}\npod.spec = {inline_toml(spec)}\n{more}")

        def apply():
            try:
                return self.run_documented("< schedules.toml")
            except AssertionError as error:
                if "cluster version" not in str(error):
                    raise

        wait_for("the cluster version", apply, LONG_S)
        assert self.cli(f"trigger billing/{name}")
        wait_for("the job's output", lambda: self.cli(f"logs billing/{name}") == "begun\n", LONG_S)

    def latest_run(self, name):
        """Return a schedule's latest run, as `runs --json` lists it."""
        return json.loads(wait_for("the run", lambda: self.cli(f"runs --schedule billing/{name} --json")))[0]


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
        release.run_documented("delete pvc", "delete pod")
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
