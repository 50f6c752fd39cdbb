"""Rebuilds a task's pydantic arguments with the submitter's values and the submitter's `model_fields_set`."""

from collections import deque
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import fields, is_dataclass
from typing import Any

import msgspec

from fencepost.worker.protocol.shared_defaults import COMPUTED
from fencepost.worker.protocol.task_form import Parameter, ValueType
from fencepost.worker.protocol.unset_fields import OMIT, Path, Tree, is_unset, without_fields

# ruff: noqa: ANN401 - pydantic is optional, so its types cannot be named

_SetFields = Iterator[tuple[Any, Collection[str]]]
"""Models, each with the names of the fields that its submitter had set."""


class _Untraceable(ValueError):
    def __init__(self, value: object) -> None:
        super().__init__(
            f"cannot tell which fields of a {type(value).__name__} were set, because its validators rearrange it;"
            " submit a dictionary, or a model of the worker's own version"
        )


def convert_with_unset(convert: Callable[[object], object], value: object, unset: Tree, parameter: Parameter) -> object:
    """Convert an argument with all its values, and leave its unset fields unset. Raises ValueError if that is impossible.

    A second conversion, without the unset fields, lets pydantic itself resolve aliases and apply validators. It fails if
    this version of a model requires such a field, or if one selects the member of a union.
    """
    accepted = without_fields(value, unset, lambda path, _: _is_refused(parameter.types, 0, path))
    converted = convert(accepted)
    try:
        models = list(_by_comparison(converted, convert(without_fields(value, unset, lambda *_: True))))
    except Exception:  # noqa: BLE001 - validators are user code
        models = list(_by_position(converted, accepted, unset))
    if (outermost := _with_computed_as_leaves(unset)) != unset:
        # Here the comparison comes second, because it calls the default factories again.
        try:
            models += list(_by_position(converted, accepted, unset))
        except _Untraceable:
            reference = convert(without_fields(value, outermost, lambda *_: True))
            models += _by_comparison(converted, reference, enters_unset=False)
    for model, names in models:
        model.model_fields_set.intersection_update(names)
        # pydantic dumps an extra field even with `exclude_unset`, so an undeclared one cannot be kept as unset.
        for name in (model.__pydantic_extra__ or {}).keys() - names:
            del model.__pydantic_extra__[name]
        _restore_order_of_defaults(model)
    return converted


def _restore_order_of_defaults(model: Any) -> None:
    """Replace unset fields with the model's own equal defaults. A stored default has its dictionaries sorted."""
    for name, declared in type(model).model_fields.items():
        is_container = isinstance(declared.default, dict | list | tuple)
        if is_container and name not in model.model_fields_set and vars(model).get(name) == declared.default:
            vars(model)[name] = declared.get_default()


def _with_computed_as_leaves(unset: Any) -> Any:
    if not isinstance(unset, Mapping):
        return unset
    return OMIT if COMPUTED in unset else {key: _with_computed_as_leaves(each) for key, each in unset.items()}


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


def _is_model(value: object) -> bool:
    return hasattr(value, "__pydantic_fields_set__")


def _members(value: Any) -> Mapping[Any, object]:
    """Return the parts of a model, dataclass or container by name, key or index. A set's members are their own keys."""
    if _is_model(value):
        return {**vars(value), **(value.__pydantic_extra__ or {})}
    if is_dataclass(value):
        return {each.name: getattr(value, each.name, None) for each in fields(value)}
    if isinstance(value, list | tuple | deque):
        return dict(enumerate(value))
    if isinstance(value, set | frozenset):
        return {each: each for each in value}
    return value if isinstance(value, Mapping) else {}


def _has_models(value: object) -> bool:
    return _is_model(value) or any(map(_has_models, _members(value).values()))


def _by_comparison(value: Any, reference: Any, *, enters_unset: bool = True) -> _SetFields:
    """Take the set fields from `reference`, the same argument as converted without its unset fields."""
    if not _has_models(value):
        return
    members, others = _members(value), _members(reference)
    if type(value) is not type(reference) or (not _is_model(value) and len(members) != len(others)):
        raise _Untraceable(value)
    if _is_model(value):
        yield value, {*reference.model_fields_set, *(reference.__pydantic_extra__ or ())}
    for key, member in members.items():
        is_set = not _is_model(value) or key in reference.model_fields_set
        if not (is_set or enters_unset):
            continue
        try:
            yield from _by_comparison(member, others.get(key), enters_unset=enters_unset)
        except _Untraceable:
            # In an unset field, `reference` has the worker's default, which need not resemble the submitter's.
            if is_set:
                raise


def _by_position(value: Any, source: Any, unset: object) -> _SetFields:
    """Take the set fields from the marks on `source`, the JSON from which the value was converted."""
    if not isinstance(unset, Mapping) or not _has_models(value):
        return
    if getattr(value, "__pydantic_root_model__", False):
        yield from _by_position(value.root, source, unset)
        return
    members, inputs = _members(value), _members(source)
    keys = _source_keys(value, inputs)
    if _is_model(value):
        if not value.model_fields_set <= keys.keys():
            raise _Untraceable(value)
        yield value, [name for name, key in keys.items() if not is_unset(unset.get(key))]
    for name, key in keys.items():
        member, given = members[name], inputs[key]
        if type(member) is type(given) and isinstance(given, str | int | float) and member != given:
            raise _Untraceable(value)  # made from another object, as after a validator has sorted a list
        yield from _by_position(member, given, unset.get(str(key)))


def _source_keys(value: Any, inputs: Mapping[Any, object]) -> dict[Any, Any]:
    """Return, for the keys of `_members(value)`, the key of the input from which each was converted."""
    members = _members(value)
    if _is_model(value) or is_dataclass(value):
        found = ((name, next((each for each in _input_names(value, name) if each in inputs), None)) for name in members)
        return {name: key for name, key in found if key is not None}
    if len(members) != len(inputs):
        raise _Untraceable(value)
    if not isinstance(value, set | frozenset):
        return dict(zip(members, inputs, strict=True))
    # A set has lost the order of its input, so each input is converted again to find its member.
    keys = {}
    for model in {type(each) for each in value if _is_model(each)}:
        for key, given in inputs.items():
            with suppress(ValueError):  # the input of another member of a union
                keys[model.model_validate_json(msgspec.json.encode(given))] = key
    if any(_has_models(each) and each not in keys for each in value):
        raise _Untraceable(value)
    return {each: keys[each] for each in value if each in keys}


def _input_names(record: Any, name: str) -> list[str]:
    """Return the keys from which pydantic reads a field, in its order of preference."""
    declared = type(record).model_fields if _is_model(record) else getattr(record, "__pydantic_fields__", {})
    alias = getattr(declared.get(name), "validation_alias", None)
    return [each for each in (*getattr(alias, "choices", [alias]), name) if isinstance(each, str)]
