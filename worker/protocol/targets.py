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
        argv: program and arguments, at least the program.
        env: variables added to PATH, HOME, USER, LOGNAME, SHELL, LANG, LC_*, TZ and FENCEPOST_*.
        cwd: working directory, or None for the worker's own.
        timeout_ms: how long it may run, milliseconds, or None for no limit.
        user: user to run as, which the worker's configuration must allow; None for the worker's user.
        umask: octal umask; None for the worker's.
        nofile: open file limit per process; None to inherit the worker's original limit.
        memory_mib: address space limit per process; None for no limit.
        cpu_s: CPU time limit per process, in seconds; None for no limit.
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


class WebhookTarget(Struct, frozen=True, forbid_unknown_fields=True, tag_field="kind", tag="webhook"):
    """An HTTP request to an endpoint.

    Attributes:
        endpoint: the name of an endpoint of the schedule's namespace.
        body: sent byte for byte as UTF-8, the same on every try.
        method: the HTTP method; POST if omitted. A GET is sent without a body.
        secret_fields: secrets that the worker adds to the body, a JSON object, by field name.
    """

    endpoint: Name
    body: str = "{}"
    method: Literal["GET", "POST", "PUT", "PATCH", "DELETE"] | UnsetType = UNSET
    secret_fields: dict[str, SecretName] | UnsetType = UNSET


def method_of(target: WebhookTarget) -> str:
    """Return the HTTP method of a webhook."""
    return "POST" if target.method is UNSET else target.method


ClassName = Annotated[str, Meta(max_length=256, pattern=r"^[^\s.]+(\.[^\s.]+)*\Z")]


class SharedDefaults(Struct, frozen=True, forbid_unknown_fields=True):
    """The values of the unset fields that one argument omits.

    Attributes:
        classes: for each class of model, the JSON text of its defaults by field.
        objects: an index into `classes` for each JSON object in the argument, depth first and by sorted key.
        computed: for each of `classes`, the unset fields whose values are in the argument, because a factory made them.
    """

    classes: list[dict[str, str]]
    objects: list[Annotated[int, Meta(ge=0, le=LARGEST)]]
    computed: list[list[str]] = []


class TaskTarget(Struct, frozen=True, forbid_unknown_fields=True, tag_field="kind", tag="task"):
    """A Python function to call on a worker that has registered it.

    Attributes:
        task: the name that `@task` gives to the function.
        args: its arguments by name, as JSON.
        timeout_ms: how long it may run, milliseconds, or None for no limit.
        retry_on: replaces the task's list of exceptions to retry, such as `OSError` or `requests.Timeout`.
        unset: written by the Python client: the fields of pydantic models in `args` that the task receives as unset.
        defaults: written by the Python client instead of `unset`: the unset fields that `args` omits, by argument.
        base64_args: the arguments that hold bytes as Base64. No worker that would take that text for the bytes gets the run.
    """

    task: Name
    args: dict[str, Any] = {}
    timeout_ms: Ordinal | None = None
    retry_on: Annotated[tuple[ClassName, ...], Meta(max_length=64)] | UnsetType = UNSET
    unset: dict[str, Any] | UnsetType = UNSET
    defaults: dict[str, SharedDefaults] | UnsetType = UNSET
    base64_args: tuple[str, ...] | UnsetType = UNSET


class RemoteTarget(Struct, frozen=True, forbid_unknown_fields=True, tag_field="kind", tag="remote"):
    """A job for a remote engine: a service that runs jobs and reports their status.

    Attributes:
        endpoint: name of an endpoint in the schedule's namespace.
        body: request body, sent verbatim as UTF-8.
        timeout_ms: run time after which the job is asked to stop; None for no limit.
    """

    endpoint: Name
    body: str = "{}"
    timeout_ms: Ordinal | None = None


class PodTarget(Struct, frozen=True, forbid_unknown_fields=True, tag_field="kind", tag="pod"):
    """A Kubernetes pod, given as an image or as a full pod spec.

    Attributes:
        image: the image of the pod's only container.
        command: replaces the image's entrypoint; passed literally.
        args: replaces the image's arguments; passed literally.
        env: variables for every container; passed literally.
        resources: the container's `requests` and `limits`.
        spec: a Kubernetes PodSpec, instead of `image`.
        namespace: the Kubernetes namespace; by default the first that the worker allows.
        service_account: the pod's service account; by default the first that the worker allows.
        labels: the pod's labels.
        annotations: the pod's annotations.
        timeout_ms: time from its creation until the pod is deleted; None for no limit.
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
"""Listed by every worker since 0.8.0. One that lacks it cannot honor `idempotent = false`, and gets no work."""

_EXTENSION_FIELDS: Final[Mapping[str, tuple[str, ...]]] = {
    form.__struct_config__.tag: tuple(field.name for field in fields(form) if field.default is UNSET)
    for form in get_args(Target)
}


def supported_extensions() -> frozenset[str]:
    """Return the optional target fields added after 0.1.0 that this build supports, and `IDEMPOTENT_EXTENSION`."""
    target_fields = (f"{kind}.{name}" for kind, names in _EXTENSION_FIELDS.items() for name in names)
    return frozenset({*target_fields, IDEMPOTENT_EXTENSION})


def extensions_of(target: Target) -> frozenset[str]:
    """Return the optional fields added after 0.1.0 that a target sets and its worker must support."""
    kind = cast("str", target.__struct_config__.tag)
    return frozenset(f"{kind}.{name}" for name in _EXTENSION_FIELDS[kind] if getattr(target, name) is not UNSET)
