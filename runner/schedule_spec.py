"""Schedule definitions as stored in the checkpoint: trigger, time zone, policies and target."""

from collections.abc import Iterator
from datetime import date
from itertools import chain, compress
from operator import ne
from typing import Annotated, Final, Literal, NamedTuple, TypeAlias
from urllib.parse import quote, unquote

from msgspec import UNSET, Meta, Struct, UnsetType
from msgspec.structs import astuple, replace

from fencepost.models.common import DEFAULT_RETENTION_S, DEFAULT_WINDOW_S, EventType, Overlap, Source
from fencepost.models.once import Once, Per
from fencepost.models.params import Param
from fencepost.models.rates import Rate
from fencepost.models.shift import MAX_MOVE_DAYS, Shift
from fencepost.runner.ids import MAX_TIMESTAMP_MS, format_timestamp, is_job
from fencepost.worker.protocol import Endpoint, Target
from fencepost.worker.protocol.frozen_target import ordered_bytes, target_bytes
from fencepost.worker.protocol.kinds import TARGET_KINDS, endpoint_of, kind_of

DEFAULT_DEADLINE_S: Final = 86_400
"""How long a webhook delivery is retried."""

LATENESS_MS: Final = 60_000
"""An occurrence up to this late always runs, regardless of the catch-up policy."""

DEFAULT_WINDOW_MS: Final = DEFAULT_WINDOW_S * 1_000

MAX_MOVE_MS: Final = (MAX_MOVE_DAYS + 2) * 86_400_000
"""No nominal time is this far from its moved time, whatever the clocks of its zone do in between."""

_FILE_KEYS: Final = frozendict(
    {
        "calendars": "calendar",
        "deadline_s": "deadline",
        "end_ms": "end",
        "expect_s": "expect",
        "jitter_ms": "jitter",
        "required_within_s": "required_within",
        "retention_s": "retention",
        "start_ms": "start",
        "target": "command, webhook, call or remote",
    }
)


class Cron(Struct, frozen=True, tag="cron"):
    """Five cron fields, or six with the seconds first, read in the schedule's time zone."""

    expression: str


class Every(Struct, frozen=True, tag="every"):
    """A fixed interval. The first occurrence is at its origin, or else one interval after the schedule's anchor."""

    interval_s: Annotated[int, Meta(ge=1)]
    origin_ms: Annotated[int, Meta(ge=0, le=MAX_TIMESTAMP_MS)] | UnsetType = UNSET

    def counts_from_ms(self, anchor_ms: int) -> int:
        """Return the time one interval before the first occurrence."""
        return anchor_ms if self.origin_ms is UNSET else self.origin_ms - self.interval_s * 1000


class At(Struct, frozen=True, tag="at"):
    """One-off times, in strictly ascending order."""

    instants_ms: Annotated[tuple[Annotated[int, Meta(ge=0, le=MAX_TIMESTAMP_MS)], ...], Meta(min_length=1)]


class AnyOf(Struct, frozen=True, tag="any_of"):
    """The union of several triggers. Coinciding times are one occurrence."""

    triggers: Annotated[tuple[Cron | Every | At, ...], Meta(min_length=2)]


class After(Struct, frozen=True, tag="after"):
    """A dependency: each successful scheduled run of another schedule in the namespace makes the same time due here."""

    schedule: str


class Manual(Struct, frozen=True, tag="manual"):
    """No planned occurrences: the schedule runs only when it is triggered."""


STRANDED: Final = "stranded"
CONDITION: Final = "condition"
CLUSTER_EVENT_KINDS: Final = frozenset[EventType](("no_worker", "voter_away"))


class OnEvents(Struct, frozen=True, tag="news"):
    """The trigger of a notification rule, whose runs are notifications about schedules in its namespace.

    Attributes:
        kinds: the events to report.
        schedules: a name pattern with `*` and `?`.
        body: `text` for chat, `events` for programs.
        service: a service whose own format replaces `body`.
        all_namespaces: the rule covers every namespace, not only the one that stores it.
    """

    kinds: Annotated[tuple[EventType, ...], Meta(min_length=1)]
    schedules: str = "*"
    body: Literal["text", "events"] = "text"
    service: Literal["discord", "teams", "pagerduty"] | UnsetType = UNSET
    all_namespaces: bool | UnsetType = UNSET

    @property
    def is_cluster_rule(self) -> bool:
        """Whether the rule reports cluster health instead of schedule events."""
        return not self.all_namespaces and CLUSTER_EVENT_KINDS.issuperset(self.kinds)


