"""Builds responses about notification rules."""

from msgspec import UNSET

from fencepost.models.definitions import NotifyBody
from fencepost.models.deliveries import NotifyForm
from fencepost.runner.checkpoint.records import Endpoint, Schedule
from fencepost.runner.checkpoint.states.endpoint import health_of
from fencepost.runner.schedule_spec import OnEvents, ScheduleSpec
from fencepost.worker.protocol import CommandTarget, WebhookTarget


def notify_body(spec: ScheduleSpec) -> NotifyBody:
    """Convert a stored rule back to its apply body."""
    assert isinstance(spec.trigger, OnEvents), "a rule is triggered by events"
    trigger = spec.trigger
    home, endpoint = spec.namespace, spec.delivery_endpoint
    namespace = "*" if trigger.all_namespaces else None if trigger.is_cluster_rule else home
    secret_fields = spec.target.secret_fields if isinstance(spec.target, WebhookTarget) else None
    return NotifyBody(
        namespace=namespace,
        name=spec.name,
        on=trigger.kinds,
        schedules=trigger.schedules,
        endpoint=f"{home}/{endpoint}" if endpoint and namespace != home else endpoint,
        command=spec.target if isinstance(spec.target, CommandTarget) else None,
        body=trigger.service or trigger.body,
        routing_key=secret_fields.get("routing_key", UNSET) if secret_fields else UNSET,
        run_in=home if trigger.all_namespaces and endpoint is None else UNSET,
        pool=spec.pool,
    )


def notify_form(row: Schedule, endpoint: Endpoint | None, waiting: int, attempted: int) -> NotifyForm:
    """Return a rule's list entry; `attempted` counts the waiting notifications that were already attempted."""
    body = notify_body(row.spec)
    return NotifyForm(
        namespace=body.storage_namespace,
        name=body.name,
        on=body.on,
        all_namespaces=body.namespace == "*",
        schedules=body.schedules,
        endpoint=body.endpoint,
        program=None if body.command is None else body.command.argv[0],
        body=body.body,
        enabled=row.enabled,
        waiting=waiting,
        says=_delivery_problem(row, endpoint, attempted),
        row_revision=row.revision,
    )


def _delivery_problem(row: Schedule, endpoint: Endpoint | None, attempted: int) -> str | None:
    """Describe why a rule's notifications are not arriving, or return None; `attempted` counts undelivered ones."""
    name = f"{row.spec.namespace}/{row.spec.name}"
    if endpoint is not None and health_of(endpoint) != "well":
        return f"its endpoint is {health_of(endpoint)}; see `fencepost endpoints`"
    if attempted:
        command = "deliveries" if endpoint else f"runs --schedule {name}"
        return f"{attempted} notification{'s' * (attempted != 1)} undelivered; see `fencepost {command}`"
    if row.problem is not None:
        return f"its last notification may not have been delivered; see `fencepost runs --schedule {name}`"
    return None
