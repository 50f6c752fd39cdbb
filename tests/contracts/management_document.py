"""The OpenAPI document of the management listener.

Its forms are the program's own, with the words of their docstrings; who may use a path comes from `runner/authorization.py`.
`python -m tests.contracts.management_document` prints it; a test compares that with `contracts/openapi/management.yaml`.
"""

import sys
from collections.abc import Mapping
from typing import Any, Final

import msgspec
from msgspec import UNSET

from fencepost.cluster.http.access import Reach
from fencepost.runner.authorization import MANAGEMENT
from fencepost.runner.management.api import apply, backfill, run_output, status
from fencepost.runner.management.forms import (
    blocked,
    credentials,
    deliveries,
    endpoints,
    next_instants,
    notify,
    requests,
    runs,
    schedules,
    why,
)
from fencepost.runner.management.forms.requests import MAX_BODY_BYTES
from fencepost.runner.management.forms.schedules import _ALWAYS_LISTED
from fencepost.worker import protocol
from tests.contracts import management_answers as answers
from tests.contracts.management_operations import OPERATIONS, Operation
from tests.contracts.management_parameters import parameters
from tests.contracts.openapi_parts import CHALLENGE, PROBLEM, RETRY_AFTER, brief, described, problem, structs_of
from tests.contracts.yaml_text import yaml_text

ABOUT: Final = (
    "What people and their programs ask of a cluster. Ask any voter: one that does not own passes the request on to the"
    " owner, with the caller's own bearer. Instants are texts such as `2026-03-01T00:00:00Z`. Errors are always"
    " application/problem+json, and say with `certainty` what became of the request: `not_done` changed nothing, and"
    " `unknown` is to be repeated with the same Idempotency-Key, which changes nothing twice. An answer may get further"
    " members; ignore what you do not know. A body and a query with an unknown member are refused, so that a misspelt one"
    " is no default. A credential for some namespaces gets what is in them: lists leave out the rest, and whatever else is"
    " named does not exist for it. The order of refusals is 401, 421, 404 and 405 for paths, 403, 413, 429 and 503 for want of room, 400"
    " and 415, then what the operation itself says; 431 comes before all."
)
REACH: Final[Mapping[Reach, str]] = {
    Reach.ALIKE: "",
    Reach.OWN: "",
    Reach.NAMED: "A credential for some namespaces may name no other one (403).",
    Reach.NOTHING: "This takes a credential for all namespaces (403).",
}

HEADERS: Final = {
    "Fencepost-Stale": {
        "description": "The owner could not be asked. This is what the asked voter had on record up to that log entry.",
        "schema": {"type": "integer", "minimum": 0},
    },
    "Fencepost-Next": {
        "description": "The list goes on: ask for this as `before` or `after`, as the operation has it.",
        "schema": {"type": "string"},
    },
    "Fencepost-Voter": {"description": "The voter whose tables these are.", "schema": {"type": "string"}},
    "Repr-Digest": {"description": "`sha-256=:BASE64:`, of the whole file (RFC 9530).", "schema": {"type": "string"}},
    **RETRY_AFTER,
    **CHALLENGE,
}
STALE, NEXT, VOTER, DIGEST, AGAIN, BEARER = ({name: {"$ref": f"#/components/headers/{name}"}} for name in HEADERS)
PROBLEMS: Final[dict[int, tuple[str, str, dict[str, Any]]]] = {
    400: ("BadRequest", "The query, the body or the Idempotency-Key is not valid; `detail` says where.", {}),
    401: ("Unauthorized", "Not exactly one valid bearer; the same answer whatever was wrong with it.", BEARER),
    403: ("Forbidden", "The credential may not do this, or a page of somebody else had a browser ask.", {}),
    404: ("NotFound", "There is no such thing, or the credential is not for its namespace.", STALE),
    408: ("Timeout", "The body did not come in time.", {}),
    409: ("Conflict", "Not as things stand now; `detail` says what is in the way.", STALE),
    410: ("Gone", "Nothing of it is kept any more.", {}),
    413: ("TooLarge", "The body is longer than the limit, or holds more than one command can.", {}),
    415: ("UnsupportedMediaType", "The body is no JSON by its Content-Type.", {}),
    421: (
        "Misdirected",
        "The voter does not know the name in Host; docs/reference/authentication.md says how to tell it.",
        {},
    ),
    422: (
        "Unprocessable",
        "It could not be meant, whatever the state of things; `detail` says what to correct.",
        STALE,
    ),
    429: ("TooManyRequests", "This credential asks too often, or the owner has too much waiting.", AGAIN),
    431: ("HeadersTooLarge", "A header field or the request line is too long.", {}),
    500: ("Failed", "A fault of this voter; its log has more.", {}),
    503: ("Unavailable", "Nobody can do or answer it now (`not_done`), or the answer was lost (`unknown`).", AGAIN),
}
ALWAYS: Final = (400, 401, 403, 408, 413, 421, 429, 431, 500, 503)
REFUSED: Final = {
    "reason": {"description": "Why the cluster refused a change, for programs: snake_case.", "type": "string"},
    "again": {"description": "The same was answered before, under the same Idempotency-Key.", "type": "boolean"},
    "run_id": {"description": "The run that this is about.", "type": "string"},
    "schedule": {"description": "The schedules that this is about, NAMESPACE/NAME.", "type": "string"},
    "schedule_id": {"description": "The schedule that this is about.", "type": "string"},
    "pool": {"description": "The pool that this is about.", "type": "string"},
    "role": {"description": "That of the credential.", "type": "string"},
    "state": {"description": "In which state the run or the attempt is.", "type": "string"},
    "row_revision": {"description": "The attempt's present one.", "type": "integer"},
    "after": {"description": "From when on it can be attested.", "type": "string"},
    "heard": {"description": "The last word heard that says that it is alive.", "type": "string"},
    "open": {"description": "How many attempts are still awaited.", "type": "integer"},
    "holds": {"description": "What the namespace has stored.", "type": "string"},
    "attempts": {
        "description": "What there is to attest, in place of what was listed.",
        "type": "array",
        "items": {"$ref": "#/components/schemas/AttestedBody"},
    },
}

