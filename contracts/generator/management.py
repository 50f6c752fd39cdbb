"""Generate `contracts/openapi/management.yaml` from the API's structs, their docstrings and the access table."""

import sys
from collections.abc import Mapping
from typing import Any, Final

import msgspec
from msgspec import UNSET

from contracts.generator.management_operations import OPERATIONS, Operation
from contracts.generator.management_parameters import parameters, query_parameters
from contracts.generator.parts import (
    CHALLENGE,
    PROBLEM,
    RETRY_AFTER,
    problem,
    simplify_nullable,
    structs_of,
    with_descriptions,
    yaml_text,
)
from fencepost.cluster.http.access import NamespaceScope
from fencepost.failover import probe
from fencepost.models import bulk, common, definitions, deliveries, facts, jobs, runs, schedules, tasks
from fencepost.models.access import credentials
from fencepost.models.common import MAX_BODY_BYTES
from fencepost.models.min_version import MIN_VERSION_PARAMETER
from fencepost.models.outstanding import decisions, outstanding_work, resolutions
from fencepost.models.recovery import attestations, restored
from fencepost.models.status import cluster, conditions, consoles
from fencepost.runner.authorization import MANAGEMENT
from fencepost.runner.management.api.routes import ENDPOINTS
from fencepost.worker.protocol import targets

ABOUT: Final = (
    "The API for managing a cluster. Send requests to any voter; a non-owner forwards them to the owner with "
    "the caller's bearer token. Timestamps are strings such as `2026-03-01T00:00:00Z`, with a fraction only "
    "if it is not zero. Runs and events are listed newest first, and new rows do not shift later pages. "
    "Errors are always "
    "application/problem+json and include `certainty`: after `not_done`, nothing has changed; after `unknown`, retry "
    "with the same Idempotency-Key. Ignore unknown response fields. Unknown request fields and query "
    "parameters are rejected, so that a typo cannot select a default. For a namespace-restricted credential, "
    "objects in other namespaces are omitted from lists and reported as not found. Errors are checked in "
    "this order: 431; 401; 421; 404 and 405 for paths; 403; 413; 429 and 503 for overload; 400 and 415; then "
    "the operation's own errors."
)
REACH: Final[Mapping[NamespaceScope, str]] = {
    NamespaceScope.UNRESTRICTED: "",
    NamespaceScope.OWN: "",
    NamespaceScope.NAMED: "Returns 403 for a namespace outside the credential's scope.",
    NamespaceScope.CLUSTER_WIDE: "Requires a credential for all namespaces; otherwise returns 403.",
}

