"""Turns a stored schedule back into what people write, and into its row of a list."""

from collections.abc import Sequence
from typing import Final

import msgspec

from fencepost.runner.calendar import BadExpression
from fencepost.runner.checkpoint.records import RunEnd, RunState, Schedule
from fencepost.runner.ids import instant_text
from fencepost.runner.management.forms.blocked import BlockedForm
from fencepost.runner.management.forms.next_instants import PlannedForm, dated
from fencepost.runner.management.forms.requests import CatchUpBody, RetryBody, ScheduleBody, TriggerBody
from fencepost.runner.schedule_spec import After, AnyOf, At, Cron, Every, OnNews, Retry, ScheduleSpec, TriggerSpec
from fencepost.worker.protocol import CommandTarget, RemoteTarget, TaskTarget, WebhookTarget

_ALIKE: Final = frozenset(ScheduleBody.__struct_fields__) & frozenset(ScheduleSpec.__struct_fields__)
_ALWAYS_LISTED: Final = frozenset(
    {
        *("namespace", "name", "cron", "every_s", "at", "timezone", "catch_up", "overlap", "pool", "on_unknown"),
        *("retry", "retention_s"),
    }
)

_DEFAULT: Final = {field.encode_name: field.default for field in msgspec.structs.fields(ScheduleBody)}


class RunEndForm(msgspec.Struct, frozen=True):
    """A run's result and finish time; for an Unknown run, the time it was recorded."""

    run_id: str
    state: str
    at: str


class CountForm(msgspec.Struct, frozen=True):
    """Numbers of all, disabled and unhealthy schedules."""

    schedules: int
    disabled: int
    troubled: int


def body_of(spec: ScheduleSpec) -> ScheduleBody:
    """Return what a person would write for a definition; `definitions.schedule.spec_of` makes the same one of it."""
    delivers = isinstance(spec.target, WebhookTarget)
    parts = spec.trigger.triggers if isinstance(spec.trigger, AnyOf) else ()
    after = spec.trigger.schedule if isinstance(spec.trigger, After) else None
    simple = TriggerBody() if parts or after is not None else _trigger(spec.trigger)
    alike = {name: getattr(spec, name) for name in _ALIKE} | {
        "retry": retry_body(spec.retry),
        "catch_up": CatchUpBody(spec.catch_up.window_s, spec.catch_up.policy, spec.catch_up.limit),
        "queue_limit": spec.queue_limit if spec.overlap == "queue_all" else None,
        "deadline_s": spec.deadline_s if delivers else None,
    }
    if delivers:
        alike |= dict.fromkeys(("catch_up", "overlap", "on_unknown"))
    return ScheduleBody(
        cron=simple.cron,
        every_s=simple.every_s,
        at=simple.at,
        triggers=tuple(_trigger(part) for part in parts) or None,
        after=after,
        start=None if spec.start_ms is None else instant_text(spec.start_ms),
        end=None if spec.end_ms is None else instant_text(spec.end_ms),
        command=spec.target if isinstance(spec.target, CommandTarget) else None,
        webhook=spec.target if isinstance(spec.target, WebhookTarget) else None,
        call=spec.target if isinstance(spec.target, TaskTarget) else None,
        remote=spec.target if isinstance(spec.target, RemoteTarget) else None,
        **alike,
    )


def retry_body(policy: Retry) -> RetryBody:
    """Return a retry policy as people write it."""
    factor = policy.factor_milli / 1_000
    return RetryBody(policy.attempts, policy.backoff_ms, factor, policy.max_ms, policy.on_exit_codes)


