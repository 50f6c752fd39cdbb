"""Normalizes the spellings that schedule files, apply and job requests accept into the canonical request types.

Only the canonical form is replicated, so respelling a definition changes neither its revision nor its digest.
"""

from collections.abc import Callable
from dataclasses import dataclass
from datetime import date, time
from functools import cache, reduce
from operator import getitem
from typing import Any, Final, get_args

import msgspec
from msgspec import Struct, inspect

from fencepost.duration import MS_PER, BadDuration, parse_duration_ms
from fencepost.models.common import MAX_SCHEDULES
from fencepost.models.definitions import ApplyBody, RetryBody
from fencepost.models.file_keys import DURATION_KEYS, FILE_KEYS
from fencepost.models.once import Once, Per
from fencepost.models.params import ParamType
from fencepost.models.shift import Direction, Shift
from fencepost.runner.calendar.errors import abbreviate
from fencepost.runner.calendar.trigger import MAX_TRIGGERS
from fencepost.runner.calendar.zones import canonical_name
from fencepost.runner.management.definitions.policies import InvalidDefinition
from fencepost.worker.protocol.pipelines import branches_on_pipeline, has_pipeline
from fencepost.worker.protocol.targets import CommandTarget, TaskTarget

STRING_MAPS: Final = frozenset({"env", "headers"})
_CHOOSE_PIPEFAIL: Final = (
    "this line may test a pipeline's status, which pipefail can invert; set command.pipefail = false to count only the"
    " last command, as `if list | grep -q ID` needs, or true to count every command"
)
SHELL: Final = ("sh", "-c")

_FIELD_NAMES: Final = {key: field for field, key in FILE_KEYS.items()}
_DATE_FIELDS: Final = frozenset({"at", "origin", "start", "end", "exclude", "dates"})
_MAY_BE_ZERO: Final = frozenset({"backoff_ms", "jitter_ms", "max_ms"})
_COMMAND_HINT: Final = 'write command.shell = "…" for a shell command line, or command.argv = ["program", "argument"]'

Keys = tuple[str | int, ...]


@dataclass(frozen=True, slots=True)
class Normalizer:
    """Rewrites parsed TOML or JSON. Values that it does not recognize are left for type validation to report.

    Attributes:
        literal: returns the source text of the scalar at a path, so that `VERSION = 3.10` does not become "3.1".
        file_keys_only: reject field names such as `every_s`, which schedule files do not use.
    """

    literal: Callable[[Keys], str]
    file_keys_only: bool = False

    def normalize(self, value: object, struct: type[Struct], keys: Keys = ()) -> object:
        """Return a copy of `value`, found at path `keys`, that is ready for conversion to `struct`.

        Recursively, schedule-file keys become field names, durations become integers, and `shell` becomes `argv`.
        An omitted `max` is at least `backoff`.

        Raises:
            InvalidDefinition: a value is invalid or ambiguous. Its path uses the keys as they were written.
        """
        if struct is CommandTarget:
            value = _expand_shell(value, keys)
        if struct is TaskTarget and isinstance(value, dict) and isinstance(value.get("args"), str):
            value = value | {"args": _parse_json_arguments(value["args"], (*keys, "args"))}
        if not isinstance(value, dict):
            return value
        fields, result = _nested_structs(struct), dict[str, Any]()
        for key, member in value.items():
            name, path = _FIELD_NAMES.get(key, key), (*keys, key)
            if name not in fields:
                result[key] = member
            elif self.file_keys_only and key in FILE_KEYS:
                raise InvalidDefinition(path, f'unknown key; did you mean "{FILE_KEYS[key]}"?')
            elif name in result:
                raise InvalidDefinition(path, f"specify either {name} or {FILE_KEYS[name]}, not both")
            elif name != key and name in DURATION_KEYS:
                result[name] = _parse_duration_field(member, name, path)
            else:
                result[name] = self._normalize_field(member, name, fields[name], path)
        if struct is RetryBody and "backoff" in value:
            # Only with this spelling: beside `backoff_ms`, the contract's constant default applies.
            result.setdefault("max_ms", max(result["backoff_ms"], RetryBody().max_ms))
        return result

    def _normalize_field(self, value: object, name: str, struct: type[Struct] | None, keys: Keys) -> object:
        """Return one field's normalized value, recursing into `struct`; raise `InvalidDefinition` for an overlong list.

        Dates and the scalars in `STRING_MAPS` become strings, time zones get canonical names, and `params` are checked.
        """
        if struct is Once and value is not None:
            _check_once_spelling(value, keys)
        if struct is Shift and value is not None:
            _check_shift_spelling(value, keys)
        if struct is not None:
            if not isinstance(value, list) or struct is CommandTarget:
                return self.normalize(value, struct, keys)
            if len(value) > (limit := MAX_TRIGGERS if name == "triggers" else MAX_SCHEDULES):
                raise InvalidDefinition(keys, f"too many entries ({len(value)}); the maximum is {limit}")
            return [self.normalize(each, struct, (*keys, i)) for i, each in enumerate(value)]
        if name in STRING_MAPS and isinstance(value, dict):
            return {key: self._scalar_as_string(each, (*keys, key)) for key, each in value.items()}
        if name == "params" and isinstance(value, dict):
            for key, each in value.items():
                _check_param_spelling(each, (*keys, key))
        if name == "timezone" and isinstance(value, str):
            return canonical_name(value)
        return _dates_as_strings(value) if name in _DATE_FIELDS else value

    def _scalar_as_string(self, value: object, keys: Keys) -> object:
        """Return a string or table as is, and a scalar as its literal text; raise `InvalidDefinition` for null or a list."""
        if value is None or isinstance(value, list):
            raise InvalidDefinition(keys, 'expected a string, a number or { secret = "NAME" }')
        return value if isinstance(value, str | dict) else self.literal(keys)