TriggerSpec: TypeAlias = Cron | Every | At | AnyOf | After | Manual | OnEvents


class Retry(Struct, frozen=True):
    """The retry policy for confirmed failures. It uses integers, because apply must be deterministic.

    Attributes:
        attempts: total launches; None, for webhooks only, means unlimited.
        backoff_ms: delay after the first failure.
        factor_milli: backoff multiplier, in thousandths.
        max_ms: maximum delay.
        on_exit_codes: if set, only these exit codes are retried.
        jitter_ms: the most that is added to each delay.
        postpones: a job did not set `attempts`, so `RetryLater` uses none; see `checkpoint.states.postponements`.
    """

    attempts: Annotated[int, Meta(ge=1)] | None = 1
    backoff_ms: Annotated[int, Meta(ge=0)] = 1_000
    factor_milli: Annotated[int, Meta(ge=1_000)] = 2_000
    max_ms: Annotated[int, Meta(ge=0)] = 300_000
    on_exit_codes: tuple[int, ...] | None = None
    jitter_ms: Annotated[int, Meta(ge=1)] | UnsetType = UNSET
    postpones: bool | UnsetType = UNSET


class CatchUp(Struct, frozen=True):
    """The policy for occurrences that are more than a minute late.

    Attributes:
        window_s: maximum lateness, inclusive.
        policy: within the window, `latest` runs the newest unless a newer one is on time, `all` runs them oldest first,
            and `none` skips them.
        limit: with `all`, only this many of the newest run.
        is_default: no window was written, so required work may start later than `window_s`; see
            `ScheduleSpec.starts_until_next` and `excuses_waits`. It is never False, and is set from cluster version 13.
    """

    window_s: Annotated[int, Meta(ge=1)] = DEFAULT_WINDOW_S
    policy: Literal["latest", "all", "none"] = "latest"
    limit: Annotated[int, Meta(ge=1)] = 100
    is_default: bool | UnsetType = UNSET


class NamedDates(Struct, frozen=True):
    """A copy of a shared calendar, taken when the schedule was applied.

    Attributes:
        dates: as written, such as `2026-12-25` or `2026-12-24..2027-01-01`.
    """

    name: str
    dates: tuple[str, ...]


FullName: TypeAlias = tuple[str, str]


_IMPLICIT: Final = "@"
"""Begins the set name that stands for a file or module. No `--set` can contain it."""


class AppliedBy(NamedTuple):
    """A definition's source: what last declared it, and may therefore prune it.

    Attributes:
        set_name: a named set, or the implicit set of a file or module. None if the definition belongs to nobody.
    """

    kind: Source
    set_name: str | None

    @classmethod
    def implicit(cls, kind: Source, name: str) -> AppliedBy:
        """Return the source of a file or module. Its name is quoted, because `former_names` has spaces and colons."""
        return cls(kind, _IMPLICIT + quote(name, safe=""))

    @property
    def implicit_name(self) -> str | None:
        """The name of the file or module, if the set is an implicit one."""
        if self.set_name is None or not self.set_name.startswith(_IMPLICIT):
            return None
        return unquote(self.set_name.removeprefix(_IMPLICIT))

    @property
    def named_set(self) -> str | None:
        return self.set_name if self.implicit_name is None else None

    @property
    def lineage(self) -> AppliedBy:
        """The source without the name of a file or module. A rollback may come from one that had another name."""
        return AppliedBy(self.kind, self.named_set)


