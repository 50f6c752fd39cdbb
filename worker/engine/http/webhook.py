"""The webhook engine: sends one request per permitted attempt and never retries by itself."""

import asyncio
from collections.abc import Mapping, Sequence
from typing import Final, Self

import aiohttp

from fencepost.worker.capability import LaunchCapability
from fencepost.worker.engine.base import Liveness, Refused, WorkRef
from fencepost.worker.engine.http.address_filter import Network
from fencepost.worker.engine.http.outgoing import (
    HttpClient,
    Progress,
    blocked_reason,
    describe_error,
    is_local_fault,
    is_unsent,
    read_limited,
)
from fencepost.worker.engine.http.proxy import Proxy
from fencepost.worker.engine.http.webhook_request import Request, build_request
from fencepost.worker.engine.http.webhook_response import failure_outcome, response_outcome
from fencepost.worker.engine.outcome_table import Ending, StopCause, apply_verdict
from fencepost.worker.engine.secret_files import SecretFiles
from fencepost.worker.outcome import Outcome, Receipt, refused_outcome
from fencepost.worker.ports import Clock
from fencepost.worker.protocol import Claim, FailureReason

_ENDINGS: Final[Mapping[str | None, Ending]] = {
    "http": Ending.FAILED,
    "no_connection": Ending.NOT_STARTED,
    "refused": Ending.NOT_STARTED,
    "not_started": Ending.NOT_STARTED,
}


class WebhookEngine:
    """Sends webhooks. Implements `base.Engine`, as an async context manager."""

    def __init__(
        self, secrets: SecretFiles, *, networks: Sequence[Network], clock: Clock, proxy: Proxy | None = None
    ) -> None:
        """Configure access to public addresses and `networks`. The HTTP client opens in `__aenter__`."""
        self._secrets = secrets
        self._networks = networks
        self._proxy = proxy
        self._clock = clock

    async def __aenter__(self) -> Self:
        """Open the HTTP client."""
        self._client = HttpClient(self._networks, self._proxy)
        return self

    async def __aexit__(self, *_: object) -> None:
        """Close the HTTP client and its connections."""
        await self._client.close()

    async def submit(self, capability: LaunchCapability, claim: Claim) -> Delivery:
        """Spend the capability and build the signed request, which `observe` sends. Raises Refused if invalid."""
        capability.spend(claim.binding.run_id, claim.binding.attempt)
        if claim.endpoint is None:
            raise Refused("the claim names no endpoint")
        now_ms = self._clock.wall_ms()
        request = build_request(claim, self._secrets, now_ms=now_ms)
        timeout_s = claim.endpoint.timeout_ms / 1000
        return Delivery(
            self._client,
            request,
            self._clock,
            timeout_s=timeout_s,
            expires_at_s=capability.expires_at_s,
            began_ms=now_ms,
        )

    def reattach(self, _ref: WorkRef) -> None:
        """Return None: a request dies with the process that sends it."""

    def late_outcome(self, _ref: WorkRef) -> None:
        """Return None: the response to an interrupted request is lost."""

    def check_liveness(self, _ref: WorkRef) -> Liveness:
        """Report that the request is no longer in flight, but may have been received."""
        return Liveness("the endpoint may or may not have received it", alive=False)


