"""Warns about values and keys that reach a task as text, because its annotation does not restore their type.

`Decimal("10") * 3` is then "101010". A refusal would break the tasks that parse such text.

A warning must not run the application's code: a default factory may draw an invoice number. This module therefore
converts nothing, calls no method of an argument, and is silent where the annotation cannot tell.
"""

from collections.abc import (
    Collection,
    Iterable,
    Iterator,
    Mapping,
    MutableMapping,
    MutableSequence,
    MutableSet,
    Sequence,
)
from collections.abc import Set as AbstractSet
from contextlib import suppress
from datetime import time, timedelta
from decimal import Decimal
from enum import Enum
from inspect import getattr_static
from itertools import repeat
from pathlib import Path, PurePath
from types import MemberDescriptorType, NoneType
from typing import Any, Final, NamedTuple
from uuid import UUID

from fencepost.client.application.encoding.declared_types import (
    ANY,
    UNKNOWN,
    DeclaredType,
    RecordField,
    expand_alias,
    extra_type,
    is_root_model,
    parameter_type,
    record_fields,
)
from fencepost.manual import cite
from fencepost.worker.task import registered
from fencepost.worker.task_logger import task_logger
from fencepost.worker.unpatched_dates import DATE_CLASSES

# ruff: noqa: ANN401 - an argument can be anything
_JSON_SCALARS: Final[tuple[type, ...]] = (str, int, float, NoneType)
_SETS: Final = (set, frozenset)
_ARRAYS: Final[tuple[Any, ...]] = (list, tuple, *_SETS)
_ARRAY_ANNOTATIONS: Final = (Any, *_ARRAYS, Collection, Sequence, MutableSequence, AbstractSet, MutableSet)
_DICTIONARIES: Final[tuple[Any, ...]] = (dict, frozendict)
_MAPPING_ANNOTATIONS: Final = (Any, *_DICTIONARIES, Mapping, MutableMapping)
_TEXT_ANNOTATIONS: Final = (Any, str)
_TEXT_CLASSES: Final[tuple[type, ...]] = (
    Decimal,
    *DATE_CLASSES.values(),
    time,
    timedelta,
    UUID,
    bytes,
    bytearray,
    memoryview,
    PurePath,
)
_UNREADABLE_MODULES: Final = frozenset({"zoneinfo", "ipaddress"})
"""A worker refuses to start if a parameter is annotated with one of their classes."""
_TEXT_MODULES: Final = _UNREADABLE_MODULES | {"pydantic.networks"}

_warned: Final[set[tuple[str, str]]] = set()
"""By task and parameter."""


class _LostType(NamedTuple):
    """The type of a value or key that arrives as text."""

    kind: type
    is_key: bool = False


def warn_if_text(task: str, parameter: str, value: object) -> None:
    """Warn once if this process has imported the task, and a part of the argument will reach it as text."""
    if _is_a(value, _JSON_SCALARS) or (task, parameter) in _warned or task not in registered():
        return
    with suppress(Exception):  # an invalid annotation or argument is refused elsewhere
        lost = next(_lost_types(value, parameter_type(registered()[task], parameter)), None)
        if lost is None:
            return
        _warned.add((task, parameter))
        task_logger().warning(
            "task %s: a %s of type %s in argument %r arrives as text; %s (see %s)",
            task,
            "key" if lost.is_key else "value",
            lost.kind.__name__,
            parameter,
            _describe_fix(parameter, value, lost),
            cite("docs/reference/python-tasks.md#values-that-arrive-as-text"),
        )


def _lost_types(value: Any, declared: DeclaredType) -> Iterator[_LostType]:
    if _is_a(value, _JSON_SCALARS) or declared == UNKNOWN:
        return
    declared = expand_alias(declared)
    fields = _fields_of(declared)
    if fields and is_root_model(declared.origin):
        yield from _lost_types(value, fields[0].declared)
    elif _is_sent_as_text(value):
        if declared.origin in _TEXT_ANNOTATIONS:
            yield _LostType(_type_of(value))
    elif _is_a(value, _ARRAYS):
        for member, member_type in zip(_members(value), _member_types(declared), strict=False):
            yield from _lost_types(member, member_type)
    elif not _is_a(value, _DICTIONARIES) and is_root_model(type(value)):
        for _, root in _items(value):
            yield from _lost_types(root, declared)
    else:
        yield from _lost_in_object(value, declared)


