"""Kubernetes on one or two nodes with a real kubelet, containerd and runc, and Fencepost running pods on it."""

import json
import os
import re
import socketserver
import ssl
import subprocess
import tempfile
import threading
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.kube_api import ApiClient
from tests.support.pods import PodNamespace, pod_cluster
from tests.support.processes import HANG_S, STABLE_OWNER, running_cluster, wait_for

SCRIPT = Path(__file__).with_name("kubernetes-node.sh")
IMAGE = "localhost/busybox:1"
HOST_MOUNT = {"name": "host", "mountPath": "/host"}
_API_ADDRESS = ("10.96.0.1", "443")  # exists only in the node's network namespace
_UNSUPPORTED_HOST = 3


class RealNode(ApiClient):
    """The node of `kubernetes-node.sh`, and an administrator's client for its API."""

    def __init__(self, folder, port, environ):
        self.folder, self.port, self.url = folder, port, f"https://127.0.0.1:{port}"
        self.certificate, self.admin_kubeconfig = folder / "pki/ca.crt", folder / "admin.kubeconfig"
        self._environ = {**environ, "NODE_DIR": str(folder)}

    def up(self):
        self.control("up")
        self._tls = ssl.create_default_context(cafile=self.certificate)
        self._tls.verify_flags &= ~ssl.VERIFY_X509_STRICT  # this CA has no key usage, like those of older clusters
        self.kubectl("create", "serviceaccount", "admin")
        self.kubectl(
            "create", "clusterrolebinding", "admin", "--clusterrole=cluster-admin", "--serviceaccount=default:admin"
        )
        self.admin_token = self.kubectl("create", "token", "admin", "--duration=24h").strip()

    def control(self, *words, stdin="", timeout_s=5 * HANG_S):
        """Run a command of the script, such as `stop kubelet KILL` or `reboot --wipe`, and return its output."""
        done = subprocess.run(
            [SCRIPT, *words],
            input=stdin,
            env=self._environ,
            capture_output=True,
            text=True,
            timeout=timeout_s,
            check=False,
        )
        assert done.returncode == 0, f"{words}: {done.stdout}{done.stderr}"
        return done.stdout

    def kubectl(self, *words, stdin=""):
        return self.control("exec", "kubectl", *words, stdin=stdin)

    @contextmanager
    def second_node(self):
        """Join `node2` to this cluster, and yield it for `control`, such as `off`, `partition` and `heal`."""
        environ = {**self._environ, "JOIN": str(self.folder), "NODE_NAME": "node2"}
        second = RealNode(self.folder.with_name("node2"), self.port, environ)
        try:
            second.control("up")
            yield second
        finally:
            second.control("down")


class _Relay(socketserver.BaseRequestHandler):
    """Connects a client on the host's loopback interface to the API server, which has no route from the host."""

    def handle(self):
        try:
            pid = (self.server.folder / "init.pid").read_text().strip()
        except FileNotFoundError:  # rebooting
            return
        command = ["nsenter", f"--target={pid}", "--net", "/opt/container-runtime/bin/busybox", "nc", *_API_ADDRESS]
        subprocess.run(command, stdin=self.request, stdout=self.request, stderr=subprocess.DEVNULL, check=False)


@contextmanager
def running_node(**environ):
    """Start a node, or skip the test if this host cannot run one. `environ` holds variables of the script."""
    check = subprocess.run([SCRIPT, "check"], capture_output=True, text=True, check=False)
    if check.returncode != 0:
        is_optional = check.returncode == _UNSUPPORTED_HOST or os.environ.get("CI") != "true"
        (pytest.skip if is_optional else pytest.fail)(check.stderr.strip())
    with (
        tempfile.TemporaryDirectory(prefix="fencepost-node-") as parent,
        socketserver.ThreadingTCPServer(("127.0.0.1", 0), _Relay) as relay,
    ):
        lifeline, relay.folder = Path(parent, "lifeline"), Path(parent, "node")
        os.mkfifo(lifeline)
        writer = os.open(lifeline, os.O_RDWR)
        node = RealNode(relay.folder, relay.server_address[1], {**environ, "LIFELINE": str(lifeline)})
        threading.Thread(target=relay.serve_forever, daemon=True).start()
        try:
            node.up()
            yield node
        finally:
            relay.shutdown()
            os.close(writer)
            node.control("down")


