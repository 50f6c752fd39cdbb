"""Parses query parameters and bodies. Invalid input raises a 400 `Problem` that names it."""

from collections.abc import Callable
from dataclasses import replace
from typing import Final, TypeVar

import msgspec

from fencepost.cluster.http.listener import Request
from fencepost.cluster.http.problem import Problem
from fencepost.models.common import ScheduleName
from fencepost.models.recovery import AttestBody, AttestIncarnationBody
from fencepost.models.runs import RerunBody
from fencepost.runner.calendar.timestamps import parse_relative_ms, parse_utc_ms
from fencepost.runner.checkpoint.records import RunState
from fencepost.runner.checkpoint.tables.cursors import EventCursor, InvalidCursor, RunCursor
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.api.permissions import require_access
from fencepost.runner.management.api.plain_line import is_one_plain_line
from fencepost.runner.management.api.request_kinds import MAX_ROWS

BECAUSE: Final = "because"
"""The parameter with the caller's reason, which every change accepts."""
DEFAULT_ROWS: Final = 50
TIMESTAMP_HINT: Final = "write 2026-12-01T10:00:00Z"
B = TypeVar("B")
N = TypeVar("N", bound=ScheduleName)
M = TypeVar("M", RunCursor, EventCursor)


def reject_unknown_params(request: Request, names: set[str]) -> None:
    """Raise a 400 for a query parameter not in `names`. A POST may always have `because`."""
    if request.method == "POST":
        names = {*names, BECAUSE}
    for name in request.query:
        if name not in names:
            takes = f"takes {', '.join(sorted(names))}" if names else "takes none"
            raise bad_request(f"The query parameter {name!r} is unknown; {request.path} {takes}.")


def decode_body(request: Request, model: type[B], decode: Callable[[bytes], B] | None = None) -> B:
    """Decode a JSON body as `model`, or with `decode`; raise 415 for another content type, 400 if invalid."""
    if request.content_type not in {"", "application/json"}:
        raise Problem(415, "Unsupported Media Type", "Send the body as application/json.", "not_done")
    try:
        return decode(request.body) if decode else msgspec.json.decode(request.body, type=model)
    except (msgspec.MsgspecError, RecursionError, UnicodeDecodeError) as error:
        raise bad_request(f"Invalid request body: {error}.") from error


def qualified_name_param(request: Request, parameter: str = "schedule") -> tuple[str, str] | None:
    """Split a `NAMESPACE/NAME` query parameter; return None if it is absent, and raise a 400 if it is malformed."""
    text = request.query.get(parameter)
    return None if text is None else split_name(text, parameter)


def split_name(text: str, parameter: str) -> tuple[str, str]:
    """Split `NAMESPACE/NAME`, or raise a 400 that names `parameter`."""
    namespace, slash, name = text.partition("/")
    if not (namespace and slash and name):
        raise bad_request(f"{parameter} is {text!r}; write NAMESPACE/NAME.")
    return namespace, name


def schedule_param(request: Request) -> tuple[str, str]:
    """Return the `namespace` and `name` query parameters; raise a 400 if either is missing or empty."""
    namespace, name = request.query.get("namespace", ""), request.query.get("name", "")
    if not (namespace and name):
        raise bad_request("The query names no schedule; add namespace=NAMESPACE and name=NAME.")
    return namespace, name


def timestamp_param(request: Request, name: str) -> int | None:
    """Parse an optional query parameter to Unix milliseconds, or raise a 400. The default zone is UTC."""
    text = request.query.get(name)
    return None if text is None else parse_timestamp(text, name)


def parse_timestamp(text: str, name: str) -> int:
    """Parse a timestamp to Unix milliseconds, or raise a 400 about the field `name`. The default zone is UTC."""
    at_ms = parse_utc_ms(text)
    if at_ms is None:
        raise bad_request(
            f"{name} {text[:100]!r} is not a valid timestamp in the years 1970 to 9995; {TIMESTAMP_HINT}."
        )
    return at_ms


def resolve_relative_times(request: Request, now_ms: int) -> Request:
    """Return a request with `yesterday`, `18h ago` and the like in its query replaced by timestamps."""
    # On other routes, `after` is a pagination cursor.
    names = ("after",) if request.path == "/v1/next" else ("since", "until", "from", "to")
    resolved: dict[str, str] = {}
    for name in request.query.keys() & names:
        at_ms = parse_relative_ms(request.query[name], now_ms, implies_ago=name in {"since", "from"})
        if at_ms is not None:
            resolved[name] = format_timestamp(at_ms)
    return replace(request, query={**request.query, **resolved}) if resolved else request


def cursor_param(request: Request, parse: Callable[[str], M]) -> M | None:
    """Parse the optional `before` cursor with `parse`, or raise a 400."""
    text = request.query.get("before")
    if text is None:
        return None
    try:
        return parse(text)
    except InvalidCursor as error:
        raise bad_request(f"before is {text[:100]!r}; use the Fencepost-Next header of the previous page.") from error


def state_param(request: Request) -> RunState | None:
    """Parse the optional `state` query parameter, or raise a 400."""
    text = request.query.get("state")
    if text is None:
        return None
    try:
        return RunState(text)
    except ValueError as error:
        raise bad_request(f"state is {text!r}; write one of: {', '.join(each.value for each in RunState)}.") from error


def int_param(
    request: Request, name: str = "limit", default: int = DEFAULT_ROWS, *, minimum: int = 1, maximum: int = MAX_ROWS
) -> int:
    """Parse an integer query parameter between `minimum` and `maximum`, or raise a 400."""
    text = request.query.get(name, str(default))
    is_short_number = text.isascii() and text.isdigit() and len(text) <= len(str(maximum))
    if not is_short_number or not minimum <= int(text) <= maximum:
        raise bad_request(f"{name} is {text!r}; write {minimum} to {maximum}.")
    return int(text)


def bool_param(request: Request, name: str) -> bool:
    """Parse a `true` or `false` query parameter, False if absent; raise a 400 for any other value."""
    text = request.query.get(name, "false")
    if text not in {"true", "false"}:
        raise bad_request(f"{name} is {text!r}; write true or false.")
    return text == "true"


def bad_request(detail: str) -> Problem:
    return Problem(400, "Bad Request", detail, "not_done")


def body_without_query(request: Request, model: type[B]) -> B:
    """Decode a JSON body; raise `Problem` if it is invalid or the query has anything but a POST's `because`."""
    reject_unknown_params(request, set())
    return decode_body(request, model)


def namespaced_body(request: Request, model: type[N]) -> N:
    """Decode a body that names a schedule or endpoint; 403 if it is outside the caller's namespaces."""
    body = body_without_query(request, model)
    require_access(request.principal, body.namespace)
    return body


def check_statement(body: AttestBody | AttestIncarnationBody | RerunBody) -> None:
    """Raise a 400 unless each text field of an attestation or rerun is one plain, non-blank line."""
    for key in ("attester", "statement", "evidence", "despite_evidence"):
        text = getattr(body, key, None)
        if text is None:
            continue
        if not text.strip():
            raise bad_request(f"{key} is blank; an attestation needs an attester, a statement and evidence.")
        if not is_one_plain_line(text):
            raise bad_request(f"{key} is not one line of plain text; remove line breaks and control characters.")
