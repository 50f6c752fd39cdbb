"""Failures of the node and the API server, and docs/incidents/pod-unknown.md. The tests share a node."""

import re
import shlex
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support import pod_statuses
from tests.support.pod_scenarios import RETRY, WAIT, exits_on_sigterm, running_scenarios
from tests.support.processes import HANG_S, wait_for
from tests.support.real_node import running_node

pytestmark = [pytest.mark.host, pytest.mark.real_node, pytest.mark.timeout(400)]
RUNBOOK = Path(__file__).parents[4] / "docs/incidents/pod-unknown.md"
CTR = ("exec", "ctr", "--namespace", "k8s.io")
ONCE = [["job"]]
CONFIRMED = "the kubelet confirmed that the pod has stopped, but its result is unknown"
SEEN = "earlier: container job was seen running at 20"


@pytest.fixture(scope="module")
def node():
    with running_node(
        CONTROLLER_FLAGS="--node-monitor-grace-period=12s --node-monitor-period=2s",
        KUBELET_CONFIG="nodeLeaseDurationSeconds: 8",
    ) as running:
        yield running


@pytest.fixture
def pods(node, tmp_path):
    with running_scenarios(node, tmp_path, engine_missing_s=5, engine_silent_s=20) as running:
        yield running


@contextmanager
def stopped(node, daemon):
    node.control("stop", daemon, "KILL")
    try:
        yield
    finally:
        node.control("start", daemon)


def delete_as_documented(pods, run_id):
    """Run the step's commands as printed."""
    block = re.search(r"\*\*1\.\*\*.*?```sh\n(.*?)```", RUNBOOK.read_text(), re.DOTALL)[1]
    for line in block.replace("$NAMESPACE", pods.name).replace("$RUN", run_id).splitlines():
        assert pods.name_of(run_id) in pods.node.control("exec", *shlex.split(line))


def running_tasks(pods, name):
    """Make the check of step 10.2 with `ctr`: return the IDs of the pod's running sandbox and containers."""
    containers = pods.node.control(*CTR, "containers", "list", "--quiet", f'labels."io.kubernetes.pod.name"=={name}')
    tasks = map(str.split, pods.node.control(*CTR, "tasks", "list").splitlines())
    return [task for task, _, state in tasks if state == "RUNNING" and task in containers]


def attest(pods, run_id):
    """Step 10.3, repeated until the permit has expired."""

    def is_accepted():
        (row,) = (each for each in pods.cluster.json("unknown") if each["run_id"] == run_id)
        words = f"{run_id} 1 --row-revision {row['row_revision']} --attester a --statement b --evidence c"
        return pods.cluster.cli("attest", *words.split(), config="recovery.toml").returncode == 0

    wait_for("the attestation", is_accepted, 3 * HANG_S)


def remove_container(pods, run_id):
    """Call the CRI's RemoveContainer, as `crictl rm --force` does."""
    container = pods.pod(run_id)["status"]["containerStatuses"][0]["containerID"].rpartition("/")[2].encode()
    message = bytes([0x0A, len(container)]) + container
    request = pods.folder / "request"
    request.write_bytes(len(message).to_bytes(5, "big") + message)
    options = "--silent --fail --http2-prior-knowledge --unix-socket /run/containerd/containerd.sock"
    url = "http://localhost/runtime.v1.RuntimeService/RemoveContainer"
    pods.node.control(
        "exec", "curl", *options.split(), "-H", "content-type: application/grpc", "--data-binary", f"@{request}", url
    )


def test_a_removed_container_is_shown_to_have_run_after_a_worker_restart(pods):
    run_id = pods.started("removed", WAIT, schedule=RETRY)
    pods.cluster.kill("worker")
    with stopped(pods.node, "kubelet"):  # otherwise it may read the exit code first
        remove_container(pods, run_id)
    pods.cluster.start("worker")
    evidence = [CONFIRMED, "container job ran, but the node lost its exit status", SEEN]
    reason = pods.wait_for_state(run_id, "Unknown", within_s=3 * HANG_S)["reason"]
    assert reason in {"cannot_tell", "incarnation_replaced"}  # the worker's report races its next poll
    pods.expect(run_id, "Unknown", reason, starts=ONCE, evidence=evidence, record="container-removed")
    assert "has stopped without a result" in pods.shown(run_id)
    pods.cancel(run_id)
    pods.expect(run_id, "Cancelled", starts=ONCE)


