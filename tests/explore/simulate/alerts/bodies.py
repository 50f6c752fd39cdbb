"""Defines a rule with each kind of body, and reads its notifications as their recipient would."""

import json

from tests.support.alert_services import ROUTING_KEY, is_valid_payload

BODIES = ("text", "discord", "teams", "events", "email", "pagerduty")
SUBSCRIPTIONS = (("condition",), ("condition", "failed"))
"""What the guides advise, and what those of 0.5 advised."""


def rule(name, scope, body, kinds, address=None):
    """Return a rule that is stored in the namespace `shop`. Its endpoint or mailbox is `address`, or its own name."""
    address = address or name
    common = {"name": name, "namespace": scope, "on": list(kinds)}
    if body == "email":
        return common | {"command": {"argv": ["msmtp", address]}} | ({"run_in": "shop"} if scope == "*" else {})
    key = {"routing_key": {"secret": "key"}} if body == "pagerduty" else {}
    return common | key | {"body": body, "endpoint": f"shop/{address}" if scope == "*" else address}


def address_of(target):
    return target.endpoint if hasattr(target, "endpoint") else target.argv[-1]


def read_lines(body, target):
    """Return the text of each event. A message that its service would reject has none."""
    if body == "email":
        return target.env["FENCEPOST_NOTICE"].split("\n\n")
    message = json.loads(target.body)
    if body == "events":
        return [each["text"] for each in message["events"]]
    if not is_valid_payload(body, message | {"routing_key": ROUTING_KEY}):
        return []
    if body == "pagerduty":
        return [message["payload"]["custom_details"]["text"]] if "payload" in message else []
    if body == "teams":
        return [block["inlines"][0]["text"] for block in message["attachments"][0]["content"]["body"]]
    return message["content" if body == "discord" else "text"].splitlines()
