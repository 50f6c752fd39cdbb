"""Workers adopt each other's pods: real voters and workers, a real API server and the stand-in kubelet."""

import shutil
import signal
from contextlib import contextmanager

import pytest

from fencepost.worker.engine.base import WorkRef
from tests.support.pods import KEY, MARKS, PodNamespace, pod_cluster, script, submit, until
from tests.support.processes import STABLE_OWNER, events, running_cluster, wait_for

pytestmark = MARKS


class Jobs:
    """Pods that `worker` launches before `worker2` starts. Each waits for a file with its name."""

    def __init__(self, kube, cluster):
        self.kube, self.cluster = kube, cluster

    def start(self, name, extra=""):
        command = f"echo begun; until [ -e {self.kube.folder}/{name} ]; do sleep 0.1; done; echo done"
        pod = f'pod.image = "any"\npod.command = ["sh", "-c", "{command}"]'
        self.cluster.apply(f'[[schedule]]\nnamespace = "demo"\nname = "{name}"\nmanual = true\n{pod}\n{extra}')
        self.cluster.cli("trigger", f"demo/{name}").check_returncode()
        run_id = self.cluster.runs("--schedule", f"demo/{name}")[0]["run_id"]
        wait_for("its container", lambda: run_id in self.started_runs())
        return run_id

    def started_runs(self):
        return sorted(each.env["FENCEPOST_RUN_ID"] for each in self.kube.kubelet.starts)

    def release(self, name):
        (self.kube.folder / name).touch()

    def wait_for_attempt(self, run_id, **expected):
        """Return a run once its only attempt has these values."""

        def probe():
            run = self.cluster.json("show", run_id)
            return run if run and [expected.items() <= each.items() for each in run["attempts"]] == [True] else None

        return wait_for(f"an attempt with {expected}", probe)


@contextmanager
def running_jobs(folder):
    kube = PodNamespace(folder)
    cluster = pod_cluster(kube, 1, 4, workers=2).set_timing(**STABLE_OWNER, contact_s=6, poll_s=1)
    with kube.kubelet, running_cluster(folder, workers=0, made=cluster):
        cluster.start("worker", options=["--hand-over"])
        yield Jobs(kube, cluster)


@pytest.mark.gate
def test_results_timeouts_and_cancellations_outlast_a_worker_and_its_disk(tmp_path):
    with running_jobs(tmp_path) as jobs:
        cluster = jobs.cluster
        finishes, cancelled, times_out = jobs.start("a"), jobs.start("b"), jobs.start("c", 'pod.timeout = "4s"')
        cluster.kill("worker")
        shutil.rmtree(cluster.dir / "data/worker1")
        cluster.start("worker2", options=["--hand-over"])
        jobs.release("a")
        cluster.cli("cancel", cancelled)

        adopted = {"worker": "worker2", "host": jobs.kube.kubelet.node}
        runs = [
            jobs.wait_for_attempt(finishes, state="Succeeded", **adopted),
            jobs.wait_for_attempt(cancelled, state="Cancelled", **adopted),
            jobs.wait_for_attempt(times_out, state="Quiesced", reason="interrupted", **adopted),
        ]
        for run in runs:
            audited = {each["op"]: (each["why"] or "").split("/")[0] for each in run["events"]}
            assert (audited["claim"], audited["adopt"]) == ("worker1", "from worker1 by worker2")
        wait_for("cleanup", lambda: not jobs.kube.pods())
        assert wait_for("the log", lambda: cluster.cli("logs", finishes).stdout) == "begun\ndone\n"
        assert jobs.started_runs() == sorted([finishes, cancelled, times_out])


def test_a_stalled_worker_comes_back_after_the_adoption(tmp_path):
    with running_jobs(tmp_path) as jobs:
        cluster = jobs.cluster
        finishes, cancelled = jobs.start("a"), jobs.start("b")
        cluster.processes["worker"].send_signal(signal.SIGSTOP)
        cluster.start("worker2")
        for run_id in (finishes, cancelled):
            jobs.wait_for_attempt(run_id, worker="worker2", state="Accepted")
        cluster.kill("worker2")
        cluster.processes["worker"].send_signal(signal.SIGCONT)
        jobs.release("a")
        cluster.cli("cancel", cancelled)

        jobs.wait_for_attempt(finishes, state="Succeeded")
        jobs.wait_for_attempt(cancelled, state="Cancelled", worker="worker1")
        wait_for("cleanup", lambda: not jobs.kube.pods())
        assert jobs.started_runs() == sorted([finishes, cancelled])


