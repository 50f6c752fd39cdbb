"""Generate `contracts/openapi/scheduler.yaml`, the frozen webhook contract."""

import sys
from typing import Any, Final

from contracts.generator.parts import yaml_text
from fencepost.runner.notification_text import TYPES

ABOUT: Final = (
    "Webhook requests that Fencepost sends to tenant endpoints. You may receive a request more than once; "
    "deduplicate on X-Idempotency-Key. The method is POST unless the schedule selects GET, PUT, PATCH or "
    "DELETE. All methods use the same headers; GET has no body and signs an empty one. See "
    "`fencepost docs jobs/receive-webhooks`."
)
DELIVERY: Final = (
    "Each occurrence is delivered at least once: it is retried until you respond with a 2xx, for 24 hours by "
    "default. A lost response or a crash of the sender can cause a duplicate. Duplicates may arrive "
    "concurrently, and occurrences may arrive out of order. All requests for one occurrence have the same "
    "X-Idempotency-Key and a byte-identical body; X-Attempt, the timestamp and the signature differ. Record "
    "the key in the transaction that does the work. If it is already recorded, do nothing and respond with a "
    "2xx."
)
KEY: Final = (
    "Identifies the occurrence: the lower-case hex SHA-256 of X-Schedule-Id and the scheduled time, "
    "concatenated without a separator. A manual run uses `manual/` and an ID instead of the time. The key is "
    "the same on every attempt, from any worker, including redeliveries. Deduplicate on it."
)
SIGNATURE: Final = (
    "One or two space-separated signatures. Each is `v1,` followed by the base64 HMAC-SHA256 of "
    "`webhook-id`, `webhook-timestamp` and the body, joined by dots. Two are sent during secret rotation; "
    "one match is sufficient. No other header is signed, so read the idempotency key from `webhook-id`. "
    "Omitted if the endpoint has no signing secret."
)
HEADERS: Final[dict[str, tuple[str, dict[str, Any]]]] = {
    "X-Idempotency-Key": (KEY, {"type": "string", "pattern": "^[0-9a-f]{64}$"}),
    "X-Schedule-Id": ("Schedule ID, independent of the schedule's name.", {"type": "string", "maxLength": 64}),
    "X-Run-Id": (
        "Run ID, shared by all attempts of the occurrence and used in operator commands.",
        {"type": "string", "maxLength": 64},
    ),
    "X-Attempt": (
        "Attempt number, starting at 1. Gaps are possible, because an attempt can fail before sending.",
        {"type": "string", "pattern": "^[1-9][0-9]*$"},
    ),
    "X-Scheduled-For": (
        "Scheduled time, not the time of sending. For a manual run that names no period, the trigger time.",
        {"type": "string", "pattern": r"^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{6})?Z$"},
    ),
    "X-Scheduled-For-Local": (
        "The same time in the schedule's time zone, with its UTC offset. Omitted if that zone is no longer known.",
        {"type": "string", "pattern": r"^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{6})?[+-]\d\d:\d\d(:\d\d)?$"},
    ),
    "X-Shifted-To": (
        "The time to which the schedule's `shift` moved the occurrence. Omitted if it was not moved.",
        {"type": "string", "pattern": r"^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{6})?Z$"},
    ),
    "webhook-id": ("The same as X-Idempotency-Key.", {"type": "string", "pattern": "^[0-9a-f]{64}$"}),
    "webhook-timestamp": (
        "Signing time of this request, in Unix seconds. Reject requests that are more than 5 minutes off.",
        {"type": "string", "pattern": "^[0-9]+$"},
    ),
    "webhook-signature": (SIGNATURE, {"type": "string", "pattern": "^v1,[A-Za-z0-9+/]{43}=( v1,[A-Za-z0-9+/]{43}=)?$"}),
    "X-Signature": ("The same as webhook-signature.", {"type": "string"}),
}
NOTICE: Final = (
    "A notification from a rule whose `body` is `events`. It has the headers of a delivery; the key "
    "identifies the notification. `succeeded` means only that a command exited with 0 or that a 2xx response "
    "was observed. Ignore unknown fields and event types."
)
EVENT: Final[dict[str, tuple[str, dict[str, Any]]]] = {
    "type": ("Event type.", {"type": "string", "enum": sorted(set(TYPES.values()))}),
    "at": ("Time at which the event was recorded.", {"type": "string"}),
    "namespace": ("Namespace.", {"type": "string"}),
    "schedule": ("Schedule name; omitted for endpoint events.", {"type": "string"}),
    "endpoint": ("Endpoint name.", {"type": "string"}),
    "run_id": ("Run ID.", {"type": "string"}),
    "scheduled_for": (
        "Scheduled time, first missed occurrence, or time since which a success is overdue.",
        {"type": "string"},
    ),
    "scheduled_until": ("Last missed occurrence.", {"type": "string"}),
    "count": ("Number of missed occurrences, if more than one.", {"type": "integer"}),
    "repeats": ("Earlier events of this type and schedule or task that this one stands for.", {"type": "integer"}),
    "reason": ("Reason code, in snake_case.", {"type": "string"}),
    "exit_code": ("The command's exit code.", {"type": "integer"}),
    "http_status": ("Status of the endpoint's last response.", {"type": "integer"}),
    "text": ("Human-readable description with a suggested command.", {"type": "string"}),
}
OPTIONAL: Final = ("X-Scheduled-For-Local", "X-Shifted-To", "webhook-signature", "X-Signature")
ANSWERS: Final = {
    "2XX": (
        "Delivered. Once Fencepost has this response, only a redelivery by an operator or a restore from backup "
        "sends the occurrence again."
    ),
    "410": (
        "Stop sending. Two consecutive 410 responses for different occurrences disable the endpoint until an "
        "operator enables it."
    ),
    "default": (
        "Retried with increasing backoff. This includes redirects, which are not followed, and truncated, late "
        "or missing responses."
    ),
}


