"""Validates a one-off job and converts it to the schedule that stores it."""

from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.models.jobs import JobBody, RescheduleBody
from fencepost.runner.ids import job_name
from fencepost.runner.management.definitions.policies import (
    MAX_RETENTION_S,
    InvalidDefinition,
    check_webhook_is_undeclared,
    checked_duration,
    checked_required_within,
    checked_retry,
    declared_required,
    default_on_unknown,
)
from fencepost.runner.management.definitions.pool import checked_group
from fencepost.runner.management.definitions.schedule import check_call, checked_webhook
from fencepost.runner.schedule_spec import At, CatchUp, ScheduleSpec
from fencepost.worker.protocol import TaskTarget, WebhookTarget

NO_DEADLINE_S: Final = 36_500 * 86_400
"""Stored for a job without a deadline."""
DEFAULT_DELIVERIES: Final = 300
"""Attempts of a webhook job with no other limit: about a day at the default backoff."""


def job_spec(body: JobBody, at_ms: int) -> ScheduleSpec:
    """Return the definition of a job due at `at_ms`, without a schedule ID; raise `InvalidDefinition` if it is invalid.

    A webhook job with neither a deadline nor an attempt limit gets `DEFAULT_DELIVERIES` attempts.
    """
    if not body.id.isprintable():
        raise InvalidDefinition(("id",), "contains a line break or another unprintable character; remove or encode it")
    if body.at is not None and body.delay_ms is not None:
        raise InvalidDefinition(("at",), "cannot be combined with delay_ms; set only one")
    if body.webhook is not None and body.on_unknown is not None:
        raise InvalidDefinition(("on_unknown",), "does not apply to webhooks, which are never Unknown; leave it out")
    if body.webhook is not None:
        check_webhook_is_undeclared(idempotent=body.idempotent)
    _check_duration("delay_ms", (body.delay_ms or 0) // 1_000)
    _check_duration("deadline_s", body.deadline_s or 0)
    retry = checked_retry(
        body.retry, is_webhook=body.webhook is not None, has_exit_code=False, idempotent=body.idempotent
    )
    if retry.attempts is None and body.deadline_s is None:
        retry = replace(retry, attempts=DEFAULT_DELIVERIES)
    deadline_s = body.deadline_s or NO_DEADLINE_S
    return ScheduleSpec(
        namespace=body.namespace,
        name=job_name(body.id),
        schedule_id="",
        trigger=At((at_ms,)),
        timezone="UTC",
        overlap="allow",
        pool=body.pool,
        group=checked_group(body.group),
        on_unknown=body.on_unknown or default_on_unknown(idempotent=body.idempotent),
        retry=retry,
        target=_checked_target(body),
        retention_s=checked_duration(("retention_s",), body.retention_s),
        deadline_s=deadline_s,
        catch_up=CatchUp(window_s=deadline_s),
        required=declared_required(body),
        idempotent=body.idempotent,
        required_within_s=checked_required_within(body.required_within_s, required=body.required),
    )


def check_reschedule(body: RescheduleBody) -> None:
    """Raise `InvalidDefinition` unless the request has one valid due time."""
    if (body.at is None) == (body.delay_ms is None):
        raise InvalidDefinition(("at",), "set exactly one of at and delay_ms")
    _check_duration("delay_ms", (body.delay_ms or 0) // 1_000)


def _check_duration(key: str, seconds: int) -> None:
    if seconds > MAX_RETENTION_S:
        raise InvalidDefinition((key,), f"is too long; the maximum is {MAX_RETENTION_S // 86_400} days")


def _checked_target(body: JobBody) -> TaskTarget | WebhookTarget:
    """Return the job's only target in its stored form, or raise `InvalidDefinition`."""
    if body.call is not None and body.webhook is None:
        check_call(body.call)
        return replace(body.call, store_result=UNSET) if body.call.store_result is False else body.call
    if body.webhook is not None and body.call is None:
        return checked_webhook(body.webhook)
    raise InvalidDefinition(("call",), "set exactly one of call and webhook")
