"""Decodes responses from servers of other versions."""

from contextlib import suppress
from enum import EnumType
from functools import cache
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, TypeVar, Union, cast, get_args, get_origin

import msgspec
from msgspec import Struct, UnsetType, ValidationError

T = TypeVar("T")

_fields = cache(msgspec.structs.fields)


def decode(data: object, model: type[T]) -> T:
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
    for field in _fields(model):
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