class ScheduleSpec(Struct, frozen=True):
    """A schedule's definition.

    Attributes:
        schedule_id: a UUIDv7 generated by the owner; used only if the name is new.
        overlap: the policy for an occurrence while a run of an earlier batch holds the overlap slot.
        on_unknown: ignored for webhooks, as are `overlap`, `catch_up` and their limits.
        retention_s: how long finished runs are kept.
        keep: how many of the newest finished scheduled runs are kept; None for no count limit.
        deadline_s: how long after its scheduled time a webhook is retried.
        start_ms: no occurrences before this time.
        end_ms: no occurrences after this time.
        max_runs: limit on scheduled runs since the schedule was created, or revived after `delete`.
        exclude: exclusions as written (see `fencepost.runner.calendar.exclusions`).
        calendars: the calendars that `exclude` refers to.
        jitter_ms: maximum start delay.
        max_concurrent: with overlap `allow`, the limit on open runs.
        queue_limit: with overlap `queue_all`, the limit on waiting runs.
        expect_s: the schedule is overdue this long after its last success.
        shadow: record occurrences without running them, while another scheduler does.
        params: declared parameters. `target` excludes their values; see `fencepost.runner.params`.
        required: as declared; see `is_required`. It is never False before cluster version 12.
        idempotent: whether a repeat of its work is harmless; see `checkpoint.states.repeats`.
        required_within_s: required work is late after this long; see `checkpoint.states.lateness` for the default.
        once: at most one run of its `id` launches for each period; see `checkpoint.apply.once`.
        shift: moves occurrences to business days. Each keeps its scheduled time as its identity.
        required_by_default: what applies if `required` is unset. The owner derives it, and it is never False.
        required_by_task: `required` is true only because a worker reported that of the task; see `as_declared`.
        group: the group that its runs belong to, within its namespace.
    """

    namespace: str
    name: str
    schedule_id: str
    trigger: TriggerSpec
    timezone: str
    overlap: Overlap
    pool: str
    on_unknown: Literal["hold", "prove", "release"]
    retry: Retry
    target: Target
    retention_s: Annotated[int, Meta(ge=1)] = DEFAULT_RETENTION_S
    keep: Annotated[int, Meta(ge=1)] | None = None
    deadline_s: Annotated[int, Meta(ge=1)] = DEFAULT_DEADLINE_S
    start_ms: int | None = None
    end_ms: int | None = None
    max_runs: Annotated[int, Meta(ge=1)] | None = None
    dst_gap: Literal["next", "skip"] = "next"
    dst_fold: Literal["first", "last", "both"] = "first"
    exclude: tuple[str, ...] = ()
    calendars: tuple[NamedDates, ...] = ()
    catch_up: CatchUp = CatchUp()
    jitter_ms: Annotated[int, Meta(ge=0)] = 0
    max_concurrent: Annotated[int, Meta(ge=1)] | None = None
    queue_limit: Annotated[int, Meta(ge=1)] = 100
    expect_s: Annotated[int, Meta(ge=1)] | None = None
    shadow: bool = False
    params: dict[str, Param] | UnsetType = UNSET
    required: bool | UnsetType = UNSET
    idempotent: bool | UnsetType = UNSET
    required_within_s: Annotated[int, Meta(ge=1)] | UnsetType = UNSET
    once: Once | UnsetType = UNSET
    shift: Shift | UnsetType = UNSET
    required_by_default: bool | UnsetType = UNSET
    required_by_task: bool | UnsetType = UNSET
    group: str | UnsetType = UNSET

    @property
    def as_declared(self) -> ScheduleSpec:
        """The definition as it was applied, without what workers have reported."""
        return replace(self, required=UNSET, required_by_task=UNSET) if self.required_by_task else self

    @property
    def as_required_by_task(self) -> ScheduleSpec:
        """The definition under its task's `required=True`, which its own setting overrides."""
        return replace(self, required=True, required_by_task=True) if self.required is UNSET else self

    @property
    def is_required(self) -> bool:
        """Whether its occurrences can be outstanding; see `checkpoint.states.outstanding`."""
        return bool(self.required_by_default if self.required is UNSET else self.required)

    @property
    def is_required_by_default(self) -> bool:
        """Whether it is required without declaring that."""
        return self.required is UNSET and self.required_by_default is True

    @property
    def has_reminders(self) -> bool:
        """Whether an open alert about its required work is sent again daily."""
        return not self.is_required_by_default or self.once is not UNSET

    @property
    def excuses_waits(self) -> bool:
        """Whether a wait behind Active runs does not use up its catch-up window; see `owner.excused_waits`."""
        return self.catch_up.is_default is True and self.is_required

    @property
    def starts_until_next(self) -> bool:
        """Whether an occurrence may start until the next one is due, dependants aside; see `planning.late_starts`."""
        if not self.excuses_waits or self.idempotent is not True:
            return False
        parts = self.trigger.triggers if isinstance(self.trigger, AnyOf) else (self.trigger,)
        return any(isinstance(part, Cron | Every) for part in parts)

    @property
    def full_name(self) -> FullName:
        return self.namespace, self.name

    @property
    def qualified_name(self) -> str:
        """NAMESPACE/NAME."""
        return f"{self.namespace}/{self.name}"

    @property
    def is_job(self) -> bool:
        return is_job(self.name)

    @property
    def is_rule(self) -> bool:
        return isinstance(self.trigger, OnEvents)

    @property
    def is_global_rule(self) -> bool:
        """Whether this is a notification rule with `namespace = "*"`."""
        return isinstance(self.trigger, OnEvents) and bool(self.trigger.all_namespaces)

    @property
    def is_delivery(self) -> bool:
        """Whether its runs are webhook deliveries, which are sent at least once."""
        return TARGET_KINDS[kind_of(self.target)].is_delivery

    @property
    def is_undeclared(self) -> bool:
        """Whether it leaves `idempotent` to the default. Webhooks and notifications, sent at least once, have none."""
        return self.idempotent is UNSET and not self.is_delivery and not self.is_rule

    @property
    def endpoint(self) -> str | None:
        return endpoint_of(self.target)

    @property
    def delivery_endpoint(self) -> str | None:
        """The `Run.endpoint` of its runs. Unlike `endpoint`, it is None for remote jobs."""
        return self.endpoint if self.is_delivery else None


