"""Validates a notification rule and converts it to its stored definition."""

from msgspec import UNSET

from fencepost.models.definitions import NotifyBody
from fencepost.runner.management.definitions.policies import InvalidDefinition
from fencepost.runner.management.definitions.schedule import checked_command
from fencepost.runner.schedule_spec import CLUSTER_EVENT_KINDS, OnEvents, Retry, ScheduleSpec
from fencepost.worker.protocol import WebhookTarget


def rule_spec(body: NotifyBody, schedule_id: str = "") -> ScheduleSpec:
    """Return a rule as a schedule that events trigger. Raises InvalidDefinition if its settings conflict.

    A webhook rule retries until its deadline. A command rule gets one attempt, which is released if Unknown.
    """
    _check_events(body)
    _check_destination(body)
    command = body.command and checked_command(body.command)
    _check_format(body)
    secret_fields = UNSET if body.routing_key is UNSET else {"routing_key": body.routing_key}
    endpoint = (body.endpoint or "").rpartition("/")[2]
    return ScheduleSpec(
        namespace=body.storage_namespace,
        name=body.name,
        schedule_id=schedule_id,
        trigger=_rule_trigger(body),
        timezone="UTC",
        overlap="allow",
        pool=body.pool,
        on_unknown="hold" if body.command is None else "release",
        retry=Retry(attempts=None if body.command is None else 1),
        target=command or WebhookTarget(endpoint, "", secret_fields=secret_fields),
    )


def _rule_trigger(body: NotifyBody) -> OnEvents:
    """Build a notification rule's trigger from its event kinds, schedule pattern and body format."""
    kinds, all_namespaces = tuple(sorted(body.on)), body.namespace == "*" or UNSET
    match body.body:
        case "text" | "events" as generic:
            return OnEvents(kinds, body.schedules, generic, all_namespaces=all_namespaces)
        case service:
            return OnEvents(kinds, body.schedules, service=service, all_namespaces=all_namespaces)


def _check_events(body: NotifyBody) -> None:
    """Raise `InvalidDefinition` if an event type repeats, or the events or schedule filter do not suit the namespace."""
    if body.namespace is None and not CLUSTER_EVENT_KINDS.issuperset(body.on):
        raise InvalidDefinition(
            ("on",), 'schedule and endpoint events need a namespace; set namespace = "*" to cover all'
        )
    if body.namespace not in {None, "*"} and not CLUSTER_EVENT_KINDS.isdisjoint(body.on):
        named = " and ".join(sorted(CLUSTER_EVENT_KINDS))
        raise InvalidDefinition(("on",), f'{named} are cluster events; omit the namespace or set it to "*"')
    if body.namespace is None and body.schedules != "*":
        raise InvalidDefinition(("schedules",), "requires a namespace")
    if len(set(body.on)) < len(body.on):
        raise InvalidDefinition(("on",), "an event type is listed twice; remove one")


def _check_destination(body: NotifyBody) -> None:
    """Raise `InvalidDefinition` unless the rule has exactly one endpoint or command for its namespace scope."""
    if (body.endpoint is None) is (body.command is None) or (body.namespace is None and body.endpoint is None):
        raise InvalidDefinition(
            (), "set exactly one of endpoint and command; a rule without a namespace needs an endpoint"
        )
    if body.endpoint is not None and (body.namespace in {None, "*"}) is not ("/" in body.endpoint):
        raise InvalidDefinition(
            ("endpoint",), 'use NAMESPACE/NAME if the namespace is "*" or omitted, and NAME otherwise'
        )
    needs_run_in = body.namespace == "*" and body.command is not None
    if needs_run_in and body.run_in is UNSET:
        raise InvalidDefinition(
            ("command",), 'with namespace = "*", set run_in to the namespace in which the command runs'
        )
    if body.run_in is not UNSET and not needs_run_in:
        raise InvalidDefinition(("run_in",), 'applies only to a command with namespace = "*"; remove it')


def _check_format(body: NotifyBody) -> None:
    """Raise `InvalidDefinition` if the body format conflicts with the destination, routing key or event types."""
    if body.command is not None and body.body not in {"text", "events"}:
        raise InvalidDefinition(("body",), f"{body.body} requires an endpoint instead of a command")
    if body.body != "pagerduty":
        if body.routing_key is not UNSET:
            raise InvalidDefinition(("routing_key",), 'requires body = "pagerduty"')
    elif body.routing_key is UNSET:
        raise InvalidDefinition(("body",), 'pagerduty requires routing_key = { secret = "NAME" }')
    elif "succeeded" in body.on:
        raise InvalidDefinition(("on",), "remove succeeded; PagerDuty alerts are resolved on recovery without it")