def schedule_form(
    row: Schedule, now_ms: int, blocked: BlockedForm | None, ends: Sequence[RunEnd], planner: Schedule
) -> dict[str, object]:
    """Return a schedule as `schedules` lists it: its definition without the command, and how it stands.

    What is left out of the definition is as by default (`requests.ScheduleBody`). Beside it stand:

    - `schedule_id`, `enabled`, `row_revision`, and `attempts`, launches in all, as `retry` says too;
    - `endpoint`: where a webhook or a remote job goes;
    - `task`: the Python function that a call is of;
    - `calendars`: those that `exclude` names, with the number of dates that each holds;
    - `disabled_until`: when a `disable --until` expires;
    - `anchor`: what an interval counts from, or null;
    - `planned_runs`: how many of `max_runs` were planned;
    - `next`: the next instant that runs, after what is planned already and after now; null while the schedule is
      blocked or if none will come;
    - `blocked`: what keeps it from running until somebody resolves it (`BlockedForm`), or null;
    - `last`: how the newest run ended that has, or is Unknown (`RunEndForm`), or null;
    - `last_success`: when a run last succeeded, of those that are on record, or null;
    - `troubled_by`: what no success has followed yet: `failed`, `unknown`, `missed` or `overdue`; null while it is well;
    - `planned_until`: every planned instant up to here has a run or a skip, or had one;
    - `pruned_until`: runs and skips up to here may be gone; null if nothing was forgotten yet;
    - `slot_run_id`: the run that owns the overlap slot, or null.

    Args:
        planner: whose calendar gives it its instants: its own row, unless it runs after another schedule.
    """
    spec, body = row.spec, body_of(row.spec)
    said = {
        name: value
        for name, value in msgspec.structs.asdict(body).items()
        if name not in {"command", "webhook", "call", "remote"}
    }
    definition = {name: value for name, value in said.items() if name in _ALWAYS_LISTED or value != _DEFAULT[name]}
    parts = spec.trigger.triggers if isinstance(spec.trigger, AnyOf) else (spec.trigger,)
    counts_from_anchor = any(isinstance(part, Every) for part in parts)
    calendars = [{"name": each.name, "dates": len(each.dates)} for each in spec.calendars]
    return {
        **definition,
        **({"calendars": calendars} if calendars else {}),
        **({} if spec.max_runs is None else {"planned_runs": row.planned_runs}),
        **({"endpoint": spec.target.endpoint} if isinstance(spec.target, WebhookTarget | RemoteTarget) else {}),
        **({"task": spec.target.task} if isinstance(spec.target, TaskTarget) else {}),
        "schedule_id": row.schedule_id,
        "enabled": row.enabled,
        **({} if row.resume_ms is None else {"disabled_until": instant_text(row.resume_ms)}),
        "anchor": instant_text(row.anchor_ms) if counts_from_anchor else None,
        "attempts": spec.retry.attempts,
        "next": _next(planner, now_ms) if blocked is None else None,
        "blocked": blocked,
        "last": None if not ends else RunEndForm(ends[0].run_id, ends[0].state.value, instant_text(ends[0].at_ms)),
        "last_success": next((instant_text(end.at_ms) for end in ends if end.state is RunState.SUCCEEDED), None),
        "troubled_by": row.troubled_by,
        "planned_until": instant_text(row.watermark_ms),
        "pruned_until": None if row.pruned_before_ms is None else instant_text(row.pruned_before_ms),
        "slot_run_id": row.slot_run_id,
        "row_revision": row.revision,
    }


def _trigger(trigger: TriggerSpec) -> TriggerBody:
    match trigger:
        case Cron(expression=expression):
            return TriggerBody(cron=expression)
        case Every(interval_s=interval_s):
            return TriggerBody(every_s=interval_s)
        case At(instants_ms=(at_ms,)):
            return TriggerBody(at=instant_text(at_ms))
        case At(instants_ms=instants_ms):
            return TriggerBody(at=tuple(map(instant_text, instants_ms)))
        case AnyOf() | After() | OnNews():
            raise AssertionError("a union holds neither a union nor news, and a rule has a body of its own")


def _next(row: Schedule, now_ms: int) -> PlannedForm | None:
    """Return the next occurrence that runs."""
    planned_ms = max(row.watermark_ms, now_ms)
    try:
        return next((form for _, form in dated(row, planned_ms, planned_ms)), None)
    except BadExpression:
        return None  # accepted under time zone data that this voter does not have; the owner's decides