def _lost_in_object(value: object, declared: DeclaredType) -> Iterator[_LostType]:
    """Search a dictionary or record. Either can be sent to a parameter that is declared as the other."""
    if declared.origin in _MAPPING_ANNOTATIONS:
        key_type, member_type = declared.arguments or (ANY, ANY)
        for key, member in _items(value):
            if not _is_a(key, str) and expand_alias(key_type).origin in _TEXT_ANNOTATIONS:
                yield _LostType(_type_of(key), is_key=True)
            yield from _lost_types(member, member_type)
        return
    field_types = {each.key: each.declared for each in _fields_of(declared)}
    other_type = extra_type(declared.origin) if _is_a(declared.origin, type) else UNKNOWN
    for key, member in _items(value):
        if type(key) is str:
            yield from _lost_types(member, field_types.get(key, other_type))


def _fields_of(declared: DeclaredType) -> Sequence[RecordField]:
    return record_fields(declared.origin) if _is_a(declared.origin, type) else ()


def _member_types(declared: DeclaredType) -> Iterable[DeclaredType]:
    if declared.origin not in _ARRAY_ANNOTATIONS:
        return [each.declared for each in _fields_of(declared)]  # a NamedTuple
    if not declared.arguments:
        return repeat(ANY)
    has_fixed_length = declared.origin is tuple and declared.arguments[-1].origin is not Ellipsis
    return declared.arguments if has_fixed_length else repeat(declared.arguments[0])


def _is_a(value: object, kinds: type | tuple[type, ...]) -> bool:
    """Unlike `isinstance`, this does not evaluate a lazy proxy."""
    return issubclass(type(value), kinds)


def _is_sent_as_text(value: object) -> bool:
    if _is_a(value, Enum):
        content = _stored_attribute(value, "_value_")
        return _is_a(content, str) or _is_sent_as_text(content)
    return _is_a(value, _TEXT_CLASSES) or type(value).__module__ in _TEXT_MODULES


def _members(array: object) -> list[object]:
    base = next(each for each in _ARRAYS if _is_a(array, each))
    return list(base.__iter__(array))


def _items(value: Any) -> list[tuple[object, object]]:
    """Return the items of a dictionary or the fields of a record; none for anything else."""
    for base in _DICTIONARIES:
        if _is_a(value, base):
            return list(base.items(value))
    kind: type = type(value)
    return [(each.key, _stored_attribute(value, each.name)) for each in record_fields(kind)]


def _stored_attribute(value: object, name: str) -> object:
    found = getattr_static(value, name, None)
    is_slot = type(found) is MemberDescriptorType
    return MemberDescriptorType.__get__(found, value) if is_slot else found


def _type_of(value: object) -> type:
    """Return the class to advise, which for a subclass such as freezegun's `FakeDate` is its base."""
    if _is_a(value, (Enum, bool)):
        return type(value)
    base = next((each for each in (*_TEXT_CLASSES, *_JSON_SCALARS) if _is_a(value, each)), type(value))
    return Path if base is PurePath else base


def _describe_fix(parameter: str, value: object, lost: _LostType) -> str:
    """Name only types, because values and keys may be secret."""
    if not _can_be_declared(lost.kind):
        return "pass a str, and parse it in the task"
    if annotation := _annotation(value):
        return f"annotate it as `{parameter}: {annotation}`, or pass a str"
    part = f"dict[{lost.kind.__name__}, ...]" if lost.is_key else lost.kind.__name__
    return f"annotate {parameter} with a type that declares it as `{part}`, such as a TypedDict or dataclass, or pass a str"


def _can_be_declared(kind: type) -> bool:
    if issubclass(kind, Enum):
        contents = {type(_stored_attribute(each, "_value_")) for each in kind.__members__.values()}
        return contents in ({str}, {int})
    return kind.__module__ not in _UNREADABLE_MODULES


def _annotation(value: Any) -> str | None:
    """Return the annotation of a value; None if it has a record, or a collection of several types."""
    if _is_a(value, _DICTIONARIES):
        items = _items(value)
        keys, members = _common_annotation([key for key, _ in items]), _common_annotation([each for _, each in items])
        return f"dict[{keys}, {members}]" if keys and members else None
    if _is_a(value, _ARRAYS):
        container = "set" if _is_a(value, _SETS) else "list"
        members = _common_annotation(_members(value))
        return f"{container}[{members}]" if members else None
    is_scalar = _is_a(value, (str, int, float, Enum)) or _is_sent_as_text(value)
    return _type_of(value).__name__ if is_scalar else None


def _common_annotation(members: Collection[object]) -> str | None:
    annotations = set(map(_annotation, members))
    return annotations.pop() if len(annotations) == 1 else None
