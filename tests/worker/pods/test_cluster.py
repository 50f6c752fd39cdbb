"""Pods from end to end: real voters, a real worker and a real API server."""

import asyncio
import random
from collections import Counter

import pytest

from tests.support.instances import share_volume, start_sibling
from tests.support.pods import MARKS, FaultProxy, PodNamespace, one_run, pod_cluster
from tests.support.processes import HANG_S, events, running_cluster, wait_for

pytestmark = MARKS
FAULTS = ("worker", "owner", "api", "worker", "api", "owner", "worker")
PER_FAULT = 50


@pytest.mark.gate
def test_show_logs_cancel_and_attest(tmp_path):
    kube = PodNamespace(tmp_path)
    with kube.kubelet as node, running_cluster(tmp_path, made=pod_cluster(kube, 1, 4)) as cluster:

        def wait_for_text(text, *words):
            wait_for(text, lambda: text in cluster.cli(*words).stdout)

        def wait_for_state(run_id, state):
            wait_for(state, lambda: (cluster.json("show", run_id) or {}).get("state") == state)

        def run_of(name):
            return next(run["run_id"] for run in cluster.runs("--schedule", f"demo/{name}") if run["run_id"])

        node.unschedulable = "0/1 nodes are available: 1 Insufficient memory."
        node.missing_images.add("debian:13")
        cluster.apply("".join(one_run(name, "echo hello; sleep 600") for name in ("cancelled", "lost")))
        cancelled, lost = run_of("cancelled"), run_of("lost")
        wait_for_text("Insufficient memory", "show", lost)
        node.unschedulable = None
        wait_for_text("ImagePullBackOff", "show", lost)
        node.missing_images.clear()
        wait_for_text("reported running", "show", lost)
        wait_for_text("hello", "logs", cancelled)

        cluster.kill("worker")
        cluster.start("worker")
        cluster.cli("cancel", cancelled)
        wait_for_state(cancelled, "Cancelled")
        wait_for("cleanup", lambda: len(kube.pods()) == 1)
        assert wait_for("the saved log", lambda: cluster.cli("logs", cancelled).stdout) == "hello\n"

        node.partitioned = True
        kube.request("DELETE", kube.pods()[0]["metadata"]["name"], {"gracePeriodSeconds": 0})
        wait_for_text("force-deleted", "show", lost)
        wait_for_state(lost, "Unknown")
        cluster.kill("worker")
        cluster.start("worker")
        assert len(kube.pods()) == 1

        def attest():
            for row in cluster.json("unknown") or ():
                words = f"{lost} {row['attempt']} --row-revision {row['row_revision']} --attester a --statement b"
                cluster.cli("attest", *words.split(), "--evidence", "node is off", config="recovery.toml")
            return not kube.pods()

        wait_for("cleanup after the attestation", attest)
        wait_for_state(lost, "Quiesced")
        assert len(node.starts) == 2


def test_the_pod_of_an_adopted_ledger_is_followed_stopped_and_deleted(tmp_path):
    kube = PodNamespace(tmp_path)
    made = share_volume(pod_cluster(kube, 1, 4)).set_timing(contact_s=600)  # the owner offers it to no other worker
    with kube.kubelet as node, running_cluster(tmp_path, made=made) as cluster:
        cluster.apply(one_run("long", "sleep 600"))
        run_id = wait_for("the pod", lambda: node.starts)[0].env["FENCEPOST_RUN_ID"]
        start_sibling(cluster)
        cluster.kill("worker")
        wait_for("the adoption", lambda: events(cluster, "worker2", "attempt_resumed"))
        cluster.cli("cancel", run_id).check_returncode()
        wait_for("the release", lambda: events(cluster, "worker2", "ledger_released"))
        wait_for("cleanup", lambda: not kube.pods())
        assert (cluster.json("show", run_id)["state"], len(node.starts)) == ("Cancelled", 1)