DERIVED_FIELDS: Final = frozenset({"schedule_id", "required_by_default", "required_by_task"})
"""The fields of a `ScheduleSpec` that nobody declares. A difference in them is no edit."""
_TARGET: Final = ScheduleSpec.__struct_fields__.index("target")


class Throttle(Struct, frozen=True, omit_defaults=True):
    """A pool's `rate` and `per_group`. The owner enforces them, and the state machine only stores them."""

    rate: Rate | None = None
    group_limit: int | None = None
    group_rate: Rate | None = None


class PoolSpec(Struct, frozen=True):
    """A pool's name, its limit on concurrent attempts, and any further limits."""

    name: str
    limit: Annotated[int, Meta(ge=0)]
    throttle: Throttle | UnsetType = UNSET


class EndpointSpec(Struct, frozen=True):
    """An endpoint's definition.

    Attributes:
        spec: sent to the worker with each claim.
        places: the concurrency limit.
    """

    namespace: str
    name: str
    spec: Endpoint
    places: Annotated[int, Meta(ge=1)]


MissedReason: TypeAlias = Literal[
    "missed_window",
    "restored",
    "frozen",
    "dst_gap",
    "excluded",
    "shadow",
    "no_business_day",
    "shift_removed",
    "partly_paused",
    "retimed",
    "pruned",
]


class Missed(Struct, frozen=True):
    """An inclusive range of consecutive skipped occurrences."""

    first_ms: int
    last_ms: int
    count: int
    reason: MissedReason


class PauseStart(Struct, frozen=True):
    """The keys that decide the moved times, as they were when a pause began."""

    shift: Shift | None
    exclude: tuple[str, ...]
    calendars: tuple[NamedDates, ...]


