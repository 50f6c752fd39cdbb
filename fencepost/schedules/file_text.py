"""Formats an apply request as a schedule file that `schedule_file` can load."""

from collections.abc import Callable, Iterator, Mapping
from functools import cache
from textwrap import indent
from typing import Any, Final

import msgspec

from fencepost.duration import MS_PER, format_duration
from fencepost.models.definitions import ApplyBody
from fencepost.models.file_keys import DURATION_KEYS, FILE_KEYS

LINE_CHARS: Final = 100
_fields_of: Final[Callable[[type], tuple[msgspec.structs.FieldInfo, ...]]] = cache(msgspec.structs.fields)
"""Cached because it evaluates type annotations on every call."""


def file_text(definitions: object) -> str:
    """Format stored definitions as a schedule file, including default values; raises TypeError if malformed."""
    try:
        body = msgspec.convert(definitions, ApplyBody)
    except msgspec.ValidationError as error:
        raise TypeError(str(error)) from error
    tables = {
        "pool": body.pools,
        "endpoint": body.endpoints,
        "schedule": body.schedules,
        "notify": body.notify,
        "calendar": body.calendars,
    }
    return "\n\n".join(_format_entry(name, each) for name, entries in tables.items() for each in entries)


def entry_text(kind: str, entry: msgspec.Struct) -> str:
    """Format one `[[kind]]` entry, omitting default values."""
    return _format_entry(kind, _without_defaults(entry))


def _without_defaults(struct: msgspec.Struct) -> msgspec.Struct:
    """Return a copy in which fields at their default are None, recursively."""
    changed: dict[str, msgspec.Struct | None] = {}
    for field in _fields_of(type(struct)):
        value = getattr(struct, field.name)
        if value == (field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()):
            changed[field.name] = None
        elif isinstance(value, msgspec.Struct):
            changed[field.name] = _without_defaults(value)
    return msgspec.structs.replace(struct, **changed)


def _format_entry(kind: str, entry: object) -> str:
    """Format an entry as a `[[kind]]` TOML table."""
    return "\n".join([f"[[{kind}]]", *_dotted_key_lines("", _file_fields(entry))])


def _file_fields(struct: object) -> dict[str, Any]:
    """Return a struct's fields under their file keys, with durations as strings, omitting None and empty tables."""
    fields: dict[str, Any] = {}
    for name, value in msgspec.structs.asdict(struct).items():  # type: ignore[arg-type]  # only structs come here
        if value is not None and value is not msgspec.UNSET and value != {}:
            formatted = format_duration(value * MS_PER[name.rpartition("_")[2]]) if name in DURATION_KEYS else value
            fields[FILE_KEYS.get(name, name)] = formatted
    return fields


def _dotted_key_lines(prefix: str, members: Mapping[str, Any]) -> Iterator[str]:
    """Yield dotted keys rather than sub-table headers, so that a key appended later still belongs to the entry."""
    for name, value in members.items():
        path = prefix + _format_key(name)
        match value:
            case msgspec.Struct():
                yield from _dotted_key_lines(f"{path}.", _file_fields(value))
            case dict() if path == "call.args" and _has_null(value):  # TOML has no such value
                yield f"{path} = {toml_string(msgspec.json.encode(value).decode())}"
            case dict() if value:
                yield from _dotted_key_lines(f"{path}.", value)
            case _:
                yield f"{path} = {_format_value(value)}"


def _has_null(value: object) -> bool:
    if isinstance(value, dict | list):
        return any(map(_has_null, value.values() if isinstance(value, dict) else value))
    return value is None


def _format_value(value: object) -> str:
    """Format a value as inline TOML; a long array gets one item per line."""
    match value:
        case str():
            return toml_string(value)
        case bool():
            return str(value).lower()
        case msgspec.Struct():
            return _format_value(_file_fields(value))
        case dict() if value:
            return f"{{ {', '.join(f'{_format_key(name)} = {_format_value(each)}' for name, each in value.items())} }}"
        case tuple() | list():
            parts = [_format_value(each) for each in value]
            line = f"[{', '.join(parts)}]"
            return (
                line
                if len(line) <= LINE_CHARS
                else "\n".join(["[", *(indent(f"{part},", "  ") for part in parts), "]"])
            )
        case _:
            return str(value)


def _format_key(name: str) -> str:
    """Return a TOML key, quoted unless it can be written bare."""
    is_bare = name.isascii() and name.replace("_", "").replace("-", "").isalnum()
    return name if is_bare else toml_string(name)


def toml_string(text: str) -> str:
    """Quote a TOML string, escaping all unprintable characters."""
    return f'"{"".join(map(_escape, text))}"'


def _escape(character: str) -> str:
    """Escape a character for a TOML basic string, if necessary."""
    if character in '"\\\n':
        return "\\n" if character == "\n" else "\\" + character
    return character if character.isprintable() else f"\\U{ord(character):08x}"
