"""The document of what tenants get: `contracts/openapi/scheduler.yaml` is printed from here.

ADR 0034 freezes what it promises. `test_scheduler.py` holds it to what a worker sends, and to how it read when it was frozen.
"""

import sys
from typing import Any, Final

from fencepost.runner.checkpoint.states.notice import TYPES
from tests.contracts.yaml_text import yaml_text

ABOUT: Final = (
    "What Fencepost sends to the endpoints of tenants. You may receive a request more than once; deduplicate on"
    " X-Idempotency-Key. docs/how-to/receive-webhooks.md shows how, in any language."
)
DELIVERY: Final = (
    "Each planned instant of a schedule is sent at least once: again and again until you answer with a 2xx, for 24 hours"
    " unless the schedule says otherwise. A 2xx that is lost on the way leads to one more request, and so may the end of"
    " the process that sent it; two requests of one instant may also arrive at the same time, and instants in any order."
    " All requests of one instant have the same X-Idempotency-Key and the same body, byte for byte; X-Attempt, the time"
    " stamp and the signature differ. So record the key in the transaction that does the work, and answer 2xx without"
    " doing anything if it is there already."
)
KEY: Final = (
    "Names the instant: lower-case hex of sha256 over X-Schedule-Id and the planned instant, as texts without anything"
    " between; for a run that somebody asked for, `manual/` and an id stand in the place of the instant. The same on every"
    " request of this instant, whichever process sends it, also if an operator has it sent again. Deduplicate on it."
)
SIGNATURE: Final = (
    "One or two signatures with a blank between, each `v1,` and the base64 of HMAC-SHA256 over `webhook-id`,"
    " `webhook-timestamp` and the body, with a dot between. Two are there while a secret is replaced: one that matches"
    " is enough. They cover no other header: take the key from `webhook-id`. Left out if the endpoint was configured without a secret."
)
HEADERS: Final[dict[str, tuple[str, dict[str, Any]]]] = {
    "X-Idempotency-Key": (KEY, {"type": "string", "pattern": "^[0-9a-f]{64}$"}),
    "X-Schedule-Id": ("The schedule, whatever it is called now.", {"type": "string", "maxLength": 64}),
    "X-Run-Id": (
        "All attempts at this instant; the operator's commands name it so.",
        {"type": "string", "maxLength": 64},
    ),
    "X-Attempt": (
        "Counts the attempts from 1. A number may be missing: not every attempt gets as far as a request.",
        {"type": "string", "pattern": "^[1-9][0-9]*$"},
    ),
    "X-Scheduled-For": (
        "The instant for which it was planned, not when it is sent; of a run that somebody asked for, when that was.",
        {"type": "string", "pattern": r"^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{6})?Z$"},
    ),
    "webhook-id": ("The same as X-Idempotency-Key.", {"type": "string", "pattern": "^[0-9a-f]{64}$"}),
    "webhook-timestamp": (
        "When this very request was signed, in seconds since 1970 UTC. Refuse what is more than 5 minutes off.",
        {"type": "string", "pattern": "^[0-9]+$"},
    ),
    "webhook-signature": (SIGNATURE, {"type": "string", "pattern": "^v1,[A-Za-z0-9+/]{43}=( v1,[A-Za-z0-9+/]{43}=)?$"}),
    "X-Signature": ("The same as webhook-signature.", {"type": "string"}),
}
NOTICE: Final = (
    "What happened to schedules, for a rule whose `body` is `events`. The headers are those of a delivery; the key names"
    " this notice. `succeeded` means that a command ended with 0, or that an endpoint was seen to answer with a 2xx, and"
    " nothing more. Ignore members and types that you do not know."
)
EVENT: Final[dict[str, tuple[str, dict[str, Any]]]] = {
    "type": ("What happened.", {"type": "string", "enum": sorted(set(TYPES.values()))}),
    "at": ("When it was put on record.", {"type": "string"}),
    "namespace": ("Where.", {"type": "string"}),
    "schedule": ("To which schedule, by its name; left out for an endpoint.", {"type": "string"}),
    "endpoint": ("To which endpoint.", {"type": "string"}),
    "run_id": ("To which run.", {"type": "string"}),
    "scheduled_for": (
        "The instant for which it was planned, the first one that was missed, or since when a success is overdue.",
        {"type": "string"},
    ),
    "scheduled_until": ("The last one that was missed.", {"type": "string"}),
    "count": ("How many were missed, if more than one.", {"type": "integer"}),
    "reason": ("Why, in snake_case.", {"type": "string"}),
    "exit_code": ("Of the command.", {"type": "integer"}),
    "http_status": ("Of the endpoint's last answer.", {"type": "integer"}),
    "text": ("The same for a person, with the command that helps.", {"type": "string"}),
}
OPTIONAL: Final = ("webhook-signature", "X-Signature")
ANSWERS: Final = {
    "2XX": (
        "You have it. Once this answer has reached Fencepost, the instant is sent again only if an operator asks for that"
        " or restores an earlier state."
    ),
    "410": (
        "You want no more. A second one in a row, for another instant, switches the endpoint off until an operator enables"
        " it."
    ),
    "default": (
        "Sent again later, with growing pauses. So it is after a redirect, which is not followed, after an answer that is"
        " cut off or too late, and after none."
    ),
}


def document() -> dict[str, Any]:
    """Return the whole document."""
    return {
        "openapi": "3.1.0",
        "info": {"title": "Fencepost: webhooks", "version": "1", "description": ABOUT},
        "webhooks": {"delivery": {"post": _operation()}, "notice": {"post": _notice()}},
    }


def _operation() -> dict[str, Any]:
    wait = {
        "description": "Seconds, or an instant: nothing is sent for this instant before, an hour at most.",
        "schema": {"type": "string"},
    }
    return {
        "operationId": "delivery",
        "summary": "An instant of a schedule has come",
        "description": DELIVERY,
        "parameters": [
            {"name": name, "in": "header", "required": name not in OPTIONAL, "description": words, "schema": schema}
            for name, (words, schema) in HEADERS.items()
        ],
        "requestBody": {
            "required": True,
            "description": "The text that the schedule states, in UTF-8. Verify the bytes before you parse them.",
            "content": {"application/json": {"schema": {}}},
        },
        "responses": {
            status: {"description": words} | ({"headers": {"Retry-After": wait}} if status == "default" else {})
            for status, words in ANSWERS.items()
        },
    }


def _notice() -> dict[str, Any]:
    event = {
        "type": "object",
        "required": ["type", "at", "namespace", "text"],
        "properties": {name: schema | {"description": words} for name, (words, schema) in EVENT.items()},
    }
    properties = {
        "notice": {"type": "string", "description": "The rule, as NAMESPACE/NAME."},
        "count": {"type": "integer", "description": "How much happened; `events` names the first 20."},
        "events": {"type": "array", "items": event},
    }
    body = {"type": "object", "required": list(properties), "properties": properties}
    return _operation() | {
        "operationId": "notice",
        "summary": "Something happened to schedules",
        "description": NOTICE,
        "requestBody": {"required": True, "content": {"application/json": {"schema": body}}},
    }


def text() -> str:
    """Return the document as it stands in `contracts/openapi/scheduler.yaml`."""
    head = "# Printed by `python -m tests.contracts.scheduler_document`; a test compares the two.\n"
    return head + yaml_text(document())


if __name__ == "__main__":
    sys.stdout.write(text())
