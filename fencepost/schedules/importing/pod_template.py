"""Translates a CronJob's pod template to a pod target. Pure."""

import json
import math
import re
from typing import Any, Final

import msgspec
from msgspec import Struct

from fencepost.schedules.importing.job import Review, Untranslatable
from fencepost.schedules.importing.pipelines import note_inner_pipeline
from fencepost.worker.protocol.pod_rules import probe_warning
from fencepost.worker.protocol.targets import PodTarget

HEADER: Final = """\
# A worker's [[kubernetes.allow]] must list each Kubernetes namespace and service account.
# Kubernetes validates each pod spec at launch. Keep the Secrets, ConfigMaps and volumes that it refers to.
# Pods lack the Job controller's labels, such as job-name. A lost pod makes its run Unknown and is not replaced.
# Missed occurrences are caught up for at most 30 days."""

_IMAGE: Final = re.compile(r"[A-Za-z0-9\[][A-Za-z0-9._:/@+\]-]*")
_JOB_LABEL: Final = re.compile(r"""['"](batch\.kubernetes\.io/[\w-]+|job-name|controller-uid)['"]""")
"""A quoted label or annotation key of the Job controller, as in a field reference or selector."""
_REPLACED_METADATA: Final = frozenset({"name", "generateName", "namespace", "creationTimestamp"})
"""Template metadata that the Job controller does not copy to its pods either."""


class _Metadata(Struct):
    labels: dict[str, str] | None = None
    annotations: dict[str, str] | None = None


class _Container(Struct):
    name: str
    image: str = ""
    command: list[str] | None = None
    args: list[str] | None = None


class _Spec(Struct, rename="camel"):
    containers: list[_Container]
    init_containers: list[_Container] | None = None
    node_selector: dict[str, str] | None = None


class _Template(Struct, forbid_unknown_fields=True):
    spec: _Spec
    metadata: _Metadata | None = None


def pod_target(template: dict[str, Any], namespace: str | None, timeout_ms: int | None, review: Review) -> PodTarget:
    """Convert a pod template to a target, changing restartPolicy OnFailure to Never and adding caveats to `review`.

    Fields that pod targets forbid, such as `nodeName`, are kept so that validation flags the job for review.

    Raises:
        Untranslatable: the template is malformed.
    """
    try:
        parsed = msgspec.convert(template, _Template)
    except (msgspec.ValidationError, UnicodeEncodeError) as error:
        raise Untranslatable(f"invalid pod template: {error}") from error
    copy = _toml_copy(template, "template")
    spec, metadata = copy["spec"], copy.get("metadata", {})
    labels, annotations = metadata.pop("labels", {}), metadata.pop("annotations", {})
    for key, value in metadata.items():
        if value and key not in _REPLACED_METADATA:
            review.block(f"template.metadata.{key} is not translated; check whether the job needs it")
    _check_images(parsed.spec, review)
    for container in (*(parsed.spec.init_containers or ()), *parsed.spec.containers):
        note_inner_pipeline([*(container.command or ()), *(container.args or ())], review)
    for label in _JOB_LABEL.findall(json.dumps(spec)):
        if label not in labels:
            review.block(
                f"the spec mentions {label}, which only a Job's pods have; set it in pod.labels or use FENCEPOST_RUN_ID"
            )
    if spec.get("restartPolicy") == "OnFailure":
        spec["restartPolicy"] = "Never"
        review.note(
            "restartPolicy was OnFailure; each retry is now a new pod, which reruns all its containers with fresh emptyDir volumes"
        )
    if not namespace:
        review.note("the manifest has no namespace; set pod.namespace, or the worker uses the first that it allows")
    target = PodTarget(
        spec=spec,
        namespace=namespace or None,
        # The worker's default account could have more privileges than the one that Kubernetes chose.
        service_account=None if spec.get("serviceAccountName") or spec.get("serviceAccount") else "default",
        labels=labels,
        annotations=annotations,
        timeout_ms=timeout_ms,
    )
    if warning := probe_warning(target):
        review.note(warning)
    return target


def _check_images(spec: _Spec, review: Review) -> None:
    for container in (*(spec.init_containers or ()), *spec.containers):
        if not _IMAGE.fullmatch(container.image):
            review.block(f"container {container.name} has the invalid image {container.image!r}; fill it in")


def _toml_copy(value: object, path: str) -> Any:  # noqa: ANN401 - it has the shape of `value`
    """Copy a YAML value without null fields, which Kubernetes treats as absent.

    Raises:
        Untranslatable: part of the value at `path` cannot be expressed in both JSON and TOML.
    """
    match value:
        case dict() if all(isinstance(key, str) for key in value):
            return {key: _toml_copy(each, f"{path}.{key}") for key, each in value.items() if each is not None}
        case list():
            return [_toml_copy(each, f"{path}[{index}]") for index, each in enumerate(value)]
        case str():
            return value
        case int() if abs(value) < 1 << 63:
            return value
        case float() if math.isfinite(value):
            return value
        case _:
            raise Untranslatable(f"{path} is empty or has an invalid key or value; quote it or remove it")
