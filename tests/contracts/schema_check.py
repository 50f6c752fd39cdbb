"""Validate values against the OpenAPI documents with jsonschema, and resolve their references."""

import re
from collections.abc import Mapping
from typing import Any

from jsonschema import Draft202012Validator, validators
from referencing.jsonschema import DRAFT202012

ANNOTATIONS = {"title", "description", "default", "discriminator", "$schema"}


def _ecma_pattern(validator, pattern, value, schema):
    """Match as ECMA-262 does: Python's `$` would also accept a trailing newline."""
    return Draft202012Validator.VALIDATORS["pattern"](validator, re.sub(r"\$$", r"\\Z", pattern), value, schema)


Validator = validators.extend(Draft202012Validator, {"pattern": _ecma_pattern})


def validation_errors(schema, value, document):
    """Yield the validation errors of a value; references in the schema resolve against the document."""
    for error in Validator({**schema, "components": document.get("components", {})}).iter_errors(value):
        yield f"{error.json_path}: {error.message}"


def subschemas(schema):
    """Yield a schema and every schema nested in it, except boolean schemas."""
    if isinstance(schema, dict):
        yield schema
        for each in DRAFT202012.subresources_of(schema):
            yield from subschemas(each)


def unknown_keywords(schema):
    """Return the keywords that a validator would silently ignore, such as misspelled ones."""
    return {keyword for each in subschemas(schema) for keyword in each} - Validator.VALIDATORS.keys() - ANNOTATIONS


def resolved(ref: str, document: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the object that a local `$ref` points to."""
    found: Any = document
    for part in ref.removeprefix("#/").split("/"):
        found = found[part]
    assert isinstance(found, dict)
    return found


def referenced_components(document: Mapping[str, Any]) -> set[str]:
    """Return every `$ref` in a document; raise if one does not resolve."""
    found: set[str] = set()

    def walk(part: Any) -> None:
        if isinstance(part, dict):
            if isinstance(ref := part.get("$ref"), str):
                found.add(ref)
                resolved(ref, document)
            for each in part.values():
                walk(each)
        elif isinstance(part, list):
            for each in part:
                walk(each)

    walk(document)
    return found


def defined_components(document: Mapping[str, Any]) -> set[str]:
    """Return a `$ref` for each component except security schemes, which are referenced by name."""
    parts = document["components"]
    return {f"#/components/{kind}/{name}" for kind in parts if kind != "securitySchemes" for name in parts[kind]}
