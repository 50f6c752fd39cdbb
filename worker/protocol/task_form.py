"""Task signatures as a worker advertises them, so that the owner can validate a schedule's arguments."""

from typing import Annotated, Final, Literal

from msgspec import Meta, Struct

MAX_PARAMETERS: Final = 100

Name = Annotated[str, Meta(max_length=64)]
Choice = Annotated[str, Meta(max_length=1024)] | Annotated[int, Meta(ge=-(1 << 53) + 1, lt=1 << 53)]
Shape = Literal["string", "integer", "number", "boolean", "array", "object", "null"]
"""The JSON types."""


class Parameter(Struct, frozen=True):
    """One parameter of a task.

    Attributes:
        shapes: accepted types; None for any.
        choices: accepted values; None for any value of an accepted type.
        required: the parameter has no default.
    """

    name: Name
    shapes: Annotated[tuple[Shape, ...], Meta(max_length=7)] | None = None
    choices: Annotated[tuple[Choice, ...], Meta(max_length=MAX_PARAMETERS)] | None = None
    required: bool = True


class TaskForm(Struct, frozen=True, cache_hash=True):
    """A registered task: its name and parameters, excluding the run context."""

    name: Name
    parameters: Annotated[tuple[Parameter, ...], Meta(max_length=MAX_PARAMETERS)] = ()
