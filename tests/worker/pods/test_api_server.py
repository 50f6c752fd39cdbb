"""The pod engine against a real API server, under the chart's RBAC, with a stand-in kubelet."""

import asyncio
import json
import shutil

import pytest
from aiohttp import web

from fencepost.worker.engine.base import OutcomeUnknown, Refused, TemporarilyRefused, WorkRef
from fencepost.worker.engine.output_folder import OutputFolder
from fencepost.worker.engine.pods.api import ApiError
from fencepost.worker.engine.pods.evidence import is_running
from fencepost.worker.engine.pods.settings import KubernetesSettings
from fencepost.worker.engine.pods.status_text import describe
from fencepost.worker.protocol import PodTarget
from tests.support import kube_api
from tests.support.commands import HostClock
from tests.support.pods import KEY, MARKS, FaultProxy, PodNamespace, ref_of, script, submit, until

pytestmark = MARKS
WAIT = "while [ ! -e end ]; do sleep 0.1; done"


@pytest.fixture
async def kube(tmp_path):
    async with PodNamespace(tmp_path).running() as namespace:
        yield namespace


@pytest.fixture
async def proxy(kube):
    async with FaultProxy(kube.api).serving() as serving:
        yield serving


@pytest.fixture
async def engine(kube, proxy):
    async with kube.engine(proxy.url) as opened:
        yield opened


def name_of(job):
    return job.receipt.execution_id.split("/")[1]


def output(kube):
    return OutputFolder(kube.folder / "output").read(*KEY, "out", 0, 1 << 20)[1].decode()


async def start(engine, text=WAIT, reached=is_running):
    """Start a script, wait until its pod satisfies `reached`, and return the job and the task that observes it."""
    job = await submit(engine, script(text))
    observer = asyncio.ensure_future(job.observe())
    await until(lambda: KEY in engine.cache.pods and reached(engine.cache.pods[KEY]))
    return job, observer


async def test_variables_and_arguments_arrive_literally(kube, engine):
    text = """echo "$PRICE" '$(PRICE)' $FENCEPOST_RUN_ID $FENCEPOST_FENCING_TOKEN; exit 3"""
    target = script(text, env={"A": "a", "PRICE": "$$5 $(A)"}, resources={"limits": {"cpu": 0.5, "memory": "1Gi"}})
    outcome = await (await submit(engine, target)).observe()
    assert (outcome.reason, outcome.exit_code, outcome.tail) == ("exit", 3, "$$5 $(A) $(PRICE) r1 7")
    assert kube.pods()[0]["spec"]["containers"][0]["resources"]["limits"] == {"cpu": "500m", "memory": "1Gi"}


@pytest.mark.parametrize(("code", "log"), [(0, "[setup] r1\n[main] 1\n"), (4, "[setup] r1\n")])
async def test_full_spec_with_an_init_container(kube, engine, code, log):
    setup = {"name": "setup", "image": "a", "command": ["sh", "-c", f"printf $FENCEPOST_RUN_ID; exit {code}"]}
    main = {"name": "main", "image": "b", "command": ["echo", "$(FENCEPOST_ATTEMPT)"]}
    job = await submit(engine, PodTarget(spec={"initContainers": [setup], "containers": [main]}))
    assert (await job.observe()).exit_code == code
    assert output(kube) == log


async def test_logs_are_copied_once_while_the_pod_runs(kube, engine):
    job, observer = await start(engine, f"echo one; printf tw; touch printed; {WAIT}; echo o")
    await until((kube.kubelet.folder / "printed").exists)
    while not output(kube):
        await asyncio.sleep(0)
        await engine.refresh_log(KEY)
    await job.refresh_log()
    assert output(kube) == "one\n"
    (kube.kubelet.folder / "end").touch()
    await observer
    assert output(kube) == "one\ntwo\n"


@pytest.mark.parametrize("fault", ["drop request", "drop reply"])
async def test_lost_messages_start_and_stop_the_pod_once(kube, proxy, engine, fault):
    unused = proxy.fail_once(DRY_RUN=fault, POST=fault, PATCH=fault, DELETE=fault)
    job, observer = await start(engine)
    job.stop()
    assert (await observer).exit_code == 143
    assert (len(kube.kubelet.starts), unused) == (1, {})


