"""The admission listener matches `contracts/openapi/admission.yaml` in schemas, paths and statuses."""

import asyncio
import json
import socket as sockets
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import msgspec
import pytest

from contracts.generator.admission import OPERATIONS, document, text
from fencepost.cluster.errors import NotApplied, NotAppliedReason, OutcomeUnknown
from fencepost.cluster.http import listener as request_parts
from fencepost.cluster.http.auth import Authenticator, Principal
from fencepost.cluster.http.listener import Listener, bind_socket
from fencepost.cluster.http.problem import Problem
from fencepost.runner.admission import service
from fencepost.runner.admission.routes import MAX_ADMISSION_BODY_BYTES, admission_routes
from fencepost.runner.authorization import ADMISSION, JOIN, LISTENERS, VOTER_JOIN
from fencepost.worker.protocol import (
    Accept,
    CannotTell,
    ConfirmStopped,
    FenceRequest,
    Fences,
    Finish,
    Forfeit,
    Held,
    PermitRequest,
    Permits,
    Poll,
    PollReply,
    Reports,
)
from fencepost.worker.protocol.slots import Places, Taken
from fencepost.worker.protocol.targets import supported_extensions
from tests.contracts.altered import altered
from tests.contracts.schema_check import defined_components, referenced_components, resolved, validation_errors
from tests.support.raw_http import RawResponse, request_bytes, send_raw
from tests.support.runner import Voter, running, tick, trigger_run, voter

YAML = Path(__file__).parents[2] / "contracts" / "openapi" / "admission.yaml"
DOCUMENT = document()
TOKENS = {"w1": b"tok-w1w1w1w1w1w1w1", "w2": b"tok-w2w2w2w2w2w2w2", "ann": b"tok-annannannannann"}
POLL = Poll(
    version=1,
    incarnation="i1",
    ledger="l1",
    life=1,
    number=1,
    epoch=0,
    slots=4,
    held=[],
    extensions=sorted(supported_extensions()),
)


def test_the_yaml_file_matches_the_generated_document() -> None:
    assert YAML.read_text() == text(), "regenerate it: make generate"


def test_paths_methods_and_roles_are_those_of_the_routes() -> None:
    routes = admission_routes(voter().admission)
    joining = {JOIN, *(path for _, path in VOTER_JOIN)}  # other contracts describe these
    assert {(path, method.lower()) for method, path in LISTENERS["admission"] if path not in joining} == {
        (path, method) for path, methods in DOCUMENT["paths"].items() for method in methods
    }
    assert {role for route in routes for role in ADMISSION[route.method, route.path].roles} == {"worker"}


def test_every_reference_resolves_and_every_component_is_used() -> None:
    assert defined_components(DOCUMENT) == referenced_components(DOCUMENT)


def test_every_field_that_a_worker_sends_has_its_limits() -> None:
    seen = set()

    def walk(schema: dict[str, Any], at: str) -> None:
        schema = resolved(schema["$ref"], DOCUMENT) if "$ref" in schema else schema
        for each in schema.get("anyOf", ()):
            walk(each, at)
        match schema.get("type"):
            case "string":
                assert "maxLength" in schema, at
            case "array":
                assert "maxItems" in schema, at
                walk(schema["items"], f"{at}[]")
            case "integer" | "number" if not at.rpartition(".")[0].endswith("binding"):
                assert {"maximum", "exclusiveMaximum"} & schema.keys(), at
                assert "minimum" in schema, at
            case "object" if "additionalProperties" in schema and "properties" not in schema:
                keys = schema["propertyNames"]
                assert "enum" in keys or ("maxLength" in keys and "maxProperties" in schema), at
                walk(schema["additionalProperties"], f"{at}{{}}")
            case "object":
                for name, each in schema["properties"].items():
                    seen.add(name)
                    walk(each, f"{at}.{name}")

    for asked, _, _, _ in OPERATIONS.values():
        walk(DOCUMENT["components"]["schemas"][asked.__name__], asked.__name__)
    assert {"reservation", "tail", "binding", "slots", "places", "evidence"} <= seen


# ---- what the handlers take is what the document says that they take


