"""Converts the JSON Schema of a task's parameter into the description that the worker sends in its polls.

The owner cannot import a task. It uses these descriptions to refuse a job or schedule whose arguments no worker accepts,
before anything runs. `worker/protocol/task_form.py` defines their form.
"""

import json
from collections.abc import Iterator, Mapping
from typing import Any, Final, Literal, get_args

import msgspec
from msgspec.structs import replace

from fencepost.worker.protocol.task_form import MAX_PARAMETERS, NestedField, Parameter, Shape, ValueType, default_digest

Schema = Mapping[str, Any]

READS_ONLY: Final = "x-reads-only"
"""In pydantic's schema of an object, all the keys that it reads. It is absent if others are ignored on purpose."""
READS_ANY: Final = "x-reads-any"
"""In pydantic's schema of a value, this marks that the application's code gets the raw value, with all nested keys."""

_SHAPES: Final = frozenset(get_args(Shape))


def describe_parameter(name: str, schema: Schema, *, required: bool, coerces: bool) -> Parameter:
    """Return a parameter's description, which may exceed the protocol's limits (see `within_limits`).

    If the worker `coerces` values, it lists no top-level types, for which the owner would reject acceptable arguments.
    """
    table = _TypeTable(schema.get("$defs", {}), is_pydantic=coerces)
    parts = list(table.alternatives(schema))
    has_text_bytes = coerces and '"format": "binary"' in json.dumps(schema, default=str)  # pydantic's name for UTF-8
    plain = Parameter(name, required=required, text_bytes=has_text_bytes or msgspec.UNSET)
    if not coerces:
        plain = replace(plain, shapes=_shapes(parts), choices=_choices(parts))
        if plain.shapes is not None and not {"array", "object"}.intersection(plain.shapes):
            return plain
    table.index(schema)
    return replace(plain, types=tuple(table.types), coerces=coerces)


def within_limits(parameter: Parameter) -> Parameter:
    """Return a parameter without its nested types if they exceed the protocol's limits."""
    try:
        return msgspec.convert(msgspec.to_builtins(parameter), Parameter)  # apply the owner's validation
    except msgspec.ValidationError:
        return replace(parameter, types=(), coerces=False)


class _TypeTable:
    """Builds `Parameter.types`, in which a repeated or recursive type appears once."""

    def __init__(self, definitions: Schema, *, is_pydantic: bool) -> None:
        self._is_pydantic = is_pydantic
        self.types: list[tuple[ValueType, ...]] = []
        self._definitions = definitions
        self._indexes: dict[str, int] = {}

    def index(self, schema: object, parent: Schema | None = None) -> int | None:
        """Add a type and those nested in it; return its index, or None if it accepts anything."""
        if not schema or not isinstance(schema, Mapping):
            return None
        schema = _inside(parent or {}, schema)
        key = json.dumps({k: v for k, v in schema.items() if k not in {"title", "description", "default"}}, default=str)
        if key not in self._indexes:
            self._indexes[key] = len(self.types)
            self.types.append(())
            self.types[self._indexes[key]] = tuple(map(self._describe, self.alternatives(schema)))
        return self._indexes[key]

    def alternatives(self, schema: Schema, seen: frozenset[str] = frozenset()) -> Iterator[Schema]:
        """Yield the members of a union, or the schema itself, with references resolved."""
        if (reference := schema.get("$ref")) is not None:
            if reference not in seen:
                definition = self._definitions.get(reference.rpartition("/")[2], {})
                yield from self.alternatives(_inside(schema, definition), seen | {reference})
        elif members := schema.get("anyOf") or schema.get("oneOf"):
            for each in members:
                yield from self.alternatives(_inside(schema, each), seen)
        else:
            yield {**schema, "enum": [schema["const"]]} if "const" in schema else schema

    def _describe(self, schema: Schema) -> ValueType:
        required = schema.get("required", ())
        listed = schema.get("properties", {})
        properties = listed | {key: None for key in schema.get(READS_ONLY, ()) if key not in listed}
        fields = (NestedField(k, self.index(v, schema), k in required, _default_of(v)) for k, v in properties.items())
        others = schema.get("items", schema.get("additionalProperties"))
        if others is None and len(patterns := schema.get("patternProperties", {})) == 1:
            (others,) = patterns.values()
        undeclared: Literal["kept", "dropped", "refused"] = "kept"
        if others is False or ("prefixItems" in schema and schema.get("maxItems") == len(schema["prefixItems"])):
            undeclared = "refused"
        elif others is None and ("properties" in schema or "prefixItems" in schema):
            undeclared = "dropped"
        positions = tuple(self.index(each, schema) for each in schema.get("prefixItems", ()))
        if self._is_pydantic:
            is_closed = READS_ONLY in schema and READS_ANY not in schema
        else:  # a tuple of another length is an invalid value, and has no unknown field
            is_closed = undeclared == "dropped" or (undeclared == "refused" and "properties" in schema)
        shapes, choices = _shapes([schema]), _choices([schema])
        return ValueType(shapes, choices, tuple(fields), positions, self.index(others, schema), undeclared, is_closed)


def _inside(parent: Schema, schema: Schema) -> Schema:
    """Return a schema with the `READS_ANY` of the schema that contains it."""
    return {**schema, READS_ANY: True} if READS_ANY in parent else schema


def _default_of(schema: object) -> str | None:
    return default_digest(schema["default"]) if isinstance(schema, Mapping) and "default" in schema else None


def _shapes(parts: list[Schema]) -> tuple[Shape, ...] | None:
    shapes = {each for part in parts for each in _json_types(part)}
    return tuple(sorted(shapes)) if shapes <= _SHAPES else None


def _choices(parts: list[Schema]) -> tuple[str | int, ...] | None:
    choices = [each for part in parts for each in part.get("enum", ())]
    is_enum = all("enum" in part for part in parts) and len(choices) <= MAX_PARAMETERS
    return tuple(choices) if is_enum and all(type(each) in {str, int} for each in choices) else None


def _json_types(schema: Schema) -> set[Any]:
    """Return the JSON types of a schema; the set contains None if they are unknown."""
    if "enum" in schema:
        return {{str: "string", int: "integer", bool: "boolean"}.get(type(each)) for each in schema["enum"]}
    if schema.get("format") == "decimal":
        return {"string", "integer", "number"}
    kind = schema.get("type")
    return {"integer", "number"} if kind == "number" else {kind if isinstance(kind, str) else None}
