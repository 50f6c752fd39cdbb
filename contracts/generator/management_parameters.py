"""Path, query and header parameters of the management API."""

from typing import Any, Final

from fencepost.models.common import MAX_ATTEMPT
from fencepost.runner.checkpoint.records import RunState
from fencepost.runner.checkpoint.tables.schedule_lists import ONLY
from fencepost.runner.management.api.idempotency_key import MAX_BECAUSE_CHARS
from fencepost.runner.management.api.metrics import DEFAULT_SCHEDULE_LIMIT, MAX_SCHEDULE_LIMIT
from fencepost.runner.management.api.parameters import DEFAULT_ROWS
from fencepost.runner.management.api.request_kinds import MAX_ROWS
from fencepost.runner.management.api.resources.occurrences import DEFAULT_OCCURRENCES, MAX_UPCOMING
from fencepost.runner.management.api.resources.runs import DEFAULT_SPAN_S, DEFAULT_SPANS, MAX_SPAN_S, MAX_SPANS
from fencepost.runner.management.api.resources.schedules import MAX_RECENT

_TEXT: Final = {"type": "string"}
_PAIR: Final = {"type": "string", "pattern": "^[^/]+/[^/]+$"}
_BECAUSE: Final = {"type": "string", "minLength": 1, "maxLength": MAX_BECAUSE_CHARS}
_FLAG: Final = {"type": "boolean", "default": False}
_INSTANT: Final = "RFC 3339 timestamp (UTC unless it has an offset), `now`, `today`, `yesterday` or `18h ago`"
_CURSOR: Final = "Pagination cursor from the previous page's `Fencepost-Next` header."


def _number(most: int, default: int | None = None, minimum: int = 1) -> dict[str, Any]:
    """Return the JSON Schema of a bounded integer."""
    return {"type": "integer", "minimum": minimum, "maximum": most} | ({} if default is None else {"default": default})