class NodeJobs(PodNamespace):
    """A new namespace on a real node, with the chart's RBAC. `cluster` is a voter and a worker that use it.

    Containers made by `container` mount the directory `host` at /host, and record their starts there.
    """

    def __init__(self, node, folder):
        super().__init__(folder, node)
        self.node, self.host = node, folder / "host"
        self.host.mkdir()
        (self.host / "starts").touch()

    def container(self, script, name="job", **fields):
        """Return a container that records its start and then runs a shell script."""
        record = f'echo "$FENCEPOST_RUN_ID $FENCEPOST_ATTEMPT {name}" >> /host/starts'
        mounts = [HOST_MOUNT, *fields.pop("volumeMounts", ())]
        return {
            "name": name,
            "image": IMAGE,
            "command": ["sh", "-c", f"{record}; {script}"],
            "volumeMounts": mounts,
        } | fields

    def trigger(self, name, *containers, schedule="", **spec):
        """Apply and trigger the manual schedule demo/NAME, and return the run's ID.

        A container may be just a script. `schedule` is more TOML, such as `pod.timeout = "5s"`.
        """
        spec["containers"] = [self.container(each) if isinstance(each, str) else each for each in containers]
        spec["volumes"] = [{"name": "host", "hostPath": {"path": str(self.host)}}, *spec.get("volumes", ())]
        spec.setdefault("terminationGracePeriodSeconds", 2)
        header = f'[[schedule]]\nnamespace = "demo"\nname = "{name}"\nmanual = true'
        self.cluster.apply(f"{header}\n{schedule}\npod.spec = {inline_toml(spec)}\n")
        done = self.cluster.cli("trigger", f"demo/{name}")
        assert done.returncode == 0, done.stderr
        return self.cluster.runs("--schedule", f"demo/{name}")[0]["run_id"]

    def starts(self, run_id):
        """Return the attempt and container name of each of a run's container starts, in order."""
        lines = map(str.split, (self.host / "starts").read_text().splitlines())
        return [(int(attempt), name) for run, attempt, name in lines if run == run_id]

    def pod(self, run_id):
        """Return a run's pod, or None."""
        return next((each for each in self.pods() if each["metadata"]["labels"]["fencepost/run-id"] == run_id), None)

    def wait_for_state(self, run_id, *states, within_s=2 * HANG_S):
        """Return the output of `show --json` once the run is in one of these states."""

        def probe():
            run = self.cluster.json("show", run_id)
            return run if run and run["state"] in states else None

        try:
            return wait_for(" or ".join(states), probe, within_s)
        except AssertionError as error:
            raise AssertionError(f"{error}\n{self.cluster.cli('show', run_id).stdout}") from None

    def wait_for_text(self, text, *words):
        """Repeat a CLI command until it prints `text`, ignoring line wrapping."""
        wait_for(text, lambda: text in re.sub(r"\s+", " ", self.cluster.cli(*words).stdout), 2 * HANG_S)


@contextmanager
def running_jobs(node, folder, slots=32):
    """Yield NodeJobs with its voter and worker running."""
    jobs = NodeJobs(node, folder)
    jobs.cluster = pod_cluster(jobs, 1, slots).set_timing(**STABLE_OWNER)
    with running_cluster(folder, made=jobs.cluster):
        try:
            yield jobs
        finally:
            if "worker" in jobs.cluster.processes:
                jobs.cluster.kill("worker")  # on SIGTERM it would wait for unfinished pods


def inline_toml(value):
    if isinstance(value, dict):
        return "{" + ", ".join(f"{json.dumps(key)} = {inline_toml(each)}" for key, each in value.items()) + "}"
    return "[" + ", ".join(map(inline_toml, value)) + "]" if isinstance(value, list | tuple) else json.dumps(value)
