"""Drains, partitions and the loss of a node, on two real kubelets. Starts are counted in a file."""

import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.attestations import is_attested
from tests.support.helm import CHART
from tests.support.processes import HANG_S, ROOT, wait_for
from tests.support.real_node import running_node

pytestmark = [pytest.mark.host, pytest.mark.real_node, pytest.mark.timeout(900)]

WAIT = "until [ -e /host/go ]; do sleep 0.2; done"
ON_NODE2 = {"nodeSelector": {"kubernetes.io/hostname": "node2"}}
RETRY = "retry.attempts = 3"
ONCE = [(1, "job")]


@pytest.fixture(scope="module")
def node():
    with running_node(CONTROLLER_FLAGS="--node-monitor-grace-period=20s") as running:
        yield running


@pytest.fixture
def second(node):
    with node.second_node() as running:
        yield running
    node.kubectl("delete", "node", "node2")


def started(jobs, name, schedule=RETRY):
    run_id = jobs.trigger(name, WAIT, schedule=schedule, **ON_NODE2)
    wait_for("its container", lambda: jobs.starts(run_id), 2 * HANG_S)
    wait_for("its node", lambda: jobs.cluster.json("show", run_id)["attempts"][0]["host"] == "node2")
    wait_for("its status", lambda: jobs.pod(run_id)["status"]["phase"] == "Running")
    return run_id


@pytest.mark.usefixtures("second")
def test_a_drain_waits_for_running_jobs(jobs):
    jobs.node.kubectl("apply", "-n", jobs.name, "-f", str(CHART / "files/job-budget.yaml"))
    run_id, log = started(jobs, "long"), jobs.folder / "drain.log"
    how_to = (ROOT / "docs/jobs/kubernetes-pods.md").read_text()
    command = re.search(r"(?m)^\$ (kubectl drain .*)", how_to)[1]
    with ThreadPoolExecutor() as pool:
        drain = pool.submit(jobs.node.control, "exec", "sh", "-c", f"NODE=node2; {command} >{log} 2>&1")
        wait_for("two refused evictions", lambda: log.exists() and log.read_text().count("disruption budget") > 1)
        assert not drain.done()
        assert "deletionTimestamp" not in jobs.pod(run_id)["metadata"]
        (jobs.host / "go").touch()
        drain.result()
    assert [each["state"] for each in jobs.wait_for_state(run_id, "Succeeded")["attempts"]] == ["Succeeded"]
    assert jobs.starts(run_id) == ONCE


def test_a_tainted_node_may_still_run_its_pod_and_a_destroyed_one_takes_one_attestation(second, jobs):
    cluster = jobs.cluster
    runs = [started(jobs, name, f'{RETRY}\non_unknown = "prove"') for name in "ab"]
    second.control("partition")
    jobs.node.kubectl("wait", "--for=condition=Ready=Unknown", "node/node2", "--timeout=120s")
    jobs.node.kubectl("taint", "node", "node2", "node.kubernetes.io/out-of-service=nodeshutdown:NoExecute")
    for run_id in runs:
        jobs.wait_for_state(run_id, "Unknown")
        jobs.wait_for_text("tainted out-of-service", "show", run_id)
    assert second.control("exec", "ctr", "--namespace=k8s.io", "tasks", "list").count("RUNNING") == 2 * len(runs)
    assert sorted(row["run_id"] for row in cluster.json("unknown", "--host", "node2")) == sorted(runs)

    second.control("off")

    def attest():
        rows = [f"--row={row['run_id']}:1:{row['row_revision']}" for row in cluster.json("unknown", "--host", "node2")]
        grounds = ["--attester=a", "--statement=The node is destroyed", "--evidence=power cut"]
        return is_attested(cluster.cli("attest", "--host", "node2", *rows, *grounds, config="recovery.toml"))

    wait_for("the attestation", attest, 2 * HANG_S)
    wait_for("cleanup", lambda: not jobs.pods())
    for run_id in runs:
        assert (jobs.wait_for_state(run_id, "Quiesced")["state"], jobs.starts(run_id)) == ("Quiesced", ONCE)
    jobs.wait_for_state(jobs.trigger("later", "true"), "Succeeded")  # its worker was elsewhere, and is not retired