def test_a_pod_whose_worker_died_before_its_cleanup_is_removed(tmp_path):
    with running_jobs(tmp_path) as jobs:
        run_id, running = jobs.start("a"), jobs.start("b")
        pod = next(each for each in jobs.kube.pods() if each["metadata"]["labels"]["fencepost/run-id"] == run_id)
        jobs.release("a")
        wait_for("cleanup", lambda: len(jobs.kube.pods()) == 1)
        jobs.cluster.kill("worker")
        metadata = {key: pod["metadata"][key] for key in ("name", "namespace", "labels", "finalizers")}
        spec = {"containers": [{"name": "job", "image": "any"}], "schedulingGates": [{"name": "fencepost/permit"}]}
        jobs.kube.api.create({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
        jobs.cluster.start("worker2", options=["--hand-over"])
        wait_for("the leftover's removal", lambda: len(jobs.kube.pods()) == 1)
        assert jobs.kube.pods()[0]["metadata"]["labels"]["fencepost/run-id"] == running
        assert jobs.started_runs() == sorted([run_id, running])


def test_an_out_of_service_taint_is_shown_and_proves_nothing(tmp_path):
    with running_jobs(tmp_path) as jobs:
        kube, run_id = jobs.kube, jobs.start("a", 'on_unknown = "prove"')
        kube.kubelet.partitioned = True
        kube.request("DELETE", kube.pods()[0]["metadata"]["name"], {"gracePeriodSeconds": 0})
        jobs.wait_for_attempt(run_id, state="Unknown", host=kube.kubelet.node)
        taint = {"key": "node.kubernetes.io/out-of-service", "value": "nodeshutdown", "effect": "NoExecute"}
        kube.api.request("PATCH", f"/api/v1/nodes/{kube.kubelet.node}", {"spec": {"taints": [taint]}})
        wait_for("the evidence", lambda: "out-of-service" in str(jobs.cluster.json("show", run_id)))
        assert (jobs.cluster.json("show", run_id)["state"], kube.has_live_process()) == ("Unknown", True)
        assert not events(jobs.cluster, "worker", "pod_nodes_unreadable")


async def test_an_adopter_deletes_a_gated_pod_and_takes_none_without_its_uid(tmp_path):
    async with PodNamespace(tmp_path).running() as kube, kube.engine() as first, kube.engine(ledger_id="m") as second:
        job = await submit(first, script("true"))
        await until(lambda: second.cache.pods and second.cache.is_synced(kube.name))
        recorded = WorkRef(*KEY, job.receipt.execution_id, "pod")
        assert await second.locate(WorkRef(*KEY, None, "pod")) is None
        assert await second.locate(WorkRef(*KEY, f"{recorded.execution_id}0", "pod")) is None
        assert await second.locate(recorded) == recorded.execution_id

        outcome = await second.reattach(recorded).observe()
        await until(lambda: KEY in first.cache.pods and first.cache.pods[KEY].is_deleted)
        assert (outcome.reason, (await job.observe()).reason, kube.kubelet.starts) == ("not_started",) * 2 + ([],)


async def test_a_gate_that_is_lifted_after_the_adopters_deletion_starts_nothing(tmp_path):
    async with PodNamespace(tmp_path).running() as kube, kube.engine() as first, kube.engine(ledger_id="m") as second:
        job = await submit(first, script("true"))
        stale = await until(lambda: second.cache.is_synced(kube.name) and second.cache.pods.get(KEY))
        await second.reattach(WorkRef(*KEY, job.receipt.execution_id, "pod")).observe()
        await first.api.lift_gate(stale)
        await until(lambda: KEY in first.cache.pods and not first.cache.pods[KEY].is_gated)
        outcome = await job.observe()
        assert (outcome.result, outcome.reason, kube.kubelet.starts) == ("not_started", "refused", [])


async def test_a_released_pod_is_found_without_its_uid(tmp_path):
    async with PodNamespace(tmp_path).running() as kube, kube.engine() as first, kube.engine(ledger_id="m") as second:
        job = await submit(first, script("true"))
        assert (await job.observe()).succeeded
        await until(lambda: KEY in second.cache.pods and not second.cache.pods[KEY].is_gated)
        assert await second.locate(WorkRef(*KEY, None, "pod")) == job.receipt.execution_id
