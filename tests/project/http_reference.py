"""Generates docs/reference/http-routes.md from the OpenAPI contracts, which are generated from the code."""

import json
import re
from collections import Counter
from functools import cache
from itertools import groupby
from pathlib import Path

import yaml

from tests.project import schedule_reference

CONTRACTS = Path(__file__).parents[2] / "contracts" / "openapi"
OTHER_CONTRACTS = ("admission", "voter-invitations", "scheduler", "engine")
LIMITS = {"minimum": "at least {}", "maximum": "at most {}", "maxLength": "at most {} characters"}
TIME = "RFC 3339 timestamp (UTC unless it has an offset), `now`, `today`, `yesterday` or `18h ago`."
BODY_LIMIT = "At most 1048576 bytes."
SCOPE_RULES = (
    "Returns 403 for a namespace outside the credential's scope.",
    "Requires a credential for all namespaces; otherwise returns 403.",
)
"""The permissions page has these for every route."""
BATCH_RULE = (
    "Each item is decided as by a single request. "
    "Send all batches of one action under one Idempotency-Key: no run or job is changed twice under it."
)
EVERYWHERE = ("Idempotency-Key", "min_version")
FILE_SECTIONS = {
    "CatchUpBody": "catch_up",
    "CommandTarget": "schedulecommand",
    "EndpointBody": "endpoint",
    "NotifyBody": "notify",
    "PerGroupBody": "poolper_group",
    "PodTarget": "schedulepod",
    "PoolBody": "pool",
    "RemoteTarget": "scheduleremote",
    "RetryBody": "retry",
    "ScheduleBody": "schedule",
    "TaskTarget": "schedulecall",
    "TriggerBody": "scheduletrigger",
    "WebhookTarget": "schedulewebhook",
}
SHARED_BY = 3
"""A parameter that this many routes have is described once."""
SHARED_WORDS = 25
"""A schema refers to another one for their common fields, if that saves this many words of description."""


@cache
def contract(name):
    return yaml.load((CONTRACTS / f"{name}.yaml").read_text(), getattr(yaml, "CSafeLoader", yaml.SafeLoader))


def markdown(text):
    """Link the cited pages, and escape what Markdown would take for HTML."""
    parts = re.split(r"(`[^`]*`)", " ".join(text.split()))
    text = "".join(part if index % 2 else part.replace("<", "&lt;") for index, part in enumerate(parts))
    return re.sub(r"`fencepost docs (reference/)?([\w/-]+)`", lambda cited: _page_link(cited[1], cited[2]), text)


def _page_link(is_reference, page):
    return f"[{page.rpartition('/')[2].replace('-', ' ')}]({'' if is_reference else '../'}{page}.md)"


def item(name, facts, description):
    """Return the list item of a parameter or field."""
    facts = f" ({', '.join(facts)})" if facts else ""
    return f"- `{name}`{facts}" + (f": {markdown(description)}" if description else "")


def _list(items):
    """Join list items. Neighbours that differ only in their names share one."""

    def after_name(line):
        return line.partition("` (")[2] or line

    lines = []
    for _, alike in groupby(items, after_name):
        *others, last = alike
        lines.append("- " + "".join(f"`{each.split('`')[1]}`, " for each in others) + last.removeprefix("- "))
    return "\n".join(lines)


def _resolve(node):
    if "$ref" not in node:
        return node
    *_, section, name = node["$ref"].split("/")
    return contract("management")["components"][section][name]


def _type(schema):
    if "$ref" in schema:
        name = schema["$ref"].rpartition("/")[2]
        return f"[{name}](#{name.lower()})"
    if choices := schema.get("anyOf") or schema.get("oneOf"):
        return " or ".join(map(_type, choices))
    if values := schema.get("enum", [schema["const"]] if "const" in schema else None):
        return " or ".join(f"`{each if isinstance(each, str) else json.dumps(each)}`" for each in values)
    kinds = schema.get("type", "any")
    containers = {"array": ("list of", "items"), "object": ("map of", "additionalProperties")}
    names = []
    for kind in [kinds] if isinstance(kinds, str) else kinds:
        prefix, key = containers.get(kind, ("", ""))
        names.append(f"{prefix} {_type(schema[key])}" if isinstance(schema.get(key), dict) and schema[key] else kind)
    return " or ".join(names)