def _parse_json_arguments(text: str, keys: Keys) -> dict[str, object]:
    """Read a task's arguments from JSON text, which unlike TOML can hold null."""
    try:
        return msgspec.json.decode(text, type=dict[str, object])
    except (ValueError, RecursionError) as error:
        raise InvalidDefinition(keys, """expected a table, or a JSON object as text: '{"user": null}'""") from error


def _check_param_spelling(param: object, keys: Keys) -> None:
    """Raise `InvalidDefinition` for common mistakes in a parameter, whose name a type error would not report."""
    if not isinstance(param, dict):
        raise InvalidDefinition(keys, 'expected a table, such as { default = "eu" }, or {} for a required string')
    if param.get("type") not in (None, *get_args(ParamType)):
        raise InvalidDefinition((*keys, "type"), 'expected "string", "integer" or "boolean"')
    if not isinstance(param.get("default"), str | int | None):
        raise InvalidDefinition(
            (*keys, "default"), "expected a string, an integer or a boolean; put other values in quotes"
        )


def _check_once_spelling(once: object, keys: Keys) -> None:
    """Raise `InvalidDefinition` for common mistakes in `once`, for which a type error would show no fix."""
    if isinstance(once, Once):
        return
    if not isinstance(once, dict) or not {"id", "per"} <= once.keys():
        raise InvalidDefinition(keys, 'expected a table with both keys, such as { id = "payout", per = "day" }')
    if once["per"] not in get_args(Per):
        raise InvalidDefinition((*keys, "per"), 'expected "day", "week", "month", "quarter" or "year"')


def _check_shift_spelling(shift: object, keys: Keys) -> None:
    """Raise `InvalidDefinition` for common mistakes in `shift`, for which a type error would show no fix."""
    if isinstance(shift, Shift):
        return
    if not isinstance(shift, dict) or "to" not in shift:
        raise InvalidDefinition(keys, 'expected a table with `to`, such as { to = "previous" } or { to = "next" }')
    if shift["to"] not in get_args(Direction):
        raise InvalidDefinition((*keys, "to"), 'expected "previous" or "next"')