HEADERS: Final = {
    "Fencepost-Stale": {
        "description": "The owner was unreachable, so this voter answered from its own data, which may be old. The value is its log index.",
        "schema": {"type": "integer", "minimum": 0},
    },
    "Fencepost-Next": {
        "description": "Cursor for the next page. Pass it as the operation's `before` or `after` parameter.",
        "schema": {"type": "string"},
    },
    "Fencepost-Relayed": {
        "description": "This voter forwarded the request to the owner. Sending it to the owner directly is faster.",
        "schema": {"type": "string", "enum": ["true"]},
    },
    "Fencepost-Voter": {"description": "The voter that supplied a backup.", "schema": {"type": "string"}},
    "Repr-Digest": {
        "description": "A backup's checksum, as `sha-256=:BASE64:` (RFC 9530).",
        "schema": {"type": "string"},
    },
    **RETRY_AFTER,
    **CHALLENGE,
}
STALE, NEXT, RELAYED, VOTER, DIGEST, AGAIN, BEARER = (
    {name: {"$ref": f"#/components/headers/{name}"}} for name in HEADERS
)
PROBLEMS: Final[dict[int, tuple[str, str, dict[str, Any]]]] = {
    400: ("BadRequest", "Invalid query, body or Idempotency-Key; see `detail`.", {}),
    401: (
        "Unauthorized",
        "The bearer token is missing, invalid or sent twice. The response does not reveal which.",
        BEARER,
    ),
    403: ("Forbidden", "The credential lacks permission, or a browser sent a cross-site request.", {}),
    404: ("NotFound", "The object does not exist or is outside the credential's namespaces.", STALE),
    408: ("Timeout", "Timed out reading the request body.", {}),
    409: ("Conflict", "The request conflicts with the current state; see `detail`.", STALE),
    410: ("Gone", "The data is no longer retained.", {}),
    413: ("TooLarge", "The body exceeds the size limit, or is too large to store as one change.", {}),
    415: ("UnsupportedMediaType", "Content-Type is not JSON.", {}),
    421: (
        "Misdirected",
        "The Host header is not an allowed name; see `fencepost docs reference/authentication`.",
        {},
    ),
    422: (
        "Unprocessable",
        "The request is invalid regardless of cluster state; see `detail`.",
        STALE,
    ),
    429: ("TooManyRequests", "The credential's rate limit is exceeded, or the owner is overloaded.", AGAIN),
    431: ("HeadersTooLarge", "A header field or the request line is too long.", {}),
    500: ("Failed", "Internal error; see the voter's log. The request's outcome is unknown.", {}),
    503: ("Unavailable", "The cluster is unavailable (`not_done`), or the response was lost (`unknown`).", AGAIN),
}
ALWAYS: Final = (400, 401, 403, 408, 413, 421, 429, 431, 500, 503)
REFUSED: Final = {
    "reason": {"description": "Machine-readable reason code, in snake_case.", "type": "string"},
    "again": {"description": "This is the stored response for the same Idempotency-Key.", "type": "boolean"},
    "run_id": {"description": "The affected run.", "type": "string"},
    "schedule": {"description": "The affected schedules, as NAMESPACE/NAME.", "type": "string"},
    "schedule_id": {"description": "The affected schedule.", "type": "string"},
    "pool": {"description": "The affected pool.", "type": "string"},
    "role": {"description": "The credential's role.", "type": "string"},
    "state": {"description": "Current state of the run or attempt.", "type": "string"},
    "row_revision": {"description": "The attempt's current revision.", "type": "integer"},
    "after": {"description": "If an attestation came too early, when it is accepted.", "type": "string"},
    "heard": {"description": "The worker's last report that the work is running.", "type": "string"},
    "change": {
        "description": "For the code `outdated`, what changed since the `mark`, such as `restore`.",
        "type": "string",
    },
    "changed_schedule": {"description": "The schedule in which that change happened.", "type": "string"},
    "from": {"description": "For an `outdated` backfill, the start of its range.", "type": "string"},
    "to": {"description": "The end of that range.", "type": "string"},
    "retry_at": {
        "description": "If a rerun is refused because the run awaits a retry, when that retry is due.",
        "type": "string",
    },
    "retry_after_s": {
        "description": "After a restore: wait this long, then repeat the request with the same Idempotency-Key.",
        "type": "integer",
    },
    "open": {"description": "Number of attempts still awaiting a report.", "type": "integer"},
    "holds": {"description": "The namespace's storage usage.", "type": "string"},
    "quota": {"description": "`holds` as fields: namespace, unit, used, limit and added.", "type": "object"},
    "cautions": {
        "description": "Why an apply was refused.",
        "type": "array",
        "items": {"$ref": "#/components/schemas/Caution"},
    },
    "reports": {
        "description": "The stored reports behind `heard`.",
        "type": "array",
        "items": {"$ref": "#/components/schemas/Fact"},
    },
    "attempts": {
        "description": "The current list of attempts to attest.",
        "type": "array",
        "items": {"$ref": "#/components/schemas/AttestedBody"},
    },
}

_MODULES: Final = (
    bulk,
    cluster,
    common,
    conditions,
    consoles,
    credentials,
    decisions,
    definitions,
    deliveries,
    facts,
    jobs,
    outstanding_work,
    probe,
    attestations,
    resolutions,
    restored,
    runs,
    schedules,
    tasks,
    targets,
)
_VIA_OWNER: Final = {(each.method, each.path) for each in ENDPOINTS}
_MAY_WAIT: Final = {(each.method, each.path) for each in ENDPOINTS if each.may_wait}
_REQUEST_SCHEMAS: Final = msgspec.json.schema_components([each.body for each in OPERATIONS.values() if each.body])[1]


def document() -> dict[str, Any]:
    """Return the whole document."""
    paths: dict[str, dict[str, Any]] = {}
    for (method, path), operation in OPERATIONS.items():
        paths.setdefault(path, {})[method.lower()] = _operation(method, path, operation)
    return {
        "openapi": "3.1.0",
        "info": {"title": "Fencepost: management", "version": "1", "description": ABOUT},
        "servers": [{"url": "http://127.0.0.1:7301", "description": "The management listener of one voter."}],
        "paths": paths,
        "components": {
            "securitySchemes": {
                "bearer": {
                    "type": "http",
                    "scheme": "bearer",
                    "description": "A credential of one of the roles listed.",
                }
            },
            "parameters": parameters(),
            "headers": HEADERS,
            "responses": {name: problem(text, headers | RELAYED) for name, text, headers in PROBLEMS.values()},
            "schemas": _schemas(),
        },
    }


