"""Builds the decoder that converts a JSON value to an annotated type.

msgspec converts, unless the type uses pydantic. pydantic is optional, so it is imported only for such a type.
"""

import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, is_dataclass
from importlib import import_module
from typing import Any, Final

import msgspec

from fencepost.worker.engine.python_tasks.msgspec_types import msgspec_converter
from fencepost.worker.errors import Unfit
from fencepost.worker.task import Function
from fencepost.worker.task_annotations import field_defaults, normalize, walk
from fencepost.worker.unpatched_dates import real_date_classes

_PYDANTIC_PACKAGES: Final = frozenset({"pydantic", "pydantic_core", "annotated_types"})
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
    classes = frozenset(each for each in _parts(annotation) if isinstance(each, type))
    if not _uses_pydantic(annotation):
        return _msgspec_decoder(annotation, classes)
    # `pydantic.validate_call` runs the validators itself. Use msgspec if it can read the type, or they would run twice.
    has_validate_call = hasattr(function, "raw_function")
    if has_validate_call:
        with suppress(TypeError):
            return _msgspec_decoder(annotation, classes)
    pydantic_types = import_module("fencepost.worker.engine.pydantic_types")
    convert, schema, adapter = pydantic_types.pydantic_converter(normalize(annotation))
    return Decoder(convert, schema, adapter, classes)


def reject_mixed_validators(task: str, parameter: str, annotation: object) -> None:
    """Raise Unfit if a type needs pydantic but has msgspec constraints, which pydantic would ignore."""
    metas = (each for each in _parts(annotation) if isinstance(each, msgspec.Meta))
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
        for each in _parts(annotation)
    )


def _parts(annotation: object) -> Iterator[object]:
    """Yield all that a type contains, including each `pydantic.Field` that is the default of a dataclass's field."""
    for part in walk(annotation, {}):
        yield part
        if isinstance(part, type) and is_dataclass(part):
            yield from filter(is_pydantic_field, field_defaults(part).values())


def _msgspec_decoder(annotation: object, classes: frozenset[type]) -> Decoder:
    convert, schema = msgspec_converter(annotation)
    return Decoder(convert, schema, adapter=None, classes=classes)
