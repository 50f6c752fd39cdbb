"""Requests and responses for applying definitions (docs/reference/http-api.md).

A schedule is written as in its file, with durations as numbers: `every_s`, `retention_s`, `jitter_ms`, `timeout_ms`
in the command, `backoff_ms` and `max_ms` in `retry`, `window_s` in `catch_up`.
Unknown keys are refused, so that a misspelt policy is an error and never a default. `management.definitions` checks what
lies in a range, and which keys go together.
"""

from typing import Annotated, Final, Literal, TypeAlias

from msgspec import UNSET, Meta, Struct, UnsetType

from fencepost.models.calls import Mutation
from fencepost.models.common import (
    DEFAULT_RETENTION_S,
    MAX_CALENDARS,
    MAX_ENDPOINTS,
    MAX_POOLS,
    MAX_RULES,
    MAX_SCHEDULES,
    Decided,
    EventType,
    Fold,
    Gap,
    Group,
    Name,
    Overlap,
)
from fencepost.models.once import Once
from fencepost.models.params import Param
from fencepost.models.shift import Shift
from fencepost.worker.protocol.kinds import TARGET_KEYS
from fencepost.worker.protocol.targets import (
    MAX_SECRETS,
    NAME_PATTERN,
    CommandTarget,
    PodTarget,
    RemoteTarget,
    SecretName,
    Target,
    TaskTarget,
    Value,
    WebhookTarget,
)
from fencepost.worker.protocol.targets import Name as SecretId

CatchUpPolicy: TypeAlias = Literal["latest", "all", "none"]
QualifiedName: TypeAlias = Annotated[str, Meta(pattern=rf"^{NAME_PATTERN}/{NAME_PATTERN}\Z")]


class RetryBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Retry policy for confirmed failures.

    Attributes:
        attempts: total number of attempts, including the first; at least 1. Default: 1, or 3 if idempotent;
            unlimited for webhooks.
        backoff_ms: delay after the first failure; may be zero.
        factor: multiplier for each later delay, 1 to 100, with up to three decimals.
        max_ms: maximum delay, up to 7 d.
        on_exit_codes: retry only these exit codes: 1 to 255, or -N for signal N. Default: any failure; none if `idempotent`
            is false.
        jitter_ms: longest random time to add to each delay, up to 24 h. Runs that fail together then retry at different
            times.
    """

    attempts: Annotated[int, Meta(ge=1)] | None = None
    backoff_ms: Annotated[int, Meta(ge=0)] = 1_000
    factor: int | float = 2
    max_ms: Annotated[int, Meta(ge=0)] = 300_000
    on_exit_codes: Annotated[tuple[int, ...], Meta(min_length=1, max_length=256)] | None = None
    jitter_ms: Annotated[int, Meta(ge=0)] | UnsetType = UNSET


class TriggerBody(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """A trigger; set exactly one of `cron`, `every_s` and `at`.

    Attributes:
        cron: a cron expression: five fields, or six with the seconds first.
        every_s: interval of elapsed time, 1 s to 3650 d. It counts from `origin`, or else from the apply that last changed
            the triggers.
        at: one or up to 1,000 timestamps in RFC 3339, counted across all triggers. Those without an offset are in
            `timezone`.
        origin: with `every_s`, its first time, in the format of `at`. Default: one interval after the apply.
    """

    cron: str | None = None
    every_s: int | None = None
    at: str | tuple[str, ...] | None = None
    origin: str | None = None


class CatchUpBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Policy for occurrences that are more than a minute late (misfires).

    Attributes:
        window_s: maximum lateness at which an occurrence still runs, inclusive, 1 s to 30 d. Default: an hour, or
            longer for required work.
        policy: `latest` runs the newest misfire, unless a newer occurrence is on time; `all` runs every misfire, up to
            `limit`; `none` runs none.
        limit: how many of the newest misfires `all` runs, 1 to 1,000.
    """

    window_s: int | UnsetType = UNSET
    policy: CatchUpPolicy = "latest"
    limit: int = 100


