"""Translates Kubernetes CronJobs. Pure."""

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from hashlib import sha256
from typing import Annotated, Any, Final, NamedTuple

import msgspec
from msgspec import Meta, Struct

from fencepost.models.common import Overlap
from fencepost.models.definitions import CatchUpBody, RetryBody, ScheduleBody
from fencepost.schedules.importing import go_time
from fencepost.schedules.importing.inherited_variables import review_variables
from fencepost.schedules.importing.job import (
    MAX_CATCH_UP_S,
    PLACEHOLDER,
    Defaults,
    Job,
    Rejected,
    Review,
    Untranslatable,
)
from fencepost.schedules.importing.kubernetes_fields import review_fields
from fencepost.schedules.importing.limits import MAX_JOBS, MAX_LINE_CHARS, check_limit
from fencepost.schedules.importing.pipelines import pipefail_for
from fencepost.schedules.importing.pod_template import pod_target
from fencepost.schedules.importing.secret_variables import is_secret
from fencepost.worker.protocol import CommandTarget, SecretName, Value
from fencepost.worker.protocol.targets import PodTarget

HEADER: Final = """\
# Commands run on the worker's host, without their image. Install their programs there,
# and set the image's variables in command.env.
# To run the jobs in Kubernetes with their whole pod template instead: fencepost import --pods
# A retry may run on any worker. Missed occurrences are caught up for at most 30 days."""

_DEFAULT_BACKOFF_LIMIT: Final = 6
_Count = Annotated[int, Meta(ge=0, le=1 << 40)]
_OVERLAP: Final[dict[str, Overlap]] = {"Allow": "allow", "Forbid": "queue_one", "Replace": "cancel_previous"}
_SERVICE_VARIABLE: Final = re.compile(r"_SERVICE_HOST$|_PORT(_|$)")
_REFERENCE: Final = re.compile(r"\$(\$|\(([-._a-zA-Z0-9]+)\))")
_MAX_CHARS: Final = 64
_DIGEST_CHARS: Final = 12
_NOT_IN_A_NAME: Final = re.compile(r"[^a-z0-9._-]+")


class SecretKey(NamedTuple):
    """One key of a Kubernetes Secret, as read by a schedule in the Fencepost namespace `namespace`."""

    namespace: str
    kubernetes_namespace: str
    secret: str
    key: str

    @property
    def short_name(self) -> str:
        """`SECRET.KEY` as a valid name. It loses the Kubernetes namespace, the case and any excess length."""
        return _NOT_IN_A_NAME.sub("-", f"{self.secret}.{self.key}".lower())[:_MAX_CHARS].strip("._-")


class SecretNames:
    """Names a secret file for each key of one import. No two keys share one, and their order does not matter."""

    def __init__(self, keys: Iterable[SecretKey]) -> None:
        self._uses = Counter((each.namespace, each.short_name) for each in set(keys))

    def name_of(self, key: SecretKey) -> str:
        """Return the key's short name, ending in a hash of its origin if another key has the same one."""
        if self._uses[key.namespace, key.short_name] <= 1:
            return key.short_name
        digest = sha256(ascii((key.kubernetes_namespace, key.secret, key.key)).encode()).hexdigest()
        return f"{key.short_name[: _MAX_CHARS - _DIGEST_CHARS - 1]}-{digest[:_DIGEST_CHARS]}"


class _Key(Struct):
    name: str = ""
    key: str = ""


class _Source(Struct, rename="camel"):
    secret_key_ref: _Key | None = None
    config_map_key_ref: _Key | None = None
    field_ref: Any = None


class _Variable(Struct, rename="camel"):
    name: str
    value: str | None = None
    value_from: _Source | None = None


class _Container(Struct, rename="camel"):
    name: str = ""
    image: str = ""
    command: list[str] | None = None
    args: list[str] | None = None
    env: list[_Variable] | None = None
    working_dir: str | None = None


class _PodSpec(Struct, rename="camel"):
    containers: Annotated[list[_Container], Meta(min_length=1)]
    active_deadline_seconds: _Count | None = None


class _Pod(Struct):
    spec: _PodSpec


class _JobSpec(Struct, rename="camel"):
    template: _Pod
    backoff_limit: _Count | None = None
    active_deadline_seconds: _Count | None = None
    completions: _Count | None = None
    parallelism: _Count | None = None


class _JobTemplate(Struct):
    spec: _JobSpec


class _Spec(Struct, rename="camel"):
    schedule: str
    job_template: _JobTemplate
    time_zone: str | None = None
    concurrency_policy: str | None = None
    starting_deadline_seconds: _Count | None = None
    suspend: bool | None = None


