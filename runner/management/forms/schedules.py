"""Converts stored schedules to apply bodies and list entries."""

from collections.abc import Sequence
from functools import lru_cache
from operator import attrgetter
from typing import Any, Final, cast

import msgspec
from msgspec import UNSET, UnsetType
from msgspec.structs import asdict, replace

from fencepost.models.common import Name
from fencepost.models.definitions import CatchUpBody, RetryBody, ScheduleBody, ScheduleSettings, TriggerBody
from fencepost.models.schedules import (
    BlockedForm,
    CalendarSize,
    CutoverForm,
    DefaultWindow,
    PlannedForm,
    RunEndForm,
    ScheduleForm,
    ScheduleProblem,
)
from fencepost.runner.calendar import BadExpression
from fencepost.runner.checkpoint.records import RunState, Schedule
from fencepost.runner.checkpoint.run_end import RunEnd
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.forms.due_times import past_until_ms
from fencepost.runner.management.forms.occurrence_lists import next_form
from fencepost.runner.schedule_spec import (
    After,
    AnyOf,
    At,
    Cron,
    Every,
    Manual,
    OnEvents,
    Retry,
    ScheduleSpec,
    ServedPeriod,
    TriggerSpec,
    counts_from_apply,
)
from fencepost.worker.protocol import TaskTarget, WebhookTarget
from fencepost.worker.protocol.kinds import TARGET_KINDS, kind_of

_SHARED_FIELDS: Final = frozenset(ScheduleBody.__struct_fields__) & frozenset(ScheduleSpec.__struct_fields__)

_DEFAULT: Final = {field.name: field.default for field in msgspec.structs.fields(ScheduleForm)}
_REQUIRED: Final = [field.name for field in msgspec.structs.fields(ScheduleForm) if field.required]
_ANY_TRIGGER: Final = Every(1)
_ANY_WEBHOOK: Final = WebhookTarget("any")
_ANY_TASK: Final = TaskTarget("any")
_INDIVIDUAL: Final = frozenset({"namespace", "name", "schedule_id", "trigger", "target", "calendars", "params"})
_SETTINGS: Final = tuple(name for name in ScheduleSpec.__struct_fields__ if name not in _INDIVIDUAL)
"""The fields of a definition that many schedules have in common. All are hashable."""

_shared_settings: Final = attrgetter(*_SETTINGS)
_timestamp: Final = lru_cache(maxsize=1_024)(format_timestamp)  # schedules are applied and planned in batches


class _ExportedBody(ScheduleBody, frozen=True, kw_only=True):
    """These settings are redeclared without their defaults, so that they are always sent."""

    timezone: str
    pool: Name
    retry: RetryBody
    retention_s: int


def exported_body(spec: ScheduleSpec) -> ScheduleBody:
    """Return the apply body of a stored definition, as a response has it."""
    return _ExportedBody(**asdict(body_of(spec)))


def body_of(spec: ScheduleSpec) -> ScheduleBody:
    """Convert a stored definition back to its apply body; the inverse of `definitions.schedule.spec_of`."""
    parts = spec.trigger.triggers if isinstance(spec.trigger, AnyOf) else ()
    after = spec.trigger.schedule if isinstance(spec.trigger, After) else None
    simple = TriggerBody() if parts or isinstance(spec.trigger, After | Manual) else _trigger_body(spec.trigger)
    window_s = UNSET if spec.catch_up.is_default else spec.catch_up.window_s
    shared: dict[str, Any] = {name: getattr(spec, name) for name in _SHARED_FIELDS}
    shared |= {
        "required": spec.as_declared.required,
        TARGET_KINDS[kind_of(spec.target)].file_key: spec.target,
        "retry": retry_body(spec.retry),
        "catch_up": CatchUpBody(window_s, spec.catch_up.policy, spec.catch_up.limit),
        "queue_limit": spec.queue_limit if spec.overlap == "queue_all" else None,
        "deadline_s": spec.deadline_s if spec.is_delivery else None,
    }
    if spec.is_delivery:
        shared |= dict.fromkeys(("catch_up", "overlap", "on_unknown"))
    return ScheduleBody(
        cron=simple.cron,
        every_s=simple.every_s,
        at=simple.at,
        origin=simple.origin,
        triggers=tuple(_trigger_body(part) for part in parts) or None,
        after=after,
        manual=isinstance(spec.trigger, Manual) or UNSET,
        start=None if spec.start_ms is None else format_timestamp(spec.start_ms),
        end=None if spec.end_ms is None else format_timestamp(spec.end_ms),
        **shared,
    )


def retry_body(policy: Retry) -> RetryBody:
    """Convert a stored retry policy back to its apply body."""
    factor = policy.factor_milli / 1_000
    return RetryBody(policy.attempts, policy.backoff_ms, factor, policy.max_ms, policy.on_exit_codes, policy.jitter_ms)


