"""Describes a pod's state for `fencepost show`."""

from collections.abc import Iterator, Mapping
from typing import Final

from fencepost.worker.engine.pods.model import ContainerStatus, Event, Pod

_ROUTINE_WAITS: Final = frozenset({"", "ContainerCreating", "PodInitializing"})
_MAX_MESSAGE: Final = 300


def describe(pod: Pod) -> str:
    """Return one line with the pod's name, node, problems and container states."""
    node = f" on node {pod.spec.node_name}" if pod.spec.node_name else ""
    details = "; ".join([*problems(pod), *filter(None, map(_describe_container, pod.statuses))])
    return f"pod {pod.qualified_name}{node}: {details or 'no container is reported as running'}"


def updated_history(history: Mapping[str, str], pod: Pod, waits: str, now: str) -> dict[str, str]:
    """Add what a later status may no longer show: when each container was first seen running, and why the pod waits.

    The keys are container names, and "" for the latest `waits`.
    """
    running = {
        each.name: f"container {each.name} was seen running at {now}" for each in pod.statuses if each.state.running
    }
    return {**running, **history, **({"": waits} if waits else {})}


def problems(pod: Pod) -> Iterator[str]:
    """Yield the reasons that Kubernetes gives for delaying or interrupting a pod."""
    if pod.is_node_out_of_service:
        yield "its node was tainted out-of-service, which does not prove that the node is off"
    scheduled, disruption = pod.condition("PodScheduled"), pod.condition("DisruptionTarget")
    if scheduled.status == "False" and scheduled.reason != "SchedulingGated":
        yield f"cannot be scheduled{_format_cause(scheduled.reason, scheduled.message)}"
    if pod.spec.scheduling_gates and not pod.is_gated:
        yield f"held by scheduling gate {pod.spec.scheduling_gates[0].get('name')}"
    if pod.status.reason:
        yield f"stopped by Kubernetes{_format_cause(pod.status.reason, pod.status.message)}"
    elif disruption.status == "True":
        yield f"evicted{_format_cause(disruption.reason, disruption.message)}"
    for each in pod.statuses:
        if (waiting := each.state.waiting) and waiting.reason not in _ROUTINE_WAITS:
            yield f"container {each.name} cannot start{_format_cause(waiting.reason, waiting.message)}"
    if pod.wait_cause:
        yield pod.wait_cause


def is_waiting_silently(pod: Pod) -> bool:
    """Return whether a pod waits on its node for a container to start, and its status gives no reason."""
    return (
        pod.status.phase == "Pending"
        and bool(pod.spec.node_name)
        and not any(each.state.running or each.has_earlier_start for each in pod.statuses)
        and all(each.state.waiting.reason in _ROUTINE_WAITS for each in pod.statuses if each.state.waiting)
    )


def describe_wait(pod: Pod, warning: Event | None, waited_s: float) -> str:
    """Describe a silent wait by the pod's latest warning, or else by where to look."""
    if warning is not None:
        return f"waiting for a container to start{_format_cause(warning.reason, warning.message)}"
    command = f"kubectl describe pod -n {pod.metadata.namespace} {pod.metadata.name}"
    return f"waiting for over {waited_s:g} s for a container to start; see `{command}`"


def _describe_container(status: ContainerStatus) -> str:
    """Describe a container that has or may have started; return "" for any other."""
    name, running, terminated = f"container {status.name}", status.state.running, status.state.terminated
    if running is None and status.observed_exit_code is None:
        return _describe_missing_exit(status)
    if status.has_earlier_start:
        name += " was started more than once, and"
    if terminated is None:
        return f"{name} was last reported running{f', since {running.started_at}' if running and running.started_at else ''}"
    if terminated.reason == "OOMKilled":
        return f"{name} ran out of memory (OOMKilled); check resources.limits.memory"
    return f"{name} has exit code {terminated.exit_code}{_format_cause(terminated.reason, terminated.message)}"


def _describe_missing_exit(status: ContainerStatus) -> str:
    """Describe a container that is neither running nor known to have exited. A placeholder exit code is left out."""
    terminated = status.state.terminated or status.last_state.terminated
    cause = _format_cause(terminated.reason if terminated else "", "")
    if status.has_earlier_start or (terminated and terminated.started_at):
        return f"container {status.name} ran, but the node lost its exit status{cause}"
    return f"container {status.name} has no exit status, and may or may not have run{cause}" if terminated else ""


def _format_cause(reason: str, message: str) -> str:
    """Return " (REASON: MESSAGE)", shortened to one line; "" if both are empty."""
    text = ": ".join(filter(None, (reason, " ".join(message.split()))))[:_MAX_MESSAGE]
    return f" ({text})" if text else ""
