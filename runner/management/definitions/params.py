"""Validates a schedule's parameter declarations and converts them to their stored form."""

import re
from typing import Final

import msgspec
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from fencepost.models.definitions import ScheduleBody
from fencepost.models.params import MAX_PARAMS, Param
from fencepost.runner.management.definitions.policies import InvalidDefinition
from fencepost.runner.management.forms.param_text import describe_param_error
from fencepost.runner.params import ParamError, convert_value, resolve_values, type_of, variable_name
from fencepost.worker.protocol.pod_rules import CONTAINER_LISTS
from fencepost.worker.protocol.targets import CommandTarget, PodTarget, RemoteTarget, Target, TaskTarget, WebhookTarget

MAX_DECLARATION_BYTES: Final = 16_384
_NAME: Final = re.compile(r"[a-z][a-z0-9_]{0,63}")


def checked_params(body: ScheduleBody, target: Target) -> dict[str, Param] | UnsetType:
    """Validate a schedule's parameters and return them with explicit types, or UNSET if there are none.

    Raises `InvalidDefinition` if they are invalid or too large, clash with a name that the target sets, or lack a
    default on a schedule that is not manual.
    """
    if not body.params:
        return UNSET
    if len(body.params) > MAX_PARAMS or len(msgspec.json.encode(body.params)) > MAX_DECLARATION_BYTES:
        raise InvalidDefinition(
            ("params",), f"too large; the limits are {MAX_PARAMS} parameters and {MAX_DECLARATION_BYTES} bytes"
        )
    params = {name: _checked_param(name, param) for name, param in sorted(body.params.items())}
    taken = _names_set_by(target)
    for name, param in params.items():
        bound_as = variable_name(name) if isinstance(target, CommandTarget | PodTarget) else name
        if bound_as in taken:
            raise InvalidDefinition(
                ("params", name), f"the target already sets {bound_as}; remove it there, or rename one"
            )
        if param.default is None and not body.manual:
            raise InvalidDefinition(("params", name), "scheduled runs need a default; add one, or use manual = true")
    defaults = resolve_values({name: param for name, param in params.items() if param.default is not None}, {})
    if isinstance(defaults, ParamError):
        raise InvalidDefinition(("params", defaults.name, "default"), describe_param_error(defaults))
    return params


def _checked_param(name: str, param: Param) -> Param:
    """Return a declaration with its type filled in; raise `InvalidDefinition` for an invalid name, default or choice."""
    if not _NAME.fullmatch(name):
        raise InvalidDefinition(
            ("params",), f"invalid name {name[:64]!r}; use up to 64 of a-z, 0-9 and _, starting with a letter"
        )
    values = [each for each in (param.default, *(param.choices or ())) if each is not None]
    typed = replace(param, type=param.type or (type_of(values[0]) if values else "string"))
    if any(type_of(value) != typed.type for value in values):
        raise InvalidDefinition(("params", name), f"default and choices must all have the type {typed.type}")
    for value in values:
        if isinstance(error := convert_value(name, typed, value), ParamError):
            raise InvalidDefinition(("params", name), describe_param_error(error))
    return typed


def _names_set_by(target: Target) -> set[str]:
    """Return the variables, arguments or body fields that a valid target sets; raise `InvalidDefinition` if it can take none."""
    match target:
        case CommandTarget():
            return set(target.env)
        case PodTarget():
            containers = [each for key in CONTAINER_LISTS for each in (target.spec or {}).get(key, ())]
            return {*target.env, *(variable["name"] for each in containers for variable in each.get("env", ()))}
        case TaskTarget():
            return set(target.args)
        case RemoteTarget():
            return _body_fields(target.body)
        case WebhookTarget():
            return _body_fields("" if target.method == "GET" else target.body) | set(target.secret_fields or ())


def _body_fields(body: str) -> set[str]:
    """Return the top-level keys of a request body; raise `InvalidDefinition` unless it is a JSON object."""
    try:
        return set(msgspec.json.decode(body, type=dict[str, msgspec.Raw]))
    except msgspec.DecodeError, RecursionError:
        raise InvalidDefinition(
            ("params",), "requires a request body that is a JSON object, and so cannot use GET"
        ) from None