_MODULES: Final = (
    *(
        answers,
        apply,
        backfill,
        run_output,
        status,
        blocked,
        credentials,
        deliveries,
        endpoints,
        next_instants,
        notify,
        requests,
    ),
    *(runs, schedules, why, protocol),
)
_TARGETS: Final = frozenset({"command", "webhook", "call", "remote"})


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
            "responses": {name: problem(text, headers) for name, text, headers in PROBLEMS.values()},
            "schemas": _schemas(),
        },
    }


def _operation(method: str, path: str, operation: Operation) -> dict[str, Any]:
    access = MANAGEMENT[method, path]
    description = " ".join(filter(None, (operation.description, REACH[access.reach])))
    refused = sorted({*ALWAYS, *operation.refusals, *((415,) if operation.body else ())})
    named = [
        *operation.takes,
        *(["because", "key_of_change" if operation.rehearses else "key"] if operation.body else []),
    ]
    taken = [{"$ref": f"#/components/parameters/{each}"} for each in named]
    return {
        "operationId": operation.name,
        "summary": operation.summary,
        **({"description": description} if description else {}),
        "security": [{"bearer": [role]} for role in sorted(access.roles)],
        **({"parameters": taken} if taken else {}),
        **({"requestBody": _body(operation.body)} if operation.body else {}),
        "responses": {
            "200": _answer(operation),
            **{str(each): {"$ref": f"#/components/responses/{PROBLEMS[each][0]}"} for each in refused},
            **({"503": _not_ready()} if path == "/readyz" else {}),
        },
    }


def _body(form: type) -> dict[str, Any]:
    return {
        "description": f"At most {MAX_BODY_BYTES} bytes.",
        "required": True,
        "content": {"application/json": {"schema": _ref(form)}},
    }


def _answer(operation: Operation) -> dict[str, Any]:
    headers = (STALE if operation.stale else {}) | (NEXT if operation.paged else {})
    if operation.file is not None:
        headers |= VOTER | DIGEST
        content = {operation.file: {}}  # without a schema: bytes that are no text
    elif operation.answer is None:
        content = {"text/plain": {"schema": {"type": "string"}}}
    else:
        refs = [_ref(each) for each in operation.answer]
        schema = refs[0] if len(refs) == 1 else {"anyOf": refs}
        schema = {"type": "array", "items": schema} if operation.listed else schema
        content = {"application/json": {"schema": schema}}
    return {
        "description": "Done." if operation.body else "As asked.",
        **({"headers": headers} if headers else {}),
        "content": content,
    }


def _not_ready() -> dict[str, Any]:
    """Return the one 503 that is an answer."""
    _, said, headers = PROBLEMS[503]
    content = {"application/json": {"schema": _ref(answers.NotReady)}, **problem(said, headers)["content"]}
    return {"description": f"It cannot, and why. Or: {said}", "headers": headers, "content": content}


def _ref(form: type) -> dict[str, Any]:
    return {"$ref": f"#/components/schemas/{form.__name__}"}


def _schemas() -> dict[str, Any]:
    kinds = {each for one in OPERATIONS.values() for each in (one.body, *(one.answer or ())) if each}
    _, forms = msgspec.json.schema_components((*kinds, answers.NotReady), ref_template="#/components/schemas/{name}")
    structs = structs_of(_MODULES)
    schemas = {
        name: _schema(brief(described(form, structs[name])), structs[name]) for name, form in sorted(forms.items())
    }
    listed, body = schemas["ScheduleForm"], schemas["ScheduleBody"]
    stated = {name: each for name, each in body["properties"].items() if name not in _TARGETS}
    listed["properties"] = {name: _without_default(each) for name, each in stated.items()} | listed["properties"]
    listed["required"] = [*(name for name in stated if name in _ALWAYS_LISTED), *listed["required"]]
    refusal = {**PROBLEM, "properties": PROBLEM["properties"] | REFUSED}
    return schemas | {"Problem": refusal}


def _schema(form: dict[str, Any], struct: type) -> dict[str, Any]:
    """Return the schema of what is sent, or of what is answered: there every member stands that has a value."""
    if struct.__module__ in {requests.__name__, protocol.__name__}:
        tag = struct.__struct_config__.tag_field  # type: ignore[attr-defined] -- every struct has one
        return {
            key: [each for each in said if each != tag] if key == "required" else said for key, said in form.items()
        }
    fields = msgspec.structs.fields(struct)
    properties = {name: _without_default(each) for name, each in form["properties"].items()}
    return form | {
        "properties": properties,
        "required": [each.encode_name for each in fields if each.default is not UNSET],
    }


def _without_default(schema: Mapping[str, Any]) -> dict[str, Any]:
    return {key: each for key, each in schema.items() if key != "default"}


def text() -> str:
    """Return the document as it stands in `contracts/openapi/management.yaml`."""
    head = "# Printed by `python -m tests.contracts.management_document`; a test compares the two.\n"
    return head + yaml_text(document(), short=True)


if __name__ == "__main__":
    sys.stdout.write(text())