class _Metadata(Struct):
    name: str
    namespace: str | None = None


class _CronJob(Struct):
    metadata: _Metadata
    spec: _Spec


def jobs(documents: list[Any], defaults: Defaults) -> Iterator[Job | Rejected]:
    """Translate each CronJob, including those in lists. Objects of other kinds are skipped."""
    manifests = list(_find_cronjobs(documents))
    check_limit(len(manifests), MAX_JOBS, "jobs")
    secrets = SecretNames(key for each in manifests for key in _secret_keys(each, defaults))
    for manifest in manifests:
        yield _translate(manifest, defaults, secrets)


def _find_cronjobs(documents: list[Any]) -> Iterator[dict[str, Any]]:
    for document in documents:
        if not isinstance(document, dict):
            continue
        if isinstance(document.get("items"), list):
            yield from _find_cronjobs(
                [{"kind": "CronJob", **each} for each in document["items"] if isinstance(each, dict)]
            )
        elif document.get("kind") == "CronJob":
            yield document


def _secret_keys(document: dict[str, Any], defaults: Defaults) -> Iterator[SecretKey]:
    """Yield the Secret keys that a valid CronJob's first container reads into variables."""
    try:
        cronjob = msgspec.convert(document, _CronJob)
    except msgspec.ValidationError, UnicodeEncodeError:
        return
    for variable in cronjob.spec.job_template.spec.template.spec.containers[0].env or []:
        if variable.value_from and variable.value_from.secret_key_ref:
            yield _secret_key(variable.value_from.secret_key_ref, cronjob.metadata.namespace, defaults)


def _secret_key(reference: _Key, kubernetes_namespace: str | None, defaults: Defaults) -> SecretKey:
    origin = kubernetes_namespace or "default"
    return SecretKey(defaults.namespace or origin, origin, reference.name, reference.key)


def _translate(document: dict[str, Any], defaults: Defaults, secrets: SecretNames) -> Job | Rejected:
    """Convert a CronJob manifest to a schedule with review notes, or return why it cannot be converted."""
    metadata = document.get("metadata")
    named = {key: text for key, text in metadata.items() if isinstance(text, str)} if isinstance(metadata, dict) else {}
    origin = f"CronJob {named.get('namespace', 'default')}/{named.get('name', '(unnamed)')}"
    try:
        cronjob = msgspec.convert(document, _CronJob)
    except (msgspec.ValidationError, UnicodeEncodeError) as error:  # a YAML escape can yield a lone surrogate
        return Rejected(origin, f"invalid CronJob: {error}")
    review = Review()
    template = document["spec"]["jobTemplate"]["spec"]["template"] if defaults.pods else None
    try:
        schedule = _Translator(cronjob, defaults, secrets, review).schedule(template)
    except Untranslatable as error:
        return Rejected(origin, str(error))
    review_fields(document, cronjob, review, skip_template=defaults.pods)
    return Job(origin, schedule, review)


