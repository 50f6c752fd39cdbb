"""Typed results of API calls, independent of the transport."""

from contextlib import suppress
from dataclasses import dataclass
from enum import EnumType
from functools import cache, cached_property
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, Union, cast, get_args, get_origin

import msgspec
from msgspec import Struct, UnsetType, ValidationError

from fencepost.errors import Failure

_struct_fields = cache(msgspec.structs.fields)


class UnexpectedResponse(Failure):
    """A successful response does not match its type."""

    def __init__(self, detail: object) -> None:
        """Build a message with `detail` and the advice to use the server's version or --json."""
        super().__init__(f"unexpected response format ({detail}); use the server's version of fencepost, or --json")


@dataclass(frozen=True)
class Result[T_co]:
    """A successful response.

    Attributes:
        json: the body as the server sent it, including fields that this version does not know.
        stale_index: if no owner was reachable, the log index of the responding voter's local state.
        next_page: cursor of the next page, if there may be one.
    """

    json: Any
    model: type[T_co]
    stale_index: int | None = None
    next_page: str | None = None

    @cached_property
    def value(self) -> T_co:
        """The decoded body; raises UnexpectedResponse. Decoded on first use, so `json` works with any server."""
        try:
            return decode(self.json, self.model)
        except msgspec.ValidationError as error:
            raise UnexpectedResponse(error) from error

    @property
    def value_or_none(self) -> T_co | None:
        """The decoded body, or None if it is unreadable. Use it after a change, which is committed either way."""
        try:
            return self.value
        except UnexpectedResponse:
            return None


def decode[T](data: object, model: type[T]) -> T:
    """Convert parsed JSON to a response type.

    Unlike `msgspec.convert`, this tolerates version differences: a missing nullable field is None, and unknown fields
    and enumeration values are accepted. It also resolves unions of untagged structs, preferring earlier members.

    Raises:
        ValidationError: a required field is missing, or a value has the wrong type.
    """
    return cast("T", _decode(data, model))


def _decode(data: object, model: Any) -> object:  # noqa: ANN401 -- any annotation
    """Convert JSON data to `model`, trying each union member strictly and then leniently."""
    members = _union_members(model)
    for member in members:
        with suppress(ValidationError, TypeError):  # TypeError: it contains a union of untagged structs
            return msgspec.convert(data, member)
    for member in members[:-1]:
        with suppress(ValidationError):
            return _decode_leniently(data, member)
    return _decode_leniently(data, members[-1])


def _decode_leniently(data: object, model: Any) -> object:  # noqa: ANN401 -- any annotation
    """Convert JSON data, ignoring constraints and accepting any string for an enum or string literal."""
    origin, arguments = get_origin(model), get_args(model)
    if origin is Annotated:
        return _decode(data, arguments[0])
    if origin in {list, tuple}:
        return origin(_decode(item, arguments[0]) for item in msgspec.convert(data, list))
    if isinstance(model, EnumType) or (origin is Literal and isinstance(arguments[0], str)):
        return msgspec.convert(data, str)
    if isinstance(model, type) and issubclass(model, Struct):
        return _decode_struct(msgspec.convert(data, dict), model)
    return msgspec.convert(data, model)


def _decode_struct(data: dict[str, object], model: type[Struct]) -> Struct:
    """Build a struct, ignoring unknown keys; a missing required field becomes None if it is nullable."""
    values = {}
    for field in _struct_fields(model):
        if field.encode_name in data:
            values[field.name] = _decode(data[field.encode_name], field.type)
        elif field.required and NoneType in _union_members(field.type):
            values[field.name] = None
        elif field.required:
            raise ValidationError(f"{model.__name__} lacks the field `{field.encode_name}`")
    return model(**values)


def _union_members(model: object) -> list[Any]:
    if get_origin(model) in {Union, UnionType}:
        return [member for member in get_args(model) if member is not UnsetType]
    return [model]