REPORT: dict[str, Any] = {"run_id": "r1", "attempt": 1, "incarnation": "i1", "ledger": "l1"}
BINDING: dict[str, Any] = {
    **dict.fromkeys(("cluster_id", "namespace", "schedule_id", "occurrence", "run_id", "owner", "worker"), "x"),
    **dict.fromkeys(("incarnation", "ledger", "digest", "authority"), "x"),
    **dict.fromkeys(("generation", "attempt", "epoch"), 1),
}
MESSAGES: dict[str, dict[str, Any]] = {
    "/v1/poll": msgspec.to_builtins(
        msgspec.structs.replace(
            POLL,
            held=[Held("r1", 1, "accepted", observable=True)],
            wait_s=0.5,
            serves=["webhook"],
            places=Places(4, {"remote": 2_000}, {"gpu": 1}),
            taken=[Taken("remote", "gpu", 1)],
        )
    ),
    "/v1/permits": {"version": 1, "number": 3, "items": [{"binding": BINDING, "reservation": "x"}]},
    "/v1/fences": {"version": 1, "number": 4, "items": [{"binding": BINDING}]},
    "/v1/outputs": {
        "version": 1,
        "number": 6,
        "items": [{"id": "1.0", "offset": 0, "data": "c28gZmFy", "may_grow": True, "is_known": True}],
    },
    "/v1/reports": {
        "version": 1,
        "number": 5,
        "items": [
            {**REPORT, "kind": "accept", "execution_id": "pid 7", "started_ms": 5},
            {
                **REPORT,
                "kind": "finish",
                "succeeded": False,
                "reason": "exit",
                "exit_code": 3,
                "ended_ms": 9,
                "tail": "no",
            },
            {
                **REPORT,
                "kind": "finish",
                "succeeded": False,
                "reason": "http",
                "http_status": 503,
                "retry_after_ms": 2_000,
                "ended_ms": 9,
            },
            {**REPORT, "kind": "confirm_stopped", "consumed": True, "exit_code": None, "ended_ms": 9},
            {**REPORT, "kind": "forfeit", "evidence": "fenced before consuming"},
            {**REPORT, "kind": "cannot_tell"},
        ],
    },
}


@pytest.mark.parametrize("path", list(MESSAGES))
def test_handler_and_document_agree_on_valid_messages(path: str) -> None:
    name = OPERATIONS[path][0].__name__
    schema = DOCUMENT["components"]["schemas"][name]
    kind = OPERATIONS[path][0]
    taken = refused = 0
    for message in [MESSAGES[path], *altered(MESSAGES[path])]:
        try:
            msgspec.json.decode(json.dumps(message), type=kind)
            is_taken = True
        except msgspec.ValidationError:
            is_taken = False
        found = next(validation_errors(schema, message, DOCUMENT), None)
        assert is_taken == (not found), (message, found)
        taken, refused = taken + is_taken, refused + (not is_taken)
    assert taken > 2, "and some of what is altered is still one"
    assert refused > 30


# ---- what the listener answers is what the document says that it answers


class Rig:
    """A real listener over the real handlers of one voter, whose answers are held against the document."""

    def __init__(self, one: Voter, port: int) -> None:
        self.one = one
        self.port = port
        self.seen: set[tuple[str, str]] = set()

    async def send(
        self, path: str, message: Any, *headers: bytes, who: str = "w1", kind: str = "application/json"
    ) -> RawResponse:
        codec = msgspec.msgpack if kind.endswith("msgpack") else msgspec.json
        body = message if isinstance(message, bytes) else codec.encode(message)
        bearer = b"Authorization: Bearer " + TOKENS[who]
        return await self.raw(
            path, request_bytes("POST", path, bearer, b"Content-Type: " + kind.encode(), *headers, body=body)
        )

    async def raw(self, path: str, request: bytes) -> RawResponse:
        answer = await send_raw(self.port, request)
        self._check(path, answer)
        self.seen.add((path, str(answer.status)))
        return answer

    def _check(self, path: str, answer: RawResponse) -> None:
        stated = DOCUMENT["paths"][path]["post"]["responses"][str(answer.status)]
        stated = resolved(stated["$ref"], DOCUMENT) if "$ref" in stated else stated
        content_type = answer.headers["content-type"]
        codec = msgspec.msgpack if content_type.endswith("msgpack") else msgspec.json
        found = validation_errors(stated["content"][content_type]["schema"], codec.decode(answer.body), DOCUMENT)
        assert list(found) == [], (path, answer)
        lost_leadership = answer.status == 503 and b"lost before the outcome was known" in answer.body
        for name in stated.get("headers", {}):
            assert (name.lower() in answer.headers) != lost_leadership, (path, answer)


@asynccontextmanager
async def rig() -> AsyncIterator[Rig]:
    one = voter()
    with bind_socket("test", "127.0.0.1", 0) as socket:
        async with running(one), serving(one, socket) as port:
            yield Rig(one, port)


@asynccontextmanager
async def serving(one: Voter, socket: sockets.socket) -> AsyncIterator[int]:
    principals = {name: Principal(name, "operator" if name == "ann" else "worker") for name in TOKENS}
    listener = Listener(
        name="admission",
        socket=socket,
        bearers=Authenticator([(principals[name], token) for name, token in TOKENS.items()]),
        routes=admission_routes(one.admission),
        access={path: who for path, who in ADMISSION.items() if path[1] != JOIN},  # that one is not a worker's yet
        max_body_bytes=MAX_ADMISSION_BODY_BYTES,
    )
    try:
        yield await listener.start()
    finally:
        await listener.close()


def status(answer: RawResponse, certainty: str | None = None) -> int:
    if certainty is not None:
        assert json.loads(answer.body)["certainty"] == certainty
    return answer.status


