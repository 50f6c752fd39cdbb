"""Parses query parameters and bodies. Invalid input raises a 400 `Problem` that names it."""

from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import cache
from typing import Any, Final

import msgspec

from fencepost.cluster.http.listener import Request
from fencepost.cluster.http.problem import Problem
from fencepost.models.common import NAME_CONSTRAINT, NAME_FORM, ScheduleName
from fencepost.models.queries import TIME, NoQuery
from fencepost.models.recovery.attestations import AttestBody, AttestHostBody, AttestIncarnationBody
from fencepost.models.recovery.restored import AttestRestoredBody
from fencepost.models.rerun.marks import is_mark
from fencepost.models.runs import RerunBody
from fencepost.runner.calendar.timestamps import is_day, parse_relative_ms, parse_utc_ms
from fencepost.runner.checkpoint.tables.cursors import InvalidCursor
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.api.access.permissions import require_access
from fencepost.runner.management.api.plain_line import is_one_plain_line

DECODING_ERRORS: Final = (msgspec.MsgspecError, RecursionError, UnicodeDecodeError)
BECAUSE: Final = "because"
"""The parameter with the caller's reason, which every change accepts."""
TIMESTAMP_HINT: Final = "write 2026-12-01T10:00:00Z"


@cache
def query_schema(model: type) -> dict[str, dict[str, Any]]:
    """Return the JSON Schema of each parameter that a query struct declares. Only required ones have no `default`."""
    _, components = msgspec.json.schema_components([model])
    schemas: dict[str, dict[str, Any]] = components[model.__name__]["properties"]
    for schema in schemas.values():
        schema.update(schema.pop("anyOf", [{}])[0])  # the other member is null, which means absent
    return schemas


def decode_query[Q: msgspec.Struct](request: Request, model: type[Q]) -> Q:
    """Decode the query as `model`; raise a 400 for an unknown, missing or invalid parameter.

    A POST may always have `because`.
    """
    schemas = query_schema(model)
    names = {*schemas, BECAUSE} if request.method == "POST" else schemas.keys()
    for name in request.query:
        if name not in names:
            takes = f"takes {', '.join(sorted(names))}" if names else "takes none"
            raise bad_request(f"The query parameter {name!r} is unknown; {request.path} {takes}.")
    if missing := [name for name, schema in schemas.items() if "default" not in schema and not request.query.get(name)]:
        raise bad_request(f"The query is incomplete; add {' and '.join(f'{name}={name.upper()}' for name in missing)}.")
    values = {name: _parse_value(name, text, schemas[name]) for name, text in request.query.items() if name in schemas}
    return model(**{each.name: values[each.encode_name] for each in _fields(model) if each.encode_name in values})


_fields: Final = cache(msgspec.structs.fields)


def _parse_value(name: str, text: str, schema: Mapping[str, Any]) -> object:
    match schema:
        case {"enum": choices} if text not in choices:
            raise bad_request(f"{name} is {text!r}; write one of: {', '.join(choices)}.")
        case {"type": "boolean"}:
            if text not in {"true", "false"}:
                raise bad_request(f"{name} is {text!r}; write true or false.")
            return text == "true"
        case {"minimum": minimum, "maximum": maximum}:
            is_short_number = text.isascii() and text.isdigit() and len(text) <= len(str(maximum))
            if not is_short_number or not minimum <= int(text) <= maximum:
                raise bad_request(f"{name} is {text!r}; write {minimum} to {maximum}.")
            return int(text)
        case {"pattern": _}:  # only `FullName` has one
            split_name(text, name)
        case _:
            if TIME in schema and not _is_scheduled_day(name, text):
                parse_timestamp(text, name)
    return text


def decode_body[B](request: Request, model: type[B], decode: Callable[[bytes], B] | None = None) -> B:
    """Decode a JSON body as `model`, or with `decode`; raise 415 for another content type, 400 if invalid."""
    if request.content_type not in {"", "application/json"}:
        raise Problem(415, "Unsupported Media Type", "Send the body as application/json.", "not_done")
    try:
        return decode(request.body) if decode else msgspec.json.decode(request.body, type=model)
    except DECODING_ERRORS as error:
        if "mark" in getattr(model, "__struct_fields__", ()):
            with suppress(*DECODING_ERRORS):
                check_mark(msgspec.json.decode(request.body, type=_MarkOnly).mark)
        raise invalid_body(error) from error


