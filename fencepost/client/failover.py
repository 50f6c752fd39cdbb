"""Failover and retry rules, without I/O.

A voter that refuses the connection has done nothing, so the next one is tried. Once any byte of a change may have been
sent, only a complete response determines its outcome. Without one the outcome is unknown, and the caller decides whether
to repeat the change with the same key. A read fails over after any lost or stale response.

An error without Fencepost's `certainty` field comes from an intermediary, such as a reverse proxy, and is never taken as
the cluster's answer.
"""

import http.client
import json
import time
from collections.abc import Callable, Generator, Mapping, Sequence
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Final, TypeAlias, TypeVar

import msgspec

from fencepost.client.older_voters import exchange
from fencepost.client.results import Result
from fencepost.errors import (
    BadRequest,
    Failure,
    Forbidden,
    NoResponse,
    StaleRead,
    Unauthenticated,
    Uncertain,
    Unprocessable,
)
from fencepost.models.calls import Call, Change, Read
from fencepost.models.common import LOST_RESULT_CODES
from fencepost.worker.protocol.retry_after import retry_after_ms

T = TypeVar("T")

STALE_HEADER: Final = "fencepost-stale"
NEXT_PAGE_HEADER: Final = "fencepost-next"
RELAYED_HEADER: Final = "fencepost-relayed"
MAX_RESPONSE_BYTES: Final = 64 << 20
CONNECT_TIMEOUT_S: Final = 3.0
READ_TIMEOUT_S: Final = 20.0
RETRY_TIMEOUT_S: Final = 10.0
"""How long a stale read, or a change that was definitely not done, is retried, for example during an election."""
RETRY_DELAY_S: Final = 0.3
"""Delay between two rounds over the voters."""
UNREACHABLE_ADVICE: Final = "check that one is running and reachable from this host"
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


class Problem(msgspec.Struct):
    """The fields of an RFC 9457 error body that the client uses."""

    title: str = ""
    detail: str = ""
    certainty: str = ""
    code: str | None = None
    summary: str | None = None
    again: bool | None = None


@dataclass(frozen=True, slots=True)
class Request:
    """An HTTP request to one voter. The repr omits headers and body, which may hold secrets."""

    voter: str
    method: str
    target: str
    headers: Mapping[str, str] = field(repr=False)
    body: bytes = field(repr=False)
    timeout_s: float = READ_TIMEOUT_S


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

    def error_message(self, voter: str) -> str:
        """Return the error as one printable line that names the voter."""
        problem = self.problem
        detail = problem.detail or problem.title or http.client.responses.get(self.status, "no details")
        if self.is_from_intermediary:
            detail += "; this is not a Fencepost response, so check the URL and any proxy"
        stale = "" if self.stale_index is None else f", stale: local state at applied index {self.stale_index}"
        line = f"{detail} (HTTP {self.status} from {voter}{stale})"
        return "".join(char if char.isprintable() else " " for char in line)


Steps: TypeAlias = Generator[Request | float, Response | None, T]
"""Yields requests to send and delays in seconds.

The transport sends back the response, or None if it could not connect and therefore sent nothing. If any part of the
request may have been sent, it throws `ResponseLost` or the interrupting exception instead.
"""


def read_steps(
    voters: Sequence[str],
    call: Read[T],
    mono_s: Callable[[], float],
    total_s: float = RETRY_TIMEOUT_S,
    step_s: float = RETRY_DELAY_S,
    *,
    key: str | None = None,
    allow_stale: bool = False,
    unreachable_advice: str = UNREACHABLE_ADVICE,
) -> Steps[Result[T]]:
    """Yield the requests and delays that fetch a current result, repeating stale reads for up to `total_s`.

    With `allow_stale`, one round without a current response ends with the most recent stale one instead.

    Raises:
        StaleRead: the only responses were stale.
        NoResponse: no voter gave a complete response.
        Failure: the request was refused.
    """
    started_s = mono_s()
    while True:
        outcome = yield from _read_each_voter(voters, call, key)
        if isinstance(outcome, Result):
            return outcome
        if not outcome.stale:
            raise outcome.error or NoResponse(_unreachable_message(voters, unreachable_advice))
        if allow_stale:
            voter = max(outcome.stale, key=lambda each: outcome.stale[each].stale_index or 0)
            return _read_result(call, voter, outcome.stale[voter])
        if mono_s() + step_s - started_s > total_s:
            other = "" if outcome.error is None else f"; another voter failed: {outcome.error}"
            raise StaleRead(f"{', '.join(outcome.stale)} cannot reach an owner, so the data may be out of date{other}")
        yield step_s


@dataclass(slots=True)
class _FailedRound:
    """The stale responses by voter, and the last other error, of a round without a current response."""

    stale: dict[str, Response] = field(default_factory=dict)
    error: Failure | None = None


