"""Builds the documented images, and follows the Helm how-to on a real kubelet. The volumes are local directories."""

import json
import os
import re
import shutil
import subprocess
import sys
import tomllib

from tests.support.processes import HANG_S, ROOT, Cluster, wait_for
from tests.support.production import example
from tests.support.real_node import HOST_MOUNT, IMAGE, inline_toml
from tests.support.system_calls import skip_unless_ci

HOW_TO = (ROOT / "docs/operate/kubernetes.md").read_text()
LONG_S = 10 * HANG_S
ON_NODE1 = {"kubernetes.io/hostname": "node1"}
_HOST_CERTIFICATES = "--volume /etc/ssl/certs:/etc/ssl/certs:ro"


def build(script):
    """Run shell commands that build images, or skip the test if this host cannot."""
    if os.geteuid() != 0 or not (shutil.which("buildah") and shutil.which("mmdebstrap")):
        skip_unless_ci("needs root, buildah and mmdebstrap; run .ci/install --extended")
    done = subprocess.run(["sh", "-ec", script], cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout[-3000:] + done.stderr[-3000:]


def build_chart_image(folder, *tags):
    """Build localhost/fencepost, and return an archive for each tag."""
    build(f"make image BUILD_FLAGS='{_HOST_CERTIFICATES}'")
    for tag in tags:
        build(f"buildah push --quiet localhost/fencepost docker-archive:{folder}/{tag}.tar:localhost/fencepost:{tag}")
    return [folder / f"{tag}.tar" for tag in tags]


def build_application_image(folder, name):
    """Build the guide's Dockerfile with the application in `folder`, and return its archive.

    The wheel and the base image must exist, as after `build_chart_image`.
    """
    (folder / "Dockerfile").write_text(example("jobs/deploy-an-application.md", "Dockerfile"))
    build(f"""
        cp dist/fencepost-*.whl {folder}
        buildah build --isolation chroot --pull-never {_HOST_CERTIFICATES} \\
          --build-arg BASE=localhost/fencepost-base --tag {name} {folder}
        buildah push --quiet {name} docker-archive:{folder}/image.tar:{name}
        buildah rmi {name}
    """)
    return folder / "image.tar"


class Release:
    """The chart on a node. `folder` is the administrator's working directory."""

    def __init__(self, node, folder):
        self.node, self.folder, self.starts = node, folder, folder / "host/starts"
        self.starts.parent.mkdir()
        self.starts.touch()
        self.more_values, self.pod_count = 'voter: {antiAffinityKey: ""}\n', 5

    def run(self, script):
        """Run shell commands with the node's kubectl and helm, and return their output."""
        prelude = f'cd {self.folder}; fencepost() {{ PYTHONPATH={ROOT} {sys.executable} -m fencepost "$@"; }}'
        return self.node.control("exec", "bash", "-eo", "pipefail", "-c", f"{prelude}\n{script}", timeout_s=2 * LONG_S)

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
        if tag == 0:  # a released chart
            text = text.replace("  probes: true\n", "")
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
        self.load_voters()

    def load_voters(self):
        """Follow step 4, and wait until the voters and workers are ready."""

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
