"""Conditions of the pods that run jobs."""

from collections.abc import Iterator
from typing import Final

from fencepost.conditions.definition import Catalog, Finding
from fencepost.manual import cite
from fencepost.models.status.cluster import StatusForm
from fencepost.models.status.conditions import UntrackedPodForm
from fencepost.worker.protocol.adoption import CLUSTER_ANNOTATION, STOPPED_STATES

_PAGE: Final = cite("docs/jobs/kubernetes-pods.md")
_STATES: Final = {
    "stopped": "stopped without an exit code, and may have done its work",
    "not_started": "never started",
    "unfinished": "is running or waiting to start",
}

catalog: Final = Catalog()


@catalog.define(
    "untracked_pod",
    "warning",
    subject="pod",
    cause="A job's pod exists, but the cluster has no record of its attempt, as after a restore.",
    next_step=f"Check what the job did before you run that work again, and then delete the pod; see {_PAGE}.",
    notify_after_s=None,
)
def _untracked_pod(status: StatusForm) -> Iterator[Finding]:
    for pod in status.untracked_pods or ():
        name = f"{pod.kubernetes_namespace}/{pod.name}"
        state = _STATES.get(pod.state, "may still be running")
        if pod.exit_code is not None:
            state = f"exited with code {pod.exit_code}"
        cause = f"Pod {name} of {pod.namespace}/{pod.schedule} {state}, but the cluster has no record of that attempt."
        yield Finding(cause, name, pod.namespace, next_step=_next_step(pod, status.cluster_id))


def _next_step(pod: UntrackedPodForm, cluster_id: str) -> str:
    where = f"-n {pod.kubernetes_namespace} {pod.name}"
    if pod.state == "unfinished":
        return "Let it finish before you decide whether to run that work again."
    if pod.state not in STOPPED_STATES:
        return f"Its node has not confirmed a stop; see {_PAGE}."
    if not pod.is_marked:
        return (
            "It does not name its cluster. Unless another Fencepost cluster launched it, run"
            f" `kubectl annotate pod {where} {CLUSTER_ANNOTATION}={cluster_id}`, so that it can be deleted."
        )
    if pod.is_deleted:
        return "It is being removed. If it stays, look for `pod_cleanup_failed` in the workers' logs."
    if pod.state == "not_started":
        return f"Remove it with `kubectl delete pod {where}`."
    return f"Read `kubectl logs {where}` before you run that work again, then `kubectl delete pod {where}`."
