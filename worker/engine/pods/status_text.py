"""Describes a pod's state for `fencepost show`."""

from collections.abc import Iterator
from typing import Final

from fencepost.worker.engine.pods.model import ContainerStatus, Pod

_ROUTINE_WAITS: Final = frozenset({"", "ContainerCreating", "PodInitializing"})
_MAX_MESSAGE: Final = 300


def describe(pod: Pod) -> str:
    """Return one line with the pod's name, node, problems and container states."""
    node = f" on node {pod.spec.node_name}" if pod.spec.node_name else ""
    details = "; ".join([*problems(pod), *filter(None, map(_describe_container, pod.statuses))])
    return f"pod {pod.qualified_name}{node}: {details or 'no container is reported as started'}"


def problems(pod: Pod) -> Iterator[str]:
    """Yield the reasons that Kubernetes gives for delaying or interrupting a pod."""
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


def _describe_container(status: ContainerStatus) -> str:
    """Describe a running or terminated container; return "" for a waiting one."""
    terminated = status.state.terminated
    if terminated is None:
        return f"container {status.name} was last reported running" if status.state.running else ""
    if terminated.reason == "OOMKilled":
        return f"container {status.name} ran out of memory (OOMKilled); check resources.limits.memory"
    return f"container {status.name} has exit code {terminated.exit_code}{_format_cause(terminated.reason, terminated.message)}"


def _format_cause(reason: str, message: str) -> str:
    """Return " (REASON: MESSAGE)", shortened to one line; "" if both are empty."""
    text = ": ".join(filter(None, (reason, " ".join(message.split()))))[:_MAX_MESSAGE]
    return f" ({text})" if text else ""
