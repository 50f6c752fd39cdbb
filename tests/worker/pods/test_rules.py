"""The pod engine's safety rules, without an API server. Statuses have the shapes that Kubernetes components write."""

import asyncio
import dataclasses
import re
from contextlib import nullcontext, suppress
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest
from msgspec.structs import replace

from fencepost.runner.checkpoint.states.attempt_guards import permit_expiry_ms
from fencepost.worker.admission.pod_reconciler import PodReconciler, may_purge
from fencepost.worker.engine.base import OutcomeUnknown, Refused, WorkRef
from fencepost.worker.engine.output_folder import OutputFolder
from fencepost.worker.engine.pods.api import ApiError, PodApi
from fencepost.worker.engine.pods.engine import PodEngine
from fencepost.worker.engine.pods.evidence import Exited, NeverStarted, Stopped, Unproven, assess
from fencepost.worker.engine.pods.manifest import build_manifest, unsafe_mutation
from fencepost.worker.engine.pods.model import Pod
from fencepost.worker.engine.pods.settings import AllowRule, choose_identity
from fencepost.worker.engine.pods.summary import summarize
from fencepost.worker.ledger.row import LedgerRow, RowState
from fencepost.worker.protocol import Answer, PodTarget
from fencepost.worker.timing import Timing
from tests.support.pods import KEY, pod_claim, ref_of, script, submit
from tests.support.rows import attempt
from tests.support.worker import FakeWork

TARGET = script("true")
DELETED = {"deletionTimestamp": "2026-01-01T00:00:00Z", "deletionGracePeriodSeconds": 0}
RUNNING = {"state": {"running": {}}, "containerID": "containerd://1"}
WAITING = {"state": {"waiting": {"reason": "PodInitializing"}}}


def exited(code, reason="Error", runtime_id="containerd://1", **fields):
    """Return a terminated container's status. An exit that the kubelet invents has no `runtime_id`."""
    terminated = {"exitCode": code, "reason": reason, "containerID": runtime_id}
    return {"state": {"terminated": terminated}, "containerID": "containerd://1", **fields}


LOST = exited(137, "ContainerStatusUnknown", runtime_id="")


def created(metadata=(), status=(), **spec):
    """Return the engine's pod as first stored, with some fields replaced."""
    manifest = build_manifest(pod_claim(TARGET), 7, worker="w", namespace="jobs", account="default")
    manifest["metadata"] |= {"uid": "u1", **dict(metadata)}
    return msgspec.convert({**manifest, "spec": manifest["spec"] | spec, "status": dict(status)}, Pod)


def bound(phase, *main, init=(), metadata=(), init_policy="Never", conditions=()):
    """Return a pod on a node, with one container for each status."""
    main = [{"name": f"main{n}", **each} for n, each in enumerate(main)]
    init = [{"name": f"init{n}", "restartPolicy": init_policy, **each} for n, each in enumerate(init)]
    status = {"phase": phase, "containerStatuses": main, "initContainerStatuses": init, "conditions": conditions}
    return created(metadata, status, nodeName="n1", schedulingGates=[], containers=main, initContainers=init)


def test_evidence_finishes_an_attempt():
    assert assess(bound("Succeeded", exited(0))) == Exited(0)
    assert assess(bound("Failed", exited(0), exited(3))) == Exited(3)
    assert assess(bound("Failed", exited(0), metadata=DELETED)) == Exited(0)
    assert assess(bound("Failed", WAITING, init=[exited(0), exited(2)])) == Exited(2)
    assert assess(bound("Succeeded", exited(0), init=[exited(143)], init_policy="Always")) == Exited(0)
    assert assess(created(DELETED)) == NeverStarted()


def test_unfinished_pods_prove_nothing():
    for pod in (
        created(),
        created(schedulingGates=[]),
        bound("Pending", WAITING),
        bound("Running", exited(1), RUNNING),
    ):
        assert assess(pod) is None


