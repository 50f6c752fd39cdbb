"""Checks that apply to all published OpenAPI files."""

from pathlib import Path

import pytest
import yaml

from tests.contracts.schema_check import Validator, subschemas, unknown_keywords, validation_errors

OPENAPI = Path(__file__).parents[2] / "contracts" / "openapi"


@pytest.fixture(scope="module", params=["admission", "engine", "management", "scheduler", "voter-invitations"])
def document(request):
    return yaml.load((OPENAPI / f"{request.param}.yaml").read_text(), yaml.CSafeLoader)


def schemas(part):
    """Yield the top-level schemas of components, parameters, headers and bodies."""
    for key, value in part.items() if isinstance(part, dict) else enumerate(part):
        if key == "schema":
            yield value
        elif key == "schemas":
            yield from value.values()
        elif isinstance(value, dict | list):
            yield from schemas(value)


def test_schemas_are_valid_and_use_only_known_keywords(document):
    combined = {"allOf": list(schemas(document))}
    Validator.check_schema(combined)
    assert unknown_keywords(combined) == set()


def test_document_avoids_constructs_that_break_client_generators(document):
    assert "paths" in document
    enums = [each["enum"] for schema in schemas(document) for each in subschemas(schema) if "enum" in each]
    assert [values for values in enums if any(isinstance(value, bool) for value in values)] == []


def test_nested_misspelled_keyword_is_reported():
    assert unknown_keywords({"properties": {"names": {"items": {"maxLen": 3}}}}) == {"maxLen"}


def test_pattern_rejects_a_trailing_newline():
    assert not any(validation_errors({"pattern": "^a$"}, "a", {}))
    assert any(validation_errors({"pattern": "^a$"}, "a\n", {}))