async def test_a_delayed_create_cannot_run_even_with_a_delayed_lift(kube, proxy, engine):
    job = await submit(engine, script("true"))
    await job.observe()
    first = engine.cache.pods[KEY]
    await engine.api.purge(first)
    assert kube.pods() == []
    second = await engine.api.create(json.loads(dict(proxy.requests)["POST"]))
    assert second.metadata.name == first.metadata.name
    for stale_request in (engine.api.lift_gate, engine.api.delete_if_unchanged, engine.api.purge):
        with pytest.raises(ApiError, match=r"(?i)uid"):
            await stale_request(first)
    binding = {"metadata": {"name": name_of(job)}, "target": {"name": kube.kubelet.node}}
    with pytest.raises(kube_api.ApiError, match="schedulingGates"):
        kube.request("POST", f"{name_of(job)}/binding", binding)
    assert len(kube.kubelet.starts) == 1


async def test_a_cancelled_unschedulable_pod_can_never_be_bound(kube, engine):
    kube.kubelet.unschedulable = "0/3 nodes are available: 3 Insufficient cpu."
    job, observer = await start(engine, reached=lambda pod: "Insufficient cpu" in describe(pod))
    job.stop()
    outcome = await observer
    assert (outcome.exit_code, outcome.before_stop) == (None, False)
    binding = {"metadata": {"name": name_of(job)}, "target": {"name": kube.kubelet.node}}
    with pytest.raises(kube_api.ApiError, match="being deleted"):
        kube.request("POST", f"{name_of(job)}/binding", binding)


@pytest.mark.parametrize("has_receipt", [True, False])
async def test_a_restarted_worker_deletes_a_gated_pod(kube, has_receipt):
    async with kube.engine() as engine:
        job = await submit(engine, script("true"))
    async with kube.engine() as engine:
        outcome = await engine.reattach(ref_of(job) if has_receipt else WorkRef(*KEY, None, "pod")).observe()
    assert (outcome.reason, kube.kubelet.starts) == ("not_started", [])
    assert "deletionTimestamp" in kube.pods()[0]["metadata"]


async def test_the_timeout_survives_a_restart(kube):
    async with kube.engine() as engine:
        job = await submit(engine, script(WAIT, timeout_ms=3_600_000))
        await engine.api.lift_gate(await until(lambda: engine.cache.pods.get(KEY)))
        await until(kube.has_live_process)
    async with kube.engine() as engine:
        ref = WorkRef(*KEY, job.receipt.execution_id, "pod", consumed_ms=job.receipt.started_ms - 3_599_500)
        assert (await engine.reattach(ref).observe()).reason == "timeout"
    assert not kube.has_live_process()


@pytest.mark.parametrize(
    ("fault", "explanation"),
    [("oom_kill", "ran out of memory"), ("evict", "low on resource: memory"), ("drain", "EvictionByEvictionAPI")],
)
async def test_kills_and_evictions_are_explained_failures(kube, engine, fault, explanation):
    job, observer = await start(engine)
    if fault == "drain":
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name_of(job)}}
        kube.request("POST", f"{name_of(job)}/eviction", eviction)
    else:
        getattr(kube.kubelet, fault)(name_of(job))
    outcome = await observer
    assert (outcome.succeeded, outcome.before_stop, outcome.failure_kind) == (False, True, "cut_off")
    assert explanation in outcome.evidence


@pytest.mark.parametrize(("status", "reason", "result"), [(0, "possibly_complete", "succeeded"), (3, "exit", "failed")])
async def test_a_cancelled_pod_keeps_the_result_that_it_reported(kube, engine, status, reason, result):
    job, observer = await start(engine, f"trap 'exit {status}' TERM; touch trapped; {WAIT}")
    await until((kube.kubelet.folder / "trapped").exists)
    job.stop()
    outcome = await observer
    assert (outcome.succeeded, outcome.before_stop, outcome.reason, outcome.result) == (False, False, reason, result)


async def test_an_evicted_job_that_exits_cleanly_is_interrupted(kube, engine):
    job, observer = await start(engine, f"trap 'exit 0' TERM; touch trapped; {WAIT}")
    await until((kube.kubelet.folder / "trapped").exists)
    kube.kubelet.evict(name_of(job))
    outcome = await observer
    assert (outcome.reason, outcome.exit_code, kube.pods()[0]["status"]["phase"]) == ("interrupted", 0, "Succeeded")
    assert "evicted (TerminationByKubelet)" in outcome.evidence


async def test_rejections_quote_the_api_server(kube, engine):
    with pytest.raises(Refused, match=r"unknown field.*nodename"):
        await submit(engine, PodTarget(spec={"containers": [{"name": "a", "image": "a"}], "nodename": "n"}))
    quotas, none = f"/api/v1/namespaces/{kube.name}/resourcequotas", {"pods": "0"}
    kube.api.request("POST", quotas, {"metadata": {"name": "full"}, "spec": {"hard": none}})
    kube.api.request("PATCH", f"{quotas}/full/status", {"status": {"hard": none, "used": none}})

    def is_enforced():
        try:
            kube.request(
                "POST",
                "?dryRun=All",
                {"metadata": {"name": "a"}, "spec": {"containers": [{"name": "a", "image": "a"}]}},
            )
        except kube_api.ApiError as error:
            return "exceeded" in str(error)

    await until(is_enforced)
    with pytest.raises(Refused, match="exceeded quota: full") as refusal:
        await submit(engine, script("true"))
    assert not isinstance(refusal.value, TemporarilyRefused)