def _facts(schema, *further):
    facts = [_type(schema), *filter(None, further)]
    facts += [text.format(schema[key]) for key, text in LIMITS.items() if 0 < schema.get(key, 0) < 2**53 - 1]
    if schema.get("default") not in (None, [], {}):
        facts.append(f"default `{json.dumps(schema['default'])}`")
    return facts


def _body(message):
    kinds = message.get("content", {}).items()
    return " or ".join(_type(each["schema"]) if kind.endswith("json") else f"`{kind}`" for kind, each in kinds)


def _names(names):
    return ", ".join(f"`{name}`" for name in names)


def _parameters(operation):
    """Return the list item of each parameter, by name."""
    items = {}
    for each in map(_resolve, operation.get("parameters", ())):
        facts = _facts(each["schema"], each["in"] != "query" and each["in"], each["required"] and "required")
        if each["description"].startswith(TIME):
            facts[0] = "[time](#parameters-and-bodies)"
        items[each["name"]] = item(each["name"], facts, each["description"].removeprefix(TIME))
    return items


def _shared_parameters(operations):
    """Return the most frequent list item of each name, if enough routes have it."""
    uses = Counter(pair for operation in operations for pair in _parameters(operation).items())
    shared = {}
    for (name, line), count in uses.most_common():
        if count >= SHARED_BY and name not in EVERYWHERE:
            shared.setdefault(name, line)
    return dict(sorted(shared.items()))


def _conventions(operations, because):
    (min_version,) = {_parameters(operation)["min_version"] for _, operation in operations}
    assert all("because" in _parameters(operation) for title, operation in operations if title.startswith("POST"))
    return [
        "### Parameters and bodies",
        f"A parameter is optional and goes in the query, unless it is marked otherwise. A *time* is an {TIME}",
        f"A request's body has {BODY_LIMIT.lower()} Every route accepts this parameter:",
        min_version,
        "Every POST also accepts this one:",
        because,
        "### Batches of runs",
        BATCH_RULE,
    ]


def _operation(title, operation, shared):
    text = " ".join(f"{operation['summary']}. {operation.get('description', '')}".split())
    text = text.replace(BATCH_RULE, "See [batches](#batches-of-runs).")
    for rule in SCOPE_RULES:
        text = text.replace(rule, "")
    parameters = {name: line for name, line in _parameters(operation).items() if name not in EVERYWHERE}
    lines = [line for name, line in parameters.items() if line != shared.get(name)]
    if names := [name for name, line in parameters.items() if line == shared.get(name) and name != "because"]:
        lines.append(f"- [Shared](#shared-parameters): {_names(names)}")
    if body := operation.get("requestBody"):
        lines.append(f"- Body: {_body(body)}. {body.get('description', '').replace(BODY_LIMIT, '')}")
    lines += [
        f"- Response {status}: {_body(response) or markdown(response['description'])}"
        for status, response in operation["responses"].items()
        if "$ref" not in response
    ]
    return [f"### {title}", markdown(text), _list(line.rstrip() for line in lines)]


def _fields(schema):
    """Return the list item of each field, by name."""
    items = {}
    for key, each in schema.get("properties", {}).items():
        has_default = each.get("default") not in (None, [], {})
        is_marked = key not in schema.get("required", ()) and not has_default
        items[key] = item(key, _facts(each, is_marked and "optional"), each.get("description"))
    return items


def _common_fields(fields, described):
    """Return the schema among `described` that shares the most text with `fields`, and the fields that they share."""

    def common(name):
        return [key for key, line in fields.items() if described[name].get(key) == line]

    def words(name):
        return sum(len(fields[key].partition("): ")[2].split()) for key in common(name))

    best = max(described, key=words, default=None)
    return (best, common(best)) if best and words(best) >= SHARED_WORDS else (None, [])


