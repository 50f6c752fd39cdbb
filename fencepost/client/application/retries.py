"""The calls of the public clients: their limits, and their outcomes as the exceptions in `errors`."""

import math
import secrets
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, replace
from functools import partial
from http import HTTPStatus
from typing import Final

from fencepost.client.application.call_queue import CallQueues
from fencepost.client.application.change_warnings import log_warnings
from fencepost.client.application.errors import (
    Conflict,
    NotDone,
    NotFound,
    OutcomeUnknown,
    QuotaExceeded,
    Refused,
    Unavailable,
)
from fencepost.client.messages import Queued, Request, Response, ResponseLost, Steps, parse_result, refusal_error
from fencepost.client.results import Result, UnexpectedResponse
from fencepost.client.retry_engine import (
    MAX_BACKOFF_S,
    MIN_LAST_TRY_S,
    Fault,
    FaultKind,
    Limits,
    RetryEngine,
    Tries,
    Uniform,
)
from fencepost.failover.selector import VoterSelector
from fencepost.models.calls import Call, Change
from fencepost.models.uuid7 import uuid7, uuid7_ms

MAX_TRY_S: Final = 10.0
_FINAL_FAULTS: Final = frozenset({FaultKind.REFUSED, FaultKind.UNAUTHORIZED})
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


@dataclass(slots=True)
class _Availability:
    """How a client's latest reads, or its latest changes, ended. A full disk or a rate limit stops only changes.

    Attributes:
        answered_s: when one last had a result or a final refusal.
        gave_up_s: when one last ended without either, because of `cause`.
    """

    answered_s: float = -math.inf
    gave_up_s: float = -math.inf
    cause: Fault | None = None

    def outage_s(self, queued_s: float, now_s: float) -> float:
        """Return how much of a wait since `queued_s` the cluster was unavailable for, rather than the client busy."""
        are_calls_failing = now_s - self.gave_up_s <= MAX_BACKOFF_S
        return now_s - max(queued_s, self.answered_s) if are_calls_failing else 0.0


