"""Management requests match `contracts/openapi/management.yaml` in paths, roles, parameters and bodies."""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from contracts.generator.management import document, text
from contracts.generator.management_examples import BODIES
from fencepost.cluster.http.listener import Request
from fencepost.cluster.http.problem import Problem
from fencepost.models.common import RUN_STATES
from fencepost.runner.authorization import MANAGEMENT
from fencepost.runner.checkpoint.records import RunState
from fencepost.runner.management.api.routes import ENDPOINTS
from tests.contracts.altered import altered
from tests.contracts.schema_check import defined_components, referenced_components, resolved, validation_errors
from tests.support.management import OPERATOR
from tests.support.required import Site

YAML = Path(__file__).parents[2] / "contracts" / "openapi" / "management.yaml"
DOCUMENT = document()
PARSERS = {(each.method, each.path): each.parse for each in ENDPOINTS}


def test_the_yaml_file_matches_the_generated_document() -> None:
    assert YAML.read_text() == text(), "regenerate it: make generate"


def test_every_reference_resolves_and_every_component_is_used() -> None:
    assert defined_components(DOCUMENT) == referenced_components(DOCUMENT)


def operations() -> Iterator[tuple[str, str, dict[str, Any]]]:
    for path, methods in DOCUMENT["paths"].items():
        for method, operation in methods.items():
            yield method.upper(), path, operation


def parameters(operation: dict[str, Any], place: str) -> dict[str, dict[str, Any]]:
    found = [resolved(each["$ref"], DOCUMENT) if "$ref" in each else each for each in operation.get("parameters", ())]
    return {each["name"]: each for each in found if each["in"] == place}


def test_documented_paths_and_roles_match_the_routes() -> None:
    documented_roles = {
        (method, path): {role for way in operation["security"] for role in way["bearer"]}
        for method, path, operation in operations()
    }
    assert documented_roles == {key: access.roles for key, access in MANAGEMENT.items()}
    names = [operation["operationId"] for *_, operation in operations()]
    assert len(set(names)) == len(names), "generated clients call them so"


def refusal(method: str, path: str, query: dict[str, str], body: bytes = b"") -> str | None:
    """Return why a request is not understood, or None."""
    ids = dict.fromkeys(re.findall(r"\{(\w+)\}", path), "x")
    headers = {"authorization": "Bearer x", "idempotency-key": "0190a0a0-0000-7000-8000-000000000001"}
    request = Request(method, path, ids, query, headers, body, "application/json", OPERATOR)
    try:
        parsed = PARSERS[method, path](request)
    except Problem as problem:
        return problem.detail
    if path == "/v1/jobs/batch":  # an invalid job fails alone
        return next((each.detail for each in parsed.answer.keywords["items"] if isinstance(each, Problem)), None)
    return None


def test_documented_parameters_match_the_server() -> None:
    for method, path, operation in operations():
        assert set(parameters(operation, "path")) == set(re.findall(r"\{(\w+)\}", path))
        if (method, path) in PARSERS:
            error = refusal(method, path, {"?": ""}, json.dumps(BODIES.get(path)).encode()) or ""
            taken = re.search(r"^The query parameter '\?' is unknown; \S+ takes (.*)\.$", error)
            assert taken is not None, (path, error)
            assert set(own_parameters(operation)) == set(taken[1].split(", ")) - {"none"}, path


def own_parameters(operation: dict[str, Any]) -> dict[str, dict[str, Any]]:
    """Return the query parameters that a route's parser receives. The one of all routes is checked before that."""
    found = parameters(operation, "query")
    del found["min_version"]
    return found


async def test_the_documented_limits_of_min_version_are_enforced() -> None:
    schema = DOCUMENT["components"]["parameters"]["min_version"]["schema"]
    for value, is_right in values(schema).items():
        assert (await Site().voter.ask("GET", "/v1/workers", min_version=value)).status == (200 if is_right else 400)


def values(schema: dict[str, Any]) -> dict[str, bool]:
    """Return values at the edges of what a parameter's schema allows, and whether it does."""
    if "enum" in schema:
        return dict.fromkeys(schema["enum"], True) | {"x": False, "": False}
    match schema["type"]:
        case "boolean":
            return {"true": True, "false": True, "yes": False}
        case "integer":
            least, most = schema["minimum"], schema["maximum"]
            return {str(least): True, str(most): True, str(least - 1): False, str(most + 1): False, "x": False}
        case _ if "pattern" in schema:
            return {"a/b": True, "a": False, "a/": False, "/b": False}
        case _:
            return {}


def test_documented_parameter_limits_are_enforced() -> None:
    looked = set()
    for method, path, operation in operations():
        stated = own_parameters(operation)
        needed = {
            name: "a/b" if name == "names" else each["schema"].get("enum", ["2026-12-01T00:00:00Z"])[0]
            for name, each in stated.items()
            if each["required"]
        }
        if (method, path) not in PARSERS or method == "POST":
            continue
        assert refusal(method, path, needed) is None, path
        for name in needed:
            assert refusal(method, path, {key: needed[key] for key in needed if key != name}) is not None, (path, name)
        for name, each in stated.items():
            for value, is_right in values(each["schema"]).items():
                looked.add(name)
                companions = {"action": "rerun"} if name == "restored" else {}  # no other action has that filter
                error = refusal(method, path, needed | companions | {name: value})
                assert (error is None) == is_right, (path, name, value, error)
    assert {"limit", "state", "schedule", "explain", "stream", "offset", "n"} <= looked


def test_the_api_names_every_stored_run_state():
    assert tuple(each.value for each in RunState) == RUN_STATES


def canonical(value, key=None):
    """Write numbers and booleans in `env` and `headers` as strings: the schema describes only that form."""
    if isinstance(value, list):
        return [canonical(each) for each in value]
    if not isinstance(value, dict):
        return value
    if key in {"env", "headers"}:
        return {name: json.dumps(each) if isinstance(each, int | float) else each for name, each in value.items()}
    return {name: canonical(each, name) for name, each in value.items()}


@pytest.mark.parametrize("path", list(BODIES))
def test_server_and_document_agree_on_valid_bodies(path: str) -> None:
    asked = DOCUMENT["paths"][path]["post"]["requestBody"]["content"]["application/json"]["schema"]
    query = {"because": "checked"} if path.startswith("/v1/resolve") else {}
    assert refusal("POST", path, query, json.dumps(BODIES[path]).encode()) is None
    refused = 0
    for body in [BODIES[path], *altered(BODIES[path])]:
        error = refusal("POST", path, query, json.dumps(body).encode()) or ""
        is_taken = not error.startswith("Invalid request body: ")
        found = next(validation_errors(asked, canonical(body), DOCUMENT), None)
        assert is_taken == (not found), (body, error, found)
        refused += not is_taken
    assert refused > 10


def test_every_change_has_an_example() -> None:
    assert set(BODIES) == {path for method, path, _ in operations() if method == "POST"}
