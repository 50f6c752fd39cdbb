"""Generate `contracts/openapi/admission.yaml` from the worker protocol structs."""

import sys
from typing import Any, Final

import msgspec

from contracts.generator.parts import (
    CHALLENGE,
    PROBLEM,
    RETRY_AFTER,
    problem,
    structs_of,
    with_descriptions,
    yaml_text,
)
from fencepost.failover import probe
from fencepost.worker import protocol
from fencepost.worker.protocol import (
    COPY_HEADER,
    COPY_PATTERN,
    MAX_BODY_BYTES,
    MAX_ITEMS,
    Answers,
    Fences,
    NotOwner,
    Outputs,
    Permits,
    Poll,
    PollReply,
    Reports,
    history,
    task_form,
)

ABOUT: Final = (
    "The protocol between workers and the checkpoint owner. A worker may contact any voter; a non-owner "
    "responds with 421 and the URLs of all voters. If the worker comes back, it forwards the request and adds "
    "`Fencepost-Relayed` to the response. Every request is idempotent. Bodies are JSON or msgpack, "
    "selected by Content-Type, and responses use the request's format. A message has up to 1,000 items and "
    "1 MiB, and each item gets its own response. Timestamps are milliseconds, in fields named `..._ms`. With TLS, a "
    "token also needs a matching certificate from the cluster CA, or the response is 403. Errors are always "
    "application/problem+json; `certainty` reports whether the request took effect. Ignore unknown fields, "
    "except in bindings and targets, which must match exactly. Errors are checked in this order: 431, and "
    "400 for malformed HTTP with a valid token; 401; 404 and 405; 403; 429 and 503 for overload; 413; then "
    "the operation's own errors."
)

OPERATIONS: Final = {
    "/v1/poll": (
        Poll,
        PollReply,
        "Send a heartbeat and fetch claims and stop requests",
        (
            "Keeps the worker's attempts from being declared lost. This is a long poll: it returns when there is an "
            "update, after `wait_s`, or when the same worker polls again. A poll with an outdated sequence number "
            "gets a response, but its contents are ignored. If two processes share a name, the later incarnation of "
            "the same ledger wins; between different ledgers, the one already in contact wins."
        ),
    ),
    "/v1/permits": (
        Permits,
        Answers,
        "Request permits for durably reserved attempts",
        (
            "Returns `granted` with the fencing token, or `denied` with a reason. While the attempt is Admitted, the "
            "same reservation gets the same token. After a lost response a permit may exist: retry with the same "
            "reservation."
        ),
    ),
    "/v1/fences": (
        Fences,
        Answers,
        "Fence attempts so that they can never get a permit",
        "`fenced`: no permit exists or ever will. `permit_exists`: a permit was granted, so the work may have started.",
    ),
    "/v1/outputs": (
        Outputs,
        Answers,
        "Upload requested job output",
        "Responds to `wanted` in a poll reply. Returns `recorded` even if the reader is no longer waiting.",
    ),
    "/v1/reports": (
        Reports,
        Answers,
        "Report attempt outcomes",
        (
            "`recorded`, `evidence` and `no_such_run` are final. After `denied`, send the report again later."
            " If a poll's reply had `makes_offers`, the message may also ask for offers, which are uncommitted claims,"
            " and request the permits of earlier ones."
        ),
    ),
}

PROBLEMS: Final[dict[str, tuple[str, str, dict[str, Any]]]] = {
    "400": ("BadRequest", "The body is invalid or uses an unsupported protocol version.", {}),
    "401": (
        "Unauthorized",
        "The bearer token is missing, invalid or repeated. The response does not reveal which.",
        CHALLENGE,
    ),
    "403": ("Forbidden", "The credential is not a worker's.", {}),
    "408": ("Timeout", "Timed out reading the request body.", {}),
    "409": (
        "Refused",
        (
            "Another process holds this worker name (polls only), or the ledger belongs to another cluster or a "
            "later generation. Requires operator action."
        ),
        RETRY_AFTER,
    ),
    "413": ("TooLarge", "The body exceeds the size limit or does not fit in one replicated command.", {}),
    "415": ("UnsupportedMediaType", "Neither JSON nor msgpack.", {}),
    "429": (
        "TooManyRequests",
        (
            "Too many pending requests for this credential or overall, or the credential's workers exceed their "
            "count or data limit. Nothing was done."
        ),
        RETRY_AFTER,
    ),
    "431": ("HeadersTooLarge", "A header field or the request line is too long.", {}),
    "500": ("Failed", "Internal error; see the voter's log. The request's outcome is unknown.", {}),
    "503": (
        "Unavailable",
        "Not applied (`not_done`) or outcome unknown (`unknown`). Retry; a lost leadership sends no Retry-After.",
        RETRY_AFTER,
    ),
}
COPY: Final = {
    "name": COPY_HEADER,
    "in": "header",
    "description": "Instance name, for workers that share a credential. Each is a separate worker named `CREDENTIAL/COPY`.",
    "schema": {"type": "string", "pattern": f"^{COPY_PATTERN}$"},
}