class Retrier:
    """Plans the calls of one client. Threads and forks share it.

    Attributes:
        before_change: called before a change is sent.
    """

    def __init__(
        self,
        urls: Sequence[str],
        timeout_s: float,
        mono_s: Callable[[], float],
        uniform: Uniform,
        queues: CallQueues | None = None,
    ) -> None:
        """Start with the URLs in their given order. `timeout_s` limits each call. Without `queues`, none waits."""
        self.before_change: Callable[[], None] = lambda: None
        self.mono_s = mono_s
        self.selector = VoterSelector(urls, mono_s)
        self._engine = RetryEngine(self.selector, uniform)
        self._timeout_s = timeout_s
        self._queues = queues
        self._reads, self._changes = _Availability(), _Availability()

    def read[T](self, call: Call[T], within_s: float = math.inf) -> Steps[Result[T]]:
        """Fetch an up-to-date result within the client's timeout and `within_s`, or raise `NotDone`."""
        tries = Tries(request=Request.of(call, None), parse=partial(_decode, call))
        result = yield from self._run_in_turn(tries, within_s)
        if result is None:
            raise self._error(tries.cause)
        return result

    def change[T](self, call: Change[T], key: str | None, *, is_new: bool = False) -> Steps[T]:
        """Send a change, retrying under one idempotency key; return its result, or raise `NotDone` or `OutcomeUnknown`.

        None generates a key. A given `key` must be a UUIDv7, or this raises ValueError. Unless `is_new`, the change may
        have been sent under it before. The result's warnings are logged.
        """
        sent_before = key is not None and not is_new
        key = new_key() if key is None else checked_key(key)
        request = Request.of(call, key)
        tries = Tries(request=request, parse=partial(_decode, call), is_change=True, sent_before=sent_before)
        self.before_change()
        result = yield from self._run_in_turn(tries, math.inf)
        if result is not None:
            log_warnings(result.value)
            return result.value
        error = self._error(tries.cause)
        if not tries.is_unknown:
            raise error
        if not tries.is_result_lost:
            raise unsettled(key, error) from error
        raise OutcomeUnknown(str(error), key=key, code=error.code, status=error.status)

    def _run_in_turn[T](self, tries: Tries[T], within_s: float) -> Steps[T | None]:
        """Wait for the client's earlier calls, then retry this one. Only a read may have a finite `within_s`.

        The wait counts against the client's timeout only while the cluster is unavailable. Any number of calls can
        then succeed, and during an outage they all fail after one timeout instead of one for each turn.

        A held read needs no turn, and its hold does not count either. If too many are held, it is an ordinary read.
        """
        availability = self._changes if tries.is_change else self._reads
        held_total_s = min(self._timeout_s + tries.request.wait_s, within_s)
        if self._queues is None:
            return (yield from self._retry(tries, held_total_s, availability))
        queue, turn, queued_s = self._queues.current(), Future[None](), self.mono_s()
        try:
            if tries.request.wait_s:
                if queue.join_held(turn):
                    return (yield from self._retry(tries, held_total_s, availability))
                tries.request = replace(tries.request, wait_s=0.0)
            if queue.join(turn):
                return (yield from self._retry(tries, min(self._timeout_s, within_s), availability))
            yield Queued(turn, None if within_s == math.inf else max(within_s, MIN_LAST_TRY_S))
            if not turn.done():
                raise Unavailable("the client was busy with its earlier calls")
            now_s = self.mono_s()
            left_s = self._timeout_s - availability.outage_s(queued_s, now_s)
            if left_s <= 0 and availability.cause is not None:
                availability.gave_up_s = now_s
                tries.faults = [availability.cause]
                return None
            return (yield from self._retry(tries, min(left_s, within_s - (now_s - queued_s)), availability))
        finally:
            queue.leave(turn)

    def _retry[T](self, tries: Tries[T], total_s: float, availability: _Availability) -> Steps[T | None]:
        """Retry a call for `total_s`, and record how it ended."""
        result = yield from self._engine.run(tries, Limits(total_s=total_s, try_s=min(MAX_TRY_S, self._timeout_s / 2)))
        if result is not None or tries.cause.kind in _FINAL_FAULTS:
            availability.answered_s = self.mono_s()
        else:
            availability.cause = tries.cause
            availability.gave_up_s = self.mono_s()
        return result

    def _error(self, fault: Fault) -> NotDone:
        if fault.kind is FaultKind.UNREACHABLE:
            return Unavailable(f"cannot connect to {', '.join(self.selector.urls)}; check that a server runs")
        if fault.kind is FaultKind.STALE:
            return Unavailable(f"{fault.url} cannot reach the owner, so its data may be out of date")
        if fault.response is None:
            return Unavailable(f"{fault.url}: {fault.reason}")
        error = refusal_error(fault.url, fault.response)
        code = None if fault.kind is FaultKind.INTERMEDIARY else fault.response.problem.code
        if fault.kind in _FINAL_FAULTS:
            return refusal_of(str(error), code, fault.response.status)
        return Unavailable(str(error), code=code, status=fault.response.status)


def unsettled(key: str, error: NotDone) -> OutcomeUnknown:
    """Return the outcome of a change that may have been sent, and whose last try ended with `error`."""
    message = f"the change may have taken effect; repeat the call with key={key!r}. Last error: {error}"
    return OutcomeUnknown(message, key=key, code=error.code, status=error.status)


def _decode[T](call: Call[T], response: Response) -> Result[T]:
    """Parse a response and check its type; raises ResponseLost."""
    try:
        result = parse_result(call, response)
        _ = result.value
    except ResponseLost, UnexpectedResponse:
        raise ResponseLost("unreadable response; check the URL and the server's version") from None
    return result
