"""What Kubernetes CronJobs run, one object or a list of them. Pure."""

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

import msgspec
from msgspec import Struct

from fencepost.models.common import Overlap
from fencepost.models.requests import CatchUpBody, RetryBody, ScheduleBody
from fencepost.schedules.importing import go_time
from fencepost.schedules.importing.job import Defaults, Job, Left, NoEqual
from fencepost.worker.protocol import CommandTarget, SecretName, Value

HEAD: Final = """\
# An image has no equal here: a command finds what the host of its worker has. Each comment names the image.
# Nor have volumes, service accounts and limits of a pod; a command runs as the user of its worker.
# A retry here is the same command again, on any worker."""

LONGEST_LATENESS_S: Final = 30 * 86_400
"""Without `startingDeadlineSeconds` there is no limit there; here this is the longest."""
RETRIES: Final = 6
"""Unless `backoffLimit` says otherwise."""
UNNAMED: Final = "program-of-the-image"
_OVERLAP: Final[dict[str, Overlap]] = {"Allow": "allow", "Forbid": "queue_one", "Replace": "cancel_previous"}
_REFERENCE: Final = re.compile(r"\$(\$|\(([-._a-zA-Z0-9]+)\))")
_NOT_IN_A_NAME: Final = re.compile(r"[^a-z0-9._-]+")


class _Key(Struct):
    name: str = ""
    key: str = ""


class _Source(Struct, rename="camel"):
    secret_key_ref: _Key | None = None
    config_map_key_ref: _Key | None = None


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
    env_from: list[Any] | None = None
    working_dir: str | None = None


class _PodSpec(Struct, rename="camel"):
    containers: list[_Container]
    init_containers: list[Any] | None = None


class _Pod(Struct):
    spec: _PodSpec


class _JobSpec(Struct, rename="camel"):
    template: _Pod
    backoff_limit: int | None = None
    active_deadline_seconds: int | None = None
    pod_failure_policy: Any = None
    completions: int | None = None
    parallelism: int | None = None


class _JobTemplate(Struct):
    spec: _JobSpec


class _Spec(Struct, rename="camel"):
    schedule: str
    job_template: _JobTemplate
    time_zone: str | None = None
    concurrency_policy: str | None = None
    starting_deadline_seconds: int | None = None
    suspend: bool | None = None


class _Metadata(Struct):
    name: str
    namespace: str | None = None


class _CronJob(Struct):
    metadata: _Metadata
    spec: _Spec


def jobs(documents: list[Any], defaults: Defaults) -> Iterator[Job | Left]:
    """Yield what each CronJob comes to; documents of other kinds are passed over.

    Args:
        documents: as YAML or JSON holds them, a list of the API being one.
    """
    for document in documents:
        if not isinstance(document, dict):
            continue
        if isinstance(document.get("items"), list):
            yield from jobs(
                [{"kind": "CronJob", **each} for each in document["items"] if isinstance(each, dict)], defaults
            )
        elif document.get("kind") == "CronJob":
            yield _job(document, defaults)


def _job(document: dict[str, Any], defaults: Defaults) -> Job | Left:
    metadata = document.get("metadata")
    named = metadata if isinstance(metadata, dict) else {}
    origin = f"CronJob {named.get('namespace', 'default')}/{named.get('name', 'without a name')}"
    try:
        cronjob = msgspec.convert(document, _CronJob)
        return _Translation(cronjob, defaults).job(origin)
    except (msgspec.ValidationError, NoEqual, UnicodeEncodeError) as fault:  # the last: half a character, by its escape
        return Left(origin, str(fault))


