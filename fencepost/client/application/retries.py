"""Address selection and automatic retries, without I/O.

The CLI hands an unknown outcome to its user. This client instead repeats the change under the same idempotency key.
Once one try may have taken effect, only the result stored under that key settles the outcome: any other refusal, such
as one for a token revoked in between, proves nothing about the earlier try.
"""

import math
import secrets
import ssl
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from http import HTTPStatus
from typing import Final, Generic, TypeVar

from fencepost.client import failover
from fencepost.client.application.errors import (
    ClientError,
    Conflict,
    NotDone,
    NotFound,
    OutcomeUnknown,
    QuotaExceeded,
    Refused,
    Unavailable,
)
from fencepost.client.failover import RELAYED_HEADER, STALE_HEADER, Request, Response, ResponseLost, Steps
from fencepost.client.older_voters import exchange
from fencepost.client.results import Result, UnexpectedResponse
from fencepost.models.calls import Call, Change
from fencepost.models.common import LOST_RESULT_CODES
from fencepost.models.uuid7 import uuid7, uuid7_ms

T = TypeVar("T")

FIRST_BACKOFF_S: Final = 0.05
MAX_BACKOFF_S: Final = 2.0
MAX_TRY_S: Final = 10.0
MIN_LAST_TRY_S: Final = 1.0
"""Time allowed to a try just before the deadline, which would otherwise turn "not done" into "unknown"."""
MAX_SPREAD_S: Final = 0.5
"""Changes that waited out a 429 resume within this long, so that the next 429 stops most before they are sent."""
AVOID_S: Final = 30.0
"""How long an address that failed is tried after those that relay to the owner."""
_REFUSALS: Final[dict[int, type[Refused]]] = {HTTPStatus.NOT_FOUND: NotFound, HTTPStatus.CONFLICT: Conflict}