def _read_each_voter(voters: Sequence[str], call: Read[T], key: str | None) -> Steps[Result[T] | _FailedRound]:
    """Ask each voter in turn until one gives a current result. Raises Failure on a current, permanent refusal."""
    headers = {} if key is None else {"Idempotency-Key": key}
    failed = _FailedRound()
    for voter in voters:
        try:
            response = yield from exchange(
                Request(voter, "POST" if call.body else "GET", call.target, headers, call.body)
            )
        except ResponseLost as lost:
            failed.error = NoResponse(f"{voter}: {lost}")
            continue
        if response is None:
            continue
        if response.stale_index is not None:
            failed.stale[voter] = response
            continue
        try:
            return _read_result(call, voter, response)
        except Failure as error:
            is_refusal = HTTPStatus.MULTIPLE_CHOICES <= response.status < HTTPStatus.INTERNAL_SERVER_ERROR
            if is_refusal and not _is_transient(response):
                raise
            failed.error = error
    return failed


def _read_result(call: Read[T], voter: str, response: Response) -> Result[T]:
    """Parse the response to a read; raise Failure if it is an error or not JSON."""
    if response.status >= HTTPStatus.MULTIPLE_CHOICES:
        raise refusal_error(voter, response)
    return parse_result(call, response, invalid=NoResponse(f"{voter}: the response is not JSON"))


def change_steps(
    voters: Sequence[str],
    call: Change[T],
    key: str,
    mono_s: Callable[[], float],
    total_s: float = RETRY_TIMEOUT_S,
    step_s: float = RETRY_DELAY_S,
    *,
    unreachable_advice: str = UNREACHABLE_ADVICE,
) -> Steps[Result[T]]:
    """Yield the requests and delays that send a change under `key`, retrying transient refusals for up to `total_s`.

    Raises:
        Failure: definitely not done: it was refused, or no voter accepted a connection.
        Uncertain: it was sent, and the response or stored result was lost, or the wait was interrupted.
    """
    started_s = mono_s()
    while True:
        outcome = yield from _try_each_voter(voters, call, key)
        if isinstance(outcome, Result):
            return outcome
        if outcome is None:
            raise Failure(_unreachable_message(voters, unreachable_advice))
        voter, refusal = outcome
        delay_s = max(step_s, refusal.retry_after_s)
        if mono_s() + delay_s - started_s > total_s:
            raise Failure(f"not done: {refusal.error_message(voter)}", code=refusal.problem.code)
        yield delay_s


def _try_each_voter(voters: Sequence[str], call: Change[T], key: str) -> Steps[Result[T] | tuple[str, Response] | None]:
    """Return the first success, or else the last transient refusal and its voter; None if none is reachable.

    Raises Uncertain as soon as the change may have been applied, and Failure on a permanent refusal.
    """
    last = unauthorized = None
    for voter in voters:
        try:
            response = yield from exchange(Request(voter, "POST", call.target, {"Idempotency-Key": key}, call.body))
        except (ResponseLost, KeyboardInterrupt) as lost:
            raise Uncertain(key, f"{voter}: {str(lost) or 'interrupted'}") from lost
        if response is None:
            continue
        if response.status < HTTPStatus.MULTIPLE_CHOICES:
            return parse_result(call, response, invalid=Uncertain(key, f"{voter}: the response is not JSON"))
        is_final = response.problem.code in LOST_RESULT_CODES  # older voters report two of these as `not_done`
        if is_final or is_uncertain(response):
            raise Uncertain(key, response.error_message(voter), is_final=is_final)
        if not _is_transient(response):
            raise refusal_error(voter, response)
        if response.status == HTTPStatus.UNAUTHORIZED and not response.is_from_intermediary:
            unauthorized = unauthorized or refusal_error(voter, response)
        else:
            last = voter, response
    if last is None and unauthorized is not None:
        raise unauthorized
    return last


def _unreachable_message(voters: Sequence[str], advice: str) -> str:
    return f"cannot connect to any voter at {', '.join(voters)}; {advice}"


def parse_result(call: Call[T], response: Response, invalid: Exception) -> Result[T]:
    """Parse a successful response. Raises `invalid` if it is not JSON, and therefore not from a voter."""
    try:
        body = _parse_json(response.body)
    except ValueError:
        raise invalid from None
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
            f"the credential is invalid, expired or revoked; ask its issuer for a new one (HTTP 401 from {voter})"
        )
    problem, kind = response.problem, _ERRORS.get(response.status, Failure)
    error = kind(response.error_message(voter), code=problem.code, summary=problem.summary or problem.detail)
    error.stale_index = response.stale_index
    return error


def is_uncertain(response: Response) -> bool:
    """Return whether a change may have been applied despite this error."""
    if response.is_from_intermediary:
        return response.status >= HTTPStatus.INTERNAL_SERVER_ERROR or response.status in _MAY_FOLLOW_FORWARDING
    return response.problem.certainty == "unknown"


def _is_transient(response: Response) -> bool:
    """Return whether a retry may succeed: the owner is absent or overloaded, the voter lags, or a proxy answered."""
    statuses = {HTTPStatus.UNAUTHORIZED, HTTPStatus.SERVICE_UNAVAILABLE, HTTPStatus.TOO_MANY_REQUESTS}
    return response.status in statuses or response.stale_index is not None or response.is_from_intermediary
