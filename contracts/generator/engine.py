"""Generate `contracts/openapi/engine.yaml`, the API of remote engines."""

import sys
from typing import Any, Final, get_args, get_type_hints

from contracts.generator import scheduler as scheduler_document
from contracts.generator.parts import yaml_text
from fencepost.worker.engine.http.remote import FENCING_TOKEN, SUBMISSION_KEY
from fencepost.worker.engine.http.remote_response import Job

ABOUT: Final = (
    "The API that a service implements to run jobs for Fencepost: accept a job with 202, report its status, "
    "and confirm that it has stopped. `/jobs` represents the `url` of your [[endpoint]]. Workers "
    "authenticate every request with the endpoint's `headers`. examples/remote_engine.py is a reference "
    "implementation."
)
SUBMIT: Final = (
    "Fencepost submits an attempt at most once, but an intermediary may repeat or delay the request. Durably "
    "record the submission key before starting the job and before responding. For a known key, repeat the "
    "response and start nothing. Reject a fencing token lower than the schedule's highest: it belongs to an "
    "abandoned attempt. If the schedule's runs may overlap, compare tokens per run."
)
LOST: Final = (
    "Looks up a job by submission key when the 202 response was lost, or another worker takes it over. A missing job is treated as unknown, "
    "never as not started, so retain the key as long as the job's result."
)
STATUS: Final = (
    "Polled until the job finishes, including after worker restarts. Every state except `running` guarantees "
    "that no part of the job is running or will run."
)
STOP: Final = (
    "Requests that the job stop. Respond immediately; only the job's state confirms the stop. The request is "
    "repeated until then and must be harmless for a finished job."
)
HEADERS: Final[dict[str, tuple[str, dict[str, Any]]]] = {
    SUBMISSION_KEY: (
        "Cluster, run and attempt; unique per submission.",
        {"type": "string", "maxLength": 150, "pattern": "^[^/]+/[^/]+/[1-9][0-9]*$"},
    ),
    FENCING_TOKEN: (
        "Increases with every permit in the cluster. Pass it to systems that must reject stale writes.",
        {"type": "string", "pattern": "^[0-9]+$"},
    ),
    **scheduler_document.HEADERS,
    "X-Idempotency-Key": (
        "Identifies the occurrence. The same on every attempt, including reruns.",
        {"type": "string", "pattern": "^[0-9a-f]{64}$"},
    ),
}
OPTIONAL: Final = scheduler_document.OPTIONAL
STATES: Final = {
    "running": "Queued, running or stopping.",
    "succeeded": "Completed successfully.",
    "failed": "Failed, possibly after partial work. Retried as a new attempt if the schedule's policy allows.",
    "stopped": "Stopped before completion.",
}
REFUSALS: Final = {
    "429": (
        "Busy; nothing was started. Resubmitted as a new attempt without using up a retry. Retry-After is "
        "honored, up to one hour."
    ),
    "4XX": (
        "Rejected; nothing was or will be started. 301, 307 and 308 are not followed and also count as "
        "rejections. 408 leaves the outcome unknown."
    ),
    "default": "Outcome unknown, including after 302 and 303. The worker looks up the job by its submission key.",
}


def document() -> dict[str, Any]:
    """Return the whole document."""
    key = {"name": "submission", "in": "query", "required": True, "schema": {"type": "string"}}
    job = {"name": "job", "in": "path", "required": True, "schema": {"type": "string"}}
    return {
        "openapi": "3.1.0",
        "info": {"title": "Fencepost: remote engines", "version": "1", "description": ABOUT},
        "paths": {
            "/jobs": {"post": _submit(), "get": _status("lost", LOST, key), "delete": _stop("stopLost", key)},
            "/jobs/{job}": {"get": _status("status", STATUS, job), "delete": _stop("stop", job)},
        },
        "components": {"schemas": {"Job": _job()}},
    }


def _submit() -> dict[str, Any]:
    """Return the OpenAPI operation that submits a job."""
    place = (
        "URL of the status resource: same host, at most 256 characters, and no secrets, because operators can "
        "see it. If omitted, the worker looks up the job by its submission key."
    )
    accepted = {
        "description": "The job is durably recorded and accepted.",
        "headers": {"Location": {"description": place, "schema": {"type": "string"}}, "Retry-After": _retry_after()},
    }
    return {
        "operationId": "submit",
        "description": SUBMIT,
        "parameters": [
            {"name": name, "in": "header", "required": name not in OPTIONAL, "description": words, "schema": schema}
            for name, (words, schema) in HEADERS.items()
        ],
        "requestBody": {
            "required": True,
            "description": "The schedule's configured body, in UTF-8.",
            "content": {"application/json": {"schema": {}}},
        },
        "responses": {"202": accepted} | {status: {"description": words} for status, words in REFUSALS.items()},
    }


def _retry_after() -> dict[str, Any]:
    """Return the OpenAPI definition of the Retry-After header."""
    return {
        "description": "Seconds or an HTTP date. Delays the next poll, by at most one hour.",
        "schema": {"type": "string"},
    }


def _status(name: str, words: str, parameter: dict[str, Any]) -> dict[str, Any]:
    """Return an OpenAPI operation that reads the status of the job identified by `parameter`."""
    found = {
        "description": "Job status, at most 1 MiB.",
        "headers": {"Retry-After": _retry_after()},
        "content": {"application/json": {"schema": {"$ref": "#/components/schemas/Job"}}},
    }
    missing = "No such job. After one minute of 404 responses, the outcome is Unknown and needs attestation."
    nothing = (
        "Inconclusive; polling continues and honors Retry-After. After 5 minutes the outcome is Unknown until "
        "the service responds."
    )
    return {
        "operationId": name,
        "description": words,
        "parameters": [parameter],
        "responses": {"200": found, "404": {"description": missing}, "default": {"description": nothing}},
    }


def _stop(name: str, parameter: dict[str, Any]) -> dict[str, Any]:
    """Return an OpenAPI operation that stops the job identified by `parameter`."""
    return {
        "operationId": name,
        "description": STOP,
        "parameters": [parameter],
        "responses": {"default": {"description": "Ignored."}},
    }


def _job() -> dict[str, Any]:
    """Return the JSON Schema of a job's status."""
    states = get_args(get_type_hints(Job)["state"])
    says = " ".join(f"`{state}`: {STATES[state]}" for state in states)
    message = "Human-readable status. The first 1024 bytes are shown."
    return {
        "type": "object",
        "required": ["state"],
        "properties": {
            "state": {"type": "string", "enum": list(states), "description": says},
            "message": {"type": "string", "description": message},
        },
    }


def text() -> str:
    """Return the document as stored in `contracts/openapi/engine.yaml`."""
    head = "# Generated by `make generate`. Do not edit.\n"
    return head + yaml_text(document())


if __name__ == "__main__":
    sys.stdout.write(text())