class Delivery:
    """One HTTP request: implements `base.Work`."""

    def __init__(
        self,
        client: HttpClient,
        request: Request,
        clock: Clock,
        *,
        timeout_s: float,
        expires_at_s: float,
        began_ms: int,
    ) -> None:
        """Prepare an unsent request and its receipt. `timeout_s` is its timeout, `expires_at_s` its latest start."""
        self.receipt = Receipt(f"{request.method} {request.host}"[:256], began_ms)
        self._client = client
        self._request = request
        self._clock = clock
        self._timeout_s = timeout_s
        self._expires_at_s = expires_at_s
        self._progress = Progress()
        self._sending: asyncio.Timeout | None = None
        self._cause: StopCause | None = None

    def stop(self) -> None:
        """Abort the request, or prevent it from being sent, after a cancellation."""
        self._abort(StopCause.CANCEL)

    def interrupt(self) -> None:
        """Do the same because the worker is shutting down (see `base.InterruptibleWork`)."""
        self._abort(StopCause.SHUTDOWN)

    def _abort(self, cause: StopCause) -> None:
        self._cause = self._cause or cause
        self._expires_at_s = float("-inf")
        if self._sending is not None and not self._sending.expired():
            self._sending.reschedule(asyncio.get_running_loop().time())

    def release(self) -> None:
        """Do nothing: a finished delivery holds no resources."""

    async def observe(self) -> Outcome:
        """Send the request once and return the outcome. Cancellation closes the connection.

        Network errors are failed outcomes. After a stop or permit expiry, returns `not_started` without sending.
        """
        if self._clock.mono_s() > self._expires_at_s:
            why = "the attempt was stopped" if self._cause else "its permit expired"
            return self._decide(refused_outcome(f"not sent: {why}", self._clock.wall_ms(), job_at_fault=False))
        status: int | None = None
        try:
            async with (
                asyncio.timeout(self._timeout_s) as self._sending,
                await self._client.send(self._request.method, self._request, self._progress) as response,
            ):
                status = response.status
                body = await read_limited(response.content)
                response.close()  # discard the rest of the body
        except TimeoutError as fault:
            outcome = self._timeout_outcome(fault, status)
        except (aiohttp.ClientError, OSError, ValueError) as fault:
            outcome = self._error_outcome(fault, status)
        else:
            hidden = self._request.hidden | self._client.secrets
            outcome = response_outcome(status, response.headers, body, hidden=hidden, now_ms=self._clock.wall_ms())
        self._sending = None
        return self._decide(outcome)

    def _decide(self, observed: Outcome) -> Outcome:
        """Apply the outcome table. Without a complete response, the endpoint may or may not have acted."""
        ending = Ending.COMPLETED if observed.succeeded else _ENDINGS.get(observed.reason, Ending.NO_RESULT)
        return apply_verdict(observed, "webhook", ending, self._cause)

    def _timeout_outcome(self, fault: TimeoutError, status: int | None) -> Outcome:
        """Return the outcome of a request that its timeout or a stop request aborted."""
        if is_unsent(fault, self._progress):
            if self._cause:
                return refused_outcome("not sent: the attempt was stopped", self._clock.wall_ms(), job_at_fault=False)
            return self._failure_outcome("no_connection", f"no connection within {self._timeout_s:g} s", status)
        if self._cause:
            by = " by a shutdown of its worker" if self._cause is StopCause.SHUTDOWN else ""
            return self._failure_outcome("no_answer", f"stopped{by} before the endpoint responded", status)
        return self._failure_outcome("timeout", f"no complete response within {self._timeout_s:g} s", status)

    def _error_outcome(self, fault: Exception, status: int | None) -> Outcome:
        """Return a refusal for a blocked address or a local fault, or else a failure; none quotes a secret URL."""
        if (why := blocked_reason(fault)) is not None:
            return refused_outcome(f"{self._request.host}: {why}", self._clock.wall_ms())
        if is_local_fault(fault):
            message = f"{self._request.host}: {describe_error(fault)}"
            return refused_outcome(message, self._clock.wall_ms(), job_at_fault=False)
        reason: FailureReason = "no_connection" if is_unsent(fault, self._progress) else "no_answer"
        return self._failure_outcome(reason, describe_error(fault), status)

    def _failure_outcome(self, reason: FailureReason, message: str, status: int | None) -> Outcome:
        """Return a failed outcome, dated now, with the host prefixed to `message`."""
        message = f"{self._request.host}: {message}"
        return failure_outcome(reason, message, now_ms=self._clock.wall_ms(), http_status=status)
