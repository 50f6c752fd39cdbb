"""The results table of docs/jobs/kubernetes-pods.md on a healthy node. `test_recovery.py` has the node's failures."""

import pytest

from tests.support.pod_scenarios import RETRY, WAIT, exits_on_sigterm, running_scenarios
from tests.support.processes import wait_for

pytestmark = [pytest.mark.host, pytest.mark.real_node, pytest.mark.timeout(300)]
ONCE, TWICE, NEVER = [["job"]], [["job"], ["job"]], [[]]
CONFIRMED = "the kubelet confirmed that the pod has stopped, but its result is unknown"
UNSTARTABLE = {
    "mistyped-image": ({"image": "localhost/busybx:1"}, "busybx"),
    "missing-secret": ({"envFrom": [{"secretRef": {"name": "absent"}}]}, 'secret "absent" not found'),
}


@pytest.fixture(scope="module")
def pods(node, tmp_path_factory):
    with running_scenarios(node, tmp_path_factory.mktemp("results")) as running:
        yield running


def test_all_containers_exit_with_0(pods):
    setup = [pods.container("true", "setup")]
    run_id = pods.trigger("succeeds", "true", pods.container("true", "other"), initContainers=setup, schedule=RETRY)
    pods.expect(run_id, "Succeeded", starts=[["setup", "job", "other"]], record="succeeded")


def test_failures_are_retried_but_a_kill_is_not(pods):
    hungry = pods.container("exec dd if=/dev/zero of=/dev/null bs=200M", resources={"limits": {"memory": "32Mi"}})
    fails, oom = pods.trigger("fails", "exit 3", schedule=RETRY), pods.trigger("oom", hungry, schedule=RETRY)
    init = pods.trigger("init-fails", "true", initContainers=[pods.container("exit 4", "setup")], schedule=RETRY)
    pods.expect(fails, "Failed", "exit", starts=TWICE, evidence=["exit code 3"], record="failed")
    pods.expect(oom, "Quiesced", "interrupted", starts=ONCE)
    pods.expect(init, "Failed", "exit", starts=[["setup"]] * 2, evidence=["exit code 4"], record="init-failed")


def test_a_cancelled_pod_keeps_its_exit_code(pods):
    for code, reason in ((0, "possibly_complete"), (3, None)):
        run_id = pods.started(f"cancelled-{code}", exits_on_sigterm(code))
        pods.cancel(run_id)
        assert pods.expect(run_id, "Cancelled", reason, starts=ONCE, record=f"deleted-exit-{code}")["started"] is True


