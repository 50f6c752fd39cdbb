"""Job targets and endpoints: the description of the work that a worker launches.

A target's JSON is hashed, so a new field must default to `UNSET`. Such a field is an *extension*. Workers list the
extensions they support in every poll, and the owner assigns a run only to a worker that supports all those it uses.
"""

from collections.abc import Mapping
from typing import Annotated, Any, Final, Literal, cast, get_args

from msgspec import UNSET, Meta, Struct, UnsetType
from msgspec.structs import fields

MAX_SECRETS: Final = 2
NAME_PATTERN: Final = r"[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?"
UNPRIVILEGED: Final = "@unprivileged"
"""A `user` that means the worker's default. A worker lists it among its users unless that default is root."""
LARGEST: Final = (1 << 53) - 1  # the largest integer that every JSON parser preserves
Ordinal = Annotated[int, Meta(ge=1, le=LARGEST)]
Name = Annotated[str, Meta(max_length=64, pattern=rf"^{NAME_PATTERN}\Z")]


class SecretName(Struct, frozen=True, forbid_unknown_fields=True):
    """A reference to a secret, which the worker reads from `secrets/NAMESPACE/NAME`. Its value is never stored or shown.

    Attributes:
        secret: the file's name; the namespace is the schedule's own.
    """

    secret: Name


Value = str | SecretName


class CommandTarget(Struct, frozen=True, forbid_unknown_fields=True, tag_field="kind", tag="command"):
    """A command to run on the worker's host; argv is never passed through a shell.

    Attributes:
        argv: the program and its arguments, run without a shell.
        env: environment variables, or secrets, to add to those that every command receives.
        cwd: working directory. Default: the worker's.
        timeout_ms: time until SIGTERM, with SIGKILL 10 s later.
        user: run as this user, with its groups and `HOME`, if the worker allows it. `@unprivileged` means the default,
            unless that is root. Default: the worker's `default_user`, or else the user that runs the worker.
        umask: the umask, as three octal digits. Default: the worker's.
        nofile: open file limit per process. Default: the worker's at startup.
        memory_mib: address space limit per process; allocations beyond it fail. Default: unlimited.
        cpu_s: CPU time after which a process is killed. Default: unlimited.
        pipefail: a pipeline fails if any of its commands does. It needs `shell`, or an `argv` such as `sh -c LINE`.
            Default: true if `shell` has a pipeline.
    """

    argv: Annotated[tuple[str, ...], Meta(min_length=1)]
    env: dict[str, Value] = {}
    cwd: str | None = None
    timeout_ms: Ordinal | None = None
    user: Annotated[str, Meta(min_length=1, max_length=64)] | None = None
    umask: Annotated[str, Meta(pattern=r"^[0-7]{3}\Z")] | None = None
    nofile: Ordinal | None = None
    memory_mib: Annotated[int, Meta(ge=1, le=1 << 30)] | None = None
    cpu_s: Annotated[int, Meta(ge=1, le=1 << 30)] | None = None
    pipefail: bool | UnsetType = UNSET


class WebhookTarget(Struct, frozen=True, forbid_unknown_fields=True, tag_field="kind", tag="webhook"):
    """An HTTP request to an endpoint.

    Attributes:
        endpoint: an endpoint in the schedule's namespace.
        body: sent verbatim as UTF-8 on every attempt, up to 32 KiB.
        method: `GET` (without a body), `POST`, `PUT`, `PATCH` or `DELETE`. Default: POST.
        secret_fields: secrets that the worker adds to the body, by field name. The body must be a JSON object.
    """

    endpoint: Name
    body: str = "{}"
    method: Literal["GET", "POST", "PUT", "PATCH", "DELETE"] | UnsetType = UNSET
    secret_fields: dict[str, SecretName] | UnsetType = UNSET


def method_of(target: WebhookTarget) -> str:
    return "POST" if target.method is UNSET else target.method


ClassName = Annotated[str, Meta(max_length=256, pattern=r"^[^\s.]+(\.[^\s.]+)*\Z")]


class SharedDefaults(Struct, frozen=True, forbid_unknown_fields=True):
    """The values of the unset fields that one argument omits.

    Attributes:
        classes: for each Pydantic model class in a task's argument, the JSON text of its defaults by field.
        objects: an index into `classes` for each JSON object in the argument, depth first and by sorted key.
        computed: for each of `classes`, the unset fields whose values are in the argument, because a factory made them.
    """

    classes: list[dict[str, str]]
    objects: list[Annotated[int, Meta(ge=0, le=LARGEST)]]
    computed: list[list[str]] = []


