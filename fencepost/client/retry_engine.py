"""The retry rules of every interface, without I/O.

Each try of a change has the same idempotency key. Once one may have taken effect, in this process or an earlier one,
only the result stored under that key settles the outcome. Any other refusal, such as "no owner" or one for a token that
was revoked in between, describes the latest try and proves nothing about the earlier ones.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from enum import IntEnum
from http import HTTPStatus
from typing import Final, TypeAlias

from fencepost.client import voter_version
from fencepost.client.messages import RELAYED_HEADER, NotSent, Request, Response, ResponseLost, Steps
from fencepost.failover.selector import VoterSelector

FIRST_BACKOFF_S: Final = 0.05
BACKOFF_FACTOR: Final = 1.3
"""Small, so that little time passes between the end of an election and the next try."""
MAX_BACKOFF_S: Final = 2.0
MAX_INTERACTIVE_BACKOFF_S: Final = 0.8
MIN_LAST_TRY_S: Final = 1.0
"""Time allowed to a try just before the deadline, which would otherwise turn "not done" into "unknown"."""
MAX_SPREAD_S: Final = 0.5
"""Changes that waited out a 429 resume within this long, so that the next 429 stops most before they are sent."""
QUIET_FACTOR: Final = 2
"""After each lost response, a call waits this much longer before it probes. Behind a load balancer, a hung voter also
counts against a slow request to a healthy one, and that request must finish in the end."""
_TEMPORARY: Final = frozenset(
    {HTTPStatus.TOO_MANY_REQUESTS, HTTPStatus.BAD_GATEWAY, HTTPStatus.SERVICE_UNAVAILABLE, HTTPStatus.GATEWAY_TIMEOUT}
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Limits:
    """How long a call is retried. No limit affects what a response means.

    Attributes:
        total_s: no round over the addresses starts later than this.
        try_s: how long a try waits if the selector finds no reason to abandon it.
        settle_s: a change is retried for at least this long after it first goes unanswered.
        is_interactive: a person waits. Every round is completed, and only a temporary fault leads to another, so that
            a stopped cluster or a wrong URL is reported at once.
    """

    total_s: float
    try_s: float
    settle_s: float = 0.0
    is_interactive: bool = False


class FaultKind(IntEnum):
    """Why a try had no result, from the least to the most informative."""

    UNREACHABLE = 0
    NOT_SENT = 1
    INTERMEDIARY = 2
    UNAUTHORIZED = 3
    NO_RESPONSE = 4
    UNAVAILABLE = 5
    STALE = 6
    REFUSED = 7


@dataclass(frozen=True, slots=True)
class Fault:
    """A try without a result. It has a `response`, or else a `reason` unless its address was unreachable."""

    kind: FaultKind
    url: str
    response: Response | None = None
    reason: str = ""


@dataclass(kw_only=True)
class Tries[T]:
    """One call, and what its tries have established.

    Attributes:
        request: without an address.
        parse: returns the result in a successful response, or raises ResponseLost.
        sent_before: the change may have been sent under its key before this call.
        accepts_stale: a round with a stale response is the last.
        exchange: sends one try.
        went_unanswered: a try of this call may have taken effect.
        is_refusal_stored: the cluster's result for the key is a refusal, so no try has had or will have an effect.
        is_result_lost: the cluster may have had a result for the key, and no longer knows.
        faults: those of the last round that reached any address.
    """

    request: Request
    parse: Callable[[Response], T]
    is_change: bool = False
    sent_before: bool = False
    accepts_stale: bool = False
    exchange: Callable[[Request], Steps[Response | None]] = voter_version.exchange
    went_unanswered: bool = field(default=False, init=False)
    is_refusal_stored: bool = field(default=False, init=False)
    is_result_lost: bool = field(default=False, init=False)
    faults: list[Fault] = field(default_factory=list, init=False)

    @property
    def is_unknown(self) -> bool:
        """Whether a change that has no result may have taken effect, or may still do so."""
        return (self.sent_before or self.went_unanswered) and not self.is_refusal_stored

    @property
    def cause(self) -> Fault:
        """The most informative fault: of stale responses the most recent state, and of others the last."""
        clearest = max(reversed(self.faults), key=lambda fault: fault.kind)
        if clearest.kind is FaultKind.STALE:
            return max((fault for fault in self.faults if fault.kind is FaultKind.STALE), key=_stale_index)
        return clearest

    def record_error(self, url: str, response: Response) -> Fault:
        """Update the outcome from an error or a stale response, and classify it."""
        kind, problem = _classify(response), response.problem
        if self.is_change and response.is_uncertain:
            self.went_unanswered = True
        if kind is FaultKind.REFUSED:
            self.is_result_lost = response.is_uncertain
            self.is_refusal_stored = problem.again is True and not self.is_result_lost
        return Fault(kind, url, response)


def _stale_index(fault: Fault) -> int:
    return (fault.response and fault.response.stale_index) or 0


def _classify(response: Response) -> FaultKind:
    if response.stale_index is not None:
        return FaultKind.STALE
    if response.is_from_intermediary:
        return FaultKind.INTERMEDIARY
    if response.status == HTTPStatus.UNAUTHORIZED:  # a lagging voter may not know a new credential yet
        return FaultKind.UNAUTHORIZED
    if response.status >= HTTPStatus.INTERNAL_SERVER_ERROR or response.status == HTTPStatus.TOO_MANY_REQUESTS:
        return FaultKind.UNAVAILABLE
    return FaultKind.REFUSED


Uniform: TypeAlias = Callable[[float, float], float]
"""Draws jitter, like `random.uniform`."""


class _Budget:
    """The time that a call has left."""

    def __init__(self, limits: Limits, mono_s: Callable[[], float]) -> None:
        self.limits = limits
        self._mono_s = mono_s
        self._started_s = mono_s()
        self._total_s = limits.total_s
        self._slept_s = 0.0
        self._is_settling = False

    @property
    def left_s(self) -> float:
        # Delays count in full, because a process that is stopping cuts them short.
        return self._total_s - max(self._mono_s() - self._started_s, self._slept_s)

    def next_try_s(self, wanted_wait_s: float) -> tuple[float, float]:
        """Return how long the next try may be held, and its timeout after that."""
        if self.limits.is_interactive:
            return wanted_wait_s, self.limits.try_s
        wait_s = max(0.0, min(wanted_wait_s, self.left_s))
        return wait_s, min(self.limits.try_s, max(self.left_s - wait_s, MIN_LAST_TRY_S))

    def extend_to_settle(self) -> None:
        """Leave at least `settle_s`, once."""
        if not self._is_settling:
            self._is_settling = True
            self._total_s += max(0.0, self.limits.settle_s - self.left_s)

    def sleep(self, delay_s: float) -> Steps[None]:
        self._slept_s += delay_s
        yield delay_s


class RetryEngine:
    """Plans the requests and delays of calls with one credential. Threads and forks share it without a lock."""

    def __init__(self, selector: VoterSelector, uniform: Uniform) -> None:
        self._selector = selector
        self._mono_s = selector.mono_s
        self._uniform = uniform
        self._throttle: tuple[float, list[Fault]] = (-math.inf, [])  # until when a 429 asked to wait, and that 429

    def run[T](self, tries: Tries[T], limits: Limits) -> Steps[T | None]:
        """Repeat rounds over the addresses, with backoff. Return the result, or None; `tries` then has the outcome."""
        budget = _Budget(limits, self._mono_s)
        backoff_s = FIRST_BACKOFF_S
        max_backoff_s = MAX_INTERACTIVE_BACKOFF_S if limits.is_interactive else MAX_BACKOFF_S
        may_start = yield from self._wait_out_throttle(tries, budget, -math.inf)
        while may_start:
            faults: list[Fault] = []
            result = yield from self._try_each_address(tries, budget, faults)
            if result is not None:
                return result
            if not tries.faults or any(fault.kind is not FaultKind.UNREACHABLE for fault in faults):
                tries.faults = faults
            delay_s = max(map(_requested_delay_s, faults)) + backoff_s * self._uniform(0.5, 1)
            if not _may_retry_help(tries, faults, limits) or delay_s >= budget.left_s:
                return None
            resume_s = self._mono_s() + delay_s
            yield from budget.sleep(delay_s)
            backoff_s = min(BACKOFF_FACTOR * backoff_s, max_backoff_s)
            may_start = yield from self._wait_out_throttle(tries, budget, resume_s)
        return None

    def _wait_out_throttle[T](self, tries: Tries[T], budget: _Budget, waited_until_s: float) -> Steps[bool]:
        """Delay a change for as long as a 429 has asked any change to wait; return False if that is too long."""
        while tries.is_change:
            until_s, faults = self._throttle
            wait_s = until_s - max(self._mono_s(), waited_until_s)
            if wait_s <= 0:
                break
            if wait_s >= budget.left_s:
                tries.faults = faults
                return False
            yield from budget.sleep(wait_s + self._uniform(0, MAX_SPREAD_S))
        return True

    def _try_each_address[T](self, tries: Tries[T], budget: _Budget, faults: list[Fault]) -> Steps[T | None]:
        """Return the first result of one round, or None. Append each try without a result to `faults`."""
        for url in self._selector.candidates():
            outcome = yield from self._try(tries, url, budget)
            if isinstance(outcome, Fault) and _needs_confirmation(tries, outcome):
                outcome = yield from self._try(tries, url, budget)
            if not isinstance(outcome, Fault):
                return outcome
            faults.append(outcome)
            if tries.went_unanswered:
                budget.extend_to_settle()
            if outcome.kind is FaultKind.REFUSED:
                break
            if _is_rate_limit(outcome):  # the owner enforces it, so another address would only repeat it
                until_s = self._mono_s() + _requested_delay_s(outcome)
                if tries.is_change and until_s > self._throttle[0]:
                    self._throttle = until_s, [outcome]
                break
            if not budget.limits.is_interactive and budget.left_s <= 0:
                break
        return None

    def _try[T](self, tries: Tries[T], url: str, budget: _Budget) -> Steps[T | Fault]:
        """Send the call once, and record what that shows about its outcome and about the address."""
        wait_s, timeout_s = budget.next_try_s(tries.request.wait_s)
        request = replace(tries.request, voter=url, timeout_s=timeout_s)
        try:
            response = yield from tries.exchange(request.held_for(wait_s))
            self._rank(url, response)
            if response is None:
                return Fault(FaultKind.UNREACHABLE, url)
            if response.status >= HTTPStatus.MULTIPLE_CHOICES or response.stale_index is not None:
                return tries.record_error(url, response)
            return tries.parse(response)
        except NotSent as error:
            self._selector.record_failure(url)
            return Fault(FaultKind.NO_RESPONSE if error.is_temporary else FaultKind.NOT_SENT, url, reason=str(error))
        except ResponseLost as error:
            self._selector.record_failure(url)
            tries.went_unanswered = tries.is_change
            tries.request = replace(tries.request, quiet_s=min(QUIET_FACTOR * tries.request.quiet_s, timeout_s))
            return Fault(FaultKind.NO_RESPONSE, url, reason=str(error))

    def _rank(self, url: str, response: Response | None) -> None:
        if response is None or response.is_local_fault:
            self._selector.record_failure(url)
        elif RELAYED_HEADER in response.headers:
            self._selector.record_follower(url)


def _needs_confirmation[T](tries: Tries[T], fault: Fault) -> bool:
    """Return whether a refusal may have just been stored. Not all are, so only its replay settles earlier tries."""
    is_new_refusal = fault.response is not None and fault.response.problem.again is False
    return is_new_refusal and tries.is_unknown and not tries.is_result_lost


def _is_rate_limit(fault: Fault) -> bool:
    is_429 = fault.response is not None and fault.response.status == HTTPStatus.TOO_MANY_REQUESTS
    return is_429 and fault.kind is FaultKind.UNAVAILABLE


def _requested_delay_s(fault: Fault) -> float:
    """Return a response's Retry-After. A 503 asks for a second only because the header cannot express less."""
    if fault.response is None:
        return 0.0
    delay_s = fault.response.retry_after_s
    return 0.0 if fault.response.status == HTTPStatus.SERVICE_UNAVAILABLE and delay_s <= 1 else delay_s


def _may_retry_help[T](tries: Tries[T], faults: list[Fault], limits: Limits) -> bool:
    """Return whether to follow a round that had these faults with another."""
    clearest = max(fault.kind for fault in faults)
    if clearest in {FaultKind.REFUSED, FaultKind.UNAUTHORIZED}:
        return False
    if clearest is FaultKind.STALE and tries.accepts_stale:
        return False
    if not limits.is_interactive or tries.went_unanswered:
        return True
    return any(_is_temporary(fault, is_change=tries.is_change) for fault in faults)


def _is_temporary(fault: Fault, *, is_change: bool) -> bool:
    if fault.kind in {FaultKind.NO_RESPONSE, FaultKind.STALE}:
        return True
    if fault.response is None or fault.response.status not in _TEMPORARY:
        return False
    # An election makes a read stale. A voter's 503 reports something that lasts, such as a worker that is down.
    return is_change or fault.kind is FaultKind.INTERMEDIARY or fault.response.problem.no_voter
