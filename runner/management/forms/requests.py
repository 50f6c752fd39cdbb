"""The request bodies of the management listener, as JSON (docs/design/architecture.md, On the wire).

A schedule is written as in its file, with lengths of time as numbers: `every_s`, `retention_s`, `jitter_ms`, `timeout_ms`
in the command, `backoff_ms` and `max_ms` in `retry`, `window_s` in `catch_up`.
Unknown keys are refused, so that a misspelt policy is an error and never a default. `management.definitions` checks what
lies in a range, and which keys go together.
"""

from typing import Annotated, Final, Literal, TypeAlias

from msgspec import Meta, Struct

from fencepost.runner.calendar.dst import Fold, Gap
from fencepost.runner.checkpoint.apply.limits import (
    MAX_ATTESTED,
    MAX_CALENDARS,
    MAX_ENDPOINTS,
    MAX_POOLS,
    MAX_RULES,
    MAX_SCHEDULES,
)
from fencepost.runner.ids import NAME
from fencepost.runner.schedule_spec import DEFAULT_RETENTION_S, NewsKind, Overlap, PoolSpec
from fencepost.worker.protocol import MAX_SECRETS, CommandTarget, RemoteTarget, TaskTarget, Value, WebhookTarget
from fencepost.worker.protocol import Name as SecretId

MAX_BODY_BYTES: Final = 1 << 20
MAX_ATTEMPT: Final = 2**31 - 1

Name = Annotated[str, Meta(pattern=rf"^{NAME.pattern}\Z")]
RunId = Annotated[str, Meta(min_length=1, max_length=64)]
Words = Annotated[str, Meta(min_length=1, max_length=1024)]
CatchUpPolicy: TypeAlias = Literal["latest", "all", "none"]


class RetryBody(Struct, frozen=True, forbid_unknown_fields=True):
    """How often a confirmed failure is tried again, and when.

    Attributes:
        attempts: launches in all; null for 1 of a command, and for no limit of a webhook.
        backoff_ms: the pause after the first failure.
        factor: by how much each later pause is longer; at most three decimals count, and more are refused.
        max_ms: the longest pause.
        on_exit_codes: if given, only an attempt that exited with one of them is tried again; -N is signal N.
    """

    attempts: Annotated[int, Meta(ge=1)] | None = None
    backoff_ms: Annotated[int, Meta(ge=0)] = 1_000
    factor: int | float = 2
    max_ms: Annotated[int, Meta(ge=0)] = 300_000
    on_exit_codes: Annotated[tuple[int, ...], Meta(min_length=1, max_length=256)] | None = None


