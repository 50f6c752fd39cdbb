"""The rules that a pod target must satisfy to run at most once. Kubernetes validates everything else."""

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

from fencepost.worker.protocol.targets import PodTarget

RESERVED_PREFIX: Final = "fencepost/"
"""The prefix of the labels and annotations that the worker sets."""
CONTAINER_LISTS: Final = ("initContainers", "containers")
NAMESPACE_NAME: Final = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")
ACCOUNT_NAME: Final = re.compile(r"[a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?")

Keys = tuple[str | int, ...]
Violation = tuple[Keys, str]
"""The path of a key within the target, and what is wrong with it."""

_QUANTITY: Final = re.compile(r"\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9]+)?")
_NO_RESTARTS: Final = "Kubernetes would restart the container without a permit; remove it and use the schedule's retry"
_RESERVED_VARIABLE: Final = "variable names that start with FENCEPOST_ are reserved"
_UNSUPPORTED: Final = {
    "nodeName": "it bypasses the scheduling gate that prevents duplicate starts; use nodeSelector or affinity",
    "schedulingGates": "Fencepost manages the pod's scheduling gates; remove it",
    "ephemeralContainers": "a pod cannot be created with ephemeral containers; remove it",
}


def first_violation(target: PodTarget) -> Violation | None:
    """Return the first reason to reject a pod target, or None if it is valid."""
    return next(_violations(target), None)


def probe_warning(target: PodTarget) -> str | None:
    """Return a warning if a probe can stop a container of a well-formed target, which leaves no trace in the pod's status."""
    for container in (target.spec or {}).get("containers", ()):
        for probe in ("livenessProbe", "startupProbe"):
            if container.get(probe):
                return (
                    f"container {container['name']} has a {probe}, so a job that it stops is recorded as Succeeded if it"
                    " exits with 0; exit nonzero on SIGTERM, or replace the probe with pod.timeout"
                )
    return None


def named_accounts(target: PodTarget) -> list[Any]:
    """Return every service account that a target names, including through the deprecated `spec.serviceAccount`."""
    spec = target.spec or {}
    named = (target.service_account, spec.get("serviceAccountName"), spec.get("serviceAccount"))
    return [each for each in named if each not in (None, "")]


def _violations(target: PodTarget) -> Iterator[Violation]:
    """Yield the problems of a target's form, identity, resources, variables and metadata."""
    if (target.image is None) == (target.spec is None):
        yield (), "write exactly one of image and spec"
    if target.image is not None and target.image.split() != [target.image]:
        yield ("image",), 'expected an image reference without spaces, such as "debian:13"'
    if target.spec is not None:
        for key in ("command", "args", "resources"):
            if getattr(target, key):
                yield (key,), "applies only with image; set it on a container in spec"
        yield from _spec_violations(target.spec)
    yield from _identity_violations(target)
    yield from _resource_violations(target)
    for name in target.env:
        if name.startswith("FENCEPOST_"):
            yield ("env", name), _RESERVED_VARIABLE
    for key in ("labels", "annotations"):
        if any(name.startswith(RESERVED_PREFIX) for name in getattr(target, key)):
            yield (key,), f"keys that start with {RESERVED_PREFIX} are reserved"


def _resource_violations(target: PodTarget) -> Iterator[Violation]:
    """Yield the requests and limits that are not Kubernetes quantities."""
    for section, amounts in target.resources.items():
        for name, amount in amounts.items():
            if not _QUANTITY.fullmatch(str(amount).strip()):
                yield ("resources", section, name), 'expected a Kubernetes quantity, such as 2, "500m" or "1Gi"'


def _identity_violations(target: PodTarget) -> Iterator[Violation]:
    """Yield the problems of a target's Kubernetes namespace and service account."""
    if target.namespace is not None and not NAMESPACE_NAME.fullmatch(target.namespace):
        yield ("namespace",), "invalid Kubernetes namespace: use up to 63 lowercase letters, digits and hyphens"
    accounts = named_accounts(target)
    if not all(isinstance(each, str) and ACCOUNT_NAME.fullmatch(each) for each in accounts):
        yield (), "invalid service account name: use lowercase letters, digits, hyphens and dots"
    elif len(set(accounts)) > 1:
        yield (), "service_account, spec.serviceAccountName and spec.serviceAccount differ; keep only one"


def _spec_violations(spec: Mapping[str, Any]) -> Iterator[Violation]:
    """Yield the fields of a full pod spec that are malformed or could start a container without a permit."""
    for key, problem in _UNSUPPORTED.items():
        if spec.get(key):
            yield ("spec", key), problem
    if spec.get("restartPolicy", "Never") != "Never":
        yield ("spec", "restartPolicy"), _NO_RESTARTS
    if not spec.get("containers"):
        yield ("spec",), "containers must list at least one container"
    for key in CONTAINER_LISTS:
        if not _is_list_of_named_tables(spec.get(key, [])):
            yield ("spec", key), "expected a list of tables, each with a name"
            continue
        for index, container in enumerate(spec.get(key, [])):
            yield from _container_violations(container, ("spec", key, index))


def _container_violations(container: Mapping[str, Any], keys: Keys) -> Iterator[Violation]:
    """Yield the restart settings and invalid variables of the container at path `keys`."""
    if container.get("restartPolicy", "Never") != "Never":
        yield (*keys, "restartPolicy"), _NO_RESTARTS
    if container.get("restartPolicyRules"):
        yield (*keys, "restartPolicyRules"), _NO_RESTARTS
    variables = container.get("env", [])
    if not _is_list_of_named_tables(variables):
        yield (*keys, "env"), 'expected a list such as [{ name = "MODE", value = "full" }]'
    elif any(each["name"].startswith("FENCEPOST_") for each in variables):
        yield (*keys, "env"), _RESERVED_VARIABLE


def _is_list_of_named_tables(value: object) -> bool:
    """Return whether the value is a list of dicts that each have a string `name`."""
    return isinstance(value, list) and all(
        isinstance(each, dict) and isinstance(each.get("name"), str) for each in value
    )
