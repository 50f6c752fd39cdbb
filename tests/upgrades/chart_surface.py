"""Lists the values of a source tree's Helm chart, with their types and defaults, one per line."""

import json

import yaml


def chart_values(source):
    chart = source / "deploy" / "helm" / "fencepost"
    schema = json.loads((chart / "values.schema.json").read_text())
    yield from _accepted(schema, schema["definitions"], "values")
    yield from _defaults(yaml.safe_load((chart / "values.yaml").read_text()), "values")


def _accepted(schema, definitions, path):
    if "$ref" in schema:
        schema = definitions[schema["$ref"].rpartition("/")[2]]
    types = schema.get("type", "any")
    for name in [types] if isinstance(types, str) else types:
        yield f"{path} accepts {name}"
    for name, member in schema.get("properties", {}).items():
        yield from _accepted(member, definitions, f"{path}.{name}")
        if name not in schema.get("required", ()):
            yield f"{path}.{name} (optional)"
    for keyword, suffix in (("items", "[]"), ("additionalProperties", ".*")):
        if isinstance(schema.get(keyword), dict):
            yield from _accepted(schema[keyword], definitions, path + suffix)


def _defaults(value, path):
    if isinstance(value, dict) and value:
        for name, member in value.items():
            yield from _defaults(member, f"{path}.{name}")
    else:
        yield f"{path} defaults to {json.dumps(value)}"
