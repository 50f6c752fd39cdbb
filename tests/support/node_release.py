"""Builds the documented images, and follows the Helm how-to on a real kubelet. The volumes are local directories."""

import json
import os
import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import yaml

from tests.support.processes import HANG_S, ROOT, STABLE_OWNER, Cluster, wait_for
from tests.support.production import example
from tests.support.real_node import HOST_MOUNT, IMAGE, inline_toml
from tests.support.releases import release_build
from tests.support.system_calls import skip_unless_ci

HOW_TO = (ROOT / "docs/operate/kubernetes.md").read_text()
LONG_S = 10 * HANG_S
ON_NODE1 = {"kubernetes.io/hostname": "node1"}
_HOST_CERTIFICATES = "--volume /etc/ssl/certs:/etc/ssl/certs:ro"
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


def section_commands(heading):
    """Return the how-to's commands between a heading of any level and the next."""
    section = re.search(rf"(?s)## {re.escape(heading)}\n(.*?)(\n##|\Z)", HOW_TO)[1]
    return re.findall(r"(?m)^\$ (.*)", section)


def documented_values(start):
    """Return the how-to's YAML block that starts with this text."""
    return yaml.safe_load(re.search(rf"(?s)```yaml\n({re.escape(start)}.*?)```", HOW_TO)[1])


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
    (folder / "Dockerfile").write_text(example("jobs/production.md", "Dockerfile"))
    build(f"""
        cp dist/fencepost-*.whl {folder}
        buildah build --isolation chroot --pull-never {_HOST_CERTIFICATES} \\
          --build-arg BASE=localhost/fencepost-base --tag {name} {folder}
        buildah push --quiet {name} docker-archive:{folder}/image.tar:{name}
        buildah rmi {name}
    """)
    return folder / "image.tar"


def released_image(folder, release):
    """Return an archive of the image with the tag 0, in which a release replaces the installed package."""

    def buildah(*words):
        return subprocess.run(["buildah", *map(str, words)], capture_output=True, text=True, check=True).stdout.strip()

    container = buildah("from", "--pull-never", "localhost/fencepost")
    try:
        (packages,) = Path(buildah("mount", container)).glob("opt/fencepost/lib/*/site-packages")
        for installed in packages.glob("fencepost*"):
            shutil.rmtree(installed)
        for released in release_build(release).glob("fencepost*"):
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
        self.pod_count = 5
        # The how-to's values, for one busy node and a receiver on it.
        self.values = documented_values("# values.yaml")
        timing = "".join(f"timing.{key} = {value}\n" for key, value in STABLE_OWNER.items())
        self.values["voter"] = {"antiAffinityKey": "", "extraConfig": timing}
        self.values["worker"]["extraConfig"] = 'networks = ["10.244.0.0/24"]'
        (folder / "slack-url").write_text("http://10.244.0.1:8080/\n")

    def run(self, script):
        """Run shell commands with the node's kubectl and helm, and return their output."""
        prelude = f'cd {self.folder}; fencepost() {{ PYTHONPATH={ROOT} {sys.executable} -m fencepost "$@"; }}'
        return self.node.control("exec", "bash", "-eo", "pipefail", "-c", f"{prelude}\n{script}", timeout_s=2 * LONG_S)

    def run_documented(self, *fragments, before=""):
        """Run the one command of the how-to that contains each fragment."""
        commands = set(re.findall(r"(?m)^\$ (.*)", HOW_TO))
        chosen = [[each for each in commands if fragment in each] for fragment in fragments]
        assert [len(each) for each in chosen] == [1] * len(fragments), chosen
        return self.run("\n".join([before, *(each for [each] in chosen)]))

    def run_section(self, heading):
        return self.run("\n".join(section_commands(heading)))

    def start_receiver(self):
        """Serve the address in `slack-url`, appending each request's body to the file `notifications`."""
        (self.folder / "receiver.py").write_text(RECEIVER)
        self.run("touch notifications; setsid python3 receiver.py </dev/null >/dev/null 2>&1 &")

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

    def write_values(self, **changes):
        self.values |= changes
        (self.folder / "values.yaml").write_text(yaml.safe_dump(self.values))

    def change_values(self, **changes):
        self.write_values(**changes)
        self.run_section("Change the values")

    def use_chart(self, source):
        """Put a checkout's chart where the how-to expects it, with today's script, which earlier charts lack."""
        chart = "deploy/helm/fencepost"
        shutil.rmtree(self.folder / chart, ignore_errors=True)
        shutil.copytree(source / chart, self.folder / chart)
        shutil.copy(ROOT / chart / "load-voters.sh", self.folder / chart)

    def pods(self):
        return self.node.request("GET", "/api/v1/namespaces/fencepost/pods")["items"]

    def wait_until_ready(self):
        def count():
            conditions = [each for pod in self.pods() for each in pod["status"].get("conditions", ())]
            return sum((each["type"], each["status"]) == ("Ready", "True") for each in conditions)

        wait_for("the voters and workers", lambda: count() == self.pod_count, LONG_S)

    def install(self, source=ROOT, tag=1, init_with=None):
        """Follow steps 2 to 4 with a namespace for job pods, enforcing the `restricted` Pod Security Standard."""
        Cluster(self.folder, tls=True, init_with=init_with)
        self.use_chart(source)
        for n in range(5):
            self.add_volume(f"volume{n}")
        self.run_documented("create namespace jobs")
        self.values["worker"] |= documented_values("worker:")["worker"]
        self.run("kubectl create namespace fencepost")
        self.run("kubectl label namespace fencepost pod-security.kubernetes.io/enforce=restricted")
        cluster_id = tomllib.loads((self.folder / "cluster/node1.toml").read_text())["cluster_id"]
        self.write_values(image=f"localhost/fencepost:{tag}", clusterId=cluster_id)
        self.run_documented("helm install", "generic fencepost-credentials", "generic ops-secrets")
        self.load_voters()

    def load_voters(self):
        """Follow step 4, and wait until the voters and workers are ready."""
        self.run_documented("load-voters.sh")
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
                # The guide's command would prune the earlier jobs, and the oldest releases lack its options.
                in_voter = "kubectl -n fencepost exec -i fencepost-voter-1 --"
                return self.run(f"{in_voter} fencepost apply -f /dev/stdin < schedules.toml")
            except AssertionError as error:
                if "cluster version" not in str(error):
                    raise

        wait_for("the cluster version", apply, LONG_S)
        assert self.cli(f"trigger billing/{name}")
        wait_for("the job's output", lambda: self.cli(f"logs billing/{name}") == "begun\n", LONG_S)

    def latest_run(self, name):
        """Return a schedule's latest run, as `runs --json` lists it."""
        return json.loads(wait_for("the run", lambda: self.cli(f"runs --schedule billing/{name} --json")))[0]
