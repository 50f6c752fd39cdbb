"""The request bodies of the management listener, as JSON (docs/reference/http-api.md).

A schedule is written as in its file, with durations as numbers: `every_s`, `retention_s`, `jitter_ms`, `timeout_ms`
in the command, `backoff_ms` and `max_ms` in `retry`, `window_s` in `catch_up`.
Unknown keys are refused, so that a misspelt policy is an error and never a default. `management.definitions` checks what
lies in a range, and which keys go together.
"""

from typing import Annotated, Final, Literal, TypeAlias

from msgspec import UNSET, Meta, Struct, UnsetType

from fencepost.models.common import (
    DEFAULT_RETENTION_S,
    MAX_ATTESTED,
    MAX_CALENDARS,
    MAX_ENDPOINTS,
    MAX_POOLS,
    MAX_RULES,
    MAX_SCHEDULES,
    Fold,
    Gap,
    NewsKind,
    Overlap,
)
from fencepost.models.params import Param, ParamValues
from fencepost.models.scope import MAX_PATTERNS, RateLimit
from fencepost.worker.protocol.targets import (
    MAX_SECRETS,
    NAME_PATTERN,
    CommandTarget,
    PodTarget,
    RemoteTarget,
    SecretName,
    TaskTarget,
    Value,
    WebhookTarget,
)
from fencepost.worker.protocol.targets import Name as SecretId

MAX_BODY_BYTES: Final = 1 << 20
MAX_ATTEMPT: Final = 2**31 - 1

Name = Annotated[str, Meta(pattern=rf"^{NAME_PATTERN}\Z")]
RunId = Annotated[str, Meta(min_length=1, max_length=64)]
Words = Annotated[str, Meta(min_length=1, max_length=1024)]
CatchUpPolicy: TypeAlias = Literal["latest", "all", "none"]


class RetryBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Retry policy for confirmed failures.

    Attributes:
        attempts: maximum number of launches; null means 1 for a command and unlimited for a webhook.
        backoff_ms: delay after the first failure.
        factor: multiplier for each later delay, with at most three decimal places.
        max_ms: maximum delay.
        on_exit_codes: if set, retry only on these exit codes; -N is signal N.
    """

    attempts: Annotated[int, Meta(ge=1)] | None = None
    backoff_ms: Annotated[int, Meta(ge=0)] = 1_000
    factor: int | float = 2
    max_ms: Annotated[int, Meta(ge=0)] = 300_000
    on_exit_codes: Annotated[tuple[int, ...], Meta(min_length=1, max_length=256)] | None = None


class TriggerBody(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """A trigger; set exactly one field.

    Attributes:
        cron: five cron fields, or six with the seconds first, read in the schedule's `timezone`.
        every_s: interval in elapsed seconds.
        at: RFC 3339 timestamps; those without an offset are in `timezone`.
    """

    cron: str | None = None
    every_s: int | None = None
    at: str | tuple[str, ...] | None = None


class CatchUpBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Policy for occurrences that are more than a minute late (misfires).

    Attributes:
        window_s: maximum lateness at which an occurrence still runs.
        limit: maximum number of late occurrences to run under `all`.
    """

    window_s: int = 3_600
    policy: CatchUpPolicy = "latest"
    limit: int = 100


