"""The requests and responses that the retry engine exchanges with a transport.

An error without Fencepost's `certainty` field comes from an intermediary, such as a reverse proxy, and is never taken as
the cluster's answer.
"""

import http.client
import json
import time
from collections.abc import Generator, Mapping
from concurrent.futures import Future
from dataclasses import dataclass, field, replace
from http import HTTPStatus
from typing import Final, TypeAlias, TypeVar

import msgspec

from fencepost.client.results import Result
from fencepost.errors import BadRequest, Failure, Forbidden, NoResponse, Unauthenticated, Unprocessable
from fencepost.failover.selector import QUIET_S
from fencepost.models.calls import Call
from fencepost.models.min_version import LOWEST_RUNNING_VERSION, MIN_VERSION_PARAMETER
from fencepost.worker.protocol.retry_after import retry_after_ms

T = TypeVar("T")

STALE_HEADER: Final = "fencepost-stale"
NEXT_PAGE_HEADER: Final = "fencepost-next"
RELAYED_HEADER: Final = "fencepost-relayed"
MAX_RESPONSE_BYTES: Final = 64 << 20
CONNECT_TIMEOUT_S: Final = 3.0
READ_TIMEOUT_S: Final = 20.0
_MAX_INDEX_DIGITS: Final = 20
_MAY_FOLLOW_FORWARDING: Final = frozenset({HTTPStatus.FOUND, HTTPStatus.SEE_OTHER, HTTPStatus.REQUEST_TIMEOUT})
"""Statuses below 500 that an intermediary may send after it has forwarded a request."""
_ERRORS: Final[dict[int, type[Failure]]] = {
    HTTPStatus.BAD_REQUEST: BadRequest,
    HTTPStatus.FORBIDDEN: Forbidden,
    HTTPStatus.UNPROCESSABLE_ENTITY: Unprocessable,
}


class ResponseLost(Exception):
    """All or part of the request was sent, and no complete response arrived."""


class NotSent(Exception):
    """A request could not be delivered, for the reason in the message.

    Attributes:
        is_temporary: the address was silent. Otherwise TLS failed or the voter is too old, which lasts.
    """

    def __init__(self, reason: str, *, is_temporary: bool = False) -> None:
        super().__init__(reason)
        self.is_temporary = is_temporary


class InterruptedAfterSending(KeyboardInterrupt):
    """Unlike Ctrl-C while connecting, this leaves the outcome of a change unknown."""


class Problem(msgspec.Struct):
    """The fields of an RFC 9457 error body that the client uses."""

    title: str = ""
    detail: str = ""
    certainty: str = ""
    code: str | None = None
    summary: str | None = None
    again: bool | None = None
    no_voter: bool = False
    retry_after_s: int | None = None


@dataclass(frozen=True, slots=True)
class Request:
    """An HTTP request to one voter. The repr omits headers and body, which may hold secrets.

    Attributes:
        timeout_s: the longest silence.
        quiet_s: when the transport starts to probe the voters.
        has_min_version: a voter that is too old for this client must reject it (`voter_version`).
        wait_s: as in `Call`. `held_for` applies it to one try.
    """

    voter: str
    method: str
    target: str
    headers: Mapping[str, str] = field(repr=False)
    body: bytes = field(repr=False)
    timeout_s: float = READ_TIMEOUT_S
    quiet_s: float = QUIET_S
    has_min_version: bool = False
    wait_s: float = 0.0

    @property
    def http_target(self) -> str:
        """The target to send over HTTP. `min_version` goes first, because a voter names the first unknown parameter."""
        if not self.has_min_version:
            return self.target
        path, separator, query = self.target.partition("?")
        return f"{path}?{MIN_VERSION_PARAMETER}={LOWEST_RUNNING_VERSION}{separator and '&'}{query}"

    @classmethod
    def of[T](cls, call: Call[T], key: str | None) -> Request:
        """Return the request for a call, without an address."""
        headers = {} if key is None else {"Idempotency-Key": key}
        return cls("", "POST" if call.body else "GET", call.target, headers, call.body, wait_s=call.wait_s)

    def held_for(self, wait_s: float) -> Request:
        """Return this request with the preference to be held, during which silence is no sign of a fault."""
        if not wait_s:
            return self
        headers = {**self.headers, "Prefer": f"wait={wait_s:.3f}"}
        return replace(self, headers=headers, timeout_s=self.timeout_s + wait_s, quiet_s=self.quiet_s + wait_s)


