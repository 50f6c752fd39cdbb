"""Converts JSON with msgspec, also to the types that msgspec cannot read by itself.

Those are sentinels, `ReadOnly`, `extra_items`, recursive aliases and `str | Path`. `normalize` removes most of them from
an annotation, but it cannot change the fields of the application's classes. A type that still contains one is replaced
by a *stand-in*, for which msgspec calls a hook. There, a class is read as its *mirror*: a `Struct` with the same fields,
from which the instance is then built. msgspec thus still does all validation, and writes the schema.
"""

import inspect
from collections.abc import Callable
from functools import partial
from pathlib import PurePath
from typing import (
    Annotated,
    Any,
    ClassVar,
    Final,
    NewType,
    NoExtraItems,
    ReadOnly,
    TypeAliasType,
    TypeVar,
    Union,
    get_args,
    get_origin,
)

import msgspec

from fencepost.worker.engine.python_tasks.record_layouts import Layout, layout_of
from fencepost.worker.task_annotations import field_defaults, is_record, normalize, walk
from fencepost.worker.unpatched_dates import unpatched

# ruff: noqa: ANN401 - an annotation can be anything


class _StandIn(type):
    """A class that msgspec does not know, for which `_convert_custom` returns a value of `target`."""

    target: Any

    def __instancecheck__(cls, instance: object) -> bool:
        return True  # msgspec checks the result of its hook


class _Mirror(msgspec.Struct):
    """The converted fields of a record.

    Attributes:
        extra: the stand-in for the values of undeclared keys, if the record keeps them.
    """

    layout: ClassVar[Layout]
    extra: ClassVar[_StandIn | None]

    def build_record(self, source: Any) -> object:
        """Return the application's instance. `source` is the JSON that this was converted from."""
        values = dict(zip((each.name for each in self.layout.fields), msgspec.structs.astuple(self), strict=True))
        if self.extra is not None:
            values |= {key: _convert(self.extra, each) for key, each in source.items() if key not in values}
        record = self.layout.build(values)
        # A `TypedDict` keeps the caller's order, like any dictionary.
        return {key: record[key] for key in source if key in record} if isinstance(record, dict) else record


def msgspec_converter(annotation: object) -> tuple[Callable[[object], object], dict[str, Any]]:
    """Return a converter and a JSON Schema. Raises if JSON cannot supply the type."""
    translation = _Translation()
    readable = translation.translate(normalize(annotation))
    return partial(_convert, readable), translation.schema(readable)


