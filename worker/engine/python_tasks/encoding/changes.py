"""Compares an argument with what its task would receive, and words the fix for a difference.

The rule is `==`, except that a tuple may become a list. Records are compared by their fields, whatever their `__eq__`.
Messages name only types and fields, because values and keys may be secret.
"""

from collections import deque
from collections.abc import Collection, Iterable, Mapping
from dataclasses import fields, is_dataclass
from datetime import time, timedelta
from decimal import Decimal
from enum import Enum
from pathlib import Path, PurePath
from types import NoneType
from typing import Any, Final, NamedTuple
from uuid import UUID

import msgspec

from fencepost.worker.engine.python_tasks.encoding.values import describe_altered, is_model
from fencepost.worker.unpatched_dates import DATE_CLASSES

# ruff: noqa: ANN401 - an argument can be anything
BYTES: Final = (bytes, bytearray, memoryview)
JSON_SCALARS: Final = frozenset({NoneType, str, int, float, bool})
_JSON_TYPES: Final = JSON_SCALARS | {list, dict}
_DECLARABLE: Final[tuple[type, ...]] = (
    *(str, bool, int, float, bytes, bytearray, Decimal, UUID, PurePath),
    *(DATE_CLASSES["datetime"], DATE_CLASSES["date"], time, timedelta),
)
"""The classes, other than enums, records and containers, that an annotation can restore. Each precedes its base."""


class Change(NamedTuple):
    """A part of an argument that would not arrive equal.

    Attributes:
        field, field_value: the name and whole value of the innermost field that holds it.
        is_key: it is a dictionary's key.
    """

    sent: object
    received: object
    field: str = ""
    field_value: object = None
    is_key: bool = False


def is_plain_json(value: object) -> bool:
    """Return whether a value could be written in a schedule file or an HTTP request."""
    if type(value) is dict:
        return all(type(key) is str and is_plain_json(each) for key, each in value.items())
    return all(map(is_plain_json, value)) if type(value) is list else type(value) in JSON_SCALARS


def first_change(sent: Any, received: Any, *, is_input: bool = False) -> Change | None:
    """Return the first part of a value that differs from what arrives.

    Args:
        is_input: the value is input for the parameter's type, as in a schedule file. That type may then convert plain
            JSON, and turn any part into an instance of a class that it declares.
    """
    if type(sent) in JSON_SCALARS:
        return None if is_input or sent == received else Change(sent, received)
    if is_input and type(sent) is not type(received) and getattr(received, "__pydantic_root_model__", False):
        received = received.root
    if isinstance(sent, Mapping) or fields_of(sent) is not None:
        return _change_in_object(sent, received, is_input=is_input)
    if _are_comparable_sequences(sent, received, is_input=is_input):
        changes = (first_change(one, other, is_input=is_input) for one, other in zip(sent, received, strict=True))
        return next(filter(None, changes), None)
    if isinstance(sent, BYTES) and is_input and hasattr(received, "get_secret_value"):
        received = received.get_secret_value()
    if sent == received or _is_same_time(sent, received) or (is_input and _is_converted(sent, received)):
        return None
    if isinstance(sent, set | frozenset) and isinstance(received, set | frozenset):
        return _change_in_set(sent, received, is_input=is_input)
    return Change(sent, received)


def _are_comparable_sequences(sent: Any, received: Any, *, is_input: bool) -> bool:
    if not (isinstance(sent, list | tuple | deque) and isinstance(received, list | tuple | deque)):
        return False
    is_same_kind = any(isinstance(sent, each) and isinstance(received, each) for each in (list, tuple, deque))
    return (is_same_kind or is_input or type(sent) is tuple) and len(sent) == len(received)


def _is_same_time(sent: Any, received: Any) -> bool:
    """Python never finds a time that DST repeats equal to one in another zone."""
    are_times = all(isinstance(each, DATE_CLASSES["datetime"]) for each in (sent, received))
    return are_times and bool(sent.isoformat() == received.isoformat())


def _is_converted(sent: object, received: object) -> bool:
    """Return whether input became the value of a declared type, and not merely its own JSON."""
    if isinstance(received, (*BYTES, set, frozenset)) and isinstance(sent, (*BYTES, set, frozenset)):
        return False
    return is_plain_json(sent) or not (type(received) in _JSON_TYPES or type(received) is type(sent))


def _change_in_set(sent: Collection[object], received: Collection[object], *, is_input: bool) -> Change | None:
    arrived = next((each for each in received if each not in sent), None)
    lost = (each for each in sent if each not in received and not (is_input and _is_converted(each, arrived)))
    return next((Change(each, arrived) for each in lost), None if is_input else Change(sent, received))


