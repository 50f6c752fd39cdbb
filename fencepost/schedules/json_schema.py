"""Generates the JSON Schema of a schedule file from the types that the loader validates against.

The schema serves editors. Ranges, cron syntax and most rules that span several keys are checked by the loader only.
"""

import inspect
import re
from typing import Any, Final

import msgspec

from fencepost.duration import MS_PER, format_duration
from fencepost.models.definitions import EndpointBody, NotifyBody, PoolBody, ScheduleBody, ScheduleSettings, TriggerBody
from fencepost.models.file_keys import DURATION_KEYS, FILE_KEYS, TRIGGER_KEYS
from fencepost.runner.calendar import zones
from fencepost.runner.management.definitions.spelling import STRING_MAPS
from fencepost.schedules.calendar_files import CalendarForm
from fencepost.worker.protocol.kinds import TARGET_KEYS

Schema = dict[str, Any]

_SECTIONS: Final = {
    "schedule": ScheduleBody,
    "endpoint": EndpointBody,
    "notify": NotifyBody,
    "pool": PoolBody,
    "calendar": CalendarForm,
}
_EXACTLY_ONE: Final[dict[str, list[tuple[str, ...]]]] = {
    "ScheduleBody": [TRIGGER_KEYS, TARGET_KEYS],
    "PodTarget": [("image", "spec")],
    "TriggerBody": [("cron", "every", "at")],
    "NotifyBody": [("endpoint", "command")],
    "CommandTarget": [("argv", "shell")],
}
_ATTRIBUTE: Final = re.compile(r"^ {4}(\w+): (.*(?:\n {8}.*)*)", re.MULTILINE)


def schedule_file_schema() -> Schema:
    """Return the JSON Schema of schedule files, in draft 7, which TOML editors support most widely."""
    references, definitions = msgspec.json.schema_components(_SECTIONS.values(), ref_template="#/definitions/{name}")
    documented = (ScheduleSettings, ScheduleBody, TriggerBody)  # each describes some of a schedule's fields
    definitions["ScheduleBody"]["description"] = "\n".join(inspect.getdoc(each) or "" for each in documented)
    tables = {name: _table_schema(name, _to_toml_schema(each)) for name, each in definitions.items()}
    tables["ScheduleBody"]["description"] = "A schedule: one trigger and one target."
    tables["ScheduleBody"]["properties"]["timezone"]["examples"] = sorted(zones.names())
    tables["CommandTarget"]["description"] = "A command to run on a worker's host."
    tables["CommandTarget"]["properties"]["shell"] = {"type": "string", "description": "command line for `sh -c`."}
    tables["TaskTarget"]["properties"]["args"]["type"] = ["object", "string"]
    del tables["TaskTarget"]["properties"]["store_result"]  # only for one-off jobs
    return {
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "Fencepost schedule file",
        "type": "object",
        "properties": {key: {"type": "array", "items": each} for key, each in zip(_SECTIONS, references, strict=True)},
        "additionalProperties": False,
        "definitions": tables,
    }


def _table_schema(name: str, struct: Schema) -> Schema:
    """Convert the schema of a request struct to that of its TOML table.

    Uses the file's key names and the docstring's field descriptions. Forbids unknown keys and enforces `_EXACTLY_ONE`.
    """
    docstring = inspect.cleandoc(struct["description"])
    descriptions = {field: " ".join(text.split()) for field, text in _ATTRIBUTE.findall(docstring)}
    table = {
        "description": docstring.partition("\n")[0],
        "type": "object",
        "properties": {
            FILE_KEYS.get(field, field): _property_schema(field, each, descriptions.get(field, ""))
            for field, each in struct["properties"].items()
        },
        "required": [field for field in struct["required"] if field not in {"kind", "argv"}],
        "additionalProperties": False,
    }
    if name in _EXACTLY_ONE:
        table["allOf"] = [{"oneOf": [{"required": [key]} for key in keys]} for keys in _EXACTLY_ONE[name]]
    return table


def _property_schema(field: str, schema: Schema, description: str) -> Schema:
    """Adapt an API field's schema and description to the schedule file syntax. May modify `schema`.

    Durations become strings such as `30s`, and string maps also accept numbers and booleans.
    """
    if field in DURATION_KEYS:
        default = schema.get("default")
        schema = {"anyOf": [{"type": "string"}, {"const": 0}], "examples": ["30s", "1h30m", "2 days"]}
        if default is not None:
            schema["default"] = format_duration(default * MS_PER[field.rpartition("_")[2]])
    elif field in STRING_MAPS:
        value = schema["additionalProperties"]
        schema["additionalProperties"] = {
            "anyOf": [*value.get("anyOf", [value]), {"type": "number"}, {"type": "boolean"}]
        }
    elif "$ref" in schema:
        schema = {"$ref": schema["$ref"]}  # its default is written with field names
    description = re.sub(r"(?<=`)\w+(?=`)", lambda name: FILE_KEYS.get(name[0], name[0]), description)
    return schema | ({"description": description} if description else {})


def _to_toml_schema(part: Any) -> Any:  # noqa: ANN401 - any part of a schema
    """Remove null, which TOML lacks, and rewrite Python patterns in ECMA-262 syntax."""
    match part:
        case {"anyOf": members, **rest} if {"type": "null"} in members:
            others = [each for each in members if each != {"type": "null"}]
            return _to_toml_schema(rest | (others[0] if len(others) == 1 else {"anyOf": others}))
        case {"pattern": str(pattern), **rest}:
            return _to_toml_schema(rest) | {"pattern": pattern.replace(r"\Z", "$")}
        case dict():
            return {key: _to_toml_schema(each) for key, each in part.items() if each is not None}
        case list():
            return list(map(_to_toml_schema, part))
        case _:
            return part
