"""HTTP encoding and status codes for the admission API."""

import re
from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Any, Final, TypeVar

import msgspec

from fencepost.cluster.errors import NotApplied, NotAppliedReason, OutcomeUnknown
from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.listener import Reply, Request, Route
from fencepost.cluster.http.problem import Problem
from fencepost.runner.admission.lineage import LineageRefused
from fencepost.runner.admission.service import Admission
from fencepost.runner.workers.registry import IncarnationRefused
from fencepost.worker.protocol import (
    COPY_HEADER,
    COPY_PATTERN,
    MAX_BODY_BYTES,
    MAX_ITEMS,
    VERSION,
    Answer,
    Answers,
    Fences,
    NotOwner,
    Outputs,
    Permits,
    Poll,
    PollReply,
    Reports,
)

MAX_ADMISSION_BODY_BYTES: Final = MAX_BODY_BYTES
RETRY_AFTER_S: Final = 1
MAX_WORKER_NAME_CHARS: Final = 64  # longest worker name in a binding
REFUSED_RETRY_AFTER_S: Final = 10  # Retry-After for errors that need an operator
UNREADABLE: Final = "unreadable"
"""Denial reason for an item that may come from a newer worker, which will retry, perhaps at an upgraded voter."""

_JSON: Final = "application/json"
_MSGPACK: Final = "application/msgpack"

Message = TypeVar("Message", Poll, Permits, Fences, Reports, Outputs)
Handler = Callable[[Principal, Message], Awaitable[PollReply | Answers | NotOwner]]


def admission_routes(admission: Admission) -> list[Route]:
    """Return the routes of the admission listener; give it `MAX_ADMISSION_BODY_BYTES` as its body limit."""
    return [
        _post_route("/v1/poll", Poll, admission.poll),
        _post_route("/v1/permits", Permits, admission.permits),
        _post_route("/v1/fences", Fences, admission.fences),
        _post_route("/v1/reports", Reports, admission.reports),
        _post_route("/v1/outputs", Outputs, admission.outputs),
    ]


def _post_route[Message: (Poll, Permits, Fences, Reports, Outputs)](
    path: str, kind: type[Message], handler: Handler[Message]
) -> Route:
    """Wrap a handler in a POST route that decodes `kind` and denies undecodable items individually."""

    async def handle(request: Request) -> Reply:
        """Decode a worker's request, run the handler and encode its reply, with status 421 for NotOwner.

        Unreadable batch items are denied individually. Cluster errors and refusals are raised as Problem.
        """
        message, unreadable = _decode_request(request, kind)
        try:
            response = await handler(worker_principal(request), message)
        except (NotApplied, OutcomeUnknown, IncarnationRefused, LineageRefused) as error:
            raise problem_of(error) from error
        if isinstance(response, Answers):
            for index in unreadable:
                response.items.insert(index, Answer("denied", UNREADABLE))
        return _encode_reply(request, response, status=421 if isinstance(response, NotOwner) else 200)

    return Route("POST", path, handle, is_paced=kind is Poll)


def worker_principal(request: Request) -> Principal:
    """Return the caller's principal, named `CREDENTIAL/INSTANCE` if the request identifies an instance.

    Raises:
        Problem: 400 for an invalid instance name.
    """
    instance, principal = request.headers.get(COPY_HEADER.lower()), request.principal
    if instance is None:
        return principal
    name = f"{principal.name}/{instance}"
    if re.fullmatch(COPY_PATTERN, instance) is None or len(name) > MAX_WORKER_NAME_CHARS:
        detail = f"{COPY_HEADER} must match {COPY_PATTERN}, and the full worker name must fit in {MAX_WORKER_NAME_CHARS} characters."
        raise Problem(400, "Bad Request", detail, "not_done")
    return replace(principal, name=name)