def _plain(text):
    return re.sub(r"\[([^]]*)\]\([^)]*\)", r"\1", text).lower()


def _without_file_keys(name, items):
    """Drop the descriptions that the schedule file's reference has, and return the items with a link to it."""
    table = "ScheduleBody" if name == "ScheduleForm" else name
    if table not in FILE_SECTIONS:
        return list(items), ""
    known = [_plain(row[1]) for row in schedule_reference.rows(table)]
    lines = []
    for line in items:
        head, _, description = line.partition("): ")
        text = _plain(description.partition(" Default: ")[0])
        lines.append(f"{head})" if text and any(each.startswith(text) for each in known) else line)
    return lines, f" See the [keys of a schedule file](schedule-file.md#{FILE_SECTIONS[table]})."


def _schemas(schemas):
    """Describe each schema. Fields that several have in common are described under the smallest of them."""
    (again,) = _fields(schemas["Decided"]).values()
    described, sections = {}, {}
    for name, schema in sorted(schemas.items(), key=lambda each: (len(each[1].get("properties", ())), each[0])):
        fields = _fields(schema)
        lines = []
        if fields.get("again") == again:
            lines.append("- [`again`](#schemas)")
            del fields["again"]
        other, common = _common_fields(fields, described)
        described[name] = {key: line for key, line in fields.items() if key not in common}
        if other:
            lines.append(f"- As in [{other}](#{other.lower()}): {_names(common)}")
        own, reference = _without_file_keys(name, described[name].values())
        description = re.sub(r"^Body of POST \S+\.$", "", markdown(schema.get("description", "")))
        sections[name] = [f"### {name}", description + reference, _list(lines + own) or f"Type: {_type(schema)}."]
    introduction = "A field is required unless it is marked optional or has a default. Many results have this field:"
    return ["## Schemas", introduction, again, *(block for name in sorted(sections) for block in sections[name])]


def _contract_link(name):
    return f"[{name}.yaml](../../contracts/openapi/{name}.yaml)"


def _other_protocols():
    """List the other contracts, each with the first sentence of its description."""
    summaries = {name: markdown(contract(name)["info"]["description"]).partition(". ")[0] for name in OTHER_CONTRACTS}
    return "\n".join(f"- {_contract_link(name)}: {summary}." for name, summary in summaries.items())


def render():
    document = contract("management")
    components = document["components"]
    operations = [
        (f"{method.upper()} {path}", operation)
        for path, methods in document["paths"].items()
        for method, operation in methods.items()
    ]
    errors = {
        status: _resolve(response)["description"]
        for _, operation in operations
        for status, response in operation["responses"].items()
        if "$ref" in response
    }
    shared = _shared_parameters(operation for _, operation in operations)
    introduction = (
        f"{markdown(document['info']['description'])} The OpenAPI 3.1 contract is {_contract_link('management')}."
    )
    blocks = ["## Conventions", introduction, *_conventions(operations, shared["because"])]
    blocks += ["### Shared parameters", "A route that accepts one of these lists only its name."]
    blocks += ["\n".join(line for name, line in shared.items() if name != "because"), "### Headers"]
    headers = {"Idempotency-Key": components["parameters"]["key"], **components["headers"]}
    blocks.append("\n".join(item(name, [], each["description"]) for name, each in headers.items()))
    blocks += ["### Error statuses", "The body of an error is a [Problem](#problem)."]
    blocks += ["\n".join(item(status, [], text) for status, text in sorted(errors.items())), "## Routes"]
    blocks += [block for title, operation in operations for block in _operation(title, operation, shared)]
    blocks += _schemas(components["schemas"])
    blocks += ["## Other protocols", "Each has its own OpenAPI contract:", _other_protocols()]
    return "\n\n".join(filter(None, blocks))