def test_missing_evidence_is_unknown():
    cases = {
        "garbage collected": bound("Failed", RUNNING),
        "collected before its first report": bound("Failed", WAITING),
        "rejected by a possibly restarted kubelet": bound("Failed", {}),
        "container not found": bound("Failed", LOST),
        "one of two not found": bound("Failed", exited(1), LOST),
        "node rebooted": bound("Failed", exited(255, "Unknown")),
        "not from the runtime": bound("Failed", exited(1, runtime_id="", containerID="")),
        "invented for a known container": bound("Failed", exited(137, "RestartingAllContainers", runtime_id="")),
        "restarted without a count": bound("Succeeded", exited(0, lastState=exited(0)["state"])),
        "restarted": bound("Failed", exited(1, restartCount=1)),
        "force-deleted": bound("Pending", WAITING, metadata=DELETED),
        "sidecar running": bound("Failed", exited(1), init=[RUNNING], init_policy="Always"),
        "only a sidecar failed": bound("Failed", WAITING, init=[exited(1)], init_policy="Always"),
        "init container rerun": bound("Failed", {**WAITING, "lastState": LOST["state"]}, init=[exited(1)]),
        "init container rerun after an unreported start": bound("Failed", WAITING, init=[exited(1, restartCount=1)]),
        "init container rerun before a success": bound("Succeeded", exited(0), init=[exited(0, restartCount=1)]),
        "main container created": bound("Failed", {**WAITING, "containerID": "containerd://2"}, init=[exited(1)]),
    }
    assert [name for name, pod in cases.items() if not isinstance(assess(pod), Unproven)] == []


def test_only_the_kubelets_final_status_proves_a_stop():
    gone = {"type": "PodReadyToStartContainers", "status": "False"}
    collected = {"type": "DisruptionTarget", "status": "True", "reason": "DeletionByPodGC"}
    assert assess(bound("Failed", LOST, conditions=[gone])) == Stopped()
    assert assess(bound("Failed", WAITING, init=[exited(0)], conditions=[gone])) == Stopped()
    assert assess(bound("Running", LOST, conditions=[gone])) is None
    cases = {
        "collected before it had a sandbox": bound("Failed", WAITING, conditions=[gone]),
        "collected between two containers": bound(
            "Failed", WAITING, init=[exited(0)], conditions=[gone | {"status": "True"}]
        ),
        "collected on a deleted node": bound("Failed", LOST, conditions=[gone, collected]),
        "outlived its sandbox": bound("Failed", LOST, RUNNING, conditions=[gone]),
    }
    assert [name for name, pod in cases.items() if not isinstance(assess(pod), Unproven)] == []


@pytest.mark.parametrize(
    ("ready", "containers_ready", "is_lost"),
    [
        ({"status": "False"}, "True", True),  # the node controller changes only this status
        ({"status": "True"}, "True", False),
        ({"status": "False", "reason": "ContainersNotReady"}, "False", False),
        ({"status": "False", "reason": "ReadinessGatesNotReady"}, "True", False),
    ],
)
def test_only_the_node_controllers_readiness_means_a_lost_node(ready, containers_ready, is_lost):
    conditions = [{"type": "Ready", **ready}, {"type": "ContainersReady", "status": containers_ready}]
    expected = Unproven("the pod's node is not responding", 0.0) if is_lost else None
    assert assess(bound("Running", RUNNING, conditions=conditions)) == expected


def test_a_sidecar_may_not_restart_the_job():
    rule = {"action": "RestartAllContainers", "exitCodes": {"operator": "NotIn", "values": [0]}}
    sidecar = {"name": "a", "restartPolicy": "Always", "restartPolicyRules": [rule]}
    assert unsafe_mutation(created(initContainers=[sidecar])) == "enabled container restarts"


def test_unsafe_admission_changes_are_detected():
    always = [{"name": "a", "restartPolicy": "Always"}]
    assert unsafe_mutation(created()) is None
    assert unsafe_mutation(created(initContainers=always)) is None
    assert unsafe_mutation(created(schedulingGates=[]))
    assert unsafe_mutation(created({"finalizers": []}))
    assert unsafe_mutation(created({"labels": {}}))
    assert unsafe_mutation(created(restartPolicy="OnFailure"))
    assert unsafe_mutation(created(containers=always))


def test_only_allowed_identities_are_used():
    rules = [AllowRule("billing", "money", ["payer", "reader"]), AllowRule("*", "shared", ["default"])]
    assert choose_identity(rules, "billing", TARGET) == ("money", "payer")
    assert choose_identity(rules, "billing", PodTarget(service_account="reader")) == ("money", "reader")
    assert choose_identity(rules, "web", TARGET) == ("shared", "default")
    for target in (
        PodTarget(namespace="money"),
        PodTarget(service_account="payer"),
        PodTarget(spec={"serviceAccountName": "payer"}),
        PodTarget(spec={"serviceAccount": "payer"}),
    ):
        with pytest.raises(Refused, match="web may not run pods"):
            choose_identity(rules, "web", target)