class TaskTarget(Struct, frozen=True, forbid_unknown_fields=True, tag_field="kind", tag="task"):
    """A Python function to call on a worker that has registered it.

    Attributes:
        task: the name of a Python task, as given to `@task`.
        args: keyword arguments, which can be any JSON values, up to 64 KiB.
        timeout_ms: time until the function is asked to stop. Default: the task's if the client has imported it, or none.
        retry_on: retry only these exceptions and their subclasses. Default: the task's, or any failure; none if
            `idempotent` is false.
        unset: written by the Python client: the fields of pydantic models in `args` that the task receives as unset.
        defaults: written by the Python client instead of `unset`: the unset fields that `args` omits, by argument.
        base64_args: written by the Python client: the arguments that hold bytes as Base64. Only a worker that decodes them
            gets the run.
        store_result: only for a one-off job: store the return value, even on a worker whose task does not declare that.
            Default: as the task declares.
    """

    task: Name
    args: dict[str, Any] = {}
    timeout_ms: Ordinal | None = None
    retry_on: Annotated[tuple[ClassName, ...], Meta(max_length=64)] | UnsetType = UNSET
    unset: dict[str, Any] | UnsetType = UNSET
    defaults: dict[str, SharedDefaults] | UnsetType = UNSET
    base64_args: tuple[str, ...] | UnsetType = UNSET
    store_result: bool | UnsetType = UNSET


class RemoteTarget(Struct, frozen=True, forbid_unknown_fields=True, tag_field="kind", tag="remote"):
    """A job for a remote engine: a service that runs jobs and reports their status.

    Attributes:
        endpoint: an endpoint in the schedule's namespace.
        body: sent verbatim as UTF-8, up to 32 KiB.
        timeout_ms: time until the service is asked to stop the job.
    """

    endpoint: Name
    body: str = "{}"
    timeout_ms: Ordinal | None = None


class PodTarget(Struct, frozen=True, forbid_unknown_fields=True, tag_field="kind", tag="pod"):
    """A Kubernetes pod, given as an image or as a full pod spec.

    Attributes:
        image: the image of the pod's only container.
        command: with `image`, replaces its entrypoint; passed literally.
        args: with `image`, replaces its arguments; passed literally.
        env: variables for every container, which override those in `spec`; passed literally.
        resources: with `image`, the container's `requests` and `limits`.
        spec: a Kubernetes PodSpec, instead of `image`.
        namespace: the Kubernetes namespace. Default: the first that the worker allows.
        service_account: the pod's service account, unless `spec` names one. Default: the first that the worker allows.
        labels: the pod's labels.
        annotations: the pod's annotations.
        timeout_ms: time until the pod is deleted, including scheduling and image pulls.
    """

    image: str | None = None
    command: tuple[str, ...] = ()
    args: tuple[str, ...] = ()
    env: dict[str, str] = {}
    resources: dict[Literal["requests", "limits"], dict[str, str | int | float]] = {}
    spec: dict[str, Any] | None = None
    namespace: str | None = None
    service_account: str | None = None
    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}
    timeout_ms: Ordinal | None = None


Target = CommandTarget | WebhookTarget | TaskTarget | RemoteTarget | PodTarget


class Endpoint(Struct, frozen=True, forbid_unknown_fields=True):
    """The destination of a webhook or remote job, as configured at the time of this attempt.

    Attributes:
        headers: additional headers; they never override Fencepost's own.
        sign_with: names of the signing secrets, newest first; two during a rotation.
        timeout_ms: timeout of one request, from connecting to the end of the response.
    """

    url: Value
    timeout_ms: Ordinal
    headers: dict[str, Value] = {}
    sign_with: Annotated[tuple[Name, ...], Meta(max_length=MAX_SECRETS)] = ()


IDEMPOTENT_EXTENSION: Final = "run.idempotent"
"""Every run requires it, because an edit to `idempotent = false` can follow the launch."""
PIPEFAIL_EXTENSION: Final = "command.pipefail"
"""A worker whose host has no shell with that option omits it."""

_EXTENSION_FIELDS: Final[Mapping[str, tuple[str, ...]]] = {
    form.__struct_config__.tag: tuple(field.name for field in fields(form) if field.default is UNSET)
    for form in get_args(Target)
}


def supported_extensions() -> frozenset[str]:
    """Return the optional target fields added after 0.1.0 that this build supports, and `IDEMPOTENT_EXTENSION`."""
    target_fields = (f"{kind}.{name}" for kind, names in _EXTENSION_FIELDS.items() for name in names)
    return frozenset({*target_fields, IDEMPOTENT_EXTENSION})


def extensions_of(target: Target) -> frozenset[str]:
    """Return what a target's worker must support: the optional fields that it sets, and `IDEMPOTENT_EXTENSION`."""
    kind = cast("str", target.__struct_config__.tag)
    used = (f"{kind}.{name}" for name in _EXTENSION_FIELDS[kind] if getattr(target, name) is not UNSET)
    return frozenset({*used, IDEMPOTENT_EXTENSION})