PARAMETERS: Final[dict[str, tuple[str, str, dict[str, Any]]]] = {
    "after": ("after", _CURSOR, _PAIR),
    "after_attempt": ("after", _CURSOR, _TEXT),
    "after_instant": (
        "after",
        f"{_INSTANT}. Exclusive start; defaults to the later of now and the planning watermark.",
        _TEXT,
    ),
    "attempt": ("attempt", "Attempt number; defaults to the latest launched attempt.", _number(MAX_ATTEMPT)),
    "before": ("before", _CURSOR, _TEXT),
    "before_byte": (
        "before",
        (
            "Read the chunk that ends before this byte instead of starting at `offset`. A value past the end returns "
            "the last chunk."
        ),
        {"type": "integer", "minimum": 0, "maximum": 10**15 - 1},
    ),
    "because": ("because", "Reason to record in the audit log.", _BECAUSE),
    "changes": (
        "changes",
        "Only user requests and ownership changes. The events of one change stay together, so a page may exceed `limit`.",
        _FLAG,
    ),
    "before_event": ("before", f"{_CURSOR} A revision number selects older events.", _TEXT),
    "dry_run": ("dry_run", "Report the changes without applying them.", _FLAG),
    "defined": ("schedule", "NAMESPACE/NAME: only changes to this schedule's definition.", _PAIR),
    "endpoint": ("endpoint", "NAMESPACE/NAME: only deliveries to this endpoint.", _PAIR),
    "force": ("force", "Run a past `at` even if another schedule ran the same target at that time.", _FLAG),
    "explain": ("explain", "Include skipped occurrences and the rule behind each occurrence.", _FLAG),
    "from": ("from", f"{_INSTANT}. Start of the range; defaults to one day before `to`.", _TEXT),
    "incarnation": ("incarnation", "Filter by worker incarnation.", _TEXT),
    "limit": ("limit", "Maximum number of rows per page.", _number(MAX_ROWS, DEFAULT_ROWS)),
    "limit_of_names": ("limit", "Maximum number of rows per page.", _number(MAX_ROWS, MAX_ROWS)),
    "limit_of_upcoming": ("limit", "Maximum number of rows.", _number(MAX_UPCOMING, DEFAULT_ROWS)),
    "limit_of_spans": ("limit", "Number of time buckets.", _number(MAX_SPANS, DEFAULT_SPANS)),
    "job_id": ("id", "The ID that the job was submitted with.", {"type": "string", "minLength": 1}),
    "job_namespace": ("namespace", "The job's namespace.", {"type": "string", "minLength": 1}),
    "job_prefix": ("prefix", "Only jobs whose ID starts with this.", _TEXT),
    "job_state": ("state", "Filter by state.", {"enum": ["Scheduled", *(each.value for each in RunState)]}),
    "jobs_namespace": ("namespace", "Filter by namespace.", _TEXT),
    "match": ("match", "Substring of NAMESPACE/NAME.", _TEXT),
    "n": ("n", "Number of occurrences.", _number(MAX_ROWS, DEFAULT_OCCURRENCES)),
    "name": ("name", "Identifies the schedule.", {"type": "string", "minLength": 1}),
    "namespace": ("namespace", "Identifies the schedule.", {"type": "string", "minLength": 1}),
    "not": ("not", "Comma-separated schedules to exclude, each as NAMESPACE/NAME.", _TEXT),
    "offset": (
        "offset",
        "Starting byte offset.",
        {"type": "integer", "minimum": 0, "maximum": 10**15 - 1, "default": 0},
    ),
    "one_schedule": ("schedule", "NAMESPACE/NAME: only this schedule.", _PAIR),
    "only": (
        "only",
        "Only disabled or only unhealthy schedules.",
        {"enum": [*ONLY]},
    ),
    "recent": (
        "recent",
        "Number of recent occurrence states to include per schedule.",
        _number(MAX_RECENT, 0, minimum=0),
    ),
    "run_id": ("run_id", "Filter by run.", _TEXT),
    "schedule": ("schedule", "NAMESPACE/NAME: only runs of this schedule.", _PAIR),
    "schedules": (
        "schedules",
        "Maximum number of schedules with their own series, unhealthy ones first.",
        _number(MAX_SCHEDULE_LIMIT, DEFAULT_SCHEDULE_LIMIT, minimum=0),
    ),
    "since": ("since", f"{_INSTANT}. Excludes earlier occurrences.", _TEXT),
    "span_s": ("span_s", "Bucket width in seconds.", _number(MAX_SPAN_S, DEFAULT_SPAN_S)),
    "state": ("state", "Filter by state.", {"enum": [each.value for each in RunState]}),
    "stream": ("stream", "Standard output, or standard error.", {"enum": ["out", "err"], "default": "out"}),
    "to": ("to", f"{_INSTANT}. End of the range, inclusive.", _TEXT),
    "until": ("until", f"{_INSTANT}. Excludes later occurrences.", _TEXT),
    "worker_of_runs": ("worker", "Only runs with an attempt on this worker.", _TEXT),
    "worker": ("worker", "Filter by worker.", _TEXT),
}
"""By the name of the component: the parameter's own name, what it says, and its schema."""
REQUIRED: Final = frozenset({"job_id", "job_namespace", "name", "namespace", "to"})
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
"""The same of what stands in a path."""

_FRESH: Final = (
    "A new lower-case UUIDv7 for each change, with a timestamp at most one hour ahead and less than 7 days "
    "old. Repeating a request with the same key changes nothing and returns the original response. See "
    "docs/reference/http-api.md."
)
_UUID7: Final = {
    "type": "string",
    "pattern": "^[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$",
}
KEYS: Final = {
    "key": ("Idempotency-Key", _FRESH, _UUID7),
    "key_of_change": ("Idempotency-Key", f"{_FRESH} With `dry_run` nothing changes, and no key is needed.", _UUID7),
}
"""The same of the header that each change has."""


def parameters() -> dict[str, dict[str, Any]]:
    """Return the OpenAPI parameter objects by component name."""
    locations = (("path", IN_PATHS), ("query", PARAMETERS), ("header", KEYS))
    return {
        component: {
            "name": name,
            "in": location,
            "required": location == "path" or component == "key" or component in REQUIRED,
            "description": description,
            "schema": schema,
        }
        for location, group in locations
        for component, (name, description, schema) in group.items()
    }