class ScheduleSettings(Struct, frozen=True, forbid_unknown_fields=True, kw_only=True, omit_defaults=True):
    """A schedule's definition without its target.

    Attributes:
        cron: see `TriggerBody`, also for `every_s`, `origin` and `at`.
        triggers: a list of up to 16 triggers. The schedule is due whenever any of them is.
        after: run after each successful scheduled run of the named schedule, in the same namespace.
        timezone: IANA time zone for `cron`, `at`, `start`, `end` and `exclude`.
        start: earliest scheduled time, inclusive, in the format of `at`.
        end: latest scheduled time, inclusive.
        max_runs: total number of scheduled runs, at least 1. Default: unlimited.
        dst_gap: daylight saving policy for a local time that the clocks skip.
        dst_fold: daylight saving policy for a local time that occurs twice.
        exclude: a list of up to 1,000 exclusions: dates, days of the week, times of day or `calendar:NAME`.
        jitter_ms: maximum start delay, up to 24 h.
        catch_up: which missed occurrences run after an outage. Like `overlap` and `on_unknown`, it is not valid for
            webhooks. Default: the latest, if it is within the default window.
        overlap: what happens to an occurrence if the previous run is unfinished. Default: `"skip"`.
        pool: the pool whose workers and concurrency limit the runs use. It is defined in this apply or an earlier one.
        on_unknown: how long an Unknown run blocks the schedule. Default: the policy `hold`, or `prove` for idempotent work.
        retry: the retry policy. Default: one attempt, or three if idempotent; webhooks retry until `deadline_s`.
        deadline_s: webhooks only: how long after its scheduled time a delivery is retried, 1 m to 30 d. Default: 24 h.
        expect_s: report the schedule as overdue after this long without a success, up to 3650 d.
        max_concurrent: with overlap `allow`, the number of runs at once, 1 to 1,000. Default: 10.
        queue_limit: with overlap `queue_all`, the number of waiting runs, 1 to 1,000. Default: 100.
        retention_s: how long finished runs are kept.
        keep: number of finished runs to keep, at least 1. Default: unlimited.
        shadow: record occurrences without running them.
        manual: run only on request, as with `fencepost trigger`. It replaces the trigger.
        params: the parameters that a manual trigger may set, by name.
        required: keep each occurrence that fails or is skipped outstanding until it succeeds or is resolved. Default: true
            for manual and `at` schedules, those due at most once a day, and their dependants.
        idempotent: whether a repeat is harmless. If true, work that was cut off or lost is retried once it has stopped. If
            absent, only its own failures are retried, and if false, only those that ask for it. Not valid for webhooks.
        required_within_s: required work that is unfinished this long after it fell due is late; up to 3650 d. It implies
            `required`. Default: 24 h, or the timeout if that is longer.
        once: launch at most one run of the work `id` for each period `per`, unless a person forces another. Not valid with
            `manual`.
        shift: move an occurrence on an excluded date `to` the previous or next business day, and then `days` further
            business days, 0 to 20. Default: excluded dates are skipped.
        group: the group that its runs belong to, such as a customer: 1 to 200 printable characters.
    """

    namespace: Name
    name: Name
    cron: str | None = None
    every_s: int | None = None
    origin: str | None = None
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
    required: bool | UnsetType = UNSET
    idempotent: bool | UnsetType = UNSET
    required_within_s: int | UnsetType = UNSET
    once: Once | UnsetType = UNSET
    shift: Shift | UnsetType = UNSET
    group: Group | UnsetType = UNSET


class ScheduleBody(ScheduleSettings, frozen=True, kw_only=True):
    """One schedule: one of `cron`, `every_s`, `at`, `triggers`, `after` and `manual`, and exactly one target.

    Attributes:
        name: a name that is unique in its `namespace`.
        renamed_from: the former name, or a list of up to 8. The stored schedule of that name is renamed.
    """

    command: CommandTarget | None = None
    webhook: WebhookTarget | None = None
    call: TaskTarget | None = None
    remote: RemoteTarget | None = None
    pod: PodTarget | None = None
    renamed_from: str | Annotated[tuple[str, ...], Meta(max_length=8)] | UnsetType = UNSET

    @property
    def targets(self) -> list[Target]:
        """The targets that are set. A valid schedule has one."""
        return [target for key in TARGET_KEYS if (target := getattr(self, key)) is not None]