class ScheduleSettings(Struct, frozen=True, forbid_unknown_fields=True, kw_only=True, omit_defaults=True):
    """A schedule's definition without its target.

    Attributes:
        cron: see `TriggerBody`, also for `every_s` and `at`.
        triggers: multiple triggers; the schedule is due whenever any of them is.
        after: a schedule in the same namespace; this one is due whenever a scheduled run of that one succeeds.
        timezone: IANA name.
        start: earliest scheduled time, in the format of `at`.
        end: latest scheduled time.
        max_runs: total number of occurrences that become runs; null for no limit.
        exclude: excluded dates and windows (docs/reference/schedule-file.md); `calendar:NAME` refers to a calendar in
            the same request.
        jitter_ms: maximum start delay.
        catch_up: null for the default. Like `overlap` and `on_unknown`, not valid for webhooks.
        deadline_s: webhooks only: how long after its scheduled time a delivery is retried.
        expect_s: time without a success after which the schedule is overdue; null to disable.
        max_concurrent: with overlap `allow`, the maximum number of concurrent runs.
        queue_limit: with overlap `queue_all`, the maximum number of queued runs.
        retention_s: how long finished runs are retained.
        keep: maximum number of finished runs to retain; null to limit by `retention_s` only.
        shadow: record occurrences without launching them.
        manual: replaces the trigger; the schedule runs only when it is triggered manually.
        params: the parameters that a manual trigger may set, by name.
    """

    namespace: Name
    name: Name
    cron: str | None = None
    every_s: int | None = None
    at: str | tuple[str, ...] | None = None
    triggers: tuple[TriggerBody, ...] | None = None
    after: Name | None = None
    timezone: str = "UTC"
    start: str | None = None
    end: str | None = None
    max_runs: int | None = None
    dst_gap: Gap = "next"
    dst_fold: Fold = "first"
    exclude: tuple[str, ...] = ()
    catch_up: CatchUpBody | None = None
    jitter_ms: int = 0
    overlap: Overlap | None = None
    max_concurrent: int | None = None
    queue_limit: int | None = None
    pool: Name = "default"
    on_unknown: Literal["hold", "prove", "release"] | None = None
    retry: RetryBody = RetryBody()
    retention_s: int = DEFAULT_RETENTION_S
    keep: int | None = None
    deadline_s: int | None = None
    expect_s: int | None = None
    shadow: bool = False
    manual: bool | UnsetType = UNSET
    params: dict[str, Param] | UnsetType = UNSET


class ScheduleBody(ScheduleSettings, frozen=True, kw_only=True):
    """One schedule: one of `cron`, `every_s`, `at`, `triggers`, `after` and `manual`, and exactly one target."""

    command: CommandTarget | None = None
    webhook: WebhookTarget | None = None
    call: TaskTarget | None = None
    remote: RemoteTarget | None = None
    pod: PodTarget | None = None


