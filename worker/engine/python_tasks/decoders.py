"""Builds the decoder that converts a JSON value to an annotated type.

msgspec converts, unless the type uses pydantic. pydantic is optional, so it is imported only for such a type.
"""

import inspect
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, is_dataclass
from importlib import import_module
from types import NoneType
from typing import Any, Final, Union

import msgspec

from fencepost.worker.engine.python_tasks.msgspec_types import msgspec_converter
from fencepost.worker.errors import Unfit
from fencepost.worker.task import Function
from fencepost.worker.task_annotations import field_defaults, normalize, union_members, walk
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
    """

    convert: Converter
    schema: dict[str, Any]
    adapter: Any

    @property
    def is_pydantic(self) -> bool:
        """Whether pydantic converts, which also coerces other JSON types than the schema's."""
        return self.adapter is not None


@real_date_classes()
def build_decoder(annotation: object, function: Function | None = None) -> Decoder:
    """Return the decoder for a type, or for that of a function's parameter. Raises if JSON cannot supply the type."""
    if not _uses_pydantic(annotation):
        return _msgspec_decoder(annotation)
    # `pydantic.validate_call` runs the validators itself. Use msgspec if it can read the type, or they would run twice.
    has_validate_call = hasattr(function, "raw_function")
    if has_validate_call:
        with suppress(TypeError):
            return _msgspec_decoder(annotation)
    pydantic_types = import_module("fencepost.worker.engine.pydantic_types")
    convert, schema, adapter = pydantic_types.pydantic_converter(normalize(annotation))
    return Decoder(convert, schema, adapter)


def apply_default(annotation: Any, default: Any) -> tuple[object, Callable[[], object] | None]:  # noqa: ANN401 - both can be anything
    """Return the type of a parameter with this default and, if that is a `pydantic.Field` with a default, its factory.

    A default of None admits None, as in `user: int = None`.
    """
    factory = None
    if is_pydantic_field(default):
        annotation, factory = import_module("fencepost.worker.engine.pydantic_types").apply_field(annotation, default)
        default = default.default
    if default is None and not any(each in (NoneType, Any, object) for each in union_members(annotation)):
        annotation = Union[annotation, None]  # noqa: UP007 - not every annotation supports `|`
    return annotation, factory


def is_required(parameter: inspect.Parameter) -> bool:
    """Return whether a parameter has no default, or a `pydantic.Field` without one."""
    default = parameter.default
    return bool(default.is_required()) if is_pydantic_field(default) else default is parameter.empty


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


def _msgspec_decoder(annotation: object) -> Decoder:
    convert, schema = msgspec_converter(annotation)
    return Decoder(convert, schema, adapter=None)