class Moves(Struct, frozen=True, omit_defaults=True):
    """What a schedule with `shift` remembers of its earlier definitions. See runner/planning/DESIGN.md.

    Attributes:
        edited_ms: when the owner last replanned it. This, `planned_ms` and `rewound_ms` are clock times; the others
            are nominal.
        unmoved_until_ms: occurrences up to here had fallen due when `shift` was added, and behave as without it.
        calendar_from_ms: up to here, only the `carried` occurrences remain to be planned.
        carried: the occurrences that an edit found waiting, or made `overdue`. The calendar may no longer have them.
        overdue: those that the last edit left in the past. `overlap` does not leave them out.
        paused_until_ms: only release 0.11.0 sets it. It keeps the schedule `is_shifted` until its pause ends.
        lost_until_ms: occurrences up to here may have run in history that a restore lost.
        rewound_ms: the time to which the clock was rewound, if later nominal times had been pruned by then.
        planned_ms: when it was last planned. A watermark that stays behind a waiting occurrence does not show that.
        waited: the occurrences that were waiting at the latest restore, and fell due only after it.
        pause_start: set by the first edit during the current pause.
    """

    edited_ms: int = 0
    unmoved_until_ms: int = 0
    calendar_from_ms: int = 0
    carried: tuple[int, ...] = ()
    overdue: tuple[int, ...] = ()
    paused_until_ms: int = 0
    lost_until_ms: int = 0
    rewound_ms: int = 0
    planned_ms: int = 0
    waited: tuple[int, ...] = ()
    pause_start: PauseStart | UnsetType = UNSET

    @property
    def until_ms(self) -> int:
        """The last nominal time that it concerns, once `shift` is removed."""
        limits_ms = (self.unmoved_until_ms, self.calendar_from_ms, self.paused_until_ms, self.lost_until_ms)
        return max(*limits_ms, *self.carried)


class Times(Struct, frozen=True, omit_defaults=True):
    """The keys that give a schedule its times, and the span in which they apply.

    Attributes:
        offsets: as in `Schedule.zone_offsets`.
        after_ms: its occurrences follow this time, up to and including `until_ms`.
    """

    trigger: TriggerSpec
    timezone: str
    anchor_ms: int
    after_ms: int
    until_ms: int
    dst_gap: Literal["next", "skip"] = "next"
    dst_fold: Literal["first", "last", "both"] = "first"
    offsets: str | None = None


class Splice(Struct, frozen=True, cache_hash=True):
    """Joins a schedule's former times to those of its definition. See runner/planning/DESIGN.md.

    Attributes:
        former: oldest first, and never empty.
        after_ms: the definition's own occurrences follow this time.
        edited_ms: when the last change of times was applied.
        cutover_ms: from then on, the former times make no difference.
    """

    former: tuple[Times, ...]
    after_ms: int
    edited_ms: int
    cutover_ms: int

    @property
    def since_ms(self) -> int:
        """The time after which it knows the schedule's occurrences."""
        return min(self.former[0].after_ms, self.former[0].until_ms)

    @property
    def until_ms(self) -> int:
        """The time up to which the former time zones apply."""
        return self.former[-1].until_ms


WorkResult = Literal["unfinished", "succeeded", "resolved_done", "outstanding", "closed"]
"""What became of a period's work. `closed` is any end without success that needs nobody."""


class Holder(Struct, frozen=True):
    """A run or skip that may account for a served period.

    Attributes:
        at_ms: its scheduled time, or when it was triggered. `day` is the local date that its job receives.
        due_ms: when it fell due; None for a manual run.
        work: equal for two that do the same work.
    """

    schedule_id: str
    at_ms: int
    due_ms: int | None
    day: date
    work: str
    result: WorkResult

    @property
    def is_done(self) -> bool:
        return self.result in {"succeeded", "resolved_done"}


class ServedPeriod(Struct, frozen=True):
    """A period that had had occurrences when its schedule was retimed, and the part of it that needs no further run.

    Attributes:
        end_ms: exclusive, like `until_ms`.
        passed: how many of its occurrences preceded the edit.
        last_ms: the schedule's last occurrence before the edit, if that is known.
        from_ms: an occurrence from here to `until_ms` would be one too many.
        former_ids: removed schedules that did this work earlier, without a rename.
        is_merged: it spans older periods that were too many to keep apart, and counts as having run.
        latest_local: the time and UTC offset of the occurrence before the edit that has the latest local time.
        guards_undeclared: it also applies to work that does not declare `idempotent`, as from cluster version 12.
        dates: the first and last date of the local period of the occurrences that are one too many, if they share one.
        holders: its runs and skips at the edit. Retention may delete their records before an occurrence is skipped.
    """

    start_ms: int
    end_ms: int
    passed: int
    last_ms: int | None
    from_ms: int
    until_ms: int
    former_ids: tuple[str, ...] = ()
    is_merged: bool = False
    latest_local: tuple[int, int] | UnsetType = UNSET
    guards_undeclared: bool | UnsetType = UNSET
    dates: tuple[date, date] | UnsetType = UNSET
    holders: tuple[Holder, ...] | UnsetType = UNSET

    def covers(self, at_ms: int) -> bool:
        return self.from_ms <= at_ms < self.until_ms

    def guards(self, spec: ScheduleSpec) -> bool:
        """Return whether a schedule with these times skips the occurrences that are one too many."""
        return spec.idempotent is False or (self.guards_undeclared is True and spec.is_undeclared)