async def a_day(at: Rig) -> None:
    """Have one attempt claimed, permitted, accepted, finished; and all else that is answered 200."""
    await at.one.apply(tick("a", 3_600))
    await trigger_run(at.one, "ta", "a")
    claims: list[Any] = []
    number = 0
    async with asyncio.timeout(10):
        while not claims:
            number += 1
            poll = msgspec.structs.replace(POLL, number=number, wait_s=1.0)
            claims = msgspec.json.decode((await at.send("/v1/poll", poll)).body, type=PollReply).claims
    (claim,) = claims
    of = {
        "run_id": claim.binding.run_id,
        "attempt": claim.binding.attempt,
        "incarnation": "i1",
        "ledger": "l1",
    }
    requests: list[tuple[str, Any]] = [
        ("/v1/permits", Permits(1, 10, [PermitRequest(claim.binding, "x1"), PermitRequest(claim.binding, "other")])),
        ("/v1/fences", Fences(1, 11, [FenceRequest(claim.binding)])),
        ("/v1/outputs", MESSAGES["/v1/outputs"]),
        (
            "/v1/reports",
            Reports(
                1,
                12,
                [
                    Accept(**of, execution_id="pid 7", started_ms=5),
                    Finish(**of, succeeded=True, exit_code=0, ended_ms=9),
                    ConfirmStopped(**of, consumed=True, ended_ms=9),
                    Forfeit(**of),
                    CannotTell(**(of | {"run_id": "nobody"})),
                ],
            ),
        ),
    ]
    for kind in ("application/json", "application/msgpack"):
        for path, message in requests:
            assert (await at.send(path, message, kind=kind)).status == 200


async def refusals(at: Rig, path: str, monkeypatch: pytest.MonkeyPatch) -> None:
    message: Any = POLL if path == "/v1/poll" else MESSAGES[path]
    assert status(await at.send(path, b"{"), "not_done") == 400
    assert status(await at.raw(path, request_bytes("POST", path, body=b"{}")), "not_done") == 401
    assert status(await at.send(path, message, who="ann"), "not_done") == 403
    assert status(await at.send(path, b"x" * (MAX_ADMISSION_BODY_BYTES + 1)), "not_done") == 413
    assert status(await at.send(path, message, kind="text/plain"), "not_done") == 415
    assert status(await at.send(path, message, b"X: " + b"x" * 9_000), "not_done") == 431
    with monkeypatch.context() as patch:
        patch.setattr(request_parts, "BODY_TIMEOUT_S", 0.01)
        waits = request_bytes("POST", path, b"Authorization: Bearer " + TOKENS["w1"], b"Content-Length: 9")
        assert status(await at.raw(path, waits), "not_done") == 408
    name = path.rpartition("/")[2]
    real = getattr(service.Admission, name)
    ways: list[tuple[Exception, int, str]] = [
        (NotApplied(NotAppliedReason.QUEUE_FULL), 429, "not_done"),
        (NotApplied(NotAppliedReason.EXPIRED), 503, "not_done"),
        (OutcomeUnknown(), 503, "unknown"),
        (KeyError("a fault of ours"), 500, "unknown"),
    ]
    for fault, stated, certainty in ways:

        async def fails(*_: object, fault: Exception = fault) -> None:
            raise fault

        monkeypatch.setattr(at.one.admission, name, fails)
        with bind_socket("test", "127.0.0.1", 0) as socket:
            async with serving(at.one, socket) as port:
                other = Rig(at.one, port)
                assert status(await other.send(path, message), certainty) == stated
                at.seen |= other.seen
    monkeypatch.setattr(at.one.admission, name, real.__get__(at.one.admission))


async def test_every_status_of_every_path_matches_the_document(monkeypatch: pytest.MonkeyPatch) -> None:
    async with rig() as at:
        await a_day(at)
        for path in OPERATIONS:
            await refusals(at, path, monkeypatch)
        second = msgspec.structs.replace(POLL, ledger="another", incarnation="i9", number=99)
        assert status(await at.send("/v1/poll", second), "not_done") == 409
        for path in OPERATIONS:
            stranger = {**MESSAGES[path], "cluster_id": "another"}
            assert status(await at.send(path, stranger), "not_done") == 409
        at.one.node.depose("node2")
        await asyncio.sleep(0)
        for path in OPERATIONS:
            message: Any = POLL if path == "/v1/poll" else MESSAGES[path]
            for kind in ("application/json", "application/msgpack"):
                assert (await at.send(path, message, kind=kind)).status == 421
    stated = {(path, each) for path in OPERATIONS for each in DOCUMENT["paths"][path]["post"]["responses"]}
    assert at.seen == stated


def test_every_problem_response_matches_the_schema() -> None:
    problem = Problem(503, "Not Applied", "Nothing was applied.", "not_done", retry_after_s=1)
    schema = DOCUMENT["components"]["schemas"]["Problem"]
    assert list(validation_errors(schema, json.loads(problem.body()), DOCUMENT)) == []
    assert list(validation_errors(schema, {"type": "about:blank", "status": 200}, DOCUMENT)) != []
