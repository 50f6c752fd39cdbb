"""Builds an attempt's Pod manifest and checks what admission webhooks made of it. All functions are pure."""

import hashlib
import re
from collections.abc import Mapping
from typing import Any

from fencepost.worker.engine.commands.command import attempt_environment
from fencepost.worker.engine.pods.model import (
    ATTEMPT_LABEL,
    FINALIZER,
    GATE,
    GENERATION_ANNOTATION,
    RUN_LABEL,
    SCHEDULE_ANNOTATION,
    TIMEOUT_ANNOTATION,
    WORKER_LABEL,
    AttemptKey,
    Pod,
)
from fencepost.worker.protocol import Claim, PodTarget
from fencepost.worker.protocol.adoption import CLUSTER_ANNOTATION
from fencepost.worker.protocol.pod_rules import CONTAINER_LISTS


def worker_label(ledger_id: str) -> str:
    """Return the label value that marks a ledger's pods. It is a hash, because the ledger ID authorizes reports."""
    return hashlib.sha256(f"pods/{ledger_id}".encode()).hexdigest()[:32]


def attempt_of(pod: Pod) -> AttemptKey | None:
    """Return the attempt that a pod was created for; None if its name and labels disagree, as in a manual copy."""
    worker, run_id, attempt = (pod.metadata.labels.get(name, "") for name in (WORKER_LABEL, RUN_LABEL, ATTEMPT_LABEL))
    if attempt.isdecimal() and pod.metadata.name.endswith(_name_suffix(worker, run_id, int(attempt))):
        return run_id, int(attempt)
    return None


def build_manifest(claim: Claim, token: int, *, worker: str, namespace: str, account: str) -> dict[str, Any]:
    """Return the gated Pod for a claim. `token` is the fencing token and `worker` the result of `worker_label`."""
    target, binding = claim.target, claim.binding
    assert isinstance(target, PodTarget), "engines get targets of their kind"
    spec = dict(target.spec or {"containers": [_single_container(target)]})
    variables = target.env | attempt_environment(claim, token)
    for key in spec.keys() & CONTAINER_LISTS:
        spec[key] = [_with_variables(container, variables) for container in spec[key]]
    spec |= {"restartPolicy": "Never", "schedulingGates": [{"name": GATE}], "serviceAccountName": account}
    annotations = {
        SCHEDULE_ANNOTATION: f"{binding.namespace}/{claim.schedule}",
        CLUSTER_ANNOTATION: binding.cluster_id,
        GENERATION_ANNOTATION: str(binding.generation),
    }
    if target.timeout_ms is not None:
        annotations[TIMEOUT_ANNOTATION] = str(target.timeout_ms)
    prefix = re.sub(r"[^a-z0-9]+", "-", claim.schedule)[:40].strip("-") or "job"
    metadata = {
        "name": prefix + _name_suffix(worker, binding.run_id, binding.attempt),
        "namespace": namespace,
        "labels": target.labels
        | {WORKER_LABEL: worker, RUN_LABEL: binding.run_id, ATTEMPT_LABEL: str(binding.attempt)},
        "annotations": target.annotations | annotations,
        "finalizers": [FINALIZER],
    }
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}


def unsafe_mutation(pod: Pod) -> str | None:
    """Describe a change made during admission that breaks at-most-once execution. Plain injected sidecars are allowed."""
    if not pod.is_gated:
        return "removed the pod's scheduling gate"
    if FINALIZER not in pod.metadata.finalizers or attempt_of(pod) is None:
        return "changed the pod's finalizer, name or labels"
    jobs = [*pod.spec.containers, *(each for each in pod.spec.init_containers if each.restart_policy != "Always")]
    # A sidecar's rule can restart all of the pod's containers.
    has_rules = any(each.restart_policy_rules for each in (*pod.spec.containers, *pod.spec.init_containers))
    restarts = has_rules or any(each.restart_policy != "Never" for each in jobs)
    return "enabled container restarts" if restarts or pod.spec.restart_policy != "Never" else None


def _name_suffix(worker: str, run_id: str, attempt: int) -> str:
    """Return a hyphen and a deterministic hash that makes the pod's name unique to this worker and attempt."""
    return "-" + hashlib.sha256(f"{worker}/{run_id}/{attempt}".encode()).hexdigest()[:20]


def _single_container(target: PodTarget) -> dict[str, Any]:
    """Return the container of a target that is given as an image."""
    return {
        "name": "job",
        "image": target.image,
        "command": list(map(_escape_expansion, target.command)),
        "args": list(map(_escape_expansion, target.args)),
        "resources": target.resources,
    }


def _with_variables(container: Mapping[str, Any], variables: Mapping[str, str]) -> dict[str, Any]:
    """Return a container with literal variables that override its own. They come first, so its own can refer to them."""
    added = [{"name": name, "value": _escape_expansion(value)} for name, value in variables.items()]
    return {**container, "env": added + [each for each in container.get("env", ()) if each["name"] not in variables]}


def _escape_expansion(text: str) -> str:
    """Protect text from the kubelet, which expands `$(NAME)` and reduces `$$` to `$`."""
    return text.replace("$", "$$")
