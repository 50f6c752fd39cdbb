"""The Helm how-to, followed on a real kubelet with the real image. One node, so the volumes are local directories."""

import json
import os
import re
import shutil
import subprocess
import tomllib

import pytest

from tests.support.helm import CHART
from tests.support.processes import HANG_S, ROOT, Cluster, wait_for
from tests.support.real_node import HOST_MOUNT, IMAGE, inline_toml, running_node
from tests.support.system_calls import skip_unless_ci

pytestmark = [pytest.mark.host, pytest.mark.timeout(2400)]

HOW_TO = (ROOT / "docs/how-to/kubernetes.md").read_text()
LONG_S = 10 * HANG_S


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


class Release:
    """The chart on a node. `folder` is the administrator's working directory."""

    def __init__(self, node, folder):
        self.node, self.folder, self.starts = node, folder, folder / "host/starts"
        self.starts.parent.mkdir()
        self.starts.touch()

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
        (self.folder / "values.yaml").write_text(text + 'voter: {antiAffinityKey: ""}\n')

    def pods(self):
        return self.node.request("GET", "/api/v1/namespaces/fencepost/pods")["items"]

    def wait_until_ready(self):
        def count():
            conditions = [each for pod in self.pods() for each in pod["status"].get("conditions", ())]
            return sum((each["type"], each["status"]) == ("Ready", "True") for each in conditions)

        wait_for("three voters and two workers", lambda: count() == 5, LONG_S)

    def install(self):
        """Follow steps 2 to 4, enforcing the `restricted` Pod Security Standard."""
        Cluster(self.folder, tls=True)
        (self.folder / "deploy").symlink_to(CHART.parents[1])
        for n in range(5):
            self.add_volume(f"volume{n}")
        self.run_documented("create namespace fencepost", "create namespace jobs", "create secret")
        self.run("kubectl label namespace fencepost pod-security.kubernetes.io/enforce=restricted")
        self.write_values(1)
        self.run_documented("helm install")

        def waiting_voters():
            voters = [pod for pod in self.pods() if "voter" in pod["metadata"]["name"]]
            return sum(
                "running" in each["state"] for pod in voters for each in pod["status"].get("initContainerStatuses", ())
            )

        wait_for("the setup containers", lambda: waiting_voters() == 3, LONG_S)
        self.run(re.search(r"(?s)```sh\n(.*?)```", HOW_TO)[1])
        self.wait_until_ready()

    def start_job(self):
        """Start a pod that records its start and then waits for the file `finish`."""
        script = "echo $FENCEPOST_ATTEMPT >> /host/starts; echo begun; until [ -e /host/finish ]; do sleep 1; done; echo done"
        container = {"name": "job", "image": IMAGE, "command": ["sh", "-c", script], "volumeMounts": [HOST_MOUNT]}
        spec = {"containers": [container], "volumes": [{"name": "host", "hostPath": {"path": str(self.starts.parent)}}]}
        header = '[[schedule]]\nnamespace = "billing"\nname = "long"\nmanual = true'
        (self.folder / "schedules.toml").write_text(f"{header}\npod.spec = {inline_toml(spec)}\n")

        def apply():
            try:
                return self.run_documented("fencepost apply")
            except AssertionError as error:
                if "cluster version" not in str(error):
                    raise

        wait_for("the cluster version", apply, LONG_S)
        assert self.cli("trigger billing/long")
        wait_for("the job's output", lambda: self.cli("logs billing/long") == "begun\n", LONG_S)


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
        assert (release.starts.read_text(), release.cli("logs billing/long")) == ("1\n", "begun\ndone\n")

        release.run_documented("fencepost backup --into", " cp fencepost-voter-1")
        assert [path.suffix for path in (tmp_path / "backups").glob("*.backup")] == [".backup"]