def document() -> dict[str, Any]:
    """Return the whole document."""
    kinds = (Poll, PollReply, Permits, Fences, Outputs, Reports, Answers, NotOwner, probe.OwnerView)
    refs, forms = msgspec.json.schema_components(kinds, ref_template="#/components/schemas/{name}")
    assert len(refs) == len(kinds)
    structs = structs_of((protocol, history, probe, task_form))
    schemas = {name: with_descriptions(form, structs[name]) for name, form in sorted(forms.items())}
    return {
        "openapi": "3.1.0",
        "info": {"title": "Fencepost: admission", "version": "1", "description": ABOUT},
        "servers": [{"url": "http://127.0.0.1:7201", "description": "The admission listener of one voter."}],
        "security": [{"bearer": []}],
        "paths": {path: {"post": _operation(path)} for path in OPERATIONS} | _local_paths(),
        "components": {
            "securitySchemes": {
                "bearer": {"type": "http", "scheme": "bearer", "description": "A credential of role worker."}
            },
            "responses": {name: problem(text, headers) for name, text, headers in PROBLEMS.values()}
            | {
                "NotOwner": {
                    "description": "This voter is not the owner. Nothing was done.",
                    "content": _content("NotOwner"),
                }
            },
            "schemas": schemas | {"Problem": PROBLEM},
        },
    }


def _operation(path: str) -> dict[str, Any]:
    """Return the OpenAPI operation for a path in `OPERATIONS`."""
    asked, answered, summary, description = OPERATIONS[path]
    statuses = {status: name for status, (name, _, _) in PROBLEMS.items()}
    refs = {
        status: {"$ref": f"#/components/responses/{name}"} for status, name in {**statuses, "421": "NotOwner"}.items()
    }
    return {
        "operationId": path.rpartition("/")[2],
        "summary": summary,
        "description": description,
        "parameters": [COPY],
        "requestBody": {
            "description": f"At most {MAX_BODY_BYTES} bytes, lists of at most {MAX_ITEMS} items.",
            "required": True,
            "content": _content(asked.__name__),
        },
        "responses": {
            "200": {"description": "Success.", "content": _content(answered.__name__)},
            **dict(sorted(refs.items())),
        },
    }


def _local_paths() -> dict[str, Any]:
    """Return the routes that every voter answers itself."""
    errors = {
        each: {"$ref": f"#/components/responses/{PROBLEMS[each][0]}"} for each in ("400", "401", "403", "429", "503")
    }
    pools = {"description": "The allowed pools; null for all.", "type": ["array", "null"], "items": {"type": "string"}}
    urls = {"description": "The current admission URLs of all voters.", "type": "array", "items": {"type": "string"}}
    defined = urls | {"description": "The pools that this voter knows; only if `pools` is null."}
    properties = {"pools": pools, "urls": urls, "defined_pools": defined}
    as_json = {"application/json": {"schema": {"type": "object", "properties": properties, "required": ["pools"]}}}
    as_pem = {"application/x-pem-file": {"schema": {"type": "string"}}}
    scope = {
        "operationId": "scope",
        "summary": "List the pools that the credential may serve",
        "responses": {"200": {"description": "Success.", "content": as_json}, **errors},
    }
    request = (
        "A certificate signing request. Without a client certificate, append an earlier certificate of the worker, and"
        " a `RENEWAL PROOF` block with one line of base64: its key's ECDSA-SHA256 signature of"
        " `fencepost certificate renewal`, a zero byte and the requested key's DER SubjectPublicKeyInfo."
    )
    certificate = {
        "operationId": "certificate",
        "summary": "Renew the worker's TLS certificate",
        "requestBody": {"description": request, "required": True, "content": as_pem},
        "responses": {"200": {"description": "The certificate.", "content": as_pem}, **errors},
    }
    return {
        "/v1/scope": {"get": scope},
        "/v1/certificate": {"post": certificate},
        probe.OWNER_PATH: {"get": _owner_probe(errors)},
    }


def _owner_probe(errors: dict[str, Any]) -> dict[str, Any]:
    after_term = {"description": "The latest term whose owner the worker knows.", "schema": {"type": "integer"}}
    wait_s = {
        "description": "How long a follower may hold the request, until it knows an owner of a later term.",
        "schema": {"type": "number", "minimum": 0, "maximum": probe.MAX_WATCH_S},
    }
    as_json = {"application/json": {"schema": {"$ref": "#/components/schemas/OwnerView"}}}
    return {
        "operationId": "owner",
        "summary": "Get or watch the owner as seen by this voter",
        "parameters": [
            {"name": "after_term", "in": "query", **after_term},
            {"name": "wait_s", "in": "query", **wait_s},
        ],
        "responses": {"200": {"description": "Success.", "content": as_json}, **errors},
    }


def _content(name: str) -> dict[str, Any]:
    """Return an OpenAPI content map that offers the named schema as JSON and MessagePack."""
    schema = {"schema": {"$ref": f"#/components/schemas/{name}"}}
    return {"application/json": schema, "application/msgpack": schema}


def text() -> str:
    """Return the document as stored in `contracts/openapi/admission.yaml`."""
    head = "# Generated by `make generate`. Do not edit.\n"
    return head + yaml_text(document())


if __name__ == "__main__":
    sys.stdout.write(text())
