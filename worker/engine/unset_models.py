"""Rebuilds a task's pydantic arguments with the submitter's values and the submitter's `model_fields_set`."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import fields, is_dataclass
from typing import Any

from fencepost.worker.protocol.task_form import Parameter, ValueType
from fencepost.worker.protocol.unset_fields import Path, Tree, without_fields

# ruff: noqa: ANN401 - pydantic is optional, so its types cannot be named


def convert_with_unset(convert: Callable[[object], object], value: object, unset: Tree, parameter: Parameter) -> object:
    """Convert an argument with all its values, and take each model's set fields from a conversion without the defaults.

    pydantic itself then resolves aliases, keys and unions.
    """
    accepted = without_fields(value, unset, lambda path, _: _is_refused(parameter.types, 0, path))
    converted = convert(accepted)
    with suppress(Exception):  # this version of the model requires such a field, so it counts as set
        _copy_fields_set(convert(without_fields(value, unset, lambda *_: True)), converted)
    return converted


def _is_refused(types: Sequence[Sequence[ValueType]], index: int | None, path: Path) -> bool:
    """Return whether this version of a type forbids a field, as it does one that a later version added."""
    if index is None or index >= len(types):
        return False
    containers = [each for each in types[index] if each.shapes is None or {"object", "array"} & {*each.shapes}]
    return bool(containers) and all(_refuses(types, each, path) for each in containers)


def _refuses(types: Sequence[Sequence[ValueType]], kind: ValueType, path: Path) -> bool:
    declared = {each.name: each.type for each in kind.fields} | {str(n): each for n, each in enumerate(kind.positions)}
    if path[1:]:
        return _is_refused(types, declared.get(path[0], kind.items), path[1:])
    return kind.undeclared == "refused" and path[0] not in declared


def _copy_fields_set(source: Any, target: Any) -> None:
    if type(source) is not type(target):
        return
    for pair in _paired_members(source, target):
        _copy_fields_set(*pair)
    if hasattr(target, "__pydantic_fields_set__"):
        target.model_fields_set.intersection_update(source.model_fields_set)


def _paired_members(source: Any, target: Any) -> Iterator[tuple[object, object]]:
    if hasattr(target, "__pydantic_fields_set__"):
        source, target = vars(source), vars(target)
    elif is_dataclass(target):
        source, target = ([getattr(one, each.name, None) for each in fields(target)] for one in (source, target))
    if isinstance(target, Mapping):
        yield from ((source[key], each) for key, each in target.items() if key in source)
    elif isinstance(target, list | tuple):
        yield from zip(source, target, strict=False)