def test_pods_are_kept_until_recorded_or_attested():
    def row(state, answer=None):
        return LedgerRow(binding=pod_claim(TARGET).binding, reservation="r", reserved_ms=0, state=state, answer=answer)

    running, lost = bound("Running", RUNNING), row(RowState.LOST, "recorded")
    assert not may_purge(running, row(RowState.ACCEPTED), None)
    assert not may_purge(running, row(RowState.ENDED), None)
    assert not may_purge(running, None, None)
    for answer in (None, Answer("recorded"), Answer("evidence"), Answer("no_such_run")):
        assert not may_purge(running, lost, answer)
    assert may_purge(running, lost, Answer("evidence", "resolved"))
    assert may_purge(bound("Failed", LOST), lost, Answer("no_such_run"))
    assert may_purge(bound("Failed", LOST), replace(lost, quiet=True), None)
    assert not may_purge(bound("Failed", LOST), replace(lost, quiet=True, answer=None), None)
    assert may_purge(created(), row(RowState.ENDED, "recorded"), None)
    assert may_purge(created(), None, None)


def test_an_accepted_pod_cannot_be_attested_while_its_permit_is_valid():
    assert permit_expiry_ms(attempt(kind="pod", execution_id="jobs/a/u1", admitted_ms=1_000)) >= 61_000


@pytest.fixture
async def engine(tmp_path):
    """An engine with a stopped clock, whose mock API holds one gated pod."""
    api, clock = AsyncMock(PodApi), Mock(mono_s=lambda: 0.0, wall_ms=lambda: 0)
    api.create.return_value = api.get.return_value = created()
    api.list_pods.return_value = ([], "1")
    rules = [AllowRule("*", "jobs", ["default"])]
    made = PodEngine(api, rules, ledger_id="l", data_dir=tmp_path, clock=clock, timing=Timing())
    await made.cache._relist("jobs")
    return made


async def observe_one_step(job):
    """Run `observe` until it first waits; return its outcome or raise its error if it finishes instead."""
    task = asyncio.ensure_future(job.observe())
    await asyncio.sleep(0)
    task.cancel()
    with suppress(asyncio.CancelledError):
        return await task


@pytest.mark.parametrize("event", [None, "stop", "restart", "expiry"])
async def test_the_gate_is_lifted_only_under_a_live_permit(engine, event):
    job = await submit(engine, TARGET)
    assert not engine.api.lift_gate.called
    if event == "stop":
        job.stop()
    elif event == "restart":
        job = engine.reattach(ref_of(job))
    elif event == "expiry":
        job._now_s = lambda: 1e12
    assert await observe_one_step(job) is None
    assert (engine.api.lift_gate.called, engine.api.delete_if_unchanged.called) == (event is None, event is not None)


async def test_a_vanished_or_replaced_pod_is_unknown(engine):
    job = await submit(engine, TARGET)
    for engine.api.get.return_value in (None, created({"uid": "u2"})):
        with pytest.raises(OutcomeUnknown, match="disappeared"):
            await observe_one_step(job)


@pytest.mark.parametrize("pod", [None, bound("Running", RUNNING, metadata=DELETED), bound("Failed", exited(1))])
async def test_an_unavailable_log_does_not_look_empty(engine, tmp_path, pod):
    job = await submit(engine, TARGET)
    engine.api.get.return_value, engine.api.open_log.side_effect = pod, ApiError("no such node", 404)
    with suppress(OutcomeUnknown):
        await job.observe()
    assert b"log may be missing" in OutputFolder(tmp_path / "output").read(*KEY, "err", 0, 1000)[1]


ONE, TWO = b"2026-01-01T00:00:01.5Z one\n", b"2026-01-01T00:00:02.5Z two\n"


@pytest.mark.parametrize(
    ("first", "last", "loss"),
    [
        (ONE, ONE + TWO, "^$"),
        (ONE, TWO, "rotated the pod's log between downloads"),
        (ONE, b"", "rotated the pod's log between downloads"),
        (b"", b"", "returned no log lines"),
        (ONE, b"unable to retrieve container logs\n", "could not be downloaded completely: unable to retrieve"),
        (None, ONE, "could not be stored on the worker: Not a directory"),
    ],
)
async def test_a_log_that_may_be_incomplete_says_why(engine, tmp_path, first, last, loss):
    async def chunks(data):
        yield data

    def serve(pod, data):
        def open_log(*_, follow):
            if follow:
                raise ApiError("failed to create fsnotify watcher: too many open files", 404)
            return nullcontext(Mock(iter_chunked=lambda _: chunks(data)))

        engine.api.get.return_value, engine.api.open_log = pod, open_log

    job = await submit(engine, TARGET)
    if first is None:
        (tmp_path / "output").touch()
    serve(bound("Running", RUNNING), first or b"")
    assert await observe_one_step(job) is None
    await engine.refresh_log(KEY)
    serve(bound("Succeeded", exited(0)), last)
    assert re.search(loss, (await job.observe()).output_loss)


