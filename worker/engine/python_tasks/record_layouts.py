"""Describes how msgspec reads and builds a dataclass, attrs class, `Struct`, `NamedTuple` or `TypedDict`."""

from collections.abc import Callable, Mapping
from functools import partial
from typing import (
    Annotated,
    Any,
    Final,
    NamedTuple,
    Never,
    NoExtraItems,
    NoReturn,
    NotRequired,
    Required,
    get_args,
    get_origin,
)

import msgspec
from msgspec import NODEFAULT, UNSET
from msgspec._utils import (  # type: ignore[attr-defined]  # untyped; nothing public binds inherited type parameters
    get_class_annotations,
    get_dataclass_info,
)

from fencepost.worker.task_annotations import extra_items, normalize

# ruff: noqa: ANN401 - an annotation can be anything
_STRUCT_OPTIONS: Final = ("tag", "tag_field", "array_like", "forbid_unknown_fields")

_Values = dict[str, object]
"""By field name."""
_Hook = Callable[[object], object] | None


class Field(NamedTuple):
    """A field of a record, with its normalized type. `spec` is a `msgspec.field` with its key in JSON and its default."""

    name: str
    annotation: object
    spec: object


class Layout(NamedTuple):
    """A record's form in JSON, and the function that makes an instance from all its converted fields.

    Attributes:
        options: the arguments of a `Struct` that has the same form.
        extra: the type of the values of undeclared keys, if it keeps them.
    """

    fields: list[Field]
    build: Callable[[_Values], object]
    options: Mapping[str, Any] = frozendict()
    extra: object = NoExtraItems


def layout_of(record: Any) -> Layout:
    """Return the layout of a record class, which may have type arguments."""
    kind = get_origin(record) or record
    if issubclass(kind, msgspec.Struct):
        described = msgspec.structs.fields(record)
        fields = [
            _field(each.name, each.type, each.default, each.default_factory, each.encode_name) for each in described
        ]
        options = {name: getattr(kind.__struct_config__, name) for name in _STRUCT_OPTIONS}
        return Layout(fields, lambda values: kind(**values), options)
    if issubclass(kind, tuple):
        types = get_class_annotations(record)
        fields = [_field(name, types[name], kind._field_defaults.get(name, NODEFAULT)) for name in kind._fields]
        options = {"array_like": True, "forbid_unknown_fields": True}
        return Layout(fields, lambda values: tuple.__new__(kind, values.values()), options)
    return _typed_dict_layout(record, kind) if issubclass(kind, dict) else _dataclass_layout(record)


def _field(name: str, annotation: object, default: object, factory: Any = NODEFAULT, key: str | None = None) -> Field:
    if isinstance(default, sentinel):  # the schema would contain a constant default, as JSON
        return _field(name, annotation, NODEFAULT, lambda: default, key)
    defaults: dict[str, Any] = {"default": default, "default_factory": factory}
    return Field(name, normalize(annotation), msgspec.field(name=key or name, **defaults))


def _dataclass_layout(record: object) -> Layout:
    kind, described, defaults, before, after = get_dataclass_info(record)
    defaults = (NODEFAULT,) * (len(described) - len(defaults)) + defaults
    fields = [
        _field(name, annotation, NODEFAULT, default) if is_factory else _field(name, annotation, default)
        for (name, annotation, is_factory), default in zip(described, defaults, strict=True)
    ]
    return Layout(fields, partial(_build_dataclass, kind, before, after))


def _build_dataclass(kind: type, before: _Hook, after: _Hook, values: _Values) -> object:
    """Like msgspec, bypass `__init__`, which may not take every field."""
    instance: object = object.__new__(kind)
    if before is not None:
        before(instance)
    for name, value in values.items():
        object.__setattr__(instance, name, value)
    if after is not None:
        after(instance)
    return instance


def _typed_dict_layout(record: object, kind: Any) -> Layout:
    fields = []
    for key, annotation in get_class_annotations(record).items():
        unqualified, is_required = _unqualify(normalize(annotation), is_required=key in kind.__required_keys__)
        fields.append(_field(key, unqualified, NODEFAULT if is_required else UNSET))
    extra = normalize(extra_items(record))
    return Layout(fields, _build_typed_dict, extra=NoExtraItems if extra is Never or extra is NoReturn else extra)


def _unqualify(annotation: object, *, is_required: bool) -> tuple[object, bool]:
    """Remove `Required` or `NotRequired`, which `__required_keys__` overlooks in a quoted annotation."""
    origin, arguments = get_origin(annotation), get_args(annotation)
    if origin is Annotated:
        inner, is_required = _unqualify(arguments[0], is_required=is_required)
        return Annotated[inner, *arguments[1:]], is_required
    return (
        (arguments[0], origin is Required) if origin is Required or origin is NotRequired else (annotation, is_required)
    )


def _build_typed_dict(values: _Values) -> _Values:
    return {key: value for key, value in values.items() if value is not UNSET}
