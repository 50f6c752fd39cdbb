"""The manual's idempotent task finishes after an out-of-memory kill of its worker's container, and pages nobody."""

import json
import re
import shlex
import sys
from pathlib import Path

import pytest

from tests.support import mock_bank
from tests.support.processes import HANG_S, ROOT, STABLE_OWNER, Cluster, wait_for
from tests.support.real_node import IMAGE
from tests.support.unattended import assert_nobody_is_needed, write_application

pytestmark = [pytest.mark.host, pytest.mark.real_node, pytest.mark.timeout(1200)]

LONG_S = 4 * HANG_S
PODS = "/api/v1/namespaces/default/pods"
PAGER_PORT = 8000  # in the node's own network namespace
PAGER = f"""
from http.server import BaseHTTPRequestHandler, HTTPServer

class Pager(BaseHTTPRequestHandler):
    def do_POST(self):
        with open("pages", "ab") as pages:
            pages.write(self.rfile.read(int(self.headers["Content-Length"])))
        self.send_response(204)
        self.end_headers()

HTTPServer(("127.0.0.1", {PAGER_PORT}), Pager).serve_forever()
"""


def worker_pod(folder):
    """Return a worker's pod like the guide's, which borrows this machine's Python instead of building an image."""
    programs = {"/usr", "/lib", "/lib64", sys.base_prefix, sys.prefix, str(ROOT), str(folder)}
    paths = sorted(each for each in programs if Path(each).exists())
    mounts = [{"name": f"host-{n}", "mountPath": each, "readOnly": each != str(folder)} for n, each in enumerate(paths)]
    volumes = [{"name": f"host-{n}", "hostPath": {"path": str(Path(each).resolve())}} for n, each in enumerate(paths)]
    container = {
        "name": "worker",
        "image": IMAGE,
        "command": [sys.executable, "-m", "fencepost", "worker"],
        "args": ["--config", "cluster/worker.toml", "--tasks", "payments"],
        "workingDir": str(folder),
        "env": [{"name": "PYTHONPATH", "value": str(ROOT)}],
        "resources": {"requests": {"cpu": "500m"}, "limits": {"memory": "256Mi"}},
        "volumeMounts": [*mounts, {"name": "ledger", "mountPath": "/ledger"}],
    }
    spec = {
        "hostNetwork": True,  # the voter and the pager listen on the node's loopback interface
        "shareProcessNamespace": True,
        "containers": [container],
        "volumes": [*volumes, {"name": "ledger", "emptyDir": {}}],
    }
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "worker"}, "spec": spec}


def test_an_out_of_memory_kill_needs_nobody_and_pages_nobody(node, tmp_path):
    def run(line):
        environ = f"PYTHONPATH={ROOT} FENCEPOST_CONFIG=cluster/operator.toml"
        return node.control("exec", "sh", "-ec", f"cd {tmp_path}; export {environ}; {line}")

    def fencepost(*words):
        return run(shlex.join([sys.executable, "-m", "fencepost", *words]))

    def query(*words):
        return json.loads(fencepost(*words, "--json"))

    # A worker that stays away for `contact_s` is rightly paged for, which a stalled machine must not cause here.
    config = Cluster(tmp_path, voters=1).set_timing(**STABLE_OWNER, contact_s=LONG_S).dir / "worker.toml"
    settings = re.sub(r"(?m)^data_dir = .*", 'data_dir = "/ledger/worker"', config.read_text())
    config.write_text(f'networks = ["127.0.0.0/8"]\n{settings}')
    write_application(tmp_path, "out of memory", f"http://127.0.0.1:{PAGER_PORT}/")
    (tmp_path / "pager.py").write_text(PAGER)
    for name, words in {"voter": "-m fencepost runner --config cluster/node1.toml", "pager": "pager.py"}.items():
        run(f"setsid {sys.executable} {words} </dev/null >{name}.log 2>&1 &")  # they end with the node
    wait_for("the voter", lambda: '"event": "ready"' in (tmp_path / "voter.log").read_text(), LONG_S)
    node.request("POST", PODS, worker_pod(tmp_path))
    try:
        wait_for("the worker", lambda: query("status")["workers"], LONG_S)
    except AssertionError as error:
        raise AssertionError(node.kubectl("describe", "pod", "worker") + node.kubectl("logs", "worker")) from error
    fencepost("apply", "-f", "schedules.toml", "--tasks", "payments")

    run_id = re.search(r"run_id: (\S+)", fencepost("trigger", "shop/refund"))[1]

    wait_for("the retry", lambda: len(mock_bank.requests(tmp_path, run_id)) == 2, LONG_S)
    shown = wait_for("its success", lambda: (shown := query("show", run_id))["state"] == "Succeeded" and shown)
    assert [each["state"] for each in shown["attempts"]] == ["Quiesced", "Succeeded"]
    assert mock_bank.payments(tmp_path, run_id) == 1

    def restarted():
        (status,) = node.request("GET", f"{PODS}/worker")["status"]["containerStatuses"]
        return status["restartCount"] == 1 and status

    assert wait_for("the pod's status", restarted)["lastState"]["terminated"]["reason"] == "OOMKilled"
    assert_nobody_is_needed(query)
    assert not (tmp_path / "pages").exists()

    fencepost("notify", "test", "ops/on-call", "--wait")  # the pager could have been reached
    assert (tmp_path / "pages").read_text()