@pytest.mark.parametrize(("timeout_ms", "note"), [("0", "deleted and its timeout has expired;"), ("1", "deleted;")])
async def test_a_clean_exit_does_not_hide_a_deletion(engine, timeout_ms, note):
    job = await submit(engine, TARGET)
    metadata = {**DELETED, "annotations": {"fencepost/timeout-ms": timeout_ms}}
    engine.api.get.return_value = bound("Succeeded", exited(0), metadata=metadata)
    engine.api.open_log.side_effect = ApiError("no such node", 404)
    outcome = await job.observe()
    assert (outcome.succeeded, outcome.reason, outcome.result) == (False, "interrupted", "succeeded")
    assert note in outcome.evidence


@pytest.mark.parametrize(("observed_generation", "succeeded"), [(2, True), (3, False), (0, False)])
async def test_a_deletion_after_the_final_status_is_no_interruption(engine, observed_generation, succeeded):
    job = await submit(engine, TARGET)
    pod = bound("Succeeded", exited(0), metadata={**DELETED, "generation": 3})
    engine.api.get.return_value = replace(pod, status=replace(pod.status, observed_generation=observed_generation))
    engine.api.open_log.side_effect = ApiError("no such node", 404)
    assert (await job.observe()).succeeded is succeeded


@pytest.mark.parametrize(
    ("status", "reason", "succeeded"),
    [
        ("True", "TerminationByKubelet", False),
        ("False", "TerminationByKubelet", True),
        ("True", "EvictionByEvictionAPI", True),
    ],
)
async def test_a_clean_exit_does_not_hide_an_eviction_by_the_kubelet(engine, status, reason, succeeded):
    job = await submit(engine, TARGET)
    disruption = {"type": "DisruptionTarget", "status": status, "reason": reason}
    engine.api.get.return_value = bound("Succeeded", exited(0), conditions=[disruption])
    engine.api.open_log.side_effect = ApiError("no such node", 404)
    outcome = await job.observe()
    assert (outcome.succeeded, outcome.exit_code) == (succeeded, 0)
    assert outcome.is_interrupted is not succeeded


@pytest.mark.parametrize("is_reachable", [True, False])
async def test_a_reattached_pod_counts_as_running_only_once_it_was_read(engine, is_reachable):
    job = engine.reattach(ref_of(await submit(engine, TARGET)))
    engine.api.get.return_value = bound("Running", {"running": {}})
    engine.api.get.side_effect = None if is_reachable else ApiError("unavailable", 503)
    await observe_one_step(job)
    assert job.was_seen_running is is_reachable


async def test_no_receipt_and_no_pod_means_not_started(engine):
    assert (await observe_one_step(engine.reattach(WorkRef(*KEY, None, "pod")))).reason == "not_started"


async def test_nothing_is_created_if_admission_drops_the_gate(engine):
    engine.api.create.return_value = created(schedulingGates=[])
    with pytest.raises(Refused, match="removed the pod's scheduling gate"):
        await submit(engine, TARGET)
    assert [call.kwargs for call in engine.api.create.call_args_list] == [{"dry_run": True}]


async def test_the_lift_is_conditional_on_the_uid():
    api = AsyncMock(PodApi)
    await PodApi.lift_gate(api, created())
    assert api._send_mutation.call_args.args[2]["metadata"] == {"uid": "u1"}


def test_a_stop_during_submission_precedes_observation(loop, world, monkeypatch):
    calls = Mock()
    for name in ("stop", "observe"):
        getattr(calls, name).side_effect = getattr(FakeWork, name)
        monkeypatch.setattr(FakeWork, name, lambda work, name=name: getattr(calls, name)(work))
    world.owner.ready = [KEY]
    world.work_s, world.submit_takes_s = 100.0, 3.0

    async def cancel_while_submitting():
        life = asyncio.ensure_future(world.run_incarnation())
        await world.wait_until(lambda: "before submit" in world.crashes.passed)
        world.owner.cancel(KEY)
        await life

    loop.run_until_complete(cancel_while_submitting())
    assert [name for name, *_ in calls.mock_calls] == ["stop", "observe"]