class _MarkOnly(msgspec.Struct):
    """Reads the mark of an invalid body. msgspec's own error has a regular expression instead of the value."""

    mark: str | None = None


def check_mark(text: str | None) -> None:
    """Raise a 400 for a malformed mark."""
    if text is not None and not is_mark(text):
        raise bad_request(f"mark is {text[:100]!r}; use the whole mark of the offer, such as g1r482.")


def invalid_body(error: Exception) -> Problem:
    """Return the 400 for one of `DECODING_ERRORS`."""
    problem = str(error).replace(NAME_CONSTRAINT, f"a name ({NAME_FORM})")
    return bad_request(f"Invalid request body: {problem}.")


def name_parts(full_name: str | None) -> tuple[str, str] | None:
    """Split a query's validated `NAMESPACE/NAME`, if it has one."""
    return None if full_name is None else split_name(full_name, "name")


def time_ms(time: str | None) -> int | None:
    """Convert a query's validated time, if it has one, to Unix milliseconds."""
    return None if time is None else parse_utc_ms(time)


def split_name(text: str, parameter: str) -> tuple[str, str]:
    """Split `NAMESPACE/NAME`, or raise a 400 that names `parameter`."""
    namespace, slash, name = text.partition("/")
    if not (namespace and slash and name):
        raise bad_request(f"{parameter} is {text!r}; write NAMESPACE/NAME.")
    return namespace, name


def parse_timestamp(text: str, name: str) -> int:
    """Parse a timestamp to Unix milliseconds, or raise a 400 about the field `name`. The default zone is UTC."""
    at_ms = parse_utc_ms(text)
    if at_ms is None:
        hint = f"{TIMESTAMP_HINT}, or a date such as 2026-12-01" if name in {"from", "to"} else TIMESTAMP_HINT
        raise bad_request(f"{name} {text[:100]!r} is not a valid timestamp in the years 1970 to 9995; {hint}.")
    return at_ms


def resolve_relative_times(request: Request, model: type, now_ms: int) -> Request:
    """Return a request with `yesterday`, `18h ago` and the like replaced by timestamps, where `model` has a time."""
    resolved: dict[str, str] = {}
    for name, schema in query_schema(model).items():
        if TIME in schema and name in request.query and not _is_scheduled_day(name, request.query[name]):
            at_ms = parse_relative_ms(request.query[name], now_ms, implies_ago=schema[TIME] == "past")
            if at_ms is not None:
                resolved[name] = format_timestamp(at_ms)
    return replace(request, query={**request.query, **resolved}) if resolved else request


def _is_scheduled_day(parameter: str, text: str) -> bool:
    """Return whether a time is a day in a schedule's zone, which only `schedules.time_ranges` can resolve."""
    return parameter in {"from", "to"} and is_day(text)


def parse_before[M](text: str | None, parse: Callable[[str], M], parameter: str = "before") -> M | None:
    """Parse an optional cursor with `parse`, or raise a 400."""
    if text is None:
        return None
    try:
        return parse(text)
    except InvalidCursor as error:
        raise bad_request(
            f"{parameter} is {text[:100]!r}; use the Fencepost-Next header of the previous page."
        ) from error


def bad_request(detail: str) -> Problem:
    return Problem(400, "Bad Request", detail, "not_done")


def body_without_query[B](request: Request, model: type[B]) -> B:
    """Decode a JSON body; raise `Problem` if it is invalid or the query has anything but a POST's `because`."""
    decode_query(request, NoQuery)
    return decode_body(request, model)


def namespaced_body[N: ScheduleName](request: Request, model: type[N]) -> N:
    """Decode a body that names a schedule or endpoint; 403 if it is outside the caller's namespaces."""
    body = body_without_query(request, model)
    require_access(request.principal, body.namespace)
    return body


def check_statement(body: AttestBody | AttestIncarnationBody | AttestHostBody | AttestRestoredBody | RerunBody) -> None:
    """Raise a 400 unless each text field of an attestation or rerun is one plain, non-blank line."""
    for key in ("attester", "statement", "evidence", "despite_evidence"):
        text = getattr(body, key, None)
        if text is None:
            continue
        if not text.strip():
            raise bad_request(f"{key} is blank; an attestation needs an attester, a statement and evidence.")
        if not is_one_plain_line(text):
            raise bad_request(f"{key} is not one line of plain text; remove line breaks and control characters.")
