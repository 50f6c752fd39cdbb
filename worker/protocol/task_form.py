"""Task signatures as a worker advertises them, so that the owner can validate arguments and choose a version."""

import hashlib
from typing import Annotated, Final, Literal

from msgspec import UNSET, Meta, Struct, UnsetType, json

MAX_PARAMETERS: Final = 100
MAX_TYPES: Final = 1_000
UNSUPPORTED_TYPE: Final = "the parameter's type cannot be read from JSON (change the type, or omit the argument)"

Name = Annotated[str, Meta(max_length=64)]
Choice = Annotated[str, Meta(max_length=1024)] | Annotated[int, Meta(ge=-(1 << 53) + 1, lt=1 << 53)]
Choices = Annotated[tuple[Choice, ...], Meta(max_length=MAX_PARAMETERS)]
Shape = Literal["string", "integer", "number", "boolean", "array", "object", "null"]
"""The JSON types."""
Shapes = Annotated[tuple[Shape, ...], Meta(max_length=7)]
TypeIndex = Annotated[int, Meta(ge=0, lt=MAX_TYPES)]


class NestedField(Struct, frozen=True, omit_defaults=True):
    """A declared field of an object.

    Attributes:
        type: an index into `Parameter.types`; None for any value.
        default: a digest of its constant default, by which the owner recognizes a repeated submission.
    """

    name: Annotated[str, Meta(max_length=1024)]
    type: TypeIndex | None = None
    required: bool = False
    default: Name | None = None


def default_digest(value: object) -> str:
    """Return `NestedField.default` for a JSON value. The default itself may be long, or a secret."""
    return hashlib.sha256(json.encode(value, order="deterministic", enc_hook=str)).hexdigest()[:12]


class ValueType(Struct, frozen=True, omit_defaults=True):
    """One alternative of a type. Each index refers to `Parameter.types`, and None accepts anything.

    Attributes:
        fields: an object's declared fields.
        positions: the types of a tuple's elements.
        items: the type of all other elements or values.
        undeclared: what happens to an object's other keys.
        is_closed: the worker refuses a call that sets such a key, as it does one with an unknown argument.
    """

    shapes: Shapes | None = None
    choices: Choices | None = None
    fields: Annotated[tuple[NestedField, ...], Meta(max_length=MAX_TYPES)] = ()
    positions: Annotated[tuple[TypeIndex | None, ...], Meta(max_length=MAX_TYPES)] = ()
    items: TypeIndex | None = None
    undeclared: Literal["kept", "dropped", "refused"] = "kept"
    is_closed: bool = False


Alternatives = Annotated[tuple[ValueType, ...], Meta(max_length=MAX_PARAMETERS)]


class Parameter(Struct, frozen=True):
    """One parameter of a task.

    Attributes:
        shapes: accepted types; None for any, and empty if no argument can set the parameter.
        choices: accepted values; None for any value of an accepted type.
        required: the parameter has no default.
        types: the parameter's type, followed by those nested in it; empty if unknown or if `shapes` says it all. They
            reveal unknown fields, and decide between versions of a task.
        coerces: the worker may also accept values of other JSON types than `types` lists.
        text_bytes: the worker reads bytes in this parameter from UTF-8 text, so it would not decode Base64.
        was_run: release 0.12.0 passed the `Run` to this parameter, so a call that lacks it may expect that.
    """

    name: Name
    shapes: Shapes | None = None
    choices: Choices | None = None
    required: bool = True
    types: Annotated[tuple[Alternatives, ...], Meta(max_length=MAX_TYPES)] = ()
    coerces: bool = False
    text_bytes: bool | UnsetType = UNSET
    was_run: bool | UnsetType = UNSET

    @property
    def is_settable(self) -> bool:
        return self.shapes != ()


def describe_run_annotation(parameter: str) -> str:
    """Return the fix for a call that lacks a parameter with `was_run`."""
    return f"if {parameter} is for the Run, annotate it as `{parameter}: fencepost.Run`"


class TaskForm(Struct, frozen=True, cache_hash=True):
    """A registered task: its name and parameters, excluding the run context.

    Attributes:
        defaults: the settings that it declares, such as `retry` or `required_within`, for calls that lack them. A false
            `required` or `idempotent` is listed as `not_required` or `not_idempotent`.
        drops_decorator: a decorator above `@task` wraps it, so the worker refuses every call.
        pool: the pool that it declares, for calls that name none.
    """

    name: Name
    parameters: Annotated[tuple[Parameter, ...], Meta(max_length=MAX_PARAMETERS)] = ()
    defaults: Annotated[tuple[Name, ...], Meta(max_length=16)] | UnsetType = UNSET
    drops_decorator: bool | UnsetType = UNSET
    pool: Name | UnsetType = UNSET
