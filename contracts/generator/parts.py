"""Shared parts of the OpenAPI generators: struct schemas, error responses and YAML output."""

import inspect
import json
import re
from collections.abc import Iterable, Mapping
from typing import Any, Final

import msgspec
import yaml

RETRY_AFTER: Final = {
    "Retry-After": {
        "description": "Seconds to wait before retrying.",
        "schema": {"type": "integer", "minimum": 0},
    }
}
CHALLENGE: Final = {"WWW-Authenticate": {"description": "Always Bearer.", "schema": {"type": "string"}}}
PROBLEM: Final[Mapping[str, Any]] = {
    "description": "RFC 9457.",
    "type": "object",
    "properties": {
        "type": {"type": "string"},
        "title": {"type": "string"},
        "status": {"type": "integer", "minimum": 400, "maximum": 599},
        "detail": {"description": "Human-readable description of the problem and its fix.", "type": "string"},
        "code": {"description": "Stable identifier of the problem, such as `no_such_run`.", "type": "string"},
        "summary": {"description": "For a refusal, `detail` without CLI advice.", "type": "string"},
        "command": {"description": "For a refusal, the suggested CLI command.", "type": ["string", "null"]},
        "certainty": {
            "description": "Whether the request took effect. After `not_done` or `unknown`, the identical request is safe to retry.",
            "enum": ["done", "not_done", "unknown"],
        },
    },
    "required": ["type", "title", "status", "detail", "certainty"],
}

_FIELD: Final = re.compile(r"^    (\w+): (.*)$")


def yaml_text(document: object) -> str:
    """Return a document as YAML. The JSON round trip unshares objects, which PyYAML would write as aliases."""
    return yaml.safe_dump(json.loads(json.dumps(document)), sort_keys=False, allow_unicode=True, width=110)


def structs_of(modules: Iterable[object]) -> dict[str, type]:
    """Return the msgspec structs that these modules define or import, by name."""
    return {
        name: kind
        for module in modules
        for name, kind in vars(module).items()
        if inspect.isclass(kind) and issubclass(kind, msgspec.Struct)
    }


def field_descriptions(struct: type) -> dict[str, str | None]:
    """Return the descriptions in the docstrings of a struct and its bases, by encoded field name."""
    descriptions = {
        name: text
        for base in reversed(struct.__mro__)
        for name, text in _docstring_attributes(base.__doc__ or "").items()
    }
    return {each.encode_name: descriptions.get(each.name) for each in msgspec.structs.fields(struct)}


def with_descriptions(form: Mapping[str, Any], struct: type) -> dict[str, Any]:
    """Return a portable schema with descriptions from the docstrings of the struct and its bases."""
    descriptions = field_descriptions(struct)
    properties = {
        name: {"description": text, **each} if (text := descriptions.get(name)) else each
        for name, each in form["properties"].items()
    }
    rest = {key: each for key, each in form.items() if key not in {"title", "description", "properties"}}
    result: dict[str, Any] = portable(
        {"description": _docstring_summary(struct.__doc__ or ""), **rest, "properties": properties}
    )
    return result


def portable(part: Any) -> Any:
    """Rewrite a msgspec schema for other tools: ECMA-262 patterns and typed boolean constants."""
    match part:
        case {"pattern": str(pattern), **rest}:
            return {**portable(rest), "pattern": pattern.replace(r"\Z", "$")}
        case {"enum": [bool(value)], **rest}:  # client generators drop schemas with untyped boolean enums
            return {**rest, "type": "boolean", "const": value}
        case dict():
            return {key: portable(each) for key, each in part.items()}
        case list():
            return list(map(portable, part))
        case _:
            return part


def simplify_nullable(part: Any) -> Any:
    """Recursively rewrite nullable unions as type lists and "None" as "null", dropping empty `required` lists."""
    match part:
        case {"anyOf": [{"type": str(kind), **more}, {"type": "null"}], **rest} if "enum" not in more:
            descriptions = {key: each for key, each in rest.items() if key == "description"}
            return simplify_nullable(descriptions | {"type": [kind, "null"], **more} | rest)
        case dict():
            return {key: simplify_nullable(each) for key, each in part.items() if (key, each) != ("required", [])}
        case list():
            return list(map(simplify_nullable, part))
        case str():
            return re.sub(r"\bNone\b", "null", part)
        case _:
            return part


def problem(description: str, headers: Mapping[str, Any]) -> dict[str, Any]:
    """Return an OpenAPI response object with a `Problem` body."""
    schema = {"schema": {"$ref": "#/components/schemas/Problem"}}
    content = {"content": {"application/problem+json": schema}}
    return {"description": description, **({"headers": headers} if headers else {}), **content}


def _docstring_summary(text: str) -> str:
    """Return a docstring's text before `Attributes:`, on one line."""
    return " ".join(inspect.cleandoc(text).partition("\nAttributes:")[0].split())


def _docstring_attributes(text: str) -> dict[str, str]:
    """Return the descriptions in a docstring's `Attributes:` section, by name."""
    found: dict[str, str] = {}
    name = None
    for line in inspect.cleandoc(text).partition("\nAttributes:\n")[2].splitlines():
        if field := _FIELD.match(line):
            name = field[1]
            found[name] = field[2]
        elif name is not None and line.strip():
            found[name] += " " + line.strip()
    return found
