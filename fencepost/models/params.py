"""A schedule's parameters (docs/jobs/trigger-with-parameters.md)."""

import json
from collections.abc import Mapping
from typing import Annotated, Final, Literal, TypeAlias

from msgspec import Meta, Struct

from fencepost.worker.protocol.targets import LARGEST

MAX_PARAMS: Final = 32
MAX_VALUES_BYTES: Final = 4_096
"""Limit on one run's parameters as JSON. The state machine enforces it, so a change needs a new cluster version."""

ParamType: TypeAlias = Literal["string", "integer", "boolean"]
ParamValue: TypeAlias = str | int | bool
BoundedValue: TypeAlias = (
    Annotated[str, Meta(max_length=MAX_VALUES_BYTES)] | Annotated[int, Meta(ge=-LARGEST, le=LARGEST)] | bool
)
ParamValues: TypeAlias = Annotated[dict[Annotated[str, Meta(max_length=64)], BoundedValue], Meta(max_length=MAX_PARAMS)]


class Param(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True, gc=False):
    """A value that a manual trigger may set.

    Attributes:
        type: by default the type of `default` or `choices`, or else string.
        default: used by scheduled runs and when a trigger omits the value; without it, the parameter is required.
        choices: the allowed values.
        description: help text for the console form.
    """

    type: ParamType | None = None
    default: BoundedValue | None = None
    choices: Annotated[tuple[BoundedValue, ...], Meta(min_length=1, max_length=100)] | None = None
    description: Annotated[str, Meta(max_length=200)] | None = None


def param_text(value: ParamValue) -> str:
    """Return a parameter value as text for environment variables, forms and `--param`; booleans are lower-case."""
    return str(value).lower() if isinstance(value, bool) else str(value)


def param_assignments(values: Mapping[str, ParamValue]) -> list[str]:
    """Return `NAME=JSON` for each value. Strings are quoted, so that one cannot imitate another parameter."""
    return [f"{name}={json.dumps(value, ensure_ascii=False)}" for name, value in values.items()]