class _Translation:
    """One CronJob on its way, and what is to be said of it."""

    def __init__(self, cronjob: _CronJob, defaults: Defaults) -> None:
        """Look at its one container; raises NoEqual where there are more."""
        self._cronjob, self._spec, self._work = cronjob, cronjob.spec, cronjob.spec.job_template.spec
        pod = self._work.template.spec
        if len(pod.containers) != 1 or pod.init_containers:
            count = len(pod.containers) + len(pod.init_containers or [])
            raise NoEqual(f"its pod has {count} containers; a schedule runs one command")
        self._container = pod.containers[0]
        self._namespace = defaults.namespace or cronjob.metadata.namespace or "default"
        self._timezone = cronjob.spec.time_zone or defaults.timezone or "UTC"
        self._notes = [f"image {self._container.image}"]
        self._off: list[str] = []

    def job(self, origin: str) -> Job:
        """Return its equal; raises NoEqual."""
        if self._spec.suspend:
            self._off.append("it is suspended")
        for key in ("completions", "parallelism"):
            if (getattr(self._work, key) or 1) != 1:
                self._off.append(f"{key}: {getattr(self._work, key)}; a schedule runs one command at each instant")
        if self._work.pod_failure_policy:
            self._notes.append("podFailurePolicy: retry.on_exit_codes says here what is tried again")
        overlap = _OVERLAP.get(self._spec.concurrency_policy or "Allow")
        if overlap is None:
            raise NoEqual(f"concurrencyPolicy is {self._spec.concurrency_policy!r}")
        late_s = self._spec.starting_deadline_seconds
        retries = RETRIES if self._work.backoff_limit is None else self._work.backoff_limit
        schedule = ScheduleBody(
            namespace=self._namespace,
            name=self._cronjob.metadata.name,
            **{"timezone": self._timezone, **go_time.timing(self._spec.schedule, self._timezone)},
            overlap=overlap,
            max_concurrent=1_000 if overlap == "allow" else None,
            catch_up=CatchUpBody(window_s=LONGEST_LATENESS_S if late_s is None else min(late_s, LONGEST_LATENESS_S)),
            retry=RetryBody(retries + 1, backoff_ms=10_000, max_ms=360_000) if retries else RetryBody(),
            command=self._command(),
        )
        return Job(origin, schedule, tuple(self._notes), tuple(self._off))

    def _command(self) -> CommandTarget:
        container = self._container
        env: dict[str, Value] = {}
        for each in container.env or []:
            value = self._value(each, env)
            if value is not None:
                env[each.name] = value
        if container.env_from:
            self._off.append("envFrom: write the variables of those ConfigMaps and Secrets into env")
        if not container.command:
            self._off.append(f"it starts what {container.image} starts by itself: write that in place of {UNNAMED}")
        words = [*(container.command or [UNNAMED]), *(container.args or [])]
        limit_s = self._work.active_deadline_seconds
        if limit_s is not None:
            self._notes.append("activeDeadlineSeconds is the limit of all attempts together; timeout is that of each")
        return CommandTarget(
            argv=tuple(self._expanded(word, env) for word in words),
            env=env,
            cwd=container.working_dir,
            timeout_ms=None if limit_s is None else limit_s * 1000,
        )

    def _value(self, variable: _Variable, before: Mapping[str, Value]) -> Value | None:
        """Return what a variable is here, or None where a person has to say it."""
        source = variable.value_from
        if source is None:
            return self._expanded(variable.value or "", before)
        if source.secret_key_ref is not None:
            key = source.secret_key_ref
            name = _NOT_IN_A_NAME.sub("-", f"{key.name}.{key.key}".lower())[:64].strip("._-")
            where = f"secrets/{self._namespace}/{name}"
            self._notes.append(
                f"{variable.name}: put {key.key} of Secret {key.name} into {where} on each worker's host"
            )
            return SecretName(name)
        place = f"ConfigMap {source.config_map_key_ref.name}" if source.config_map_key_ref else "its pod"
        self._off.append(f"{variable.name} comes from {place}: write its value into env")
        return None

    def _expanded(self, word: str, env: Mapping[str, Value]) -> str:
        """Return a text with `$(NAME)` replaced as there; `$$` stands for `$`."""

        def value(found: re.Match[str]) -> str:
            known = env.get(found[2]) if found[2] else "$"
            if isinstance(known, SecretName):
                self._off.append(f"{found[0]} is a secret: let the command read that variable itself")
            return known if isinstance(known, str) else found[0]

        return _REFERENCE.sub(value, word)
