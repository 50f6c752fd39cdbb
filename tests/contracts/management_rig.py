"""Sends requests to a real management listener, and checks each response against the OpenAPI document."""

import json
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager
from copy import deepcopy
from dataclasses import dataclass, field, replace
from typing import Any

from contracts.generator.management import document
from contracts.generator.management_examples import INVITED
from fencepost.cluster.http.auth import Authenticator, Principal
from fencepost.cluster.http.listener import Listener, Route, bind_socket
from fencepost.cluster.http.load_limits import Limits
from fencepost.models.common import MAX_BODY_BYTES
from fencepost.runner.authorization import MANAGEMENT
from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.management.api.ports import JoinConfig
from fencepost.runner.management.api.routes import management_routes
from fencepost.worker.protocol import OutputPiece
from tests.contracts.schema_check import resolved, validation_errors
from tests.support.incident import NOW_MS, BusyOwner, IncidentDriver, voters
from tests.support.management import TOKENS, Voter
from tests.support.raw_http import RawResponse, request_bytes, send_raw
from tests.support.rows import contact

DOCUMENT = document()


def strict(part: Any) -> Any:
    """Return a document in which no answer may have a member that is not there: a client may meet one, this test may not."""
    if isinstance(part, dict):
        closed = {"additionalProperties": False} if isinstance(part.get("properties"), dict) else {}
        return closed | {key: strict(each) for key, each in part.items()}
    return [strict(each) for each in part] if isinstance(part, list) else part


STRICT = strict(deepcopy(DOCUMENT))
HOLDERS = {each.role: token for each, token in reversed(TOKENS.items())} | {"invited": INVITED}
NAMED = {**TOKENS, Principal("worker7", "invited"): INVITED}


RESTRICTED_RECOVERY = Principal("rolf", "recovery", frozenset({"elsewhere"})), b"recovery-token-0008"


def bearer(method: str, path: str, role: str | None = None) -> bytes:
    """Return the header of somebody who may use a path."""
    if role == "restricted recovery":
        return b"Authorization: Bearer " + RESTRICTED_RECOVERY[1]
    roles = MANAGEMENT[method, path].roles
    return b"Authorization: Bearer " + HOLDERS[role or ("operator" if "operator" in roles else min(roles))]


class DriverOwner(BusyOwner):
    """Decides on the night's own checkpoint."""

    def __init__(self, incident: IncidentDriver) -> None:
        super().__init__("node1", "node1")
        self.incident = incident
        self.contacts = (contact("w1"),)  # it has no tasks
        self.piece = OutputPiece("1", 0, "c28gZmFy", may_grow=True, is_known=True)

    async def submit(self, op: Op) -> OpResult:
        return self.incident.do(op)

    async def read_output(self, *_: object, **__: object) -> OutputPiece:
        return self.piece


@dataclass
class Rig:
    """A real listener over the real handlers of one voter, whose answers are held against the document."""

    voter: Voter
    port: int
    keys: int = 0
    seen: set[tuple[str, str, int]] = field(default_factory=set)
    members: set[str] = field(default_factory=set)

    async def ask(
        self, status: int, request: str, body: Any = None, *, key: str | None = None, role: str | None = None
    ) -> Any:
        """Ask as the role that may, with a fresh key unless one is given; the answer has to be as it is documented."""
        method, _, target = request.partition(" ")
        path = template(method, target)
        headers = [bearer(method, path, role)]
        if method == "POST":
            self.keys += 1
            headers += [b"Content-Type: application/json", f"Idempotency-Key: {key or minted(self.keys)}".encode()]
        raw = b"" if body is None else json.dumps(body).encode()
        answer = await self.raw(method, path, request_bytes(method, target, *headers, body=raw))
        assert answer.status == status, (request, answer)
        return json.loads(answer.body) if "json" in answer.headers["content-type"] else answer.body

    async def raw(self, method: str, path: str, request: bytes) -> RawResponse:
        answer = await send_raw(self.port, request)
        self.hold(method, path, answer)
        return answer

    def hold(self, method: str, path: str, answer: RawResponse) -> None:
        """Hold an answer against what is documented of it."""
        self.seen.add((method, path, answer.status))
        stated = STRICT["paths"][path][method.lower()]["responses"][str(answer.status)]
        stated = resolved(stated["$ref"], STRICT) if "$ref" in stated else stated
        schema = stated["content"][answer.headers["content-type"].partition(";")[0]].get("schema", {})
        value = json.loads(answer.body) if "json" in answer.headers["content-type"] else answer.body.decode("latin-1")
        assert list(validation_errors(schema, value, STRICT)) == [], (path, answer)
        self.members |= set(members(schema, value))
        documented_headers = {name.lower() for name in stated.get("headers", ())}
        sent_headers = {
            name
            for name in answer.headers
            if name.startswith("fencepost-") or name in {"retry-after", "www-authenticate"}
        }
        assert sent_headers <= documented_headers, (path, answer)
        assert answer.status not in {401, 429} or sent_headers >= documented_headers - {"fencepost-relayed"}


def template(method: str, target: str) -> str:
    parts = target.partition("?")[0].split("/")
    fitting = [
        path
        for asked, path in MANAGEMENT
        if asked == method
        and len(pattern := path.split("/")) == len(parts)
        and all(one.startswith("{") or one == part for one, part in zip(pattern, parts, strict=True))
    ]
    return min(fitting, key=lambda path: path.count("{"))


def members(schema: Mapping[str, Any], value: Any) -> Iterator[str]:
    """Yield each member of a value that is there, with the name of its form."""
    if "$ref" in schema:
        form = resolved(schema["$ref"], STRICT)
        name = schema["$ref"].rpartition("/")[2]
        yield from (f"{name}.{member}" for member in value)
        for member, each in form.get("properties", {}).items():
            if member in value:
                yield from members(each, value[member])
    for each in schema.get("anyOf", ()):
        if not list(validation_errors(each, value, STRICT)):
            yield from members(each, value)
    if "items" in schema and isinstance(value, list):
        for each in value:
            yield from members(schema["items"], each)


def minted(n: int) -> str:
    stamp = f"{NOW_MS:012x}"
    return f"{stamp[:8]}-{stamp[8:]}-7000-8000-{n:012x}"


@asynccontextmanager
async def serving(voter: Voter, routes: list[Route] | None = None, limits: Limits | None = None) -> AsyncIterator[Rig]:
    with bind_socket("management", "127.0.0.1", 0) as socket:
        listener = Listener(
            name="management",
            socket=socket,
            bearers=Authenticator([*NAMED.items(), RESTRICTED_RECOVERY]),
            routes=routes or management_routes(voter.management),
            access=MANAGEMENT,
            max_body_bytes=MAX_BODY_BYTES,
            names=frozenset({"fencepost"}),
            limits=limits or Limits(),
        )
        try:
            yield Rig(voter, await listener.start())
        finally:
            await listener.close()


def served(incident: IncidentDriver) -> tuple[Voter, Voter]:
    owner, follower = voters(incident.db)
    loop = DriverOwner(incident)
    owner.owner = loop
    terms = JoinConfig(["https://10.0.0.1:7201"], ca="-----BEGIN", issue=lambda _, request: request)
    owner.management = replace(owner.management, owner=loop, join_config=terms)
    return owner, follower