class TriggerBody(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """One trigger; exactly one member is given.

    Attributes:
        cron: five cron fields, or six with the seconds first, read in the schedule's `timezone`.
        every_s: elapsed seconds between fires.
        at: instants, RFC 3339; without an offset they are read in `timezone`.
    """

    cron: str | None = None
    every_s: int | None = None
    at: str | tuple[str, ...] | None = None


class CatchUpBody(Struct, frozen=True, forbid_unknown_fields=True):
    """What becomes of an occurrence that is more than a minute late.

    Attributes:
        window_s: how late it may still run.
        limit: of how many at most, under `all`.
    """

    window_s: int = 3_600
    policy: CatchUpPolicy = "latest"
    limit: int = 100


class ScheduleBody(Struct, frozen=True, forbid_unknown_fields=True, kw_only=True, omit_defaults=True):
    """One schedule: one of `cron`, `every_s`, `at`, `triggers`, `after`; one of `command`, `webhook`, `call`, `remote`.

    Attributes:
        cron: as in `TriggerBody`, and so are `every_s` and `at`.
        triggers: several: it is due whenever one of them is.
        after: another schedule of the namespace: it is due whenever a planned run of that one has succeeded.
        timezone: IANA name.
        start: nothing is planned before this instant, written as in `at`.
        end: nothing is planned after it.
        max_runs: how many planned occurrences become runs in all; null for no limit.
        exclude: when it does not run, as docs/reference/schedule-file.md has it; `calendar:NAME` is one of the body's.
        jitter_ms: by how much a start may be delayed.
        catch_up: goes with all but a webhook, as do `overlap` and `on_unknown`; null for the default.
        deadline_s: goes with a webhook: until when each delivery is tried, from its instant on.
        expect_s: how long after a success the next one is overdue; null for never.
        max_concurrent: with overlap `allow`: how many runs are open at once.
        queue_limit: with overlap `queue_all`: how many wait in line.
        retention_s: for how long ended runs are kept.
        keep: how many ended runs are kept, the newest ones; null for as many as `retention_s` keeps.
        shadow: what it plans is put on record and never runs.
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
    command: CommandTarget | None = None
    webhook: WebhookTarget | None = None
    call: TaskTarget | None = None
    remote: RemoteTarget | None = None


class EndpointBody(Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """Where webhooks and remote jobs of a namespace go.

    Attributes:
        url: as it is sent to, or the name of a secret that holds it.
        sign_with: names of the secrets that sign, the newest first; `[]` has to be written to send without a signature.
        headers: sent beside those that are ours.
        timeout_ms: the limit of one try, from before the connection to the end of the answer.
        places: how many tries of it may be under way at once.
    """

    namespace: Name
    name: Name
    url: Value
    sign_with: Annotated[tuple[SecretId, ...], Meta(max_length=MAX_SECRETS)]
    headers: dict[str, Value] = {}
    timeout_ms: int = 30_000
    places: int = 10


class NotifyBody(Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """A rule: who is told when something happens.

    Attributes:
        namespace: whose schedules it is about; null for the cluster itself.
        on: of which kinds of news.
        schedules: of which schedules, a pattern of names with `*` and `?`.
        endpoint: where the notices go, unless to a command; of a rule without a namespace `NAMESPACE/NAME`.
        command: what tells them, with the text in `FENCEPOST_NOTICE` and its subject in `FENCEPOST_SUBJECT`.
        body: `text` for people in a chat, `events` for programs.
        pool: of the workers that send them.
    """

    namespace: Name | None = None
    name: Name
    on: Annotated[tuple[NewsKind, ...], Meta(min_length=1)]
    schedules: Annotated[str, Meta(pattern=r"^[a-z0-9._*?-]{1,64}\Z")] = "*"
    endpoint: Annotated[str, Meta(pattern=rf"^({NAME.pattern}/)?{NAME.pattern}\Z")] | None = None
    command: CommandTarget | None = None
    body: Literal["text", "events"] = "text"
    pool: Name = "default"

    @property
    def home(self) -> str:
        """The namespace that the rule stands in: its own, or that of its endpoint."""
        return self.namespace or (self.endpoint or "").partition("/")[0]


class CalendarBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Dates and ranges of dates (`2026-12-24..2027-01-01`) that the schedules of the same body may name."""

    name: Name
    dates: tuple[str, ...]


class PoolBody(PoolSpec, frozen=True, forbid_unknown_fields=True):
    """A pool as its file states it: name and limit."""


class ApplyBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/apply: all or none of it takes effect; what it does not name is left alone.

    Attributes:
        calendars: a schedule keeps what it excludes as it is here; only applying it again changes that.
    """

    pools: Annotated[tuple[PoolBody, ...], Meta(max_length=MAX_POOLS)] = ()
    schedules: Annotated[tuple[ScheduleBody, ...], Meta(max_length=MAX_SCHEDULES)] = ()
    endpoints: Annotated[tuple[EndpointBody, ...], Meta(max_length=MAX_ENDPOINTS)] = ()
    notify: Annotated[tuple[NotifyBody, ...], Meta(max_length=MAX_RULES)] = ()
    calendars: Annotated[tuple[CalendarBody, ...], Meta(max_length=MAX_CALENDARS)] = ()


class ScheduleName(Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/delete, and what every body about one schedule has; of an endpoint alike."""

    namespace: Name
    name: Name


class ManualBody(ScheduleName, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/trigger.

    Attributes:
        overlap: `allow`: it runs whatever else of the schedule is open, and no other run waits for it.
    """

    overlap: Literal["allow"] | None = None


class EnableBody(ScheduleName, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/enable.

    Attributes:
        catch_up: what was due while it was disabled is looked at as after a time without an owner.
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
        first: the first instant that may get a run, RFC 3339, UTC unless it says otherwise.
        last: the last one.
        dry_run: only say what would become of each.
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
    """Body of POST /v1/redeliver: one run, or all of an endpoint that failed or was missed from an instant on.

    Attributes:
        endpoint: `NAMESPACE/NAME`; goes with `since`, RFC 3339, UTC unless it says otherwise.
        delivered: also what succeeded.
        dry_run: only say what would be sent; of an endpoint.
    """

    run_id: RunId | None = None
    endpoint: str | None = None
    since: str | None = None
    delivered: bool = False
    dry_run: bool = False


class EmptyBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/freeze, /v1/unfreeze and /v1/clock/accept: an object without anything in it."""


class BackupBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/backup.

    Attributes:
        voter: whose tables are in the backup.
        applied_index: the last log entry that they hold.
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
        invitation: hex sha256 of the secret that one host may take it up with.
    """

    name: str
    role: str
    invitation: Digest
    namespaces: list[str] | None = None
    pools: list[str] | None = None


class RotateCredentialBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/credentials/rotate; `invitation` as in `AddCredentialBody`."""

    name: str
    invitation: Digest


class RevokeCredentialBody(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/credentials/revoke; `older` ends only the value before the newest one."""

    name: str
    older: bool = False


class JoinBody(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/join, sent with the invitation's secret as its bearer.

    Attributes:
        digest: hex sha256 of the value that the host will present from now on, as its bearer.
        host: what it calls itself.
        certificate_request: in PEM, where the hosts of the cluster speak TLS with each other.
    """

    digest: Digest
    host: Annotated[str, Meta(max_length=255)]
    certificate_request: Annotated[str, Meta(max_length=4096)] | None = None


class AttestBody(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/attest: a named human's statement, with evidence, about what that human read.

    Attributes:
        attempt: the attempt's n.
        row_revision: `row_revision` of that attempt as `GET /v1/runs/{id}` showed it.
        despite_evidence: why the statement holds although the last word heard says that the work lives.
    """

    run_id: RunId
    attempt: Annotated[int, Meta(ge=1, le=MAX_ATTEMPT)]
    attester: Words
    statement: Words
    evidence: Words
    row_revision: Annotated[int, Meta(ge=0, le=2**53)]
    despite_evidence: Words | None = None


class AttestedBody(Struct, frozen=True, forbid_unknown_fields=True):
    """One attempt that a statement covers, as `GET /v1/unknown` showed it."""

    run_id: RunId
    attempt: Annotated[int, Meta(ge=1, le=MAX_ATTEMPT)]
    row_revision: Annotated[int, Meta(ge=0, le=2**53)]


class AttestIncarnationBody(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/attest/incarnation: one statement about all that one lost process life left uncertain.

    Attributes:
        attempts: exactly what `GET /v1/unknown?worker=…&incarnation=…` listed; anything else is refused.
        despite_evidence: why the statement holds although the last word heard says that some of it lives.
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
        disk_id: the new disk, as `voter prepare` printed it; without it, the one that is linked to the owner.
    """

    voter: Annotated[str, Meta(min_length=1, max_length=64)]
    disk_id: Annotated[str, Meta(pattern=r"^[0-9a-f]{32}\Z")] | None = None
