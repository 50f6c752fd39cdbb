"""Accounts for every field of a CronJob: translated, harmless, noted, or else blocking. Pure."""

from collections.abc import Iterator, Mapping
from typing import Any, Final

from msgspec import Struct

from fencepost.schedules.importing.job import Review

_HARMLESS: Final = frozenset(
    {"apiVersion", "kind", "status", "imagePullPolicy", "imagePullSecrets", "restartPolicy"}
    | {"successfulJobsHistoryLimit", "failedJobsHistoryLimit", "ttlSecondsAfterFinished"}
    | {"terminationMessagePath", "terminationMessagePolicy"}
)
_SERVER_DEFAULTS: Final = {
    "completionMode": "NonIndexed",
    "dnsPolicy": "ClusterFirst",
    "schedulerName": "default-scheduler",
    "serviceAccount": "default",
    "serviceAccountName": "default",
    "terminationGracePeriodSeconds": 30,
}
_NOTED: Final = frozenset(
    {"affinity", "nodeName", "nodeSelector", "tolerations", "topologySpreadConstraints", "schedulerName", "os"}
    | {"priority", "priorityClassName", "preemptionPolicy", "resources", "runtimeClassName", "securityContext"}
    | {"dnsPolicy", "hostNetwork", "hostPID", "hostIPC", "hostname", "ports", "enableServiceLinks", "volumes"}
    | {"automountServiceAccountToken", "terminationGracePeriodSeconds", "podReplacementPolicy", "optional"}
    | {"livenessProbe", "readinessProbe", "startupProbe", "stdin", "tty"}
)
_ADVICE: Final = {
    "envFrom": "add the variables to command.env",
    "initContainers": "run their commands first",
    "podFailurePolicy": "use retry.on_exit_codes",
    "serviceAccount": "give the job its credentials",
    "serviceAccountName": "give the job its credentials",
    "volumeMounts": "provide these paths on the workers",
}


def review_fields(document: Mapping[str, Any], parsed: Struct, review: Review, *, skip_template: bool = False) -> None:
    """Add a note or blocker to `review` for each significant field of `document` that `parsed` lacks.

    Pass `skip_template` if the pod template was translated as a whole.
    """
    # The CronJob's own labels and annotations do not affect its runs.
    skipped = {"metadata", "template"} if skip_template else {"metadata"}
    noted = []
    for key, value in _dropped_fields(document, parsed, skipped):
        if key in _HARMLESS or value in (None, "", [], {}, _SERVER_DEFAULTS.get(key)):
            continue
        if key == "metadata":
            if isinstance(value, dict) and value.get("annotations"):
                noted.append("Job annotations" if skip_template else "template annotations")
        elif key in _NOTED or value is False:
            noted.append(key)
        else:
            items = value if isinstance(value, list) else []
            paths = "".join(f" {each['mountPath']}" for each in items if isinstance(each, dict) and "mountPath" in each)
            review.block(f"{key}{paths} is not translated; {_ADVICE.get(key, 'check whether the job needs it')}")
    if noted:
        review.note(f"not translated: {', '.join(dict.fromkeys(noted))}")


def _dropped_fields(raw: object, parsed: object, skipped: set[str]) -> Iterator[tuple[str, object]]:
    """Recursively yield the keys and values that parsing ignored, except within the `skipped` fields."""
    if isinstance(raw, list) and isinstance(parsed, list):
        for pair in zip(raw, parsed, strict=True):
            yield from _dropped_fields(*pair, skipped)
    elif isinstance(raw, dict) and isinstance(parsed, Struct):
        attributes = dict(zip(parsed.__struct_encode_fields__, parsed.__struct_fields__, strict=True))
        for key, value in raw.items():
            if key not in attributes:
                yield key, value
            elif key not in skipped:
                yield from _dropped_fields(value, getattr(parsed, attributes[key]), skipped)