def test_a_rerun_container_has_no_result(pods):
    run_id = pods.started("edited", exits_on_sigterm(0), schedule=RETRY)
    pods.node.kubectl("set", "image", "--namespace", pods.name, f"pod/{pods.name_of(run_id)}", "job=localhost/pause:1")
    wait_for("the second start", lambda: len(pods.starts(run_id)) == 2)
    pods.release(run_id)
    pods.expect(
        run_id, "Unknown", "cannot_tell", starts=[["job", "job"]], evidence=["more than once"], record="image-edited"
    )


def test_a_reboot_is_a_host_proof(pods):
    held = pods.started("held", WAIT, schedule=RETRY)
    proved = pods.started("proved", WAIT, schedule=f'{RETRY}on_unknown = "prove"')
    pods.node.control("reboot")
    pods.expect(proved, "Quiesced", starts=ONCE, evidence=[CONFIRMED, SEEN])
    pods.expect(held, "Unknown", "cannot_tell", starts=ONCE, evidence=[CONFIRMED, SEEN], record="rebooted")
    attest(pods, held)
    pods.expect(held, "Quiesced", starts=ONCE)


def test_work_that_completed_before_the_node_lost_its_records_is_not_retried(pods):
    """Both jobs finish while the API server is down. One was never reported, and its rerun init container fails."""
    seen = pods.started("seen", f"{WAIT}; touch /host/seen-done", schedule=RETRY)
    mount, hold = {"name": "hold", "mountPath": "/hold"}, pods.host / "hold"
    unseen = pods.trigger(
        "unseen",
        "touch /host/unseen-done",
        initContainers=[pods.container("mkdir /host/lock-$FENCEPOST_ATTEMPT", "setup", volumeMounts=[mount])],
        volumes=[{"name": "hold", "hostPath": {"path": str(hold), "type": "Directory"}}],
        automountServiceAccountToken=False,
        schedule=RETRY,
    )
    wait_for("the kubelet", lambda: any("containerStatuses" in each["status"] for each in pods.versions[unseen]))
    pods.node.control("stop", "apiserver", "KILL")
    hold.mkdir()
    pods.release(seen)
    wait_for("both jobs", lambda: len(list(pods.host.glob("*-done"))) == 2, 2 * HANG_S)
    pods.node.control("reboot", "--wipe")
    evidence = ["container setup was started more than once"]
    pods.wait_for_text(CONFIRMED, "show", unseen)
    pods.expect(
        unseen,
        "Unknown",
        "cannot_tell",
        starts=[["setup", "job", "setup"]],
        evidence=evidence,
        record="init-rerun-failed",
    )
    pods.expect(
        seen,
        "Unknown",
        "cannot_tell",
        starts=ONCE,
        evidence=[CONFIRMED, "container job ran", SEEN],
        record="records-lost",
    )


def test_a_rejected_pod_is_unknown_until_it_is_deleted(pods):
    unsafe = {"sysctls": [{"name": "kernel.msgmax", "value": "65536"}]}
    run_id = pods.trigger("rejected", "true", securityContext=unsafe, schedule=RETRY)
    pods.wait_for_state(run_id, "Unknown")
    assert "SysctlForbidden" in pods.shown(run_id)
    pod_statuses.record("rejected", pods.versions[run_id])
    delete_as_documented(pods, run_id)
    pods.expect(run_id, "Quiesced", "interrupted", starts=[[]])