def schedule_form(
    row: Schedule,
    now_ms: int,
    blocked: BlockedForm | None,
    latest_results: Sequence[RunEnd],
    root: Schedule,
    recent: list[str] | UnsetType,
    *,
    served: Sequence[ServedPeriod],
    held_until_ms: int,
    starts_until_next: bool,
) -> ScheduleForm:
    """Return a schedule's settings and status, without its target.

    Args:
        root: the schedule whose trigger applies: `row` itself, unless it runs after another schedule.
        served: the chain's `periods_to_skip`.
        held_until_ms: the last coming time that `once` will skip, or 0. The next run is later.
        starts_until_next: that of its definition, unless a dependant is not idempotent.
    """
    spec, trigger = row.spec, row.spec.trigger
    parts = trigger.triggers if isinstance(trigger, AnyOf) else ()
    simple = TriggerBody() if parts or isinstance(trigger, After | Manual) else _trigger_body(trigger)
    last = max(latest_results, key=attrgetter("run_id")) if latest_results else None
    succeeded = [end.at_ms for end in latest_results if end.state is RunState.SUCCEEDED]
    return replace(
        _form_template(_shared_settings(spec), is_webhook=spec.is_delivery),
        namespace=spec.namespace,
        name=spec.name,
        cron=simple.cron,
        every_s=simple.every_s,
        at=simple.at,
        origin=simple.origin,
        triggers=tuple(map(_trigger_body, parts)) if parts else None,
        after=trigger.schedule if isinstance(trigger, After) else None,
        manual=isinstance(trigger, Manual) or UNSET,
        params=spec.params,
        required=spec.required,
        required_by_default=spec.is_required_by_default or UNSET,
        default_window="next_occurrence" if starts_until_next else _default_hour(spec),
        cutover=_cutover_form(row, now_ms),
        calendars=[CalendarSize(each.name, len(each.dates)) for each in spec.calendars] if spec.calendars else UNSET,
        planned_runs=UNSET if spec.max_runs is None else row.planned_runs,
        endpoint=spec.endpoint or UNSET,
        task=spec.target.task if isinstance(spec.target, TaskTarget) else UNSET,
        schedule_id=row.schedule_id,
        enabled=row.enabled,
        held=row.is_held or UNSET,
        disabled_until=UNSET if row.resume_ms is None else format_timestamp(row.resume_ms),
        anchor=_timestamp(row.anchor_ms) if counts_from_apply(trigger) else simple.origin,
        attempts=spec.retry.attempts,
        next=_next_occurrence_form(root, now_ms, held_until_ms, served) if blocked is None else None,
        blocked=blocked,
        last=None
        if last is None
        else RunEndForm(last.run_id, last.state.value, _timestamp(last.at_ms), last.is_resolved or UNSET),
        last_success=_timestamp(succeeded[0]) if succeeded else None,
        troubled_by=cast("ScheduleProblem | None", "failed" if row.problem == "untold" else row.problem),
        planned_until=_timestamp(row.watermark_ms),
        pruned_until=None if row.pruned_before_ms is None else format_timestamp(row.pruned_before_ms),
        slot_run_id=row.slot_run_id,
        row_revision=row.revision,
        recent=recent,
        source=row.source or UNSET,
        source_name=(row.applied_by and row.applied_by.implicit_name) or UNSET,
        set=(row.applied_by and row.applied_by.named_set) or UNSET,
    )


def _cutover_form(row: Schedule, now_ms: int) -> CutoverForm | UnsetType:
    splice = row.splice
    if splice is None or splice.cutover_ms <= now_ms:
        return UNSET
    former = next((each for each in reversed(splice.former) if not isinstance(each.trigger, Manual)), splice.former[-1])
    parts = former.trigger.triggers if isinstance(former.trigger, AnyOf) else (former.trigger,)
    return CutoverForm(format_timestamp(splice.cutover_ms), tuple(map(_trigger_body, parts)), former.timezone)


def _default_hour(spec: ScheduleSpec) -> DefaultWindow | UnsetType:
    if spec.excuses_waits:
        return "hour_unless_queued"
    return "hour" if spec.catch_up.is_default else UNSET


@lru_cache(maxsize=1_024)
def _form_template(shared_settings: tuple[Any, ...], *, is_webhook: bool) -> ScheduleForm:
    """Return a list entry with only the `_SETTINGS` filled in. The caller must replace all other fields."""
    target, shared = _ANY_WEBHOOK if is_webhook else _ANY_TASK, dict(zip(_SETTINGS, shared_settings, strict=True))
    shared["catch_up"] = replace(shared["catch_up"], is_default=UNSET)  # a list always has `window_s`
    body = body_of(ScheduleSpec(namespace="", name="", schedule_id="", trigger=_ANY_TRIGGER, target=target, **shared))
    # msgspec omits a default only if it is the identical object, so equal values must not be passed.
    settings: dict[str, Any] = {
        name: value for name in ScheduleSettings.__struct_fields__ if (value := getattr(body, name)) != _DEFAULT[name]
    }
    return ScheduleForm(**{**dict.fromkeys(_REQUIRED), **settings})


def _trigger_body(trigger: TriggerSpec) -> TriggerBody:
    """Convert a cron, interval or `at` trigger back to its request format. Other kinds are not accepted."""
    match trigger:
        case Cron(expression=expression):
            return TriggerBody(cron=expression)
        case Every(interval_s=interval_s, origin_ms=origin_ms):
            return TriggerBody(every_s=interval_s, origin=None if origin_ms is UNSET else format_timestamp(origin_ms))
        case At(instants_ms=(at_ms,)):
            return TriggerBody(at=format_timestamp(at_ms))
        case At(instants_ms=instants_ms):
            return TriggerBody(at=tuple(map(format_timestamp, instants_ms)))
        case AnyOf() | After() | Manual() | OnEvents():
            raise AssertionError("a union holds neither a union nor news, and a rule has a body of its own")


def _next_occurrence_form(
    row: Schedule, now_ms: int, held_until_ms: int, served: Sequence[ServedPeriod]
) -> PlannedForm | None:
    """Return the next occurrence that runs; None if there is none or this voter cannot compute it."""
    try:
        return next_form(row, max(past_until_ms(row, now_ms), held_until_ms), served)
    except BadExpression:
        return None  # accepted under time zone data that this voter does not have; the owner's decides
