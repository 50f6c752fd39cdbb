"""What may stand beside a path of management, and within which limits."""

from typing import Any, Final

from fencepost.runner.checkpoint.records import RunState
from fencepost.runner.checkpoint.tables.schedule_lists import ONLY
from fencepost.runner.management.api.endpoints import (
    DEFAULT_INSTANTS,
    MOST_RECENT,
    MOST_SPAN_S,
    MOST_SPANS,
    MOST_UPCOMING,
    SPAN_S,
    SPANS,
)
from fencepost.runner.management.api.idempotency_key import MOST_CHARS
from fencepost.runner.management.api.metrics import MOST_SCHEDULES, SCHEDULES
from fencepost.runner.management.api.parameters import DEFAULT_ROWS
from fencepost.runner.management.api.reads import MOST_ROWS

_TEXT: Final = {"type": "string"}
_PAIR: Final = {"type": "string", "pattern": "^[^/]+/[^/]+$"}
_BECAUSE: Final = {"type": "string", "minLength": 1, "maxLength": MOST_CHARS}
_FLAG: Final = {"type": "boolean", "default": False}
_INSTANT: Final = "An instant in RFC 3339, in UTC unless it says otherwise"
_GOES_ON: Final = "Where the list goes on: what `Fencepost-Next` of the page before said."


def _number(most: int, default: int | None = None, least: int = 1) -> dict[str, Any]:
    return {"type": "integer", "minimum": least, "maximum": most} | ({} if default is None else {"default": default})


PARAMETERS: Final[dict[str, tuple[str, str, dict[str, Any]]]] = {
    "after": ("after", _GOES_ON, _PAIR),
    "after_attempt": ("after", _GOES_ON, _TEXT),
    "after_instant": ("after", f"{_INSTANT}: strictly after it; without it, after now and what is planned.", _TEXT),
    "attempt": ("attempt", "The attempt's number; without it, the newest one that was launched.", _number(MOST_ROWS)),
    "before": ("before", _GOES_ON, _TEXT),
    "before_byte": (
        "before",
        "The piece that ends before this byte, instead of the one that begins at `offset`; the last one, if the number is beyond the end.",
        {"type": "integer", "minimum": 0, "maximum": 10**15 - 1},
    ),
    "because": ("because", "Why this is wanted, in somebody's own words; it goes into the trail.", _BECAUSE),
    "changes": (
        "changes",
        "Only what somebody asked for, and who came to own. What one change has left stays together, so that a page may have more rows than `limit`.",
        _FLAG,
    ),
    "before_event": ("before", f"{_GOES_ON} Or a revision: what is older.", _TEXT),
    "dry_run": ("dry_run", "Only say what would change.", _FLAG),
    "defined": ("schedule", "NAMESPACE/NAME: only what changed the definition of this schedule.", _PAIR),
    "endpoint": ("endpoint", "NAMESPACE/NAME: only what goes there.", _PAIR),
    "explain": ("explain", "Name skipped instants too, and the rule that decided on each.", _FLAG),
    "from": ("from", f"{_INSTANT}: the first one. Without it, the day before `to`.", _TEXT),
    "incarnation": ("incarnation", "Only what this life of a worker left.", _TEXT),
    "limit": ("limit", "The most rows of this page.", _number(MOST_ROWS, DEFAULT_ROWS)),
    "limit_of_names": ("limit", "The most rows of this page.", _number(MOST_ROWS, MOST_ROWS)),
    "limit_of_upcoming": ("limit", "The most rows.", _number(MOST_UPCOMING, DEFAULT_ROWS)),
    "limit_of_spans": ("limit", "How many spans.", _number(MOST_SPANS, SPANS)),
    "match": ("match", "A part of NAMESPACE/NAME.", _TEXT),
    "n": ("n", "How many instants.", _number(MOST_ROWS, DEFAULT_INSTANTS)),
    "name": ("name", "Of the schedule.", {"type": "string", "minLength": 1}),
    "namespace": ("namespace", "Of the schedule.", {"type": "string", "minLength": 1}),
    "not": ("not", "NAMESPACE/NAME, several with commas between: schedules that are left out.", _TEXT),
    "offset": ("offset", "From which byte on.", {"type": "integer", "minimum": 0, "maximum": 10**15 - 1, "default": 0}),
    "one_schedule": ("schedule", "NAMESPACE/NAME: this one alone.", _PAIR),
    "only": (
        "only",
        "Those that plan nothing, or those that no success has followed some trouble of.",
        {"enum": [*ONLY]},
    ),
    "recent": (
        "recent",
        "Of how many of its newest planned instants each schedule says what came of them.",
        _number(MOST_RECENT, 0, least=0),
    ),
    "run_id": ("run_id", "Only what concerns this run.", _TEXT),
    "schedule": ("schedule", "NAMESPACE/NAME: only runs of this schedule.", _PAIR),
    "schedules": (
        "schedules",
        "How many schedules have series of their own, those in trouble first.",
        _number(MOST_SCHEDULES, SCHEDULES, least=0),
    ),
    "since": ("since", f"{_INSTANT}: older ones are left out.", _TEXT),
    "span_s": ("span_s", "How long each span is, in seconds.", _number(MOST_SPAN_S, SPAN_S)),
    "state": ("state", "Only what is in this state.", {"enum": [each.value for each in RunState]}),
    "stream": ("stream", "Standard output, or standard error.", {"enum": ["out", "err"], "default": "out"}),
    "to": ("to", f"{_INSTANT}: the last one.", _TEXT),
    "until": ("until", f"{_INSTANT}: the end of what is told; later instants are left out.", _TEXT),
    "worker_of_runs": ("worker", "Only runs of which this worker had an attempt.", _TEXT),
    "worker": ("worker", "Only what this worker left.", _TEXT),
}
"""By the name of the component: the parameter's own name, what it says, and its schema."""
REQUIRED: Final = frozenset({"name", "namespace", "to"})
IN_PATHS: Final = {
    "id": (
        "id",
        "The run's id, at least its last 8 digits, or NAMESPACE/NAME (with `%2F`) for that schedule's latest run.",
        _TEXT,
    ),
    "exact_id": ("id", "The run's id.", _TEXT),
    "its_namespace": ("namespace", "Of the schedule, rule or endpoint.", _TEXT),
    "its_name": ("name", "Of the schedule, rule or endpoint.", _TEXT),
}
"""The same of what stands in a path."""

_FRESH: Final = (
    "A fresh UUIDv7 for each change, in lower case, minted at most an hour ahead and less than 7 days ago. A repeat with the"
    " same key and the same request changes nothing, and gets the first answer again. docs/reference/authentication.md makes one in a"
    " shell."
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
    """Return every parameter as its component."""
    places = (("path", IN_PATHS), ("query", PARAMETERS), ("header", KEYS))
    return {
        component: {
            "name": name,
            "in": place,
            "required": place == "path" or component == "key" or name in REQUIRED,
            "description": said,
            "schema": schema,
        }
        for place, group in places
        for component, (name, said, schema) in group.items()
    }