class EndpointBody(Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """A destination for a namespace's webhooks and remote jobs.

    Attributes:
        name: a name that is unique in its `namespace`.
        url: an HTTP or HTTPS URL in ASCII, used verbatim, or a secret that contains it.
        sign_with: names of up to two signing secrets, newest first; an explicit `[]` sends unsigned requests.
        headers: extra headers: strings or secrets. They cannot override Fencepost's, and connection headers such as `Host`
            are rejected.
        timeout_ms: timeout of one request, from connecting to the end of the response, up to 10 m.
        places: maximum number of concurrent webhook requests, 1 to 1,000.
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
        namespace: the namespace to watch, or `*` for all. Omit it for cluster events, such as a lost voter.
        name: a name that no schedule in the namespace has.
        on: the event types to report.
        schedules: a schedule's name, or a pattern with `*` and `?`.
        endpoint: an endpoint in the same namespace; `NAMESPACE/NAME` if `namespace` is `*` or omitted.
        command: a command, which receives the text in `FENCEPOST_NOTICE` and the subject in `FENCEPOST_SUBJECT`.
        body: `text` sends `{"text": "…"}`, for Slack and Mattermost; `events` sends structured events, for programs;
            `discord`, `teams` and `pagerduty` send that service's format.
        routing_key: the secret that holds the PagerDuty integration key.
        run_in: the namespace in which `command` runs, if `namespace` is `*`.
        pool: the pool whose workers send the notifications.
    """

    namespace: Annotated[str, Meta(max_length=64, pattern=rf"^(\*|{NAME_PATTERN})\Z")] | None = None
    name: Name
    on: Annotated[tuple[EventType, ...], Meta(min_length=1)]
    schedules: Annotated[str, Meta(pattern=r"^[a-z0-9._*?-]{1,64}\Z")] = "*"
    endpoint: Annotated[str, Meta(pattern=rf"^({NAME_PATTERN}/)?{NAME_PATTERN}\Z")] | None = None
    command: CommandTarget | None = None
    body: Literal["text", "events", "discord", "teams", "pagerduty"] = "text"
    routing_key: SecretName | UnsetType = UNSET
    run_in: Name | UnsetType = UNSET
    pool: Name = "default"

    @property
    def storage_namespace(self) -> str:
        """The namespace that the rule is stored in: its own, `run_in`, or that of its endpoint."""
        own = self.run_in if self.namespace == "*" else self.namespace
        return own if isinstance(own, str) else (self.endpoint or "").partition("/")[0]


class CalendarBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Dates and ranges of dates (`2026-12-24..2027-01-01`) that the schedules of the same body may name."""

    name: Name
    dates: tuple[str, ...]


class PerGroupBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The limits that apply to each group of a pool.

    Attributes:
        limit: maximum number of a group's concurrent attempts, at least 1. Default: unlimited.
        rate: maximum number of a group's attempts that start in any window of this length. Default: unlimited.
    """

    limit: Annotated[int, Meta(ge=1)] | UnsetType = UNSET
    rate: str | UnsetType = UNSET


class PoolBody(Struct, frozen=True, forbid_unknown_fields=True):
    """A pool's name and limits. Notifications do not count toward them.

    Attributes:
        limit: maximum number of concurrent attempts; 0 stops new launches. Default: unlimited.
        rate: maximum number of attempts that start in any window of this length, such as `600/m` or `100/10s`: 1 to
            1,000,000 per 1 s to 1 d. Default: unlimited.
        per_group: the limits of each group. They do not apply to work without a group.
    """

    name: str
    limit: Annotated[int, Meta(ge=0)] | UnsetType = UNSET
    rate: str | UnsetType = UNSET
    per_group: PerGroupBody | UnsetType = UNSET


class SourceBody(Struct, frozen=True, forbid_unknown_fields=True):
    """A file or module of an apply.

    Attributes:
        name: the base name of the file, or the name of the module.
        definitions: the NAMESPACE/NAME of the schedules and notification rules that this file or module declares. By
            default, all those in the request that no other source lists.
    """

    kind: Literal["code", "file"]
    name: Annotated[str, Meta(min_length=1, max_length=255)]
    definitions: Annotated[tuple[QualifiedName, ...], Meta(max_length=MAX_SCHEDULES + MAX_RULES)] | UnsetType = UNSET


class ApplyBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/apply. Applied atomically; objects that it omits are unchanged unless it prunes.

    Attributes:
        calendars: lists of dates, copied into each schedule that excludes them; reapply a schedule to update its copy.
        checked_tasks: tasks whose arguments the caller has checked against the code that it is deploying. If the
            connected workers reject them, that is a warning instead of a refusal.
        withdrawn: without `prune`, the NAMESPACE/NAME of schedules that you no longer declare and are about to pause, as
            `dev` does. The checks for renames and repeated work treat them as pruned, but they are not deleted. If this
            field is present, even if empty, omitting another of your schedules gives a warning instead of a refusal.
        sources: without `set`, the files and modules that declare the definitions. Any other keeps its stored one.
    """

    pools: Annotated[tuple[PoolBody, ...], Meta(max_length=MAX_POOLS)] = ()
    schedules: Annotated[tuple[ScheduleBody, ...], Meta(max_length=MAX_SCHEDULES)] = ()
    endpoints: Annotated[tuple[EndpointBody, ...], Meta(max_length=MAX_ENDPOINTS)] = ()
    notify: Annotated[tuple[NotifyBody, ...], Meta(max_length=MAX_RULES)] = ()
    calendars: Annotated[tuple[CalendarBody, ...], Meta(max_length=MAX_CALENDARS)] = ()
    checked_tasks: Annotated[tuple[Name, ...], Meta(max_length=MAX_SCHEDULES)] | UnsetType = UNSET
    withdrawn: Annotated[tuple[QualifiedName, ...], Meta(max_length=MAX_SCHEDULES + MAX_RULES)] | UnsetType = UNSET
    sources: Annotated[tuple[SourceBody, ...], Meta(max_length=MAX_SCHEDULES)] | UnsetType = UNSET

    @property
    def definition_names(self) -> list[str]:
        """The NAMESPACE/NAME of each schedule, and then of each notification rule."""
        schedules = [f"{each.namespace}/{each.name}" for each in self.schedules]
        return schedules + [f"{each.storage_namespace}/{each.name}" for each in self.notify]


class DefinitionForm(Struct, frozen=True):
    """A stored schedule, notification rule or endpoint.

    Attributes:
        definition: as an apply body, with the referenced endpoint and calendars.
    """

    namespace: str
    name: str
    definition: ApplyBody


class Caution(Struct, frozen=True, omit_defaults=True):
    """A guess that an apply makes, or work that it may repeat or drop. Each is also a warning, and `strict` refuses it.

    Attributes:
        kind: `inferred_rename`, `repeated_period`, `omitted_period`, `lost_restraint`, `moved_work`, `possible_copy`,
            `other_namespace`, `overwritten`, `redefined`, `frozen_upstream`, `repeated_time`, `omitted_copy` or
            `more_runs`; below cluster version 13, also `concurrent_retiming`. Later releases may add kinds, and a
            result that an earlier release stored can have others.
        other: the schedule that `schedule` replaces or may copy. For `repeated_period` and `more_runs`, it is the
            upstream; for `redefined`, the upstream whose unfinished run is no longer awaited; and for
            `frozen_upstream`, the one whose due occurrences are left out.
        restraint: what kept `other` from running freely: `paused`, `held`, `max_runs` or `unfinished_run`.
        set: the group of definitions (`apply --set`) whose schedule this apply overwrites.
        old_time: the occurrence of the old trigger that is repeated or dropped.
        new_time: the next occurrence of the new trigger.
        start: the `start` that prevents a `repeated_period` or an `omitted_period`.
        first_missed: the first occurrence to backfill, if there is one.
        last_missed: the last occurrence to backfill.
        needs_force: set only in a result that an earlier release stored.
        skipped: set only in a result that an earlier release stored.
        last_skipped: set only in a result that an earlier release stored.
        dates: for `omitted_period`, the local dates that get no run, as `FIRST` or `FIRST..LAST`.
    """

    kind: str
    schedule: str
    other: str | None = None
    restraint: str | None = None
    set: str | None = None
    old_time: str | None = None
    new_time: str | None = None
    start: str | None = None
    first_missed: str | None = None
    last_missed: str | None = None
    needs_force: bool = False
    skipped: tuple[str, ...] | UnsetType = UNSET
    last_skipped: str | UnsetType = UNSET
    dates: str | UnsetType = UNSET


class PreviewForm(Struct, frozen=True, kw_only=True):
    """The result of `apply?dry_run=true`, as `namespace/name` and pool names. Nothing is written.

    Attributes:
        differences: the keys that would change, per object.
        revives: deleted schedules that would be restored with their previous ID.
        pools: pools that would be created or get different limits.
        new_pools: pools that would be created.
        endpoints: endpoints that would be created or changed.
        new_endpoints: endpoints that would be created.
        renames: the old name of each schedule that would be renamed, by its new one; it is also changed or revived.
        deletes: schedules and rules that would be pruned.
        warnings: problems in sentences, such as work that no worker can run. `cautions` has those that `strict` refuses.
        notes: the required work that the pruning would stop, in sentences.
        definition_notes: likely mistakes in the definitions, in sentences.
    """

    dry_run: Literal[True] = True
    creates: list[str]
    changes: list[str]
    differences: dict[str, list[str]]
    revives: list[str]
    unchanged: list[str]
    pools: list[str]
    new_pools: list[str]
    endpoints: list[str] = []
    new_endpoints: list[str] = []
    warnings: list[str] = []
    renames: dict[str, str] | UnsetType = UNSET
    deletes: list[str] | UnsetType = UNSET
    cautions: list[Caution] | UnsetType = UNSET
    notes: list[str] | UnsetType = UNSET
    definition_notes: list[str] | UnsetType = UNSET


class AppliedSchedule(Struct):
    """The effect of an apply on one schedule or notification rule.

    Attributes:
        renamed_from: its name before this apply, if that differs.
    """

    namespace: str
    name: str
    schedule_id: str
    outcome: Literal["created", "changed", "revived", "unchanged"]
    renamed_from: str | UnsetType = UNSET

    def describe(self) -> str:
        """Return its name and outcome, for a person."""
        renamed = f", renamed from {self.namespace}/{self.renamed_from}" if self.renamed_from else ""
        return f"{self.namespace}/{self.name} {self.outcome}{renamed}"


class PrunedSchedule(Struct):
    """A schedule or notification rule that an apply deleted. Its unfinished runs continue unless they are suspended.

    Attributes:
        pending_runs: how many of its unfinished runs (`open_runs`) wait for their first or next attempt.
        held: `disable --hold` keeps its runs from starting.
    """

    namespace: str
    name: str
    schedule_id: str
    open_runs: int = 0
    pending_runs: int = 0
    held: bool = False


class Applied(Decided):
    """The result of an apply. Pools and endpoints are listed only if they changed.

    Attributes:
        warnings: problems in sentences, such as work that no worker can run. `cautions` has those that `strict` refuses.
        deleted: the schedules and notification rules that `prune` deleted.
        notes: the required work that stops because of `prune`, in sentences. These do not fail a `strict` apply.
        definition_notes: likely mistakes in the definitions, in sentences. These do not fail a `strict` apply.
    """

    pools: list[str]
    endpoints: list[str]
    schedules: list[AppliedSchedule]
    warnings: list[str] | UnsetType = UNSET
    deleted: list[PrunedSchedule] | UnsetType = UNSET
    cautions: list[Caution] | UnsetType = UNSET
    notes: list[str] | UnsetType = UNSET
    definition_notes: list[str] | UnsetType = UNSET


APPLY: Final = Mutation("/v1/apply", ApplyBody, Applied)
