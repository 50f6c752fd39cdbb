"""Logs that a real kubelet rotates or discards, and waits that only its Events explain."""

import pytest

from tests.support.processes import events, wait_for

pytestmark = [pytest.mark.host, pytest.mark.real_node]
HANG = "sleep 900 & wait"
FLOOD = f"yes {'x' * 129} | head -n 90000"  # more than the 10 MiB at which the kubelet rotates
MISSING_SECRET = {"volumes": [{"name": "keys", "secret": {"secretName": "absent"}}]}


def logs(jobs, run_id):
    return wait_for("the logs", lambda: jobs.cluster.json("logs", run_id))


def wait_for_rotation(jobs, run_id):
    uid = jobs.pod(run_id)["metadata"]["uid"]
    wait_for("the rotation", lambda: list(jobs.node.folder.glob(f"var/log/pods/*_{uid}/job/0.log.*")))


def when_exists(name):
    return f"until [ -e /host/{name} ]; do sleep 0.2; done"


def test_cancelled_and_timed_out_pods_keep_their_last_lines(jobs):
    script = f"trap 'echo stopping >&2; exit 1' TERM; echo working; {HANG}"
    timed_out = [jobs.trigger(f"slow{n}", script, schedule='pod.timeout = "30s"') for n in range(4)]
    cancelled = [jobs.trigger(f"cancelled{n}", script) for n in range(4)]
    for run_id in cancelled:
        jobs.wait_for_text("working", "logs", run_id)
        jobs.cluster.cli("cancel", run_id)
    for run_id in cancelled + timed_out:
        jobs.wait_for_state(run_id, "Cancelled", "Quiesced")
    wait_for("the pods to be deleted", lambda: not jobs.pods())
    found = [logs(jobs, run_id) for run_id in cancelled + timed_out]
    assert [(each["stdout"], each["loss"]) for each in found] == [("working\nstopping\n", None)] * 8
    assert "merges a pod's stderr into its stdout" in jobs.cluster.cli("logs", cancelled[0], "--stderr").stderr


@pytest.mark.timeout(600)
def test_an_evicted_pod_keeps_its_log(jobs):
    script = f"echo filling; head -c 5000000 /dev/zero > /tmp/big; {HANG}"
    run_id = jobs.trigger("evicted", jobs.container(script, resources={"limits": {"ephemeral-storage": "1Mi"}}))
    jobs.wait_for_state(run_id, "Failed", "Unknown", "Quiesced", within_s=300)
    assert logs(jobs, run_id)["stdout"] == "filling\n"


def test_lines_before_a_rotation_survive_it_and_a_worker_crash(jobs):
    script = f"echo first; {when_exists('flood')}; {FLOOD}; echo FATAL; {when_exists('go')}; printf last; exit 1"
    followed, restarted = jobs.trigger("followed", script), jobs.trigger("restarted", script.replace("/go", "/later"))
    for run_id in (followed, restarted):
        jobs.wait_for_text("first", "logs", run_id)
    (jobs.host / "flood").touch()
    for run_id in (followed, restarted):
        jobs.wait_for_text("FATAL", "logs", run_id)
        wait_for_rotation(jobs, run_id)
    (jobs.host / "go").touch()
    jobs.wait_for_state(followed, "Failed")
    jobs.cluster.kill("worker")
    (jobs.host / "later").touch()
    jobs.cluster.start("worker")
    jobs.wait_for_state(restarted, "Failed")

    for run_id in (followed, restarted):
        lines = logs(jobs, run_id)["stdout"].splitlines()
        assert (lines[0], lines[-2:], lines.count("FATAL")) == ("first", ["FATAL", "last"], 1)
    assert logs(jobs, followed)["loss"] is None


def test_worker_crashes_neither_repeat_nor_drop_lines(jobs):
    step = "echo out $n; echo err $n >&2; n=$((n+1)); usleep 5000"
    run_id = jobs.trigger("counts", f"n=0; until [ -e /host/go ]; do {step}; done; echo $n > /host/count")
    size = 0
    for _ in range(3):
        size = wait_for("more lines", lambda size=size: (now := len(logs(jobs, run_id)["stdout"])) > size and now)
        jobs.cluster.kill("worker")
        jobs.cluster.start("worker")
    (jobs.host / "go").touch()
    jobs.wait_for_state(run_id, "Succeeded")
    found, count = logs(jobs, run_id), int((jobs.host / "count").read_text())
    assert sorted(found["stdout"].splitlines()) == sorted(
        f"{name} {n}" for name in ("out", "err") for n in range(count)
    )
    assert found["loss"] is None


def test_a_missing_secret_volume_is_named_also_after_the_timeout(jobs):
    job = jobs.container("true", volumeMounts=[{"name": "keys", "mountPath": "/keys"}])
    run_id = jobs.trigger("mistyped", job, schedule='pod.timeout = "20s"', **MISSING_SECRET)
    jobs.wait_for_text('secret "absent" not found', "show", run_id)
    jobs.wait_for_text("has stopped", "show", run_id)
    attempt = jobs.cluster.json("show", run_id)["attempts"][0]
    assert 'secret "absent" not found' in attempt["evidence"].rpartition("has stopped")[2]
    assert jobs.starts(run_id) == []


def test_without_access_to_events_the_wait_points_to_kubectl(jobs):
    jobs.revoke("events")
    job = jobs.container("true", volumeMounts=[{"name": "keys", "mountPath": "/keys"}])
    run_id = jobs.trigger("mistyped", job, **MISSING_SECRET)
    name = wait_for("the pod", lambda: jobs.pod(run_id))["metadata"]["name"]
    jobs.wait_for_text("kubectl describe pod", "show", run_id)
    assert f"kubectl describe pod -n {jobs.name} {name}" in str(jobs.cluster.json("show", run_id))
    assert len(events(jobs.cluster, "worker", "pod_events_unreadable")) == 1
    jobs.node.kubectl("-n", jobs.name, "create", "secret", "generic", "absent")
    jobs.wait_for_state(run_id, "Succeeded")


def test_a_sandbox_that_cannot_be_created_is_explained(jobs):
    runtime = {"metadata": {"name": "absent"}, "handler": "absent"}
    jobs.node.request("POST", "/apis/node.k8s.io/v1/runtimeclasses", runtime)
    jobs.wait_for_text("FailedCreatePodSandBox", "show", jobs.trigger("sandboxed", "true", runtimeClassName="absent"))
