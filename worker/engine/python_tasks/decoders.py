"""Builds the decoder that converts a JSON value to an annotated type.

msgspec converts, unless the type uses pydantic. pydantic is optional, so it is imported only for such a type.
"""

import inspect
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, fields, is_dataclass
from functools import partial
from importlib import import_module
from pathlib import PurePath
from types import UnionType
from typing import Any, Final, Union, get_args, get_origin, get_type_hints

import msgspec

from fencepost.worker.errors import Unfit
from fencepost.worker.task import Function
from fencepost.worker.unpatched_dates import real_date_classes, unpatched

_PYDANTIC_PACKAGES: Final = frozenset({"pydantic", "pydantic_core", "annotated_types"})
_RECORD_MARKERS: Final = (
    "__dataclass_fields__",
    "__required_keys__",
    "_fields",
    "__struct_fields__",
    "__attrs_attrs__",
)
"""Attributes of the classes whose fields are read from JSON. Other classes, such as an injected session, are opaque."""
_META_CONSTRAINTS: Final = ("gt", "ge", "lt", "le", "multiple_of", "pattern", "min_length", "max_length", "tz")

Converter = Callable[[object], object]


@dataclass(frozen=True, slots=True)
class Decoder:
    """Converts JSON to one type.

    Attributes:
        schema: the type's JSON Schema.
        adapter: the `pydantic.TypeAdapter` behind `convert`, or None if msgspec converts.
        classes: the classes that the type names, outside pydantic models.
    """

    convert: Converter
    schema: dict[str, Any]
    adapter: Any
    classes: frozenset[type]

    @property
    def is_pydantic(self) -> bool:
        """Whether pydantic converts, which also coerces other JSON types than the schema's."""
        return self.adapter is not None


@real_date_classes()
def build_decoder(annotation: object, function: Function | None = None) -> Decoder:
    """Return the decoder for a type, or for that of a function's parameter. Raises if JSON cannot supply the type."""
    classes = frozenset(each for each in _walk_annotation(annotation, {}) if isinstance(each, type))
    if not _uses_pydantic(annotation):
        return _msgspec_decoder(annotation, classes)
    # `pydantic.validate_call` runs the validators itself. Use msgspec if it can read the type, or they would run twice.
    has_validate_call = hasattr(function, "raw_function")
    if has_validate_call:
        with suppress(TypeError):
            return _msgspec_decoder(annotation, classes)
    convert, schema, adapter = import_module("fencepost.worker.engine.pydantic_types").pydantic_converter(annotation)
    return Decoder(convert, schema, adapter, classes)


def reject_mixed_validators(task: str, parameter: str, annotation: object) -> None:
    """Raise Unfit if a type needs pydantic but has msgspec constraints, which pydantic would ignore."""
    metas = (each for each in _walk_annotation(annotation, {}) if isinstance(each, msgspec.Meta))
    has_constraints = any(getattr(meta, name) is not None for meta in metas for name in _META_CONSTRAINTS)
    if has_constraints and _uses_pydantic(annotation):
        raise Unfit(
            f"task {task}: parameter {parameter} is validated by pydantic, which ignores its msgspec.Meta constraints;"
            " write them with pydantic.Field"
        )


def is_pydantic_field(value: object) -> bool:
    """Return whether a value is a `pydantic.Field(...)`, without importing pydantic."""
    return isinstance(value, getattr(sys.modules.get("pydantic.fields"), "FieldInfo", ()))


def _uses_pydantic(annotation: object) -> bool:
    """Return whether a type contains a pydantic type, constraint or validator, which msgspec would ignore."""
    return any(
        hasattr(each, "__get_pydantic_core_schema__")
        or hasattr(each, "__pydantic_validator__")
        or any(base.__module__.partition(".")[0] in _PYDANTIC_PACKAGES for base in type(each).__mro__)
        for each in _walk_annotation(annotation, {})
    )


def _walk_annotation(annotation: object, seen: dict[int, object]) -> Iterator[object]:
    """Yield a type and its arguments, metadata, fields and field defaults, recursively; stop at pydantic models."""
    if id(annotation) in seen:
        return
    seen[id(annotation)] = annotation  # the reference prevents reuse of its `id`
    yield annotation
    inner = [*get_args(annotation), get_origin(annotation)]
    with suppress(Exception):  # the converter reports an annotation that cannot be evaluated
        inner.append(getattr(annotation, "__value__", None))  # the target of a type alias
        inner.append(getattr(annotation, "__supertype__", None))  # the base of a `NewType`
        if isinstance(annotation, type) and any(hasattr(annotation, each) for each in _RECORD_MARKERS):
            if is_dataclass(annotation):
                inner += [each.default for each in fields(annotation) if is_pydantic_field(each.default)]
            inner += get_type_hints(annotation, include_extras=True).values()
    for each in inner:
        yield from _walk_annotation(each, seen)


def _msgspec_decoder(annotation: object, classes: frozenset[type]) -> Decoder:
    if get_origin(annotation) in {Union, UnionType} and str in get_args(annotation):  # msgspec rejects `str | Path`
        annotation = Union[tuple(each for each in get_args(annotation) if not _is_path(each))]  # noqa: UP007 - built at run time
    schema = msgspec.json.schema(annotation, schema_hook=_custom_schema)
    convert = partial(msgspec.convert, type=annotation, str_keys=True, dec_hook=_convert_custom)
    return Decoder(convert, schema, adapter=None, classes=classes)


def _is_path(annotation: object) -> bool:
    """Return whether `annotation` is a `pathlib` class."""
    return isinstance(annotation, type) and issubclass(annotation, PurePath)


def _convert_custom(annotation: type, value: object) -> object:
    return annotation(value) if _is_path(annotation) else msgspec.convert(value, unpatched(annotation))


def _custom_schema(annotation: type) -> dict[str, Any]:
    """Return the JSON Schema of a path type or of freezegun's dates; raise TypeError for any other type."""
    if unpatched(annotation) is not annotation:
        return msgspec.json.schema(unpatched(annotation))
    if not _is_path(annotation):
        raise TypeError(f"{inspect.formatannotation(annotation)} is not supported")
    return {"type": "string"}