def test_an_interrupted_pod_that_exits_with_0_is_neither_a_success_nor_retried(pods):
    script = exits_on_sigterm(0)
    timeout = pods.trigger("timeout", script, schedule=f'{RETRY}pod.timeout = "15s"')
    deadline = pods.trigger("deadline", script, schedule=RETRY, activeDeadlineSeconds=15)
    drained = pods.started("drained", script, schedule=RETRY)
    name = pods.name_of(drained)
    pods.request(
        "POST", f"{name}/eviction", {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
    )
    pods.expect(drained, "Quiesced", "interrupted", starts=ONCE, evidence=["EvictionByEvictionAPI"], record="drained")
    pods.expect(timeout, "Quiesced", "interrupted", starts=ONCE, evidence=["timeout has expired"])
    pods.expect(deadline, "Quiesced", "interrupted", starts=ONCE, evidence=["DeadlineExceeded"], record="deadline")


def test_a_container_that_never_exits_is_interrupted_at_the_timeout(pods):
    run_id = pods.trigger("proxy", "true", pods.container(WAIT, "proxy"), schedule='pod.timeout = "15s"')
    pods.expect(run_id, "Quiesced", "interrupted", starts=[["job", "proxy"]])


def test_a_pod_that_finished_before_a_drain_succeeds(pods):
    run_id = pods.started("finished", WAIT)
    pods.cluster.kill("worker")
    pods.release(run_id)
    wait_for("the final status", lambda: pods.pod(run_id)["status"]["phase"] == "Succeeded")
    pods.request("DELETE", pods.name_of(run_id))
    pods.cluster.start("worker")
    pods.expect(run_id, "Succeeded", starts=ONCE, record="deleted-after-success")


@pytest.mark.parametrize("fault", UNSTARTABLE)
def test_a_pod_that_cannot_start_needs_no_attestation(pods, fault):
    fields, cause = UNSTARTABLE[fault]
    container = pods.container("true", **fields)
    timed_out = pods.trigger(f"{fault}-timeout", container, schedule=f'{RETRY}pod.timeout = "12s"')
    cancelled = pods.trigger(fault, container, schedule=RETRY)
    pods.wait_for_text(cause, "show", cancelled)
    pods.cancel(cancelled)
    run = pods.expect(cancelled, "Cancelled", starts=NEVER, evidence=[CONFIRMED], record=fault)
    assert (run.get("started"), run.get("reported_result")) == (None, None)
    pods.expect(timed_out, "Quiesced", "interrupted", starts=NEVER, evidence=["earlier: container job cannot start"])
    assert not pods.cluster.json("unknown")


def test_cancelling_an_init_container_that_exits_with_0(pods):
    run_id = pods.started("init", "true", initContainers=[pods.container(exits_on_sigterm(0), "setup")])
    pods.cancel(run_id)
    pods.expect(run_id, "Cancelled", starts=[["setup"]], evidence=[CONFIRMED], record="deleted-during-init")


def test_runs_cancelled_while_they_start_all_finish(pods):
    """Each run is cancelled once its pod has a node, which is before its container starts or just after."""
    runs = []
    for n in range(20):
        run_id = pods.trigger(f"early-{n}", exits_on_sigterm(3), schedule=RETRY)
        wait_for("a node", lambda run_id=run_id: any("nodeName" in each["spec"] for each in pods.versions[run_id]))
        pods.cancel(run_id)
        runs.append(run_id)
    for run_id in runs:
        pods.wait_for_state(run_id, "Cancelled")
        assert pods.starts(run_id) in ([], [(1, "job")])
    assert any(CONFIRMED in pods.shown(run_id) for run_id in runs)
    wait_for("the pods' removal", lambda: not any(map(pods.pod, runs)))


def test_a_pod_evicted_for_its_storage_limit_needs_no_attestation(pods):
    """The kubelet removes an evicted container at once, and may do so before it reads the exit code."""
    limits = {"limits": {"ephemeral-storage": "1Mi"}}
    fill = "head -c 5000000 /dev/zero > /tmp/big"
    killed = pods.trigger(
        "storage-killed",
        pods.container(f"{fill}; {WAIT}", resources=limits),
        schedule="idempotent = true\nretry.attempts = 1",
    )
    graceful = pods.trigger("storage-graceful", pods.container(f"{fill}; {exits_on_sigterm(0)}", resources=limits))
    for run_id, usual, reason, record in ((killed, "Failed", "exit", "evicted"), (graceful, "Succeeded", None, None)):
        if pods.wait_for_state(run_id, usual, "Quiesced", within_s=200)["state"] == usual:
            pods.expect(run_id, usual, reason, starts=ONCE, record=record)
        else:
            pods.expect(run_id, "Quiesced", "interrupted", starts=ONCE, evidence=["Evicted", "container job ran"])


def test_a_liveness_probe_leaves_no_trace(pods):
    probe = {"exec": {"command": ["false"]}, "initialDelaySeconds": 3, "periodSeconds": 1, "failureThreshold": 1}
    run_id = pods.trigger("probed", pods.container(exits_on_sigterm(0), livenessProbe=probe))
    pods.expect(run_id, "Succeeded", starts=ONCE, record="liveness-probe")
    assert "has a livenessProbe" in pods.cluster.cli("apply", "-f", str(pods.folder / "schedules.toml")).stdout


def test_an_unschedulable_pod_waits_until_it_is_stopped(pods):
    timed_out = pods.trigger("nowhere-timeout", "true", nodeSelector={"a": "b"}, schedule='pod.timeout = "3s"')
    cancelled = pods.trigger("nowhere", "true", nodeSelector={"a": "b"})
    pods.wait_for_text("cannot be scheduled", "show", cancelled)
    pods.cancel(cancelled)
    assert pods.expect(cancelled, "Cancelled", starts=NEVER)["started"] is False
    pods.expect(timed_out, "Failed", "timeout", starts=NEVER)


def test_an_invalid_spec_or_an_exceeded_quota_is_refused(pods):
    invalid = pods.trigger("invalid", "true", dnsPolicy="Nonsense", schedule=RETRY)
    pods.expect(invalid, "Failed", "refused", starts=[[], []], evidence=["dnsPolicy"])
    quota = f"/api/v1/namespaces/{pods.name}/resourcequotas"
    pods.node.request("POST", quota, {"metadata": {"name": "full"}, "spec": {"hard": {"pods": "0"}}})
    try:
        wait_for("the quota", lambda: pods.node.request("GET", f"{quota}/full")["status"].get("used"))
        pods.expect(pods.trigger("quota", "true"), "Failed", "refused", starts=NEVER, evidence=["quota"])
    finally:
        pods.node.request("DELETE", f"{quota}/full")
