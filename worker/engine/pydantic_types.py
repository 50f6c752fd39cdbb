"""Reads parameters with pydantic. Imported only for a task that uses it."""

import warnings
from collections.abc import Callable
from functools import partial
from typing import Annotated, Any, override

import msgspec
from pydantic import AliasChoices, AliasPath, Field, TypeAdapter, ValidationError
from pydantic.fields import FieldInfo
from pydantic.json_schema import GenerateJsonSchema

from fencepost.worker.engine.python_tasks.parameter_form import READS_ANY, READS_ONLY

# ruff: noqa: ANN401 - core schemas and annotations can be anything


class _Schemas(GenerateJsonSchema):
    """Accepts anything for a type without a JSON Schema, and declares every name under which a model reads a field.

    It also marks where a key that is not declared would be lost (`READS_ONLY` and `READS_ANY`).
    """

    @override
    def generate_inner(self, schema: Any) -> dict[str, Any]:
        described = super().generate_inner(schema)
        is_unvalidated = schema["type"] == "any" and bool(described)  # `SkipValidation` keeps its type's JSON Schema
        return {**described, READS_ANY: True} if is_unvalidated else described

    @override
    def function_before_schema(self, schema: Any) -> dict[str, Any]:
        return super().function_before_schema(schema) | _mark_validator(schema)

    @override
    def function_wrap_schema(self, schema: Any) -> dict[str, Any]:
        return super().function_wrap_schema(schema) | _mark_validator(schema)

    @override
    def function_plain_schema(self, schema: Any) -> dict[str, Any]:
        return super().function_plain_schema(schema) | _mark_validator(schema)

    @override
    def tagged_union_schema(self, schema: Any) -> dict[str, Any]:
        described = super().tagged_union_schema(schema)
        return {**described, READS_ANY: True} if callable(schema["discriminator"]) else described

    @override
    def dataclass_schema(self, schema: Any) -> dict[str, Any]:
        return super().dataclass_schema(schema) | _mark_read_keys(schema)

    @override
    def typed_dict_schema(self, schema: Any) -> dict[str, Any]:
        return super().typed_dict_schema(schema) | _mark_read_keys(schema)

    @override
    def handle_invalid_for_json_schema(self, *_: object, **__: object) -> dict[str, Any]:
        return {}

    @override
    def default_schema(self, schema: Any) -> dict[str, Any]:
        described, factory = super().default_schema(schema), schema.get("default_factory")
        is_empty = factory in (list, dict, set, frozenset, tuple)  # pydantic omits the result of a default factory
        return {**described, "default": {} if factory is dict else []} if is_empty else described

    @override
    def model_schema(self, schema: Any) -> dict[str, Any]:
        described, model = super().model_schema(schema), schema["cls"]
        by_name = model.model_config.get("populate_by_name") or model.model_config.get("validate_by_name")
        for name, field in model.model_fields.items() if "properties" in described else ():
            alias = field.validation_alias or name
            choices = alias.choices if isinstance(alias, AliasChoices) else [alias]
            keys = {str(each.path[0]) if isinstance(each, AliasPath) else each for each in choices}
            keys |= {name} if by_name else set()
            if len(keys) > 1 or not isinstance(alias, str):
                known: object = next(
                    (described["properties"].pop(k) for k in (*keys, name) if k in described["properties"]), {}
                )
                has_paths = any(isinstance(each, AliasPath) for each in choices)
                described["properties"] |= {key: {} if has_paths else known for key in sorted(keys)}
                described["required"] = [each for each in described.get("required", ()) if each not in {*keys, name}]
        return described | _mark_read_keys(schema)


def _mark_validator(schema: Any) -> dict[str, Any]:
    """Return the mark of a validator that gets the raw value, unless it is pydantic's own, as for a `defaultdict`."""
    function = schema["function"]["function"]
    module = getattr(function.func if isinstance(function, partial) else function, "__module__", None)
    return {} if module == "pydantic._internal._validators" else {READS_ANY: True}


def _mark_read_keys(record: Any) -> dict[str, Any]:
    """Return the marks for the core schema of a model, dataclass or `TypedDict`.

    The keys come from the core schema, because the JSON Schema can omit fields and aliases.
    """
    if record.get("custom_init"):
        return {READS_ANY: True}
    config = record.get("config", {})
    if record.get("root_model") or config.get("extra_fields_behavior") in {"ignore", "allow"}:  # absent by default
        return {}
    inner = record
    while inner["type"] not in {"model-fields", "dataclass-args", "typed-dict"}:
        inner = inner["schema"]
    fields = inner["fields"] if isinstance(inner["fields"], dict) else {each["name"]: each for each in inner["fields"]}
    keys = set(fields) if config.get("validate_by_name") or config.get("populate_by_name") else set()
    for name, field in fields.items():
        keys |= _first_keys(field.get("validation_alias") or name)
    return {READS_ONLY: sorted(keys)}


def _first_keys(alias: str | list[Any]) -> set[str]:
    """Return the keys at which an alias starts. In a core schema, it is a key, a path or a list of paths."""
    if isinstance(alias, str):
        return {alias}
    paths = alias if isinstance(alias[0], list) else [alias]
    return {str(path[0]) for path in paths}


def pydantic_converter(kind: Any) -> tuple[Callable[[object], object], dict[str, Any], TypeAdapter[object]]:
    """Return a converter, a JSON Schema and their adapter."""
    adapter: TypeAdapter[object] = TypeAdapter(kind)
    try:
        with warnings.catch_warnings(action="ignore"):  # about defaults that are not JSON
            schema = adapter.json_schema(schema_generator=_Schemas)
    except Exception:  # noqa: BLE001 - schema hooks are user code, and validation does not need them
        schema = {}
    return partial(_validate, adapter), schema, adapter


def _validate(adapter: TypeAdapter[object], value: object) -> object:
    """Validate in JSON mode, where strict models accept dates as strings.

    Raises ValueError in place of pydantic's error, which quotes the input and so any secret in it.
    """
    try:
        return adapter.validate_json(msgspec.json.encode(value))
    except ValidationError as fault:
        problems = [": ".join(filter(None, (".".join(map(str, each["loc"])), each["msg"]))) for each in fault.errors()]
    raise ValueError("; ".join(problems))


def apply_field(kind: object, field: FieldInfo) -> tuple[object, Callable[[], object] | None]:
    """For `name: kind = Field(...)`, return the constrained type and a function that returns the default, if any."""
    constrained = Annotated[(kind, Field(discriminator=field.discriminator), *field.metadata)]  # type: ignore[valid-type]  # built at run time
    return constrained, None if field.is_required() else partial(field.get_default, call_default_factory=True)