def problem_of(error: NotApplied | OutcomeUnknown | IncarnationRefused | LineageRefused) -> Problem:
    """Convert an error to an HTTP problem: 409 for a refused worker, 429 for a full queue, 413 if too large, else 503.

    Its outcome is `unknown` for `OutcomeUnknown`, and otherwise `not_done`. A lost leadership has no `Retry-After`,
    because a successor may be ready already.
    """
    match error:
        case IncarnationRefused():
            return Problem(409, "Incarnation Refused", f"{error}.", "not_done", retry_after_s=RETRY_AFTER_S)
        case LineageRefused():
            return Problem(
                409, "Lineage Refused", f"Nothing was done: {error}.", "not_done", retry_after_s=REFUSED_RETRY_AFTER_S
            )
        case OutcomeUnknown():
            detail = "Leadership was lost before the outcome was known; repeating the same request is safe."
            return Problem(503, "Outcome Unknown", detail, "unknown")
        case NotApplied(why=NotAppliedReason.QUEUE_FULL):
            detail = f"Nothing was done: {error.detail or 'the queue is full'}; retry shortly."
            return Problem(429, "Too Many Requests", detail, "not_done", retry_after_s=RETRY_AFTER_S)
        case NotApplied(why=NotAppliedReason.TOO_LARGE):
            return Problem(413, "Content Too Large", f"Nothing was applied: {error}.", "not_done")
        case NotApplied():
            detail = f"Nothing was applied: {error}. Retry here or at another voter."
            retry_after_s = None if error.why is NotAppliedReason.NOT_LEADER else RETRY_AFTER_S
            return Problem(503, "Not Applied", detail, "not_done", retry_after_s=retry_after_s)


def require_media_type(request: Request) -> None:
    """Raise a 415 `Problem` unless the body is JSON or MessagePack."""
    if request.content_type not in {"", _JSON, _MSGPACK}:
        detail = f"Send {_JSON} or {_MSGPACK}, not {request.content_type[:64]!r}."
        raise Problem(415, "Unsupported Media Type", detail, "not_done")


def _decode_request[Message: (Poll, Permits, Fences, Reports, Outputs)](
    request: Request, kind: type[Message]
) -> tuple[Message, list[int]]:
    """Decode a request; return the message without its invalid items, and their positions.

    Raises:
        Problem: 415 for an unsupported content type, 400 for an invalid body or protocol version.
    """
    require_media_type(request)
    decode = msgspec.msgpack.decode if request.content_type == _MSGPACK else msgspec.json.decode
    unreadable: list[int] = []
    try:
        try:
            message = decode(request.body, type=kind)
        except msgspec.ValidationError:
            message, unreadable = _decode_valid_items(decode(request.body), kind)
    except msgspec.MsgspecError as error:
        raise Problem(400, "Bad Request", f"Invalid {kind.__name__} message: {error}.", "not_done") from None
    except (RecursionError, UnicodeDecodeError) as error:
        raise Problem(400, "Bad Request", f"Invalid {kind.__name__} message.", "not_done") from error
    if message.version != VERSION:
        detail = f"This voter supports version {VERSION} of the admission protocol, not {message.version}."
        raise Problem(400, "Unknown Version", detail, "not_done")
    return message, unreadable


def _decode_valid_items[Message: (Poll, Permits, Fences, Reports, Outputs)](
    body: object, kind: type[Message]
) -> tuple[Message, list[int]]:
    """Validate a batch item by item; return the message with the valid items, and the others' positions.

    Raises:
        msgspec.ValidationError: the envelope is invalid or has too many items.
    """
    items = body.get("items") if isinstance(body, dict) else None
    if not isinstance(body, dict) or not isinstance(items, list) or len(items) > MAX_ITEMS:
        return msgspec.convert(body, kind), []  # raises a descriptive error
    valid, unreadable = list[Any](), list[int]()
    for index, item in enumerate(items):
        try:
            msgspec.convert({**body, "items": [item]}, kind)
            valid.append(item)
        except msgspec.ValidationError:
            unreadable.append(index)
    return msgspec.convert({**body, "items": valid}, kind), unreadable


def _encode_reply(request: Request, response: PollReply | Answers | NotOwner, *, status: int) -> Reply:
    """Build a reply in MessagePack if the request used it, otherwise in JSON."""
    if request.content_type == _MSGPACK:
        return Reply(status, msgspec.msgpack.encode(response), _MSGPACK)
    return Reply(status, msgspec.json.encode(response), _JSON)