class EndpointBody(Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """A destination for a namespace's webhooks and remote jobs.

    Attributes:
        url: the URL, or the name of a secret that contains it.
        sign_with: names of the signing secrets, newest first; an explicit `[]` sends unsigned requests.
        headers: additional request headers.
        timeout_ms: timeout of one request, from connecting to the end of the response.
        places: maximum number of concurrent attempts.
    """

    namespace: Name
    name: Name
    url: Value
    sign_with: Annotated[tuple[SecretId, ...], Meta(max_length=MAX_SECRETS)]
    headers: dict[str, Value] = {}
    timeout_ms: int = 30_000
    places: int = 10


class NotifyBody(Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """A notification rule.

    Attributes:
        namespace: namespace to watch; `*` for all; null for cluster events.
        on: event types that trigger it.
        schedules: pattern of schedule names, with `*` and `?`.
        endpoint: destination, unless `command` is set; `NAMESPACE/NAME` if `namespace` is `*` or null.
        command: notification command; receives `FENCEPOST_NOTICE` (text) and `FENCEPOST_SUBJECT`.
        body: `text` for Slack and Mattermost, `events` for programs, or the name of a service.
        routing_key: the secret that holds the PagerDuty integration key.
        run_in: namespace in which `command` runs, if `namespace` is `*`.
        pool: worker pool that sends the notifications.
    """

    namespace: Annotated[str, Meta(max_length=64, pattern=rf"^(\*|{NAME_PATTERN})\Z")] | None = None
    name: Name
    on: Annotated[tuple[NewsKind, ...], Meta(min_length=1)]
    schedules: Annotated[str, Meta(pattern=r"^[a-z0-9._*?-]{1,64}\Z")] = "*"
    endpoint: Annotated[str, Meta(pattern=rf"^({NAME_PATTERN}/)?{NAME_PATTERN}\Z")] | None = None
    command: CommandTarget | None = None
    body: Literal["text", "events", "discord", "teams", "pagerduty"] = "text"
    routing_key: SecretName | UnsetType = UNSET  # not sent unless set: older voters reject unknown fields
    run_in: Name | UnsetType = UNSET
    pool: Name = "default"

    @property
    def home(self) -> str:
        """The namespace that the rule is stored in: its own, `run_in`, or that of its endpoint."""
        own = self.run_in if self.namespace == "*" else self.namespace
        return own if isinstance(own, str) else (self.endpoint or "").partition("/")[0]


class CalendarBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Dates and ranges of dates (`2026-12-24..2027-01-01`) that the schedules of the same body may name."""

    name: Name
    dates: tuple[str, ...]


class PoolBody(Struct, frozen=True, forbid_unknown_fields=True):
    """A pool's name and concurrency limit."""

    name: str
    limit: Annotated[int, Meta(ge=0)]


class ApplyBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/apply. Applied atomically; objects that it omits are unchanged.

    Attributes:
        calendars: date lists, copied into the schedules that exclude them; reapply a schedule to update its copy.
    """

    pools: Annotated[tuple[PoolBody, ...], Meta(max_length=MAX_POOLS)] = ()
    schedules: Annotated[tuple[ScheduleBody, ...], Meta(max_length=MAX_SCHEDULES)] = ()
    endpoints: Annotated[tuple[EndpointBody, ...], Meta(max_length=MAX_ENDPOINTS)] = ()
    notify: Annotated[tuple[NotifyBody, ...], Meta(max_length=MAX_RULES)] = ()
    calendars: Annotated[tuple[CalendarBody, ...], Meta(max_length=MAX_CALENDARS)] = ()


class ScheduleName(Struct, frozen=True, forbid_unknown_fields=True):
    """Identifies a schedule or endpoint. Body of POST /v1/delete."""

    namespace: Name
    name: Name


class ManualBody(ScheduleName, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/trigger.

    Attributes:
        overlap: `allow` runs it concurrently with the schedule's unfinished runs, without blocking any.
        params: values of the schedule's parameters; integers and booleans may be given as strings.
    """

    overlap: Literal["allow"] | None = None
    params: ParamValues = {}


class EnableBody(ScheduleName, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/enable.

    Attributes:
        catch_up: apply the catch-up policy to occurrences missed while disabled.
    """

    catch_up: bool = False


class DisableBody(ScheduleName, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/disable.

    Attributes:
        until: when to enable the schedule again, without catch-up; RFC 3339, UTC by default.
    """

    until: str | None = None


class BackfillBody(
    ScheduleName,
    frozen=True,
    forbid_unknown_fields=True,
    omit_defaults=True,
    kw_only=True,
    rename={"first": "from", "last": "to"},
):
    """Body of POST /v1/backfill.

    Attributes:
        first: start of the range, inclusive; RFC 3339, UTC unless it has an offset.
        last: end of the range, inclusive.
        dry_run: report the effect on each occurrence without changing anything.
        include_skipped: also run skipped occurrences that never launched; deliberate skips are left alone.
        force: also run occurrences that may already have run (pruned, restored, or served by an earlier definition).
    """

    first: str
    last: str
    dry_run: bool = False
    include_skipped: bool = False
    force: bool = False


class CancelBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/cancel."""

    run_id: RunId


class RerunBody(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/rerun.

    Attributes:
        succeeded: rerun it even if it succeeded.
        despite_evidence: why the job has stopped although the last report shows it alive.
        force: rerun it even if its result was restored from a backup, so that it may have been rerun since.
    """

    run_id: RunId
    succeeded: bool = False
    despite_evidence: Words | None = None
    force: bool = False


class RedeliverBody(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/redeliver: one run, or an endpoint's failed and missed deliveries since a given time.

    Attributes:
        endpoint: `NAMESPACE/NAME`; requires `since` (RFC 3339, UTC unless it has an offset).
        delivered: include successful deliveries.
        dry_run: report the deliveries without sending them; requires `endpoint`.
        after: the `cursor` of the previous response, to continue exactly where it stopped.
    """

    run_id: RunId | None = None
    endpoint: str | None = None
    since: str | None = None
    delivered: bool = False
    dry_run: bool = False
    after: Annotated[str, Meta(pattern=r"^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\Z")] | None = None


class EmptyBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/freeze, /v1/unfreeze and /v1/clock/accept: an empty object."""


class BackupBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/backup.

    Attributes:
        voter: the voter that was backed up.
        applied_index: last log entry included in the backup.
    """

    voter: Name
    applied_index: Annotated[int, Meta(ge=1)]


class WorkerBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/drain and /v1/undrain: a worker by name."""

    worker: str


Digest = Annotated[str, Meta(pattern=r"^[0-9a-f]{64}\Z")]
"""Hex sha256 of a random 256-bit value, which itself never leaves the host that drew it."""


class AddCredentialBody(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/credentials/add.

    Attributes:
        invitation: hex SHA-256 of the single-use invitation secret.
        targets: target patterns that it may schedule, such as `task:billing.*`; null for all.
        rate_limit: changes per second; null for the default.
    """

    name: str
    role: str
    invitation: Digest
    namespaces: list[str] | None = None
    pools: list[str] | None = None
    targets: Annotated[list[str], Meta(min_length=1, max_length=MAX_PATTERNS)] | None = None
    rate_limit: RateLimit | None = None


class RotateCredentialBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/credentials/rotate; `invitation` as in `AddCredentialBody`."""

    name: str
    invitation: Digest


class RevokeCredentialBody(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/credentials/revoke; `older` revokes only the token from before the last rotation."""

    name: str
    older: bool = False


class JoinBody(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/join, sent with the invitation secret as the bearer token.

    Attributes:
        digest: hex SHA-256 of the bearer token that the host will use.
        host: the host's self-reported name.
        certificate_request: certificate signing request in PEM, if the cluster uses TLS.
    """

    digest: Digest
    host: Annotated[str, Meta(max_length=255)]
    certificate_request: Annotated[str, Meta(max_length=4096)] | None = None


class AttestBody(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/attest: a named person's statement and evidence that an attempt has stopped.

    Attributes:
        attempt: attempt number.
        row_revision: `row_revision` of that attempt as `GET /v1/runs/{id}` showed it.
        despite_evidence: reason for overriding a last report that the work is still running.
    """

    run_id: RunId
    attempt: Annotated[int, Meta(ge=1, le=MAX_ATTEMPT)]
    attester: Words
    statement: Words
    evidence: Words
    row_revision: Annotated[int, Meta(ge=0, le=2**53)]
    despite_evidence: Words | None = None


class AttestedBody(Struct, frozen=True, forbid_unknown_fields=True):
    """An attempt covered by an attestation, as listed by `GET /v1/unknown`."""

    run_id: RunId
    attempt: Annotated[int, Meta(ge=1, le=MAX_ATTEMPT)]
    row_revision: Annotated[int, Meta(ge=0, le=2**53)]


class AttestIncarnationBody(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/attest/incarnation: one attestation for all unconfirmed attempts of a lost worker process.

    Attributes:
        attempts: exactly what `GET /v1/unknown?worker=…&incarnation=…` listed; anything else is refused.
        despite_evidence: reason for overriding a last report that some of the work is still running.
    """

    worker: Annotated[str, Meta(min_length=1, max_length=64)]
    incarnation: Annotated[str, Meta(min_length=1, max_length=64)]
    attester: Words
    statement: Words
    evidence: Words
    attempts: Annotated[tuple[AttestedBody, ...], Meta(max_length=MAX_ATTESTED)]
    despite_evidence: Words | None = None


class ReplaceBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/voters/replace.

    Attributes:
        disk_id: the new disk ID printed by `voter prepare`; defaults to the disk connected to the owner.
    """

    voter: Annotated[str, Meta(min_length=1, max_length=64)]
    disk_id: Annotated[str, Meta(pattern=r"^[0-9a-f]{32}\Z")] | None = None