class _Translation:
    """The stand-ins and mirrors of one annotation. Each is named as its definition in the schema."""

    def __init__(self) -> None:
        self._stand_ins: list[tuple[object, _StandIn]] = []  # metadata may make an annotation unhashable
        self._mirrors: list[type[_Mirror]] = []

    def translate(self, annotation: object) -> object:
        """Return a type that msgspec can read: the annotation, or a stand-in."""
        return annotation if _is_readable(annotation) else self._stand_in(annotation)

    def schema(self, readable: object) -> dict[str, Any]:
        stand_ins = [each for _, each in self._stand_ins]
        types = [readable, *(each.target for each in stand_ins)]
        (root, *targets), definitions = msgspec.json.schema_components(types, schema_hook=_custom_schema)
        definitions |= {each.__name__: target for each, target in zip(stand_ins, targets, strict=True)}
        for mirror in self._mirrors:
            if mirror.extra is not None:
                definitions[mirror.__name__]["additionalProperties"] = _custom_schema(mirror.extra)
        return {**root, "$defs": definitions} if definitions else root

    def _stand_in(self, annotation: object) -> _StandIn:
        for known, stand_in in self._stand_ins:
            if known == annotation:
                return stand_in
        stand_in = _StandIn(f"stand-in-{len(self._stand_ins)}", (), {})
        self._stand_ins.append((annotation, stand_in))  # first, because the type may contain itself
        stand_in.target = self._target(annotation)
        return stand_in

    def _target(self, annotation: Any) -> Any:
        """Translate the parts of a type. msgspec allows no stand-in in a union, so its members are translated here."""
        origin, arguments = get_origin(annotation), get_args(annotation)
        if _is_readable(annotation):
            return annotation
        if origin is Annotated:
            return Annotated[self._target(arguments[0]), *arguments[1:]]
        if origin is Union:
            members = [self._target(each) for each in arguments if not (str in arguments and _is_path(each))]
            return Union[*members]
        if (wrapped := _wrapped_type(annotation)) is not None:
            return self._target(normalize(wrapped))
        if is_record(origin or annotation):
            return self._mirror(layout_of(annotation))
        if origin is None:
            raise TypeError(f"{inspect.formatannotation(annotation)} is not supported")
        return origin[*map(self.translate, arguments)]

    def _mirror(self, layout: Layout) -> type[_Mirror]:
        fields = [(f"field_{n}", self.translate(each.annotation), each.spec) for n, each in enumerate(layout.fields)]
        extra = None if layout.extra is NoExtraItems else self._stand_in(layout.extra)
        mirror = msgspec.defstruct(
            f"mirror-{len(self._mirrors)}",
            fields,
            bases=(_Mirror,),
            namespace={"layout": layout, "extra": extra},
            kw_only=True,
            **layout.options,
        )
        assert issubclass(mirror, _Mirror), "it has that base"
        self._mirrors.append(mirror)
        return mirror


def _wrapped_type(annotation: object) -> object:
    """Return the type to normalize in place of an alias, `NewType`, type parameter or `Final`; None for any other."""
    if isinstance(get_origin(annotation) or annotation, TypeAliasType):
        return annotation
    if isinstance(annotation, NewType):
        return annotation.__supertype__
    if isinstance(annotation, TypeVar):
        return annotation.__bound__
    return get_args(annotation)[0] if get_origin(annotation) is Final else None


def _is_readable(annotation: object) -> bool:
    return not any(map(_needs_translation, walk(annotation, {})))


def _needs_translation(part: Any) -> bool:
    if get_origin(part) is Union:
        return str in get_args(part) and any(map(_is_path, get_args(part)))
    if is_record(part):
        has_extra_items = getattr(part, "__extra_items__", NoExtraItems) is not NoExtraItems
        return has_extra_items or any(isinstance(each, sentinel) for each in field_defaults(part).values())
    return part is ReadOnly or isinstance(part, sentinel | TypeAliasType)


def _is_path(annotation: object) -> bool:
    """Return whether `annotation` is a `pathlib` class."""
    return isinstance(annotation, type) and issubclass(annotation, PurePath)


def _convert(annotation: Any, value: object) -> object:
    return msgspec.convert(value, annotation, str_keys=True, dec_hook=_convert_custom)


def _convert_custom(annotation: type, value: object) -> object:
    if isinstance(annotation, _StandIn):
        return _convert_stand_in(annotation, value)
    return annotation(value) if _is_path(annotation) else msgspec.convert(value, unpatched(annotation))


def _convert_stand_in(stand_in: _StandIn, value: object) -> object:
    try:
        converted = _convert(stand_in.target, value)
        return converted.build_record(value) if isinstance(converted, _Mirror) else converted
    except msgspec.ValidationError as error:
        raise ValueError(str(error)) from None  # msgspec then appends the location of this value


def _custom_schema(annotation: type) -> dict[str, Any]:
    """Return the JSON Schema of a stand-in, a path type or freezegun's dates; raise TypeError for any other type."""
    if isinstance(annotation, _StandIn):
        return {"$ref": f"#/$defs/{annotation.__name__}"}
    if unpatched(annotation) is not annotation:
        return msgspec.json.schema(unpatched(annotation))
    if not _is_path(annotation):
        raise TypeError(f"{inspect.formatannotation(annotation)} is not supported")
    return {"type": "string"}
