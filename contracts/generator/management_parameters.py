"""Path, query and header parameters of the management API."""

from collections.abc import Iterator
from typing import Any, Final

from contracts.generator.parts import field_descriptions
from fencepost.cluster.http.waiters import MAX_WAIT_S
from fencepost.models.min_version import MIN_VERSION_PARAMETER
from fencepost.models.queries import TIME
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.management.api.idempotency_key import MAX_BECAUSE_CHARS
from fencepost.runner.management.api.parameters import query_schema

_TEXT: Final = {"type": "string"}
_BECAUSE: Final = {"type": "string", "minLength": 1, "maxLength": MAX_BECAUSE_CHARS}
IN_PATHS: Final = {
    "id": (
        "id",
        "The run's id, at least its last 8 digits, or NAMESPACE/NAME (with `%2F`) for that schedule's latest run.",
        _TEXT,
    ),
    "exact_id": ("id", "The run's id.", _TEXT),
    "its_namespace": ("namespace", "Identifies the schedule, notification rule or endpoint.", _TEXT),
    "its_name": ("name", "Identifies the schedule, notification rule or endpoint.", _TEXT),
}
"""By component name: the parameter's name, description and schema."""

_FRESH: Final = (
    "A new lower-case UUIDv7 for each change, with a timestamp at most one hour ahead and less than 7 days "
    "old. Repeating a request with the same key changes nothing and returns the original response. See "
    "`fencepost docs reference/http-api`."
)
_UUID7: Final = {
    "type": "string",
    "pattern": "^[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$",
}
_MIN_VERSION: Final = (
    "Set it to the cluster version that introduced a feature on which your request relies. A voter whose release is too "
    "old for that version then responds with 400 and does nothing."
)
_PREFER: Final = (
    f"`wait=SECONDS` holds the request, for at most {MAX_WAIT_S:g} s, until the work has finished or is Unknown. The "
    "response may come earlier, so check its state."
)
_CLUSTER_VERSION: Final = {"type": "integer", "minimum": 1, "maximum": VERSION}
KEYS: Final = {
    "key": ("Idempotency-Key", _FRESH, _UUID7),
    "key_of_change": ("Idempotency-Key", f"{_FRESH} With `dry_run` nothing changes, and no key is needed.", _UUID7),
}


def parameters() -> dict[str, dict[str, Any]]:
    """Return the shared OpenAPI parameter objects by component name."""
    locations = (
        ("path", IN_PATHS),
        (
            "query",
            dict.fromkeys(("because", "required_because"), ("because", "Reason to record in the audit log.", _BECAUSE)),
        ),
        ("query", {MIN_VERSION_PARAMETER: (MIN_VERSION_PARAMETER, _MIN_VERSION, _CLUSTER_VERSION)}),
        ("header", KEYS),
        ("header", {"prefer": ("Prefer", _PREFER, _TEXT)}),
    )
    return {
        component: {
            "name": name,
            "in": location,
            "required": location == "path" or component in {"key", "required_because"},
            "description": description,
            "schema": schema,
        }
        for location, group in locations
        for component, (name, description, schema) in group.items()
    }


def query_parameters(query: type) -> Iterator[dict[str, Any]]:
    """Yield the OpenAPI parameter objects of a query struct."""
    descriptions = field_descriptions(query)
    for name, schema in query_schema(query).items():
        yield {
            "name": name,
            "in": "query",
            "required": "default" not in schema,
            "description": " ".join(filter(None, (schema.get("description"), descriptions.get(name)))),
            "schema": {
                key: value for key, value in schema.items() if key not in {"description", TIME} and value is not None
            },
        }