class Omission(Struct, frozen=True):
    """The former occurrence of a period that an edit left without one. Its offset gives its local date.

    Attributes:
        has_no_skip: the edit recorded no skip for this period, so a record whose date is only a guess is not of it.
    """

    at_ms: int
    utc_offset_s: int
    per: Per
    has_no_skip: bool | UnsetType = UNSET


def counts_from_apply(trigger: TriggerSpec) -> bool:
    """Return whether a trigger has an interval without an origin, whose times depend on when it is applied."""
    parts = trigger.triggers if isinstance(trigger, AnyOf) else (trigger,)
    return any(isinstance(part, Every) and part.origin_ms is UNSET for part in parts)


def at_times(trigger: TriggerSpec) -> tuple[int, ...]:
    """Return the times of all `at` parts of a trigger."""
    if type(trigger) is AnyOf:
        return tuple(chain.from_iterable(map(at_times, trigger.triggers)))
    return trigger.instants_ms if type(trigger) is At else ()


def recurring_part(trigger: TriggerSpec) -> TriggerSpec:
    """Return a trigger without the `at` times beside its recurring parts. Those are further runs, in no period."""
    parts = tuple(each for each in trigger.triggers if type(each) is not At) if type(trigger) is AnyOf else ()
    if not parts:
        return trigger
    return parts[0] if len(parts) == 1 else AnyOf(parts)


def max_lateness_ms(spec: ScheduleSpec) -> int:
    """Return the maximum lateness, inclusive, of an occurrence's first launch.

    This is the catch-up window or the webhook deadline, but at least `LATENESS_MS`. Required work can exceed it
    under `CatchUp.is_default`.
    """
    window_s = spec.deadline_s if spec.is_delivery else spec.catch_up.window_s
    return max(window_s * 1000, LATENESS_MS)


def changed_keys(old: ScheduleSpec, new: ScheduleSpec, *, exact: bool = True, ordered: bool = False) -> list[str]:
    """Return the schedule file keys whose values differ between two definitions, ignoring `DERIVED_FIELDS`.

    Args:
        exact: compare targets as encoded. Their arguments are untyped, and in Python `1 == 1.0 == True`.
        ordered: also compare the order of the dictionaries in them. That is an edit to store, but changes no work.
    """
    differs = list(map(ne, astuple(old.as_declared), astuple(new.as_declared), strict=False))
    if exact and not differs[_TARGET]:
        encode = ordered_bytes if ordered else target_bytes
        differs[_TARGET] = encode(new.target) != encode(old.target)
    keys = compress(new.__struct_fields__, differs)
    return [_FILE_KEYS.get(key, key) for key in keys if key not in DERIVED_FIELDS]


def last_occurrence_ms(spec: ScheduleSpec) -> int | None:
    """Return the time after which a schedule has no occurrence; None if it has no end."""
    return spec.trigger.instants_ms[-1] if isinstance(spec.trigger, At) else spec.end_ms


def calendar_ends(spec: ScheduleSpec) -> Iterator[tuple[str, str]]:
    """Yield the name and last date of each calendar that a schedule excludes and will outlast."""
    chars, last_ms = len("2026-12-25"), last_occurrence_ms(spec)
    for calendar in spec.calendars:
        last_date = max((each.strip()[-chars:] for each in calendar.dates), default=None)
        if last_date is not None and (last_ms is None or format_timestamp(last_ms)[:chars] > last_date):
            yield calendar.name, last_date
