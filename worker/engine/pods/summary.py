"""Describes a pod that this worker does not follow, in case the cluster has no record of it. All functions are pure."""

import msgspec

from fencepost.worker.engine.pods.evidence import Exited, NeverStarted, Stopped, Unproven, assess
from fencepost.worker.engine.pods.model import GENERATION_ANNOTATION, SCHEDULE_ANNOTATION, Pod
from fencepost.worker.protocol.adoption import CLUSTER_ANNOTATION, MAX_SCHEDULE_CHARS, PodSummary


def generation_of(pod: Pod, cluster_id: str) -> int | None:
    """Return the generation in which this cluster launched a pod; None if the pod does not show that it did."""
    annotations = pod.metadata.annotations
    if annotations.get(CLUSTER_ANNOTATION) != cluster_id:
        return None
    try:
        return int(annotations.get(GENERATION_ANNOTATION, ""))
    except ValueError:
        return None


def summarize(pod: Pod, cluster_id: str, generation: int) -> PodSummary | None:
    """Return what the owner may report of a pod; None if it belongs to another cluster or a later generation."""
    marked_for = pod.metadata.annotations.get(CLUSTER_ANNOTATION)
    if marked_for not in {None, cluster_id}:
        return None
    if (generation_of(pod, cluster_id) or 0) > generation:
        return None
    namespace, _, schedule = pod.metadata.annotations.get(SCHEDULE_ANNOTATION, "").partition("/")
    result = assess(pod)
    fields = {
        "kubernetes_namespace": pod.metadata.namespace,
        "name": pod.metadata.name,
        "namespace": namespace,
        "schedule": schedule[:MAX_SCHEDULE_CHARS],
        "state": _state_of(pod),
        "exit_code": result.code if isinstance(result, Exited) else None,
        "is_marked": marked_for is not None,
        "is_deleted": pod.is_deleted,
    }
    try:
        return msgspec.convert(fields, PodSummary)
    except msgspec.ValidationError:  # someone edited the annotations, and the owner would refuse every poll
        return None


def _state_of(pod: Pod) -> str:
    match assess(pod):
        case Exited():
            return "exited"
        case Stopped():
            return "stopped"
        case NeverStarted():
            return "not_started"
        case Unproven():
            return "unconfirmed"
        case None:
            return "not_started" if pod.is_gated else "unfinished"
