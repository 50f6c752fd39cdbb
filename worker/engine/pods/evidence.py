"""Pure rules for what a pod's state proves. A phase alone proves nothing, because the garbage collector sets it too."""

from dataclasses import dataclass
from typing import Final

from fencepost.worker.engine.pods.model import ContainerStatus, Pod

_TERMINAL_PHASES: Final = frozenset({"Succeeded", "Failed"})
_PLACEHOLDER_REASONS: Final = frozenset({"ContainerStatusUnknown", "Unknown"})
"""The kubelet and containerd report these, with an invented exit code, for a container whose exit they missed."""


@dataclass(frozen=True, slots=True)
class Exited:
    """The kubelet saw the job finish. `code` is the first nonzero exit code, or 0."""

    code: int


@dataclass(frozen=True, slots=True)
class NeverStarted:
    """The pod was deleted before it had a node, and the API server never binds a deleted pod."""


@dataclass(frozen=True, slots=True)
class Unproven:
    """The result may never be reported.

    Attributes:
        grace_s: how long this state is normal; None if the outcome is unknown immediately.
    """

    why: str
    grace_s: float | None = None


def assess(pod: Pod) -> Exited | NeverStarted | Unproven | None:
    """Return what a pod's state proves; None while it is waiting or running normally.

    `Exited` needs observed container exits, and `NeverStarted` a deletion before the pod had a node. Any other
    finished or deleted pod, or one on an unreachable node, is `Unproven`.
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


def _assess_terminal(pod: Pod) -> Exited | Unproven:
    """Return the result of a Succeeded or Failed pod, if its container statuses account for the whole job."""
    main = [pod.status_of(each) for each in pod.spec.containers]
    codes = [_observed_exit_code(each) for each in main]
    if not any(each.state.running for each in pod.statuses):
        if codes and None not in codes:
            if any(each.restart_count or each.last_state.terminated for each in main):
                return Unproven("the kubelet started a container more than once")
            return Exited(next(filter(None, codes), 0))
        init = (pod.status_of(each) for each in pod.spec.init_containers if each.restart_policy != "Always")
        init_failure = next(filter(None, map(_observed_exit_code, init)), None)
        if init_failure is not None and all(map(_was_never_created, main)):
            return Exited(init_failure)
    return Unproven(f"the pod is marked {pod.status.phase}, but the kubelet did not see every container exit")


def _observed_exit_code(status: ContainerStatus) -> int | None:
    """Return a container's exit code, only if the container runtime observed it."""
    terminated = status.state.terminated
    if terminated is None or terminated.reason in _PLACEHOLDER_REASONS or not terminated.container_id:
        return None
    return terminated.exit_code


def _was_never_created(status: ContainerStatus) -> bool:
    """Return whether a container is reported as waiting, with no trace of an earlier start."""
    has_history = status.container_id or status.restart_count or status.last_state.terminated
    return status.state.waiting is not None and not has_history


def _is_node_unreachable(pod: Pod) -> bool:
    """Return whether the phase is Unknown, or Ready is cleared without ContainersReady, as the node controller does.

    That controller leaves an unready pod unchanged, so this misses one that is starting or has an exited container.
    """
    ready = pod.condition("Ready")
    is_cleared = ready.status == "False" and ready.reason != "ReadinessGatesNotReady"
    return pod.status.phase == "Unknown" or (is_cleared and pod.condition("ContainersReady").status == "True")
