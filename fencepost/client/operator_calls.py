"""The calls of the CLI, console, MCP server and standard input: their limits, and their outcomes as `fencepost.errors`."""

from functools import partial
from http import HTTPStatus
from secrets import SystemRandom
from typing import Final

from fencepost.client.messages import (
    READ_TIMEOUT_S,
    InterruptedAfterSending,
    Request,
    ResponseLost,
    Steps,
    parse_result,
    refusal_error,
)
from fencepost.client.results import Result
from fencepost.client.retry_engine import Fault, FaultKind, Limits, RetryEngine, Tries
from fencepost.errors import BadRequest, Failure, NoResponse, StaleRead, Uncertain, Unprocessable
from fencepost.failover.selector import VoterSelector
from fencepost.models.calls import Change, Read

RETRY_TIMEOUT_S: Final = 10.0
UNREACHABLE_ADVICE: Final = "check that one is running and reachable from this host"


class OperatorCalls:
    """Plans calls for which a person waits."""

    def __init__(
        self,
        selector: VoterSelector,
        *,
        total_s: float,
        settle_s: float = 0.0,
        try_s: float | None = None,
        unreachable_advice: str = UNREACHABLE_ADVICE,
    ) -> None:
        """Take the times of `Limits`, and the fix to suggest if no voter accepts a connection."""
        self._engine = RetryEngine(selector, SystemRandom().uniform)
        self._limits = Limits(total_s=total_s, settle_s=settle_s, try_s=try_s or READ_TIMEOUT_S, is_interactive=True)
        self._unreachable = f"cannot connect to any voter at {', '.join(selector.urls)}; {unreachable_advice}"

    def read[T](self, call: Read[T], key: str | None = None, *, allow_stale: bool) -> Steps[Result[T]]:
        """Fetch a current result. With `allow_stale`, a round without one returns its most recent stale result.

        Raises:
            StaleRead: the only responses were stale.
            NoResponse: no voter gave a complete response.
            Failure: the request was refused.
        """
        tries = Tries(request=Request.of(call, key), parse=partial(parse_result, call), accepts_stale=allow_stale)
        result = yield from self._engine.run(tries, self._limits)
        if result is not None:
            return result
        cause = tries.cause
        if cause.kind is FaultKind.STALE and not allow_stale:
            raise self._stale_error(tries.faults)
        if cause.response is None or cause.response.status >= HTTPStatus.MULTIPLE_CHOICES:
            raise self._error(cause)
        try:
            return parse_result(call, cause.response)
        except ResponseLost as error:
            raise NoResponse(f"{cause.url}: {error}") from None

    def change[T](self, call: Change[T], key: str, *, sent_before: bool) -> Steps[Result[T]]:
        """Send a change under `key`, which with `sent_before` an earlier call or process may have sent.

        Raises:
            Failure: no try of this change had an effect, or will have one.
            Uncertain: one may.
        """
        request = Request.of(call, key)
        tries = Tries(request=request, parse=partial(parse_result, call), is_change=True, sent_before=sent_before)
        try:
            result = yield from self._engine.run(tries, self._limits)
        except KeyboardInterrupt as interrupt:
            if tries.is_unknown or isinstance(interrupt, InterruptedAfterSending):
                raise Uncertain(key, "interrupted") from interrupt
            raise
        if result is not None:
            return result
        error = self._error(tries.cause)
        # The key's stored result belongs to another request, so this one can never take effect.
        is_other_request = error.code == "key_reused" and not tries.went_unanswered
        if tries.is_result_lost:
            raise Uncertain(key, str(error), is_final=True) from error
        if tries.is_unknown and not is_other_request:
            raise unsettled(key, error, went_unanswered=tries.went_unanswered) from error
        if tries.cause.kind is FaultKind.UNAVAILABLE:
            raise Failure(f"not done: {error}", code=error.code)
        raise error

    def _error(self, fault: Fault) -> Failure:
        if fault.response is not None:
            return refusal_error(fault.url, fault.response)
        if fault.kind is FaultKind.UNREACHABLE:
            return NoResponse(self._unreachable)
        kind = Failure if fault.kind is FaultKind.NOT_SENT else NoResponse
        return kind(f"{fault.url}: {fault.reason}")

    def _stale_error(self, faults: list[Fault]) -> StaleRead:
        stale = ", ".join(fault.url for fault in faults if fault.kind is FaultKind.STALE)
        others = [fault for fault in faults if fault.kind not in {FaultKind.STALE, FaultKind.UNREACHABLE}]
        other = f"; another voter failed: {self._error(others[-1])}" if others else ""
        return StaleRead(f"{stale} cannot reach an owner, so the data may be out of date{other}")


def unsettled(key: str, error: Failure, *, went_unanswered: bool = False) -> Uncertain:
    """Return the outcome of a change that may have been sent, and whose last try ended with `error`."""
    if went_unanswered:
        return Uncertain(key, f"the change may have taken effect. Last error: {error}")
    reason = f"an earlier try with this key may have taken effect. This try failed: {error}"
    if isinstance(error, BadRequest | Unprocessable) or (error.code or "").startswith("no_such_"):
        reason += "; if the request is wrong, correct it and keep the key"
    return Uncertain(key, reason, refusal=error)