def test_a_lost_node_leaves_its_pods_unknown_until_the_kubelet_returns(pods):
    finishes, deleted, forced = (pods.started(name, exits_on_sigterm(0), schedule=RETRY) for name in "abc")
    with stopped(pods.node, "kubelet"):
        pods.request("DELETE", pods.name_of(forced), {"gracePeriodSeconds": 0})
        for run_id, why in ((forced, "force-deleted"), (finishes, "not responding"), (deleted, "not responding")):
            pods.wait_for_state(run_id, "Unknown")
            assert all(text in pods.shown(run_id) for text in (why, SEEN))
        pod_statuses.record("node-lost", pods.versions[finishes])
        assert "delete the pod so that it cannot start later" in pods.cluster.cli("unknown").stdout
        delete_as_documented(pods, deleted)
        assert all(running_tasks(pods, pods.name_of(each)) for each in (deleted, forced))
        pods.release(finishes)
    pods.expect(finishes, "Succeeded", starts=ONCE)
    pods.expect(deleted, "Quiesced", "interrupted", starts=ONCE)
    pods.expect(forced, "Quiesced", "interrupted", starts=ONCE)


def test_a_long_api_outage(pods):
    running = pods.started("running", WAIT, schedule=RETRY)
    with stopped(pods.node, "apiserver"):
        waiting = pods.trigger("waiting", "true")
        pods.wait_for_state(running, "Unknown")
        pods.wait_for_text("not_started", "show", waiting)
        pods.release(running)
    pods.expect(running, "Succeeded", starts=ONCE, evidence=["Kubernetes API"])
    attempts = pods.wait_for_state(waiting, "Succeeded")["attempts"]
    assert {each["reason"] for each in attempts[:-1]} == {"not_started"}
    assert pods.starts(waiting) == [(len(attempts), "job")]


def test_a_worker_without_permissions_starts_nothing(pods):
    pods.expect(pods.trigger("allowed", "true"), "Succeeded", starts=ONCE)
    pods.node.kubectl("delete", "rolebindings", "--all", "--namespace", pods.name)
    pods.expect(pods.trigger("cannot-create", "true"), "Failed", "refused", starts=[[]], evidence=["forbidden"])
    pods.cluster.kill("worker")
    pods.cluster.start("worker")
    run_id = pods.trigger("cannot-list", "true")
    pods.wait_for_text("not_started", "show", run_id)
    assert (pods.starts(run_id), pods.pods()) == ([], [])
    assert "pod_watch_failed" in pods.cluster.log("worker").read_text()


def test_the_death_of_a_sandbox_leaves_no_trace(pods):
    run_id = pods.started("sandbox", exits_on_sigterm(0))
    job = pods.pod(run_id)["status"]["containerStatuses"][0]["containerID"]
    (sandbox,) = (task for task in running_tasks(pods, pods.name_of(run_id)) if task not in job)
    pods.node.control(*CTR, "tasks", "kill", "--signal", "SIGKILL", sandbox)
    pods.expect(run_id, "Succeeded", starts=ONCE)


def test_the_garbage_collector_proves_nothing(pods):
    """This test is last, because it deletes the Node object."""
    run_id = pods.started("collected", WAIT, schedule=RETRY)
    name = pods.name_of(run_id)
    pods.node.control("stop", "kubelet", "KILL")
    pods.node.kubectl("delete", "nodes", "--all")
    wait_for("the collector", lambda: pods.pod(run_id)["status"]["phase"] == "Failed", 4 * HANG_S)
    pods.cancel(run_id)
    pods.wait_for_text("has not confirmed", "show", run_id)
    pod_statuses.record("collected", pods.versions[run_id])
    delete_as_documented(pods, run_id)
    assert running_tasks(pods, name)

    for task in running_tasks(pods, name):
        pods.node.control(*CTR, "tasks", "kill", "--signal", "SIGKILL", task)
    wait_for("the job to stop", lambda: not running_tasks(pods, name))
    assert pods.cluster.json("show", run_id)["state"] == "Cancelling"
    attest(pods, run_id)
    pods.expect(run_id, "Quiesced", starts=ONCE)