def _operation(method: str, path: str, operation: Operation) -> dict[str, Any]:
    """Return a route's OpenAPI operation, with its roles from the access table."""
    access = MANAGEMENT[method, path]
    description = " ".join(filter(None, (operation.description, REACH[access.scope])))
    refused = sorted({*ALWAYS, *operation.refusals, *((415,) if operation.body else ())})
    reason = "required_because" if operation.needs_reason else "because"
    of_changes = (reason, "key_of_change" if operation.rehearses else "key") if operation.body else ()
    taken = [*map(_parameter, operation.in_path), *query_parameters(operation.query), *map(_parameter, of_changes)]
    taken.append(_parameter(MIN_VERSION_PARAMETER))
    if (method, path) in _MAY_WAIT:
        taken.append(_parameter("prefer"))
    return {
        "operationId": operation.name,
        "summary": operation.summary,
        **({"description": description} if description else {}),
        "security": [{"bearer": [role]} for role in sorted(access.roles)],
        "parameters": taken,
        **({"requestBody": _body(operation.body)} if operation.body else {}),
        "responses": {
            "200": _success_response(operation, via_owner=(method, path) in _VIA_OWNER),
            **{str(each): {"$ref": f"#/components/responses/{PROBLEMS[each][0]}"} for each in refused},
            **({"503": _not_ready()} if path == "/readyz" else {}),
        },
    }


def _parameter(component: str) -> dict[str, str]:
    return {"$ref": f"#/components/parameters/{component}"}


def _body(form: type) -> dict[str, Any]:
    """Return the OpenAPI request body for a struct."""
    return {
        "description": f"At most {MAX_BODY_BYTES} bytes.",
        "required": True,
        "content": {"application/json": {"schema": _ref(form)}},
    }


def _success_response(operation: Operation, *, via_owner: bool) -> dict[str, Any]:
    """Return an operation's OpenAPI 200 response, with its staleness, paging and relay headers."""
    headers = (STALE if operation.stale else {}) | (NEXT if operation.paged else {})
    if via_owner:
        headers |= RELAYED
    content: dict[str, Any]
    if operation.file is not None:
        headers |= VOTER | DIGEST
        content = {operation.file: {"schema": {"type": "string", "format": "binary"}}}  # generators need a schema
    elif operation.answer is None:
        content = {"text/plain": {"schema": {"type": "string"}}}
    else:
        refs = [_ref(each) for each in operation.answer]
        schema = refs[0] if len(refs) == 1 else {"anyOf": refs}
        schema = {"type": "array", "items": schema} if operation.listed else schema
        content = {"application/json": {"schema": schema}}
    return {
        "description": "Success.",
        **({"headers": headers} if headers else {}),
        "content": content,
    }


def _not_ready() -> dict[str, Any]:
    """Return the 503 response of `/readyz`, which is either `NotReady` or a problem."""
    _, said, headers = PROBLEMS[503]
    content = {"application/json": {"schema": _ref(cluster.NotReady)}, **problem(said, headers)["content"]}
    return {"description": f"The voter is not ready. Or: {said}", "headers": headers, "content": content}


def _ref(form: type) -> dict[str, Any]:
    return {"$ref": f"#/components/schemas/{form.__name__}"}


def _schemas() -> dict[str, Any]:
    """Return the component schemas of all request, response and error bodies."""
    kinds = {each for one in OPERATIONS.values() for each in (one.body, *(one.answer or ())) if each}
    _, forms = msgspec.json.schema_components((*kinds, cluster.NotReady), ref_template="#/components/schemas/{name}")
    structs = structs_of(_MODULES)
    schemas = {
        name: _schema(simplify_nullable(with_descriptions(form, structs[name])), structs[name])
        if "enum" not in form
        else form
        for name, form in sorted(forms.items())
    }
    refusal = {**PROBLEM, "properties": PROBLEM["properties"] | REFUSED}
    return schemas | {"Problem": refusal}


def _schema(form: dict[str, Any], struct: type[msgspec.Struct]) -> dict[str, Any]:
    """Adjust a struct's `required` list: a request's tag is optional, and a response requires all it always sends."""
    if struct.__name__ in _REQUEST_SCHEMAS:
        tag = struct.__struct_config__.tag_field
        return {
            key: [each for each in said if each != tag] if key == "required" else said for key, said in form.items()
        }
    fields = [
        each for each in msgspec.structs.fields(struct) if each.required or not struct.__struct_config__.omit_defaults
    ]
    properties = {name: _without_default(each) for name, each in form["properties"].items()}
    return form | {
        "properties": properties,
        "required": [each.encode_name for each in fields if each.default is not UNSET],
    }


def _without_default(schema: Mapping[str, Any]) -> dict[str, Any]:
    return {key: each for key, each in schema.items() if key != "default"}


def text() -> str:
    """Return the document as stored in `contracts/openapi/management.yaml`."""
    head = "# Generated by `make generate`. Do not edit.\n"
    return head + yaml_text(document())


if __name__ == "__main__":
    sys.stdout.write(text())
