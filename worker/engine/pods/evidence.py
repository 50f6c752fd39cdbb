"""Pure rules for what a pod's state proves. A phase alone proves nothing, because the garbage collector sets it too."""

from dataclasses import dataclass
from typing import Final

from fencepost.worker.engine.pods.model import Pod

_TERMINAL_PHASES: Final = frozenset({"Succeeded", "Failed"})
_SIGKILL_CODE: Final = 137


@dataclass(frozen=True, slots=True)
class Exited:
    """The kubelet saw the job finish. `code` is the first nonzero exit code, or 0."""

    code: int


@dataclass(frozen=True, slots=True)
class Stopped:
    """The kubelet confirmed that nothing is running or will start. The job may have finished, or never started."""


@dataclass(frozen=True, slots=True)
class NeverStarted:
    """The pod was deleted before it had a node, and the API server never binds a deleted pod."""


@dataclass(frozen=True, slots=True)
class Unproven:
    """The job may be running, and its result may never be reported.

    Attributes:
        grace_s: how long this state is normal; None if the outcome is unknown immediately.
    """

    why: str
    grace_s: float | None = None


def assess(pod: Pod) -> Exited | Stopped | NeverStarted | Unproven | None:
    """Return what a pod's state proves; None while it is waiting or running normally.

    `Exited` needs observed container exits, `Stopped` the kubelet's final status, and `NeverStarted` a deletion before
    the pod had a node. Any other finished or deleted pod, or one on an unreachable node, is `Unproven`.
    """
    if not pod.spec.node_name:
        return NeverStarted() if pod.is_deleted else None
    if pod.status.phase in _TERMINAL_PHASES:
        return _assess_terminal(pod)
    if pod.is_deleted:
        if grace_s := pod.metadata.deletion_grace_period_seconds:
            return Unproven("the pod was deleted, but its node has not confirmed that it stopped", grace_s)
        return Unproven("the pod was force-deleted, and its containers may still be running")
    return Unproven("the pod's node is not responding", 0.0) if _is_node_unreachable(pod) else None


def is_running(pod: Pod) -> bool:
    """Return whether a container is reported as running, and nothing suggests that the report is stale."""
    return assess(pod) is None and any(each.state.running for each in pod.statuses)


def was_stopped_by_kubelet(pod: Pod) -> bool:
    """Return whether the kubelet cut a pod short, as in an eviction, a node shutdown or at its deadline.

    If the containers then exit with 0, the kubelet reports Succeeded and drops the reason, but keeps the condition.
    """
    disruption = pod.condition("DisruptionTarget")
    return bool(pod.status.reason) or (disruption.status, disruption.reason) == ("True", "TerminationByKubelet")


def was_killed(pod: Pod, code: int) -> bool:
    """Return whether SIGKILL or the out-of-memory killer caused a pod's nonzero exit code.

    The runtime gives no signal numbers, and some omit `OOMKilled`. If the killer took a child, the code can be any.
    """
    failed = (each.state.terminated for each in pod.statuses if each.observed_exit_code == code)
    return code == _SIGKILL_CODE or any(each is not None and each.reason == "OOMKilled" for each in failed)


def was_deleted_before_finishing(pod: Pod) -> bool:
    """Return whether a deletion may have cut a finished pod short.

    A deletion increments the generation, so a status for an earlier one precedes it. Kubelets before 1.34 report none.
    """
    return pod.is_deleted and not 0 < pod.status.observed_generation < pod.metadata.generation


def _assess_terminal(pod: Pod) -> Exited | Stopped | Unproven:
    """Return the result of a Succeeded or Failed pod, or else whether it has at least stopped."""
    if not any(each.state.running for each in pod.statuses):
        if (code := _job_exit_code(pod)) is not None:
            return Exited(code)
        if _has_final_status(pod):
            return Stopped()
    return Unproven(f"the pod is marked {pod.status.phase}, but the kubelet has not confirmed that it stopped")


def _job_exit_code(pod: Pod) -> int | None:
    """Return the first nonzero exit code or 0, if the container statuses account for the whole job.

    After a rerun or a lost record, no status can be trusted: a container that is reported as waiting may have run.
    """
    main = [pod.status_of(each) for each in pod.spec.containers]
    init = [pod.status_of(each) for each in pod.spec.init_containers if each.restart_policy != "Always"]
    if any(each.has_earlier_start for each in (*init, *main)):
        return None
    codes = [each.observed_exit_code for each in main]
    if codes and None not in codes:
        return next(filter(None, codes), 0)
    if all(each.state.waiting and not each.container_id for each in main):
        return next(filter(None, (each.observed_exit_code for each in init)), None)
    return None


def _has_final_status(pod: Pod) -> bool:
    """Return whether the kubelet, and not the garbage collector, finished a pod (worker/engine/pods/PROTOCOL.md).

    Only the kubelet reports terminated containers and a stopped sandbox. The sandbox alone proves nothing, because
    it is also reported as not ready before it exists.
    """
    return (
        pod.condition("DisruptionTarget").reason != "DeletionByPodGC"
        and pod.condition("PodReadyToStartContainers").status == "False"
        and any(each.state.terminated or each.last_state.terminated for each in pod.statuses)
    )


def _is_node_unreachable(pod: Pod) -> bool:
    """Return whether the phase is Unknown, or Ready is cleared without ContainersReady, as the node controller does.

    That controller leaves an unready pod unchanged, so this misses one that is starting or has an exited container.
    """
    ready = pod.condition("Ready")
    is_cleared = ready.status == "False" and ready.reason != "ReadinessGatesNotReady"
    return pod.status.phase == "Unknown" or (is_cleared and pod.condition("ContainersReady").status == "True")