PRINT = 'command = ["sh", "-c", \'printf "%s %s" "$PARAM_PATH" "$PARAM_DAYS" > "seen-$FENCEPOST_RUN_ID"\']'
FORMS = {
    "image": f'[schedule.pod]\nimage = "debian:13"\n{PRINT}',
    "spec": f'[[schedule.pod.spec.containers]]\nname = "job"\nimage = "debian:13"\n{PRINT}',
}


def test_trigger_parameters_reach_the_container_literally(tmp_path):
    kube, text = PodNamespace(tmp_path), 'ž "$$5" $(PARAM_DAYS) $(FENCEPOST_RUN_ID) `id`'
    params = "manual = true\nparams = { path = {}, days = { default = 7 } }"
    with kube.kubelet as node, running_cluster(tmp_path, made=pod_cluster(kube, 1, 4)) as cluster:
        for name, pod in FORMS.items():
            cluster.apply(f'[[schedule]]\nnamespace = "demo"\nname = "{name}"\n{params}\n{pod}\n')
            assert cluster.call("trigger", f"demo/{name}", "--param", f"path={text}", "--wait").returncode == 0
    assert [path.read_text() for path in node.folder.glob("seen-*")] == [f"{text} 7"] * len(FORMS)


@pytest.mark.timeout(600)
async def test_no_attempt_starts_twice_under_faults(tmp_path):
    async with PodNamespace(tmp_path).running() as kube, FaultProxy(kube.api).serving() as proxy:
        dice = random.Random(1)
        proxy.fault = lambda _: dice.choices([None, "drop reply", "drop request"], [90, 7, 3])[0]
        runs = await asyncio.to_thread(run_under_faults, kube, proxy.url)
    starts = Counter((each.env["FENCEPOST_RUN_ID"], int(each.env["FENCEPOST_ATTEMPT"])) for each in kube.kubelet.starts)
    assert len(starts) > 300
    assert len({run_id for run_id, _ in starts}) == starts.total()
    for run in runs:
        for attempt in run["attempts"]:
            if starts.pop((run["run_id"], attempt["n"]), 0):
                code = int(run["schedule"][-1]) % 2
                assert (attempt["state"], attempt["exit_code"]) == ("Failed" if code else "Succeeded", code)
            else:
                assert attempt["state"] in {"NotLaunched", "Unknown"} or attempt["reason"] in {
                    "not_started",
                    "not_consumed",
                }
    assert not starts


def run_under_faults(kube, url):
    """Kill a process during each batch of jobs; return the runs once all have settled and no pod remains."""
    with running_cluster(kube.folder, made=pod_cluster(kube, 3, 12, url)) as cluster:
        for batch, fault in enumerate(FAULTS):
            cluster.apply(
                "".join(one_run(f"job{batch}-{n}", f"sleep 0.{n % 4}; exit {n % 2}") for n in range(PER_FAULT))
            )
            goal = len(kube.kubelet.starts) + PER_FAULT - 15
            wait_for("pods to start", lambda goal=goal: len(kube.kubelet.starts) >= goal, 3 * HANG_S)
            if fault == "api":
                kube.api.kill()
                kube.api.start()
            else:
                name = cluster.wait_for_owner() if fault == "owner" else fault
                cluster.kill(name)
                cluster.start(name)

        def settled_runs():
            runs = [] if kube.pods() else cluster.runs()
            runs = [run for run in runs if run["state"] in {"Succeeded", "Failed", "Unknown"}]
            return len(runs) == PER_FAULT * len(FAULTS) and not kube.pods() and runs

        runs = wait_for("all runs to settle", settled_runs, 3 * HANG_S)
        for run in runs:
            if len(run["attempts"]) > 1:  # listings omit the reasons of attempts
                run["attempts"] = wait_for("the run", lambda run=run: cluster.json("show", run["run_id"]))["attempts"]
            if run["state"] == "Unknown":  # legal only if the worker was killed before it consumed the permit
                wait_for("the evidence", lambda run=run: "never consumed" in str(cluster.json("show", run["run_id"])))
        return runs
