"""Validates parameter values and binds them into a target. The state machine calls this, so it is deterministic.

Values go into fields that every worker release already supports: `env`, `args` or `body`. The bound target is the run's
payload, so its digest covers the values, and retries and reruns reuse them.
"""

import re
from collections.abc import Mapping
from typing import Final, Literal

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from fencepost.models.params import MAX_VALUES_BYTES, Param, ParamType, ParamValue, param_text
from fencepost.runner.schedule_spec import ScheduleSpec
from fencepost.worker.protocol.targets import (
    LARGEST,
    CommandTarget,
    PodTarget,
    RemoteTarget,
    Target,
    TaskTarget,
    WebhookTarget,
)

INVALID_PARAM: Final = "invalid_param"

_INTEGER: Final = re.compile(r"[+-]?[0-9]{1,16}")
_CONTROL: Final = re.compile(r"[\x00-\x1f\x7f-\x9f]")  # unlike `isprintable`, the same in every Python version
_encoder = msgspec.json.Encoder(order="deterministic")


class ParamError(Struct, frozen=True):
    """Why a parameter was rejected; it omits the rejected value.

    Attributes:
        expected: the declared names, the type or the choices, depending on `problem`.
    """

    name: str
    problem: Literal["unknown", "missing", "type", "choice", "control_character", "too_large"]
    expected: tuple[str, ...] = ()


def type_of(value: ParamValue) -> ParamType:
    return "boolean" if isinstance(value, bool) else "integer" if isinstance(value, int) else "string"


def resolve_values(
    declared: Mapping[str, Param], given: Mapping[str, ParamValue]
) -> dict[str, ParamValue] | ParamError:
    """Return the typed value or default of every declared parameter, sorted by name, or the first error.

    Undeclared names, and values over `MAX_VALUES_BYTES` in total, are errors too.
    """
    if unknown := given.keys() - declared.keys():
        return ParamError(min(unknown), "unknown", tuple(sorted(declared)))
    values: dict[str, ParamValue] = {}
    for name, param in sorted(declared.items()):
        value = convert_value(name, param, given.get(name, param.default))
        if isinstance(value, ParamError):
            return value
        values[name] = value
        if len(_encoder.encode(values)) > MAX_VALUES_BYTES:
            return ParamError(name, "too_large")
    return values


def convert_value(name: str, param: Param, value: ParamValue | None) -> ParamValue | ParamError:
    """Return a value as its declared type, or the error if it is missing or invalid. Text is parsed as needed."""
    if value is None:
        return ParamError(name, "missing")
    if isinstance(value, str):
        if _CONTROL.search(value):
            return ParamError(name, "control_character")
        if param.type == "integer" and _INTEGER.fullmatch(value) and abs(int(value)) <= LARGEST:
            value = int(value)
        elif param.type == "boolean" and value in {"true", "false"}:
            value = value == "true"
    if type_of(value) != (wanted := param.type or "string"):
        return ParamError(name, "type", (wanted,))
    if param.choices is not None and value not in param.choices:
        return ParamError(name, "choice", tuple(map(param_text, param.choices)))
    return value


def variable_name(name: str) -> str:
    """Return a parameter's environment variable. The prefix keeps it apart from PATH, LD_PRELOAD and FENCEPOST_*."""
    return f"PARAM_{name.upper()}"


def bind_values(target: Target, values: Mapping[str, ParamValue]) -> Target:
    """Return the target with the values added. Its definition was checked to have none of these names.

    They become PARAM_* variables of a command or pod, arguments of a task, or fields of a JSON request body.
    """
    if not values:
        return target
    match target:
        case CommandTarget() | PodTarget():
            variables = {variable_name(name): param_text(value) for name, value in values.items()}
            return replace(target, env={**variables, **target.env})
        case TaskTarget():
            return replace(target, args={**values, **target.args})
        case WebhookTarget() | RemoteTarget():
            # Appending to the JSON object's text keeps its other fields byte for byte.
            opening = target.body.rstrip().removesuffix("}")
            separator = "" if opening.strip() == "{" else ","
            return replace(target, body=opening + separator + _encoder.encode(values).decode().removeprefix("{"))


def default_target(spec: ScheduleSpec) -> Target:
    """Return the target of a schedule's planned runs, with its parameters' defaults bound."""
    if not spec.params:
        return spec.target
    defaults = {name: param.default for name, param in spec.params.items() if param.default is not None}
    return bind_values(spec.target, defaults)


def has_required_params(spec: ScheduleSpec) -> bool:
    """Return whether the schedule's target is incomplete until a trigger supplies values."""
    return any(param.default is None for param in spec.params.values()) if spec.params else False
