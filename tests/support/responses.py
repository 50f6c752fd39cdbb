"""Builds API responses from only the fields that a test cares about."""

from types import NoneType, UnionType
from typing import Annotated, Literal, Union, get_args, get_origin

import msgspec

from fencepost.client.results import decode


def complete(model, partial):
    """Return JSON for `model`, with a null, zero or empty value in every required field that `partial` omits."""
    origin, arguments = get_origin(model), get_args(model)
    if origin in {Union, UnionType}:
        if partial is None and NoneType in arguments:
            return None
        return complete(max(arguments, key=lambda member: _shared_fields(member, partial)), partial)
    if origin is Annotated:
        return complete(arguments[0], partial)
    if origin in {list, tuple}:
        return [complete(arguments[0], item) for item in partial or ()]
    if hasattr(model, "__struct_fields__"):
        given = partial or {}
        fields = [field for field in msgspec.structs.fields(model) if field.required or field.encode_name in given]
        return given | {field.encode_name: complete(field.type, given.get(field.encode_name)) for field in fields}
    empty = (lambda: arguments[0]) if origin is Literal else origin or model
    return empty() if partial is None else partial


def build(model, partial):
    """Return the decoded form of `complete`."""
    return decode(complete(model, partial), model)


def _shared_fields(model, partial):
    """Return how many keys of `partial` are fields of `model`."""
    return len(partial.keys() & getattr(model, "__struct_encode_fields__", ())) if isinstance(partial, dict) else 0