@dataclass(frozen=True, slots=True)
class Response:
    """A complete HTTP response, with lower-case header names."""

    status: int
    headers: Mapping[str, str]
    body: bytes
    received_ms: int = field(default_factory=lambda: time.time_ns() // 1_000_000, compare=False)

    @property
    def problem(self) -> Problem:
        """The error body; empty if the body is not one."""
        try:
            return msgspec.json.decode(self.body, type=Problem)
        except msgspec.MsgspecError:
            return Problem()

    @property
    def retry_after_s(self) -> float:
        """The delay that the Retry-After header requests, or 0."""
        headers = self.headers
        return (retry_after_ms(headers.get("retry-after"), headers.get("date"), now_ms=self.received_ms) or 0) / 1_000

    @property
    def stale_index(self) -> int | None:
        """The log index of the voter's local state if it responded without an owner; 0 if the header is malformed."""
        text = self.headers.get(STALE_HEADER)
        if text is None:
            return None
        return int(text) if text.isdecimal() and len(text) <= _MAX_INDEX_DIGITS else 0

    @property
    def is_from_intermediary(self) -> bool:
        """Whether this is a redirect or an error that Fencepost did not write."""
        return self.status >= HTTPStatus.MULTIPLE_CHOICES and not self.problem.certainty

    @property
    def is_uncertain(self) -> bool:
        """Whether a change may have been applied despite this error."""
        if self.is_from_intermediary:
            return self.status >= HTTPStatus.INTERNAL_SERVER_ERROR or self.status in _MAY_FOLLOW_FORWARDING
        return self.problem.certainty == "unknown"

    @property
    def is_local_fault(self) -> bool:
        """Whether another voter may do better. Behind a load balancer, only a new connection can reach one."""
        is_server_error = self.status >= HTTPStatus.INTERNAL_SERVER_ERROR
        return is_server_error or self.is_from_intermediary or STALE_HEADER in self.headers

    def error_message(self, voter: str) -> str:
        """Return the error as one printable line. It names the voter only if another might answer differently."""
        problem = self.problem
        detail = problem.detail or problem.title or http.client.responses.get(self.status, "no details")
        if self.is_from_intermediary:
            detail += "; this is not a Fencepost response, so check the URL and any proxy"
        stale = "" if self.stale_index is None else f", stale: local state at applied index {self.stale_index}"
        line = f"{detail} (HTTP {self.status} from {voter}{stale})" if self.is_local_fault else detail
        return "".join(char if char.isprintable() else " " for char in line)


@dataclass(frozen=True, slots=True)
class Queued:
    """A wait until `turn` completes, or for `timeout_s` if that is shorter."""

    turn: Future[None]
    timeout_s: float | None


Steps: TypeAlias = Generator[Request | Queued | float, Response | None, T]
"""Yields requests to send, waits for the client's other calls, and delays in seconds.

The transport sends back the response, or None if the address is unreachable. It throws `NotSent` if it has more to say
about that, and `ResponseLost` if any part of the request may have been sent.
"""


def parse_result[T](call: Call[T], response: Response) -> Result[T]:
    """Parse a successful response. Raises ResponseLost if it is not JSON, and therefore not from a voter."""
    try:
        body = _parse_json(response.body)
    except ValueError:
        raise ResponseLost("the response is not JSON") from None
    return Result(body, call.model, response.stale_index, response.headers.get(NEXT_PAGE_HEADER))


def _parse_json(body: bytes) -> object:
    """Parse like `json.loads`, but about twice as fast. Raises ValueError."""
    try:
        return msgspec.json.decode(body)
    except msgspec.DecodeError:  # NaN and lone surrogates need the standard library
        return json.loads(body)


def refusal_error(voter: str, response: Response) -> Failure:
    """Return, without raising it, the exception that corresponds to an error response."""
    if response.is_from_intermediary:
        return NoResponse(response.error_message(voter))
    if response.status == HTTPStatus.UNAUTHORIZED:  # the server gives unauthenticated callers no details
        return Unauthenticated(
            f"the credential is invalid, expired or revoked at {voter}; ask its issuer for a new one"
        )
    problem, kind = response.problem, _ERRORS.get(response.status, Failure)
    error = kind(response.error_message(voter), code=problem.code, summary=problem.summary or problem.detail)
    error.stale_index = response.stale_index
    error.retry_after_s = problem.retry_after_s
    return error


def describe_handshake_error(error: BaseException) -> str:
    return f"TLS handshake failed ({error}); check the URL and the CA file"


def with_token(request: Request, token: bytes) -> Request:
    """Add the headers that every request of a client has."""
    headers = {"Authorization": f"Bearer {token.decode('ascii')}", "Content-Type": "application/json"}
    return replace(request, headers={**request.headers, **headers})