def _dates_as_strings(value: object) -> object:
    """Convert a native TOML date or time, or those in a list, to ISO 8601 strings."""
    if isinstance(value, list):
        return [each.isoformat() if isinstance(each, date | time) else each for each in value]
    return value.isoformat() if isinstance(value, date | time) else value


def decode_apply(raw: bytes) -> ApplyBody:
    """Decode a JSON apply request in any accepted spelling; raises the same errors as `msgspec.json.decode`."""
    return decode_any_spelling(raw, ApplyBody)


def decode_any_spelling[Body: Struct](raw: bytes, struct: type[Body]) -> Body:
    """Decode JSON that may use the keys and durations of schedule files; raises like `msgspec.json.decode`."""
    try:
        return msgspec.json.decode(raw, type=struct)
    except msgspec.ValidationError:
        verbatim = msgspec.json.Decoder(float_hook=str).decode(raw)

    def literal(keys: Keys) -> str:
        """Return the JSON scalar at a key path as text, with floats exactly as written."""
        value: Any = reduce(getitem, keys, verbatim)
        return value if isinstance(value, str) else str(value).lower()

    try:
        return msgspec.convert(Normalizer(literal).normalize(msgspec.json.decode(raw), struct), struct)
    except InvalidDefinition as error:
        path = "".join(f"[{key}]" if isinstance(key, int) else f".{key[:100]}" for key in error.keys)
        raise msgspec.ValidationError(f"{error} - at `${path}`") from error


def _expand_shell(command: object, keys: Keys) -> object:
    """Return the command with `shell` rewritten as `argv` and `pipefail`; raise `InvalidDefinition` if it is malformed."""
    match command:
        case str() | list():
            raise InvalidDefinition(keys, _COMMAND_HINT)
        case {"shell": _, "argv": _}:
            raise InvalidDefinition((*keys, "shell"), "specify either shell or argv, not both")
        case {"shell": str(line), **rest} if line.strip() and "\0" not in line:
            if "pipefail" not in rest and branches_on_pipeline(line):
                raise InvalidDefinition((*keys, "shell"), _CHOOSE_PIPEFAIL)
            default: dict[Any, object] = {"pipefail": True} if has_pipeline(line) else {}
            return default | {"argv": [*SHELL, line], **rest}
        case {"shell": _}:
            raise InvalidDefinition((*keys, "shell"), 'expected a command line without NUL bytes, such as "a | b"')
        case {"argv": str()}:
            raise InvalidDefinition((*keys, "argv"), _COMMAND_HINT)
        case _:
            return command


def _parse_duration_field(value: object, field: str, keys: Keys) -> int:
    """Parse a duration into a whole number of the unit that the field's name ends with, or raise InvalidDefinition."""
    if not isinstance(value, str) and not (isinstance(value, int | float) and abs(value) < 10**15):
        raise InvalidDefinition(keys, 'expected a duration such as "30s" or "1h30m"')
    try:
        duration_ms = parse_duration_ms(str(value), min_ms=0 if field in _MAY_BE_ZERO else 1)
    except BadDuration as error:
        raise InvalidDefinition(keys, f"{abbreviate(str(value))}: {error}") from error
    count, remainder = divmod(duration_ms, MS_PER[field.rpartition("_")[2]])
    if remainder:
        raise InvalidDefinition(keys, "must be a multiple of 1s")
    return count


@cache
def _nested_structs(struct: type[Struct]) -> dict[str, type[Struct] | None]:
    """Map each field to the struct that it holds, alone or in a list."""
    return {each.encode_name: _struct_in(inspect.type_info(each.type)) for each in msgspec.structs.fields(struct)}


def _struct_in(info: inspect.Type) -> type[Struct] | None:
    """Return the first Struct class in a type, looking inside tuples and unions, or None."""
    match info:
        case inspect.StructType(cls=struct):
            return struct
        case inspect.VarTupleType(item_type=item):
            return _struct_in(item)
        case inspect.UnionType(types=types):
            return next(filter(None, map(_struct_in, types)), None)
        case _:
            return None
