"""Conclusions and evidence for the statuses that a real kubelet wrote."""

from random import Random
from types import SimpleNamespace
from unittest.mock import Mock

import msgspec
import pytest
from msgspec.structs import replace

from fencepost.worker.admission.pod_reconciler import PodReconciler
from fencepost.worker.admission.reports import pending_reports
from fencepost.worker.engine.outcome_table import Ending, StopCause, apply_verdict
from fencepost.worker.engine.pods.evidence import (
    Exited,
    Stopped,
    Unproven,
    assess,
    was_deleted_before_finishing,
    was_killed,
    was_stopped_by_kubelet,
)
from fencepost.worker.engine.pods.model import Pod
from fencepost.worker.engine.pods.status_text import describe
from fencepost.worker.ledger import row as rows
from fencepost.worker.ledger.ledger import Ledger
from fencepost.worker.ledger.recovery import recheck_lost
from fencepost.worker.outcome import Outcome, Receipt
from tests.support import pod_statuses
from tests.support.pods import KEY, pod_claim, script

RAN = "container job ran, but the node lost its exit status"
MAY_HAVE_RUN = "container job has no exit status, and may or may not have run"
FINAL = {
    "succeeded": (Exited(0), False, "container other has exit code 0"),
    "deleted-after-success": (Exited(0), False, "exit code 0"),
    "liveness-probe": (Exited(0), False, "exit code 0"),
    "failed": (Exited(3), False, "exit code 3"),
    "init-failed": (Exited(4), False, "container setup has exit code 4"),
    "deleted-exit-0": (Exited(0), True, "exit code 0"),
    "deleted-exit-3": (Exited(3), True, "exit code 3"),
    "drained": (Exited(0), True, "EvictionByEvictionAPI"),
    "deadline": (Exited(0), True, "DeadlineExceeded"),
    "evicted": (Exited(137), True, "Evicted"),
    "mistyped-image": (Stopped(), True, MAY_HAVE_RUN),
    "missing-secret": (Stopped(), True, MAY_HAVE_RUN),
    "deleted-during-init": (Stopped(), True, "container setup has exit code 0"),
    "container-removed": (Stopped(), False, RAN),
    "rebooted": (Stopped(), False, RAN),
    "records-lost": (Stopped(), False, RAN),
    "image-edited": (Stopped(), False, "container job was started more than once"),
    "init-rerun-failed": (Stopped(), False, "container setup was started more than once"),
}
"""Each scenario's conclusion, whether the pod was interrupted, and part of its description."""
UNCONFIRMED = ("node-lost", "collected", "rejected")


def versions(name):
    return msgspec.convert(pod_statuses.recorded(name), list[Pod])


def test_every_recording_is_checked():
    assert {path.stem for path in pod_statuses.FOLDER.iterdir()} == {*FINAL, *UNCONFIRMED}


@pytest.mark.parametrize("name", FINAL)
def test_every_terminal_status_has_the_same_conclusion(name):
    conclusion, is_interrupted, text = FINAL[name]
    terminal = [pod for pod in versions(name) if pod.status.phase in {"Succeeded", "Failed"}]
    assert terminal
    for pod in terminal:
        assert assess(pod) == conclusion
        assert (was_deleted_before_finishing(pod) or was_stopped_by_kubelet(pod)) is is_interrupted
        assert text in describe(pod)


@pytest.mark.parametrize(
    ("code", "reason", "is_killed"), [(3, "Error", False), (3, "OOMKilled", True), (137, "Error", True)]
)
def test_an_exit_code_or_its_reason_shows_a_kill(code, reason, is_killed):
    status = {"name": "job", "state": {"terminated": {"exitCode": code, "reason": reason, "containerID": "c"}}}
    recorded = pod_statuses.recorded("failed")[-1]
    pod = msgspec.convert(recorded | {"status": recorded["status"] | {"containerStatuses": [status]}}, Pod)
    assert was_killed(pod, code) is is_killed


@pytest.mark.parametrize("name", UNCONFIRMED)
def test_a_status_that_the_kubelet_did_not_finish_proves_nothing(name):
    assert isinstance(assess(versions(name)[-1]), Unproven)


@pytest.mark.parametrize("name", FINAL)
def test_collecting_a_pod_never_proves_a_stop_while_its_sandbox_may_run(name):
    """On an out-of-service node, the garbage collector changes only the phase. Any earlier status may be the last."""
    pods = versions(name)
    with_sandbox = [n for n, pod in enumerate(pods) if pod.condition("PodReadyToStartContainers").status == "True"]
    for pod in pods[: max(with_sandbox, default=1) + 1]:
        assert assess(replace(pod, status=replace(pod.status, phase="Failed"))) != Stopped()


def open_ledger(folder):
    clock = Mock(wall_ms=lambda: 1_800_000_000_000)
    return Ledger.open(folder, worker="w", clock=clock, randomness=Random(0))


async def observed_row(folder, *names):
    """Return a ledger row after a new worker process has seen each scenario's pod, one second per version."""
    ledger, binding = open_ledger(folder), pod_claim(script("true")).binding
    launch = (rows.Reserve(binding, "x", "pod"), rows.Consume("i", 1, 0, 60), rows.StoreReceipt(Receipt("a/b/c", 0)))
    await ledger.steps([(KEY, command) for command in launch])
    for second, pod in enumerate(pod for name in names for pod in versions(name)):
        engine, clock = (
            SimpleNamespace(cache=SimpleNamespace(pods={KEY: pod})),
            Mock(wall_ms=Mock(return_value=second * 1000)),
        )
        await PodReconciler(engine, ledger, Mock(), Mock(), clock, Mock()).record_histories()
        ledger.close()
        ledger = open_ledger(folder)
    ledger.close()
    return ledger.unanswered_row(KEY)


@pytest.mark.parametrize("cause", ["lost", None, *StopCause])
async def test_the_report_of_a_pod_without_a_result_keeps_what_earlier_processes_saw(tmp_path, cause):
    row = await observed_row(tmp_path, "missing-secret", "container-removed")
    long = Outcome(False, "exit", None, 0, evidence="x" * 2000)
    end = (
        rows.MarkLost(long.evidence)
        if cause == "lost"
        else rows.outcome_command(apply_verdict(long, "pod", Ending.NO_RESULT, cause))
    )
    for command in (rows.RecordStop(), end) if cause is StopCause.CANCEL else (end,):
        row, _ = rows.step(row, command, now_ms=0)
    evidence = pending_reports(row)[-1].evidence
    first_running = [pod.status.phase for pod in versions("missing-secret") + versions("container-removed")].index(
        "Running"
    )
    assert f"earlier: container job was seen running at 1970-01-01T00:00:{first_running:02}Z" in evidence
    assert 'secret "absent" not found' in evidence
    assert len(evidence) == rows.MAX_EVIDENCE


def test_a_pod_is_not_followed_after_its_stop_is_proved():
    row = rows.LedgerRow(
        binding=pod_claim(script("true")).binding, reservation="x", reserved_ms=0, kind="pod", quiet=True
    )
    engine = Mock()
    assert recheck_lost(row, engine) is None
    assert not engine.late_outcome.called