def _change_in_object(sent: Any, received: Any, *, is_input: bool) -> Change | None:
    """Compare a dictionary or record. As input, either may become the other."""
    is_dictionary = isinstance(sent, Mapping)
    is_same_kind = isinstance(received, Mapping) if is_dictionary else type(sent) is type(received)
    if not is_same_kind and not (is_input and type(received) not in _JSON_TYPES):
        return None if is_input and is_plain_json(sent) else Change(sent, received)
    members, arrived = (each if isinstance(each, Mapping) else fields_of(each) or {} for each in (sent, received))
    is_input = is_input and (is_dictionary or not is_same_kind)  # an instance of the declared class is not input
    for key, each in members.items():
        if key in arrived:
            change = first_change(each, arrived[key], is_input=is_input)
        elif is_input and type(key) is str:  # an alias, or the text of a key
            continue
        else:
            other = next((other for other in arrived if other not in members), None)
            change = Change(key, other, is_key=True) if is_dictionary else Change(each, each)
        if change is not None:
            return change if change.field or is_dictionary else change._replace(field=key, field_value=each)
    return None if is_input or len(members) == len(arrived) else Change(sent, received)


def fields_of(value: Any) -> dict[str, object] | None:
    """Return the fields of a pydantic model, dataclass, `Struct` or attrs class; None for any other value."""
    if is_model(value):
        # A private attribute that equals only itself, such as a lock, is not data.
        private = (value.__pydantic_private__ or {}).items()
        data = {name: each for name, each in private if not _equals_only_itself(each)}
        return (
            {name: getattr(value, name, None) for name in type(value).model_fields} | (value.model_extra or {}) | data
        )
    if is_dataclass(value):
        names: Iterable[str] = (each.name for each in fields(value))
    elif isinstance(value, msgspec.Struct):
        names = value.__struct_fields__
    elif hasattr(type(value), "__attrs_attrs__"):
        names = (each.name for each in value.__attrs_attrs__)
    else:
        return None
    return {name: getattr(value, name, None) for name in names}


def _equals_only_itself(value: Any) -> bool:
    kind: Any = type(value)
    return value is not None and kind.__eq__ is object.__eq__


def describe_change(parameter: str, value: object, change: Change) -> str:
    """Return what would happen to an argument, and the fix."""
    before, after = _class_of(change.sent).__name__, _class_of(change.received).__name__
    if before == after or change.field.startswith("_"):
        return describe_altered(f"its field {change.field}" if change.field else f"a value of type {before}")
    effect = f"a key of type {before}" if change.is_key else before
    effect += f" would become {after}" + (f" in its field {change.field}" if change.field else "")
    if type(change.received) not in _JSON_TYPES:
        return f"{effect}; pass the type that the task declares, or submit JSON under `args`"
    if _annotation(change.sent) is None and not isinstance(change.sent, set | frozenset):
        return f"{effect}; pass a {after}, and convert it in the task"
    holder, held = (change.field, change.field_value) if change.field else (parameter, value)
    if annotation := _annotation(held):
        return f"{effect}; annotate it as `{holder}: {annotation}`, or pass a {after}"
    return (
        f"{effect}; annotate {holder} with a TypedDict or dataclass, and that part with `{before}`, or pass a {after}"
    )


def _class_of(value: object) -> type:
    """Return the class to name, which for a subclass such as freezegun's `FakeDate` is its base."""
    if isinstance(value, Enum):
        return type(value)
    base = next((each for each in _DECLARABLE if isinstance(value, each)), type(value))
    return Path if base is PurePath else base


def _annotation(value: Any) -> str | None:
    """Return the annotation that restores a value; None if none does, or a collection has several types."""
    if isinstance(value, Enum):
        is_declarable = {type(each.value) for each in type(value)} in ({str}, {int})
        return type(value).__name__ if is_declarable else None
    if isinstance(value, _DECLARABLE) or fields_of(value) is not None or hasattr(value, "_fields"):
        return _class_of(value).__name__
    if isinstance(value, Mapping):
        keys, members = _common_annotation(value), _common_annotation(value.values())
        return keys and members and f"dict[{keys}, {members}]"
    if isinstance(value, list | tuple | set | frozenset) and (members := _common_annotation(value)):
        return f"{'list' if isinstance(value, list | tuple) else type(value).__name__}[{members}]"
    return None


def _common_annotation(members: Iterable[object]) -> str | None:
    annotations = {"None" if each is None else _annotation(each) for each in members}
    others = annotations - {"None"}
    if len(others) != 1 or (common := others.pop()) is None:
        return None
    return f"{common} | None" if "None" in annotations else common
