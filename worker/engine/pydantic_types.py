"""Reads parameters with pydantic. Imported only for a task that uses it."""

import warnings
from collections.abc import Callable
from functools import partial
from typing import Annotated, Any

import msgspec
from pydantic import AliasChoices, AliasPath, Field, TypeAdapter, ValidationError
from pydantic.fields import FieldInfo
from pydantic.json_schema import GenerateJsonSchema


class _Schemas(GenerateJsonSchema):
    """Accepts anything for a type without a JSON Schema, and declares every name under which a model reads a field."""

    def handle_invalid_for_json_schema(self, *_: object, **__: object) -> dict[str, Any]:
        return {}

    def default_schema(self, schema: Any) -> dict[str, Any]:  # noqa: ANN401 - a core schema
        described, factory = super().default_schema(schema), schema.get("default_factory")
        is_empty = factory in (list, dict, set, frozenset, tuple)  # pydantic omits the result of a default factory
        return {**described, "default": {} if factory is dict else []} if is_empty else described

    def model_schema(self, schema: Any) -> dict[str, Any]:  # noqa: ANN401 - a core schema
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
        return described


def pydantic_converter(kind: Any) -> tuple[Callable[[object], object], dict[str, Any], TypeAdapter[object]]:  # noqa: ANN401 - any annotation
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
