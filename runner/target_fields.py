"""The table that says which fields of a target are its work, and which only limit that work.

Two targets do *the same work* if they differ only in limits. The state machine and an index depend on this, so the role
of a released field can change only with a cluster version.
"""

import shlex
from collections.abc import Hashable, Mapping
from enum import Enum, auto
from typing import Any, Final

from msgspec import json, to_builtins

from fencepost.runner.program_name import descriptive_name
from fencepost.worker.protocol import CommandTarget, PodTarget, Target, TaskTarget
from fencepost.worker.protocol.kinds import Kind, endpoint_of, kind_of


class Role(Enum):
    """What a field of a target means to a comparison."""

    ACTION = auto()
    """Work: what the job runs, with its arguments."""
    SETTING = auto()
    """Work too, because it can select the customer or the account: a variable, a user or an image."""
    LIMIT = auto()
    """Bounds the work, or decides whether it has failed and when to retry it."""


FIELD_ROLES: Final[Mapping[Kind, Mapping[str, Role]]] = {
    "command": {
        "argv": Role.ACTION,
        "env": Role.SETTING,
        "cwd": Role.SETTING,
        "user": Role.SETTING,
        "umask": Role.SETTING,
        "timeout_ms": Role.LIMIT,
        "nofile": Role.LIMIT,
        "memory_mib": Role.LIMIT,
        "cpu_s": Role.LIMIT,
        "pipefail": Role.LIMIT,
    },
    "webhook": {
        "endpoint": Role.ACTION,
        "body": Role.ACTION,
        "method": Role.SETTING,
        "secret_fields": Role.SETTING,
    },
    "task": {
        "task": Role.ACTION,
        "args": Role.ACTION,
        "unset": Role.SETTING,
        "defaults": Role.SETTING,
        "base64_args": Role.SETTING,
        "store_result": Role.SETTING,  # no schedule has it
        "timeout_ms": Role.LIMIT,
        "retry_on": Role.LIMIT,
    },
    "remote": {
        "endpoint": Role.ACTION,
        "body": Role.ACTION,
        "timeout_ms": Role.LIMIT,
    },
    "pod": {
        "command": Role.ACTION,
        "args": Role.ACTION,
        "image": Role.SETTING,
        "spec": Role.SETTING,  # apart from the limits inside it, which are listed below
        "env": Role.SETTING,
        "namespace": Role.SETTING,
        "service_account": Role.SETTING,
        "labels": Role.SETTING,
        "annotations": Role.SETTING,
        "resources": Role.LIMIT,
        "timeout_ms": Role.LIMIT,
    },
}

_LIMITS: Final = {
    kind: [name for name, role in roles.items() if role is Role.LIMIT] for kind, roles in FIELD_ROLES.items()
}

POD_SPEC_LIMITS: Final = ("activeDeadlineSeconds", "resources")
"""The limits in a pod's `spec`. Each container of `CONTAINER_LISTS` also has its own `resources`."""
CONTAINER_LISTS: Final = ("containers", "initContainers")


def work_fields(target: Target) -> dict[str, Any]:
    """Return a target as JSON, with its kind and without its limits."""
    fields: dict[str, Any] = to_builtins(target)
    for name in _LIMITS[kind_of(target)]:
        fields.pop(name, None)
    if isinstance(target, PodTarget) and target.spec is not None:
        fields["spec"] = _without_pod_limits(target.spec)
    return fields


def work_of(target: Target) -> bytes:
    """Return a value that is equal for two targets that do the same work."""
    return json.encode(work_fields(target), order="sorted")


def task_or_work_of(target: Target) -> str | bytes:
    """Like `work_of`, but also equal for all calls of one task, whatever their arguments."""
    return target.task if isinstance(target, TaskTarget) else work_of(target)


def action_of(target: Target) -> bytes:
    """Like `work_of`, but also ignore the settings."""
    fields = work_fields(target)
    action: object
    if isinstance(target, PodTarget):
        # A deployment usually changes the image, so that counts only if nothing else names the work.
        action = (*target.command, *target.args) or (fields["image"], fields["spec"])
    else:
        action = [fields[name] for name, role in FIELD_ROLES[kind_of(target)].items() if role is Role.ACTION]
    return json.encode(action, order="sorted")


def program_of(target: Target) -> Hashable:
    """Like `task_or_work_of`, but also ignore a command's arguments and settings, and a request's body."""
    if isinstance(target, CommandTarget):
        return descriptive_name(shlex.join(target.argv))  # a shell or an interpreter does not identify the work
    return kind_of(target), endpoint_of(target) or task_or_work_of(target)


def _without_pod_limits(spec: Mapping[str, Any]) -> dict[str, Any]:
    kept = {key: value for key, value in spec.items() if key not in POD_SPEC_LIMITS}
    for key in CONTAINER_LISTS:
        if isinstance(containers := kept.get(key), list):
            kept[key] = [_without_resources(each) for each in containers]
    return kept


def _without_resources(container: object) -> object:
    if not isinstance(container, Mapping):
        return container  # the state machine must not raise on any spec
    return {key: value for key, value in container.items() if key != "resources"}