FORCE_DELETE = ("DELETE", "", {"gracePeriodSeconds": 0})
NOT_READY = [{"type": "Ready", "status": "False"}, {"type": "ContainersReady", "status": "True"}]


@pytest.mark.parametrize(
    ("requests", "why"),
    [
        ([FORCE_DELETE], "force-deleted"),
        ([("PATCH", "", {"metadata": {"finalizers": None}}), FORCE_DELETE], "disappeared|force-deleted"),
        ([("PATCH", "/status", {"status": {"phase": "Failed"}})], "marked Failed"),
        ([("PATCH", "/status", {"status": {"conditions": NOT_READY}})], "node is not responding"),
        ([("DELETE", "", {"gracePeriodSeconds": 1})], "not confirmed"),
    ],
)
async def test_a_pod_on_a_partitioned_node_is_unknown(kube, requests, why):
    async with kube.engine(engine_missing_s=0.1) as engine:
        job, observer = await start(engine)
        kube.kubelet.partitioned = True
        for method, path, body in requests:
            kube.request(method, name_of(job) + path, body)
        with pytest.raises(OutcomeUnknown, match=why):
            await observer
    assert kube.has_live_process()


async def test_container_status_unknown_confirms_a_stop_but_no_result(kube, engine):
    kube.kubelet.missing_images.add("debian:13")
    job, observer = await start(engine, reached=lambda pod: "ImagePullBackOff" in describe(pod))
    job.stop()
    outcome = await observer
    assert (outcome.before_stop, outcome.result, outcome.exit_code) == (False, "unknown", None)


async def test_a_pod_lost_in_an_outage_is_found_and_can_be_cancelled(kube, proxy):
    async with kube.engine(proxy.url, engine_silent_s=0.2, engine_missing_s=0.1) as engine:
        job, observer = await start(engine)
        proxy.fault = lambda _: web.Response(status=503)
        proxy.cut_watches()
        with pytest.raises(OutcomeUnknown, match="Kubernetes API"):
            await observer
        job.release()
        assert engine.late_outcome(ref_of(job)) is None
        with pytest.raises(TemporarilyRefused):
            await submit(engine, script("true"), permit_s=0.2)
        proxy.fail_once()
        await until(lambda: engine.check_liveness(ref_of(job)).alive)
        outcome = await until(lambda: engine.late_outcome(ref_of(job, stop_requested=True)))
    assert (outcome.exit_code, outcome.before_stop) == (143, False)


async def test_an_expired_watch_is_replaced(kube, proxy, engine):
    kube.api.kill()  # a restart discards the server's event history
    await asyncio.to_thread(kube.api.start)
    _, observer = await start(engine)
    with pytest.raises(ApiError) as expired:
        await anext(engine.api.watch(kube.name, "", "1"))
    assert expired.value.status == 410
    unused = proxy.fail_once(WATCH=web.json_response({"type": "ERROR", "object": {"kind": "Status", "code": 410}}))
    proxy.cut_watches()
    await until(lambda: not unused)
    (kube.kubelet.folder / "end").touch()
    assert (await observer).succeeded


async def test_retry_after_is_honoured(proxy, engine):
    proxy.fail_once(POST=web.Response(status=429, headers={"Retry-After": "2"}))
    began_s = HostClock().mono_s()
    job = await submit(engine, script("true"))
    assert HostClock().mono_s() - began_s >= 2
    assert (await job.observe()).succeeded


@pytest.mark.parametrize("in_cluster", [True, False])
async def test_a_rejected_token_is_reloaded(kube, in_cluster):
    def install(token):
        (kube.folder / "token").write_text(f"{token}\n")
        return kube.api.write_kubeconfig(kube.folder / "rotating", token)

    shutil.copy(kube.api.certificate, kube.folder / "ca.crt")
    kubeconfig = install("expired")
    settings = KubernetesSettings(kube.allow, None if in_cluster else kubeconfig, service_account_dir=kube.folder)
    environ = {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": str(kube.api.port)}
    async with kube.engine(settings=settings, environ=environ) as engine:
        with pytest.raises(ApiError, match="401"):
            await engine.api.get(kube.name, "any")
        install(kube.token)
        assert (await (await submit(engine, script("true"))).observe()).succeeded