def document() -> dict[str, Any]:
    """Return the whole document."""
    return {
        "openapi": "3.1.0",
        "info": {"title": "Fencepost: webhooks", "version": "1", "description": ABOUT},
        "paths": {},  # optional in OpenAPI 3.1, but client generators require it
        "webhooks": {"delivery": {"post": _operation()}, "notice": {"post": _notice()}},
    }


def _operation() -> dict[str, Any]:
    """Return the OpenAPI operation for a scheduled webhook delivery."""
    wait = {
        "description": "Seconds or an HTTP date. Delays this occurrence's next attempt, by at most one hour.",
        "schema": {"type": "string"},
    }
    return {
        "operationId": "delivery",
        "summary": "Deliver a scheduled occurrence",
        "description": DELIVERY,
        "parameters": [
            {"name": name, "in": "header", "required": name not in OPTIONAL, "description": words, "schema": schema}
            for name, (words, schema) in HEADERS.items()
        ],
        "requestBody": {
            "required": True,
            "description": "The schedule's configured body, in UTF-8. Verify the signature before parsing it.",
            "content": {"application/json": {"schema": {}}},
        },
        "responses": {
            status: {"description": words} | ({"headers": {"Retry-After": wait}} if status == "default" else {})
            for status, words in ANSWERS.items()
        },
    }


def _notice() -> dict[str, Any]:
    """Return the OpenAPI operation for a notification."""
    event = {
        "type": "object",
        "required": ["type", "at", "namespace", "text"],
        "properties": {name: schema | {"description": words} for name, (words, schema) in EVENT.items()},
    }
    properties = {
        "notice": {"type": "string", "description": "Notification rule, as NAMESPACE/NAME."},
        "count": {"type": "integer", "description": "Number of events, including `repeats`. `events` lists up to 20."},
        "events": {"type": "array", "items": event},
    }
    body = {"type": "object", "required": list(properties), "properties": properties}
    return _operation() | {
        "operationId": "notice",
        "summary": "Deliver a notification",
        "description": NOTICE,
        "requestBody": {"required": True, "content": {"application/json": {"schema": body}}},
    }


def text() -> str:
    """Return the document as stored in `contracts/openapi/scheduler.yaml`."""
    head = "# Generated by `python -m contracts.generator.scheduler`. Do not edit.\n"
    return head + yaml_text(document())


if __name__ == "__main__":
    sys.stdout.write(text())