def new_key() -> str:
    """Return a new idempotency key: a UUIDv7 of the current time, unique across threads and forks."""
    return uuid7(time.time_ns() // 1_000_000, secrets.SystemRandom())


def refusal_of(message: str, code: str | None, status: int) -> Refused:
    """Return the exception for a voter's final refusal."""
    kind = QuotaExceeded if code == "too_many_jobs" else _REFUSALS.get(status, Refused)
    return kind(message, code=code, status=status)


def checked_key(key: object) -> str:
    """Return a caller's idempotency key, or raise ValueError. A database may return a stored one as a UUID."""
    if uuid7_ms(str(key)) is None:
        raise ValueError("key must be a lower-case UUIDv7; use fencepost.new_key() or OutcomeUnknown.key")
    return str(key)


@dataclass
class _Tries(Generic[T]):
    """What the tries of one call have established.

    Attributes:
        key: the idempotency key; None for a read.
        maybe_done: some try of this change may have taken effect.
        is_confirming: a refusal was committed, and the next try fetches it as the key's stored result.
        cause: the most informative error so far.
        retry_after_s: the longest Retry-After of the current round.
    """

    call: Call[T]
    key: str | None
    deadline_s: float
    maybe_done: bool = False
    is_confirming: bool = False
    cause: NotDone | None = None
    retry_after_s: float = 0.0

    def record_loss(self, reason: str) -> None:
        """Record a sent try without a usable response: `cause` is Unavailable, and a change is possibly done."""
        self.maybe_done = self.key is not None
        self.cause = Unavailable(reason)

    def record_response(self, url: str, response: Response) -> Result[T] | None:
        """Return a successful result, or record why to try again and return None. Raises if the error is final.

        A stale response is retried. An unreadable or uncertain one makes a change count as possibly done.
        """
        if STALE_HEADER in response.headers:
            self.cause = Unavailable(f"{url} cannot reach the owner, so its data may be out of date")
        elif response.status >= HTTPStatus.MULTIPLE_CHOICES:
            self._record_error(url, response)
        else:
            try:
                result = failover.parse_result(self.call, response, invalid=UnexpectedResponse("not JSON"))
                _ = result.value
            except UnexpectedResponse:
                self.record_loss(f"{url} sent an unreadable response; check the URL and the server's version")
            else:
                return result
        return None

    def _record_error(self, url: str, response: Response) -> None:
        """Update `cause`, `retry_after_s` and `maybe_done` from an error response; raise if no retry can help.

        A possibly done change gets one more try if the server reports its refusal as new rather than replayed.
        """
        status, problem = response.status, response.problem
        message = str(failover.refusal_error(url, response))
        self.retry_after_s = max(self.retry_after_s, response.retry_after_s)
        self.maybe_done |= self.key is not None and failover.is_uncertain(response)
        if response.is_from_intermediary:
            if not isinstance(self.cause, Refused):  # a voter's own refusal is more informative
                self.cause = Unavailable(message, status=status)
            return
        if status >= HTTPStatus.INTERNAL_SERVER_ERROR or status == HTTPStatus.TOO_MANY_REQUESTS:
            self.cause = Unavailable(message, code=problem.code, status=status)
            return
        if problem.certainty == "unknown":
            raise OutcomeUnknown(message, key=self.key, code=problem.code, status=status)
        if self.maybe_done and problem.code in LOST_RESULT_CODES:  # older voters report these as `not_done`
            advice = "the change may have taken effect; check its effects, and use a new key only if it is still needed"
            raise OutcomeUnknown(f"{advice}. Last error: {message}", key=self.key, code=problem.code, status=status)
        self.cause = refusal_of(message, problem.code, status)
        if problem.again:
            raise self.cause
        if self.maybe_done and problem.again is False and not self.is_confirming:
            self.is_confirming = True
        elif status != HTTPStatus.UNAUTHORIZED:  # a lagging voter may not know a new credential yet
            raise self.final_error()

    def final_error(self) -> ClientError:
        """Return the last cause, which must exist, or `OutcomeUnknown` if a try may have taken effect."""
        cause = self.cause
        assert cause is not None
        if not self.maybe_done:
            return cause
        message = f"the change may have taken effect; repeat the call with key={self.key!r}. Last error: {cause}"
        unknown = OutcomeUnknown(message, key=self.key, code=cause.code, status=cause.status)
        unknown.__cause__ = cause
        return unknown


class Retrier:
    """Plans the requests of each call, and remembers which address to try first.

    Its only mutable state is hints updated by single assignments, so threads and forks share it without a lock.
    """

    def __init__(
        self,
        urls: Sequence[str],
        timeout_s: float,
        mono_s: Callable[[], float],
        uniform: Callable[[float, float], float],
    ) -> None:
        """Start with the URLs in their given order. `timeout_s` limits each call, and `uniform` draws the jitter."""
        self._uniform = uniform
        self.mono_s = mono_s
        self._timeout_s = timeout_s
        self._avoid_until_s = dict.fromkeys(urls, -math.inf)
        self._throttle = (-math.inf, "")  # until when a 429 asked to wait, and its message

    def read(self, call: Call[T], within_s: float = math.inf) -> Steps[Result[T]]:
        """Fetch an up-to-date result within the client's timeout and `within_s`, or raise `NotDone`."""
        return self._repeat(_Tries(call, None, self.mono_s() + min(self._timeout_s, within_s)))

    def change(self, call: Change[T], key: str | None, *, is_new: bool = False) -> Steps[T]:
        """Send a change, retrying under one idempotency key; return its result, or raise `NotDone` or `OutcomeUnknown`.

        None generates a key. A given `key` must be a UUIDv7, or this raises ValueError. Unless `is_new`, the change may
        have been sent under it before.
        """
        key = None if key is None else checked_key(key)
        tries = _Tries(
            call, key or new_key(), self.mono_s() + self._timeout_s, maybe_done=key is not None and not is_new
        )
        return (yield from self._repeat(tries)).value

    def _repeat(self, tries: _Tries[T]) -> Steps[Result[T]]:
        """Repeat rounds over the addresses with jittered exponential backoff, until a result or the deadline.

        Raises `tries.final_error()` if the next delay would reach the deadline.
        """
        backoff_s = FIRST_BACKOFF_S
        yield from self._wait_out_throttle(tries)
        while (result := (yield from self._try_each_address(tries))) is None:
            delay_s = tries.retry_after_s + backoff_s * self._uniform(0.5, 1)
            if self.mono_s() + delay_s >= tries.deadline_s:
                raise tries.final_error()
            yield delay_s
            backoff_s, tries.retry_after_s = min(2 * backoff_s, MAX_BACKOFF_S), 0.0
            yield from self._wait_out_throttle(tries)
        return result

    def _wait_out_throttle(self, tries: _Tries[T]) -> Steps[None]:
        """Delay a change for as long as a 429 has asked any of this client's changes to wait."""
        while tries.key is not None and (throttle := self._throttle)[0] > (now_s := self.mono_s()):
            if throttle[0] >= tries.deadline_s:
                tries.cause = Unavailable(throttle[1], code="too_many_requests", status=HTTPStatus.TOO_MANY_REQUESTS)
                raise tries.final_error()
            yield throttle[0] - now_s + self._uniform(0, MAX_SPREAD_S)

    def _try_each_address(self, tries: _Tries[T]) -> Steps[Result[T] | None]:
        """Try each address at most once, updating their order. Raises if all reachable ones reject the token.

        Returns the first result, or None. HTTP 429 or the deadline stops the round early.
        """
        statuses = set[int]()
        for url in sorted(self._avoid_until_s, key=self._avoid_until_s.__getitem__):
            response = yield from self._send(tries, url)
            self._rank(url, response)
            if response is not None:
                if (result := tries.record_response(url, response)) is not None:
                    return result
                if not response.is_from_intermediary:
                    statuses.add(response.status)
                if response.status == HTTPStatus.TOO_MANY_REQUESTS and tries.key is not None:
                    self._throttle = max(self._throttle, (self.mono_s() + response.retry_after_s, str(tries.cause)))
            # The owner enforces rate limits, so another address would only repeat the 429.
            if HTTPStatus.TOO_MANY_REQUESTS in statuses or self.mono_s() >= tries.deadline_s:
                return None
        if statuses == {HTTPStatus.UNAUTHORIZED} and isinstance(tries.cause, Refused):
            raise tries.final_error()
        return None

    def _send(self, tries: _Tries[T], url: str) -> Steps[Response | None]:
        """Yield one request for the caller to send; return its response, or None with the reason in `tries`."""
        timeout_s = min(MAX_TRY_S, self._timeout_s / 2, max(tries.deadline_s - self.mono_s(), MIN_LAST_TRY_S))
        call, headers = tries.call, {} if tries.key is None else {"Idempotency-Key": tries.key}
        request = Request(url, "POST" if call.body else "GET", call.target, headers, call.body, timeout_s)
        try:
            response = yield from exchange(request)
        except ResponseLost as lost:
            tries.record_loss(f"{url}: {lost}")
            return None
        except ssl.SSLError as error:  # in the handshake, so nothing was sent
            tries.cause = Unavailable(f"{url}: TLS handshake failed ({error}); check the URL and the CA file")
            return None
        if response is None and tries.cause is None:
            tries.cause = Unavailable(f"cannot connect to {', '.join(self._avoid_until_s)}; check that a server runs")
        return response

    def _rank(self, url: str, response: Response | None) -> None:
        """Move `url` back in the order of tries if it relayed the request, so that the owner ends up first.

        After no response, a 5xx, a proxy's error or stale data, it goes behind the working addresses for `AVOID_S`.
        """
        if (
            response is None
            or response.status >= HTTPStatus.INTERNAL_SERVER_ERROR
            or response.is_from_intermediary
            or STALE_HEADER in response.headers
        ):
            self._avoid_until_s[url] = self.mono_s() + AVOID_S
        elif RELAYED_HEADER in response.headers:
            self._avoid_until_s[url] = self.mono_s()