@pytest.mark.parametrize(
    ("statuses", "loss"),
    [
        ([exited(128, "StartError")], "could not be started, so there is no log"),
        ([exited(128, "StartError", restartCount=1)], "either the job printed nothing, or"),
        ([exited(128, "StartError"), exited(0)], "either the job printed nothing, or"),
        ([exited(128)], "either the job printed nothing, or"),
    ],
)
async def test_only_a_container_that_never_started_is_known_to_have_no_log(engine, statuses, loss):
    async def chunks(_):
        yield b""

    job = await submit(engine, TARGET)
    engine.api.get.return_value = bound("Failed", *statuses)
    engine.api.open_log = lambda *_, **__: nullcontext(Mock(iter_chunked=chunks))
    with suppress(OutcomeUnknown):
        await job.observe()
    assert loss in await job.refresh_log()


async def test_a_forbidden_deletion_is_reported_at_once_and_still_retried(engine):
    job = await submit(engine, TARGET)
    delete = engine.api.delete_if_unchanged
    engine.api.get.return_value = bound("Running", {"state": {"running": {}}})
    job.stop()
    delete.side_effect = ApiError("the pod has changed", 409)
    assert await observe_one_step(job) is None
    delete.side_effect = ApiError("pods is forbidden", 403)
    with pytest.raises(OutcomeUnknown, match=r"check its `delete` permission \(pods is forbidden\)") as raised:
        await observe_one_step(job)
    assert raised.value.alive
    job.release()
    delete.reset_mock()
    engine.cache.pods[KEY] = engine.api.get.return_value
    assert engine.late_outcome(dataclasses.replace(ref_of(job), stop_requested=True)) is None
    await asyncio.sleep(0)
    assert delete.called
    assert engine._lost[KEY].cancel(), "it is still waiting to retry"


@pytest.mark.parametrize("is_own", [True, False])
async def test_a_gated_pod_without_a_ledger_row_is_purged_only_by_its_creator(is_own):
    engine = Mock(api=AsyncMock(), cache=Mock(pods={KEY: created()}, is_own=lambda _: is_own))
    await PodReconciler(engine, Mock(row=lambda *_: None), Mock(), Mock(), Mock(), Timing()).clean_up()
    assert engine.api.purge.called is is_own


OURS = {"fencepost/schedule": "shop/job:order%2F7", "fencepost/cluster-id": "c1", "fencepost/generation": "1"}


@pytest.mark.parametrize(
    ("changes", "is_reported"),
    [
        ({}, True),
        ({"fencepost/generation": "x"}, True),
        ({"fencepost/generation": "3"}, False),
        ({"fencepost/cluster-id": "c2"}, False),
        ({"fencepost/schedule": "shop/not a name"}, False),
    ],
)
def test_only_pods_of_this_history_are_summarized(changes, is_reported):
    pod = bound("Failed", exited(3), metadata={"annotations": OURS | changes})
    assert (summarize(pod, "c1", 2) is not None) is is_reported


@pytest.mark.parametrize("answer", ["resolved", "released"])
@pytest.mark.parametrize("is_stopped", [True, False])
async def test_no_answer_of_the_owner_removes_another_workers_running_pod(answer, is_stopped):
    marked = {"annotations": OURS}
    pod = bound("Running", RUNNING, metadata=marked)
    if is_stopped:
        pod = bound("Failed", exited(3), metadata=marked | DELETED)
    engine = Mock(api=AsyncMock(), cache=Mock(pods={KEY: pod}, is_own=lambda _: False))
    adopter = Mock(**{"resolved": set(), "released": set(), answer: {pod.execution_id}})
    incarnation = Mock(lineage=Mock(cluster_id="c1", generation=2))
    reconciler = PodReconciler(engine, Mock(row=lambda *_: None), Mock(), incarnation, Mock(), Timing(), adopter)
    await reconciler.clean_up()
    await reconciler.release_untracked()
    assert engine.api.purge.called is is_stopped


@pytest.mark.parametrize(("offset_s", "expected"), [(-12_600, "2025-12-31T20:30:00-03:30"), (msgspec.UNSET, None)])
def test_a_pod_gets_its_local_time_only_from_the_owner(offset_s, expected):
    claim = replace(pod_claim(TARGET), scheduled_for="2026-01-01T00:00:00Z", utc_offset_s=offset_s)
    (container,) = build_manifest(claim, 7, worker="w", namespace="jobs", account="default")["spec"]["containers"]
    assert {each["name"]: each["value"] for each in container["env"]}.get("FENCEPOST_SCHEDULED_FOR_LOCAL") == expected
