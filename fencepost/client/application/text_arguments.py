"""Warns about values and keys that reach a task as text, because its annotation does not restore their type.

`Decimal("10") * 3` is then "101010". A refusal would break the tasks that parse such text.
"""

from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from dataclasses import fields, is_dataclass
from pathlib import Path, PurePath
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from fencepost.client.application.values import is_model, key_text, to_base_class, to_json
from fencepost.manual import cite
from fencepost.worker.task_logger import task_logger

if TYPE_CHECKING:
    from fencepost.worker.engine.signature import Decoder

# ruff: noqa: ANN401 - an argument can be anything
_SETS: Final = (set, frozenset)
_ARRAYS: Final = (list, tuple, *_SETS)

_warned: Final[set[tuple[str, str]]] = set()
"""By task and parameter."""


class _LostType(NamedTuple):
    """The type of a value or key that arrives as text."""

    kind: type
    is_key: bool = False


def is_plain_json(value: object) -> bool:
    """Return whether JSON has the type of every value and key in an argument."""
    if isinstance(value, Mapping):
        return all(isinstance(key, str) and is_plain_json(each) for key, each in value.items())
    if isinstance(value, _ARRAYS):
        return all(map(is_plain_json, value))
    return isinstance(value, str | int | float | None)


def warn_if_text(task: str, parameter: str, value: object, encoded: object, decoder: "Decoder") -> None:
    """Convert an encoded argument as a worker would, and warn once if a part of `value` has become text."""
    if (task, parameter) in _warned:
        return
    lost = None
    with suppress(Exception):  # validators are user code, and an invalid argument is refused elsewhere
        received = decoder.convert(msgspec.json.decode(to_json(encoded)))
        lost = next(_lost_types(value, received), None)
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


def _lost_types(sent: Any, received: Any) -> Iterator[_LostType]:
    sent, received = _contents(sent), _contents(received)
    if isinstance(sent, Mapping):
        if isinstance(received, Mapping):
            yield from _lost_in_mapping(sent, received)
    elif isinstance(sent, _ARRAYS):
        if isinstance(received, _ARRAYS):
            for pair in _paired_members(sent, received):
                yield from _lost_types(*pair)
    elif _became_text(sent, received) and not is_plain_json(sent):  # a validator may format a number on purpose
        yield _LostType(_type_of(sent))


def _lost_in_mapping(sent: Mapping[Any, Any], received: Mapping[Any, Any]) -> Iterator[_LostType]:
    received_keys = {key_text(key): key for key in received}
    for key, member in sent.items():
        received_key = received_keys.get(key_text(key))
        if received_key is None:
            continue
        if _became_text(key, received_key):
            yield _LostType(_type_of(key), is_key=True)
        yield from _lost_types(member, received[received_key])


def _paired_members(sent: Collection[Any], received: Collection[Any]) -> Iterator[tuple[Any, Any]]:
    """Pair members by position or, since a set has no order, by their JSON."""
    if not (isinstance(sent, _SETS) or isinstance(received, _SETS)):
        return zip(sent, received, strict=False)
    by_json = {to_json(each): each for each in received}
    return ((each, by_json.get(to_json(each))) for each in sent)


def _became_text(sent: object, received: object) -> bool:
    return type(received) is str and not isinstance(sent, str)


def _contents(value: Any) -> object:
    """Return a record's fields, under the names that JSON can have for them. Return anything else as it is."""
    if is_model(value):
        if value.__pydantic_root_model__:
            return _contents(value.root)
        aliases = {field.alias: name for name, field in type(value).model_fields.items() if field.alias}
        return dict(value) | {alias: getattr(value, name) for alias, name in aliases.items()}
    if isinstance(value, msgspec.Struct):
        return {each.encode_name: getattr(value, each.name) for each in msgspec.structs.fields(value)}
    members = fields(value) if is_dataclass(value) else getattr(value, "__attrs_attrs__", ())
    return {each.name: getattr(value, each.name, None) for each in members} or value


def _type_of(value: object) -> type:
    return Path if isinstance(value, PurePath) else type(to_base_class(value))


def _describe_fix(parameter: str, value: object, lost: _LostType) -> str:
    """Name only types, because values and keys may be secret."""
    from fencepost.worker.engine.signature import build_decoder  # noqa: PLC0415 - plain arguments do not need it

    try:
        build_decoder(lost.kind)
    except Exception:  # noqa: BLE001 - as in a worker, which would refuse to start with this annotation
        return "pass a str, and parse it in the task"
    if annotation := _annotation(value):
        return f"annotate it as `{parameter}: {annotation}`, or pass a str"
    part = f"dict[{lost.kind.__name__}, ...]" if lost.is_key else lost.kind.__name__
    return f"annotate {parameter} with a type that declares it as `{part}`, such as a TypedDict or dataclass, or pass a str"


def _annotation(value: object) -> str | None:
    """Return the annotation of a value; None if it has a record, or a collection of several types."""
    if isinstance(value, Mapping):
        keys, members = _common_annotation(value), _common_annotation(value.values())
        return f"dict[{keys}, {members}]" if keys and members else None
    if isinstance(value, _ARRAYS):
        container = "set" if isinstance(value, _SETS) else "list"
        members = _common_annotation(value)
        return f"{container}[{members}]" if members else None
    is_record = _contents(value) is not value
    return None if is_record or value is None else _type_of(value).__name__


def _common_annotation(members: Collection[object]) -> str | None:
    annotations = set(map(_annotation, members))
    return annotations.pop() if len(annotations) == 1 else None