class _Translator:
    """Builds the schedule of one Kubernetes CronJob. Holds its spec and the review that collects notes and blockers."""

    def __init__(self, cronjob: _CronJob, defaults: Defaults, secrets: SecretNames, review: Review) -> None:
        """Choose the namespace, preferring the option, and the time zone, preferring the manifest."""
        self._name, self._spec, self._job = cronjob.metadata.name, cronjob.spec, cronjob.spec.job_template.spec
        self._namespace = defaults.namespace or cronjob.metadata.namespace or "default"
        self._kubernetes_namespace = cronjob.metadata.namespace
        self._timezone = cronjob.spec.time_zone or defaults.source_timezone
        self._defaults, self._secrets, self._review = defaults, secrets, review
        self._expanded_chars = 0

    def schedule(self, template: dict[str, Any] | None) -> ScheduleBody:
        """Return the CronJob as a schedule, adding notes and blockers to the review.

        Args:
            template: the raw pod template for a pod target, or None for a command.

        Raises:
            Untranslatable: the template is malformed.
        """
        if self._spec.suspend:
            self._review.block("the CronJob is suspended")
        for key, count in (("completions", self._job.completions), ("parallelism", self._job.parallelism)):
            if count not in {None, 1}:
                self._review.block(
                    f"{key}: {count}; a schedule runs one {'pod' if template else 'command'} per occurrence"
                )
        overlap = _OVERLAP.get(self._spec.concurrency_policy or "Allow")
        if overlap is None:
            self._review.block(f"unknown concurrencyPolicy {self._spec.concurrency_policy!r}; set `overlap`")
        if self._job.active_deadline_seconds is not None:
            self._review.note("the Job's activeDeadlineSeconds limits all attempts together; timeout limits each one")
        late_s = self._spec.starting_deadline_seconds
        retries = _DEFAULT_BACKOFF_LIMIT if self._job.backoff_limit is None else self._job.backoff_limit
        return ScheduleBody(
            namespace=self._namespace,
            name=self._name,
            **go_time.translate_timing(self._spec.schedule, self._timezone, 5, self._review),
            overlap=overlap,
            max_concurrent=1_000 if overlap == "allow" else None,
            catch_up=CatchUpBody(window_s=MAX_CATCH_UP_S if late_s is None else min(late_s, MAX_CATCH_UP_S)),
            retry=RetryBody(retries + 1, backoff_ms=10_000, max_ms=360_000) if retries else RetryBody(),
            command=None if template else self._translate_command(),
            pod=self._translate_pod(template) if template else None,
        )

    def _translate_pod(self, template: dict[str, Any]) -> PodTarget:
        """Return the template as a target with the Job's deadline, adding notes and blockers to the review."""
        deadline_s = self._job.active_deadline_seconds
        return pod_target(template, self._kubernetes_namespace, deadline_s and deadline_s * 1000, self._review)

    def _translate_command(self) -> CommandTarget:
        """Return the first container's command, adding notes and blockers to the review.

        Includes its expanded environment and directory. The timeout is the shorter of the Job and pod deadlines.
        """
        pod = self._job.template.spec
        container = pod.containers[0]
        self._review.note(f"runs without the image {container.image}")
        if len(pod.containers) > 1:
            self._review.block(f"the pod has {len(pod.containers)} containers; only the first is shown")
        env: dict[str, Value] = {}
        for each in container.env or []:
            env[each.name] = self._translate_variable(each, env)
        if not container.command:
            self._review.block(f"replace {PLACEHOLDER} in command.argv with the image's entrypoint")
        words = [*(container.command or [PLACEHOLDER]), *(container.args or [])]
        limits = [each for each in (self._job.active_deadline_seconds, pod.active_deadline_seconds) if each is not None]
        argv = tuple(self._expand(word, env) for word in words)
        review_variables(argv, env, "the variables of its image or pod", self._review)
        return CommandTarget(
            argv=argv,
            env=env,
            cwd=container.working_dir or None,
            timeout_ms=min(limits) * 1000 if limits else None,
            pipefail=pipefail_for(argv, self._review),
        )

    def _translate_variable(self, variable: _Variable, earlier: Mapping[str, Value]) -> Value:
        """Return an expanded value or a secret reference (with a note); any other source flags the job for review."""
        source = variable.value_from
        if source is None:
            return self._expand(variable.value or "", earlier)
        if source.secret_key_ref is not None:
            key = _secret_key(source.secret_key_ref, self._kubernetes_namespace, self._defaults)
            name = self._secrets.name_of(key)
            self._review.note(
                f"{variable.name}: copy {key.key} of Secret {key.kubernetes_namespace}/{key.secret} "
                f"into secrets/{key.namespace}/{name} on each worker"
            )
            return SecretName(name)
        origin = f"ConfigMap {source.config_map_key_ref.name}" if source.config_map_key_ref else "its pod"
        self._review.block(f"{variable.name} comes from {origin}; set its value in command.env")
        return PLACEHOLDER

    def _expand(self, word: str, env: Mapping[str, Value]) -> str:
        """Expand `$(NAME)` and `$$` as the kubelet does. A reference to a secret flags the job for review.

        Unknown names are kept. Expanded characters count toward the job's limit, beyond which it raises InputError.
        """

        def expand_reference(match: re.Match[str]) -> str:
            """Expand `$$` or `$(NAME)` within the size limit.

            Keeps unknown names, and flags the job for review on a secret.
            """
            known = env.get(match[2]) if match[2] else "$"
            if isinstance(known, SecretName) or (match[2] and is_secret(match[2], known or "")):
                self._review.block(f"{match[0]} is a secret; make the command read the variable itself")
                known = None
            elif known is None and _SERVICE_VARIABLE.search(match[2]):
                self._review.block(f"the kubelet may take {match[0]} from a Service; replace it with its value")
            value = known if isinstance(known, str) else match[0]
            self._expanded_chars += len(value)
            check_limit(self._expanded_chars, MAX_LINE_CHARS, "characters of expanded variables per job")
            return value

        return _REFERENCE.sub(expand_reference, word)
