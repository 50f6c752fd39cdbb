"""The remote job engine: submits a job to an HTTP service, polls its status, and requests stops."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, Literal, Self
from urllib.parse import quote, unquote

import aiohttp

from fencepost.log import get_logger
from fencepost.worker.capability import LaunchCapability
from fencepost.worker.engine.base import Liveness, OutcomeUnknown, Refused, TemporarilyRefused, WorkRef
from fencepost.worker.engine.http.address_filter import Network
from fencepost.worker.engine.http.outgoing import (
    HttpClient,
    Progress,
    blocked_reason,
    describe_error,
    is_unsent,
    read_limited,
)
from fencepost.worker.engine.http.proxy import Proxy
from fencepost.worker.engine.http.remote_response import (
    MAX_BODY_BYTES,
    EngineResponse,
    InconclusiveResponse,
    Job,
    JobNotFound,
    parse_location,
    parse_status,
    require_accepted,
)
from fencepost.worker.engine.http.webhook_request import build_request
from fencepost.worker.engine.outcome_table import Ending, StopCause, apply_verdict
from fencepost.worker.engine.secret_files import SecretFiles
from fencepost.worker.outcome import Outcome, Receipt
from fencepost.worker.ports import Clock
from fencepost.worker.protocol import Claim, RemoteTarget, SecretName
from fencepost.worker.protocol.frozen_target import claim_to_store
from fencepost.worker.protocol.retry_after import retry_after_ms

SUBMISSION_KEY: Final = "X-Submission-Key"
FENCING_TOKEN: Final = "X-Fencing-Token"  # noqa: S105 - a header's name

Method = Literal["POST", "GET", "DELETE"]

_log = get_logger("worker.remote")


class _NotSent(InconclusiveResponse):
    """The connection failed, so the request was definitely not sent."""


@dataclass(frozen=True, slots=True)
class PollSettings:
    """Intervals and timeouts for polling remote jobs.

    Attributes:
        first_s: the initial interval, unless the service requests one; it then doubles.
        max_s: the maximum interval, unless the rate limit requires a longer one.
        max_per_second: the approximate rate limit across all jobs; a poll costs about 1 ms of CPU.
        missing_s: see `Timing.engine_missing_s`.
        silent_s: see `Timing.engine_silent_s`.
        recheck_s: the interval for jobs whose outcome is unknown.
        max_rechecks: the maximum number of concurrent polls for such jobs.
    """

    first_s: float = 0.5
    max_s: float = 10.0
    max_per_second: float = 100.0
    missing_s: float = 60.0
    silent_s: float = 300.0
    recheck_s: float = 60.0
    max_rechecks: int = 32


class RemoteEngine:
    """Runs jobs on remote services. Implements `base.Engine` and `base.Locator`, as an async context manager.

    A job holds no connection between polls.

    Attributes:
        polled_jobs: the number of jobs being polled.
    """

    def __init__(
        self,
        secrets: SecretFiles,
        *,
        networks: Sequence[Network],
        clock: Clock,
        polling: PollSettings | None = None,
        proxy: Proxy | None = None,
    ) -> None:
        """Configure access to public addresses and `networks`. The HTTP client opens in `__aenter__`."""
        self.clock = clock
        self.polling = polling or PollSettings()
        self._secrets = secrets
        self._networks = networks
        self._proxy = proxy
        self._rechecks: dict[tuple[str, int], tuple[float, asyncio.Task[Outcome | None]]] = {}
        self._rechecks_in_flight = 0  # polls of lost jobs in flight
        self._not_found_s: dict[tuple[str, int], float] = {}  # the time of each orphan's last failed lookup
        self._next_reattached_s = float("-inf")
        self.polled_jobs = 0

    async def __aenter__(self) -> Self:
        """Open the HTTP client."""
        self._client = HttpClient(self._networks, self._proxy)
        return self

    async def __aexit__(self, *_: object) -> None:
        """Cancel pending status rechecks and close the HTTP client; remote jobs keep running."""
        recheck = [task for _, task in self._rechecks.values()]
        for task in recheck:
            task.cancel()
        await asyncio.gather(*recheck, return_exceptions=True)
        await self._client.close()

    async def submit(self, capability: LaunchCapability, claim: Claim) -> RemoteJob:
        """POST a job once. If the response is lost, `observe` looks it up by submission key (see `base.Engine`).

        Spends the capability. Raises Refused or TemporarilyRefused if the job definitely did not start.
        """
        token = capability.spend(claim.binding.run_id, claim.binding.attempt)
        left_s = capability.expires_at_s - self.clock.mono_s()
        if left_s <= 0:
            raise TemporarilyRefused("the permit expired before the job was submitted")
        began_ms, delay_s, receipt = self.clock.wall_ms(), None, None
        try:
            response, location = await self._send("POST", claim, token=token, within_s=left_s)
            require_accepted(response)
        except _NotSent as fault:
            raise TemporarilyRefused(str(fault)) from None
        except InconclusiveResponse as fault:
            _log.warning("acceptance_lost", run_id=claim.binding.run_id, attempt=claim.binding.attempt, why=str(fault))
            delay_s = min(fault.retry_after_s, self.polling.silent_s)
        else:
            receipt = Receipt(location or lookup_query(claim), began_ms)
            delay_s = response.retry_after_s
        stored_claim = claim_to_store(claim)
        assert stored_claim is not None, "engines get targets of their kind"
        return RemoteJob(self, stored_claim, receipt, began_ms, delay_s=delay_s or 0.0)

    @property
    def poll_cycle_s(self) -> float:
        """The time needed to poll every job once at the rate limit."""
        return self.polled_jobs / self.polling.max_per_second

    def reattach(self, ref: WorkRef) -> RemoteJob | None:
        """Return a handle to an earlier job, or None if `ref` lacks its claim or launch time.

        Each successive handle delays its first poll further, to stagger them.
        """
        now_s = self.clock.mono_s()
        first_poll_s = max(now_s, self._next_reattached_s)
        job = self._rebuild_job(ref, delay_s=first_poll_s - now_s)
        if job is not None:
            self._next_reattached_s = first_poll_s + 1 / self.polling.max_per_second
        return job

    async def locate(self, ref: WorkRef) -> str | None:
        """Return the query for an orphan's job if the service knows it. A failure is remembered for `recheck_s`.

        The recorded status path is not used: the endpoint may have been edited, and at another service that path could
        be another job's. A submission key is unique.
        """
        key, now_s = (ref.run_id, ref.attempt), self.clock.mono_s()
        if ref.claim is None or now_s - self._not_found_s.get(key, float("-inf")) < self.polling.recheck_s:
            return None
        try:
            await self.fetch_status(ref.claim, lookup_query(ref.claim))
        except InconclusiveResponse:
            since_s = now_s - self.polling.recheck_s
            self._not_found_s = {each: at_s for each, at_s in self._not_found_s.items() if at_s > since_s} | {
                key: now_s
            }
            return None
        return lookup_query(ref.claim)

    def _rebuild_job(self, ref: WorkRef, delay_s: float = 0.0) -> RemoteJob | None:
        """Recreate a job's handle without resubmitting it; None if `ref` lacks the claim or the launch time."""
        if ref.claim is None or ref.consumed_ms is None:
            return None
        receipt = None if ref.execution_id is None else Receipt(ref.execution_id, ref.consumed_ms)
        return RemoteJob(self, ref.claim, receipt, ref.consumed_ms, delay_s=delay_s)

    def late_outcome(self, ref: WorkRef) -> Outcome | None:
        """Return a lost job's outcome if a background poll has found it; otherwise start a poll if one is due."""
        key, now_s = (ref.run_id, ref.attempt), self.clock.mono_s()
        since_s, recheck = self._rechecks.get(key, (float("-inf"), None))
        if recheck is not None and recheck.done() and (outcome := recheck.result()) is not None:
            del self._rechecks[key]
            return outcome
        is_open = recheck is not None and not recheck.done()
        if is_open or now_s - since_s < self.polling.recheck_s or self._rechecks_in_flight >= self.polling.max_rechecks:
            return None
        job = self._rebuild_job(ref)
        if job is not None:
            recheck = asyncio.get_running_loop().create_task(job.poll_outcome())
            self._rechecks[key] = (now_s, recheck)
            self._rechecks_in_flight += 1
            recheck.add_done_callback(self._on_recheck_done)
        return None

    def _on_recheck_done(self, _: object) -> None:
        """Free a slot for another concurrent recheck."""
        self._rechecks_in_flight -= 1

    def check_liveness(self, _ref: WorkRef) -> Liveness:
        """Return no proof: only the remote service knows whether the job is running."""
        return Liveness("only the remote engine knows whether the job is running", alive=False)

    async def fetch_status(self, claim: Claim, status_path: str) -> tuple[Job, float | None]:
        """Fetch a job's status, and the delay that the service requests before the next poll.

        Raises:
            JobNotFound: the service does not know the job.
            InconclusiveResponse: there was no usable response.
        """
        response, _ = await self._send("GET", claim, status_path)
        return parse_status(response), response.retry_after_s

    async def request_stop(self, claim: Claim, status_path: str) -> None:
        """Send a stop request. The response is ignored: only the job's status confirms a stop."""
        with suppress(InconclusiveResponse):
            await self._send("DELETE", claim, status_path)

    async def _send(
        self,
        method: Method,
        claim: Claim,
        status_path: str = "",
        *,
        token: int | None = None,
        within_s: float = float("inf"),
    ) -> tuple[EngineResponse, str | None]:
        """Send one request; return the response and the path in its `Location` header.

        Raises:
            Refused: a POST is invalid or its destination is blocked.
            InconclusiveResponse: any other failure.
        """
        try:
            return await self._request(method, claim, status_path, token=token, within_s=within_s)
        except Refused as fault:
            if method == "POST":
                raise
            raise InconclusiveResponse(str(fault)) from None

    async def _request(
        self, method: Method, claim: Claim, status_path: str, *, token: int | None, within_s: float
    ) -> tuple[EngineResponse, str | None]:
        """Send one signed request, with any fencing `token`; return the response and its Location, if safe to store.

        Raises Refused if it is invalid or blocked, _NotSent if it was never sent, and InconclusiveResponse for other failures.
        """
        request = build_request(claim, self._secrets, now_ms=self.clock.wall_ms(), status_path=status_path)
        assert claim.endpoint is not None, "there is no request without one"
        timeout_s = min(claim.endpoint.timeout_ms / 1000, within_s)
        request.headers[SUBMISSION_KEY] = _submission_key(claim)
        if token is not None:
            request.headers[FENCING_TOKEN] = str(token)
        progress = Progress()
        try:
            async with (
                asyncio.timeout(timeout_s),
                await self._client.send(method, request, progress, connect_s=timeout_s / 2) as response,
            ):
                body = await read_limited(response.content, MAX_BODY_BYTES + 1)
                response.close()  # discard the rest of the body
        except TimeoutError as fault:
            if is_unsent(fault, progress):
                raise _NotSent(f"{request.host}: no connection within {timeout_s / 2:g} s") from None
            raise InconclusiveResponse(f"{request.host}: no complete response within {timeout_s:g} s") from None
        except (aiohttp.ClientError, OSError, ValueError) as fault:
            if (why := blocked_reason(fault)) is not None:
                raise Refused(f"{request.host}: {why}") from None
            kind = _NotSent if is_unsent(fault, progress) else InconclusiveResponse
            raise kind(f"{request.host}: {describe_error(fault)}") from None
        is_secret = isinstance(claim.endpoint.url, SecretName)  # then no part of the URL may be stored or shown
        location = None if is_secret else parse_location(response.headers.get("Location"), request.url)
        if location is not None and any(each in location or each in unquote(location) for each in request.secrets):
            location = None  # keep the secret out of the execution ID, and poll by submission key instead
        wait_ms = retry_after_ms(
            response.headers.get("Retry-After"), response.headers.get("Date"), now_ms=self.clock.wall_ms()
        )
        return EngineResponse(
            request.host, response.status, body, request.hidden | self._client.secrets, wait_ms
        ), location


class PollFailures:
    """Decides when consecutive failed polls make a job's outcome unknown."""

    def __init__(self, polling: PollSettings, now_s: float) -> None:
        """`now_s` is the time of the last successful poll, or the start of polling."""
        self._polling = polling
        self._since_s = now_s
        self._missing_s: float | None = None

    def record(self, fault: InconclusiveResponse, now_s: float) -> None:
        """Record a failed poll; raise OutcomeUnknown after `missing_s` of JobNotFound or `silent_s` of any failure."""
        if not isinstance(fault, JobNotFound):
            self._missing_s = None
        elif self._missing_s is None:
            self._missing_s = now_s
        if self._missing_s is not None and now_s - self._missing_s >= self._polling.missing_s:
            raise OutcomeUnknown(f"the remote engine cannot find the job: {fault}")
        if now_s - self._since_s >= self._polling.silent_s:
            raise OutcomeUnknown(f"no job status from the remote engine: {fault}")


class RemoteJob:
    """A job that was submitted, or may have been: implements `base.Work`."""

    def __init__(
        self, engine: RemoteEngine, claim: Claim, receipt: Receipt | None, began_ms: int, *, delay_s: float = 0.0
    ) -> None:
        """Prepare to poll a job.

        Args:
            claim: the claim without its body.
            receipt: holds the status path; without it, the job is looked up by submission key.
            began_ms: the submission time, from which the timeout counts.
            delay_s: the delay before the first poll.
        """
        self.receipt = receipt
        self.was_seen_running = False
        self._engine = engine
        self._claim = claim
        self._began_ms = began_ms
        self._status_path = lookup_query(claim) if receipt is None else receipt.execution_id
        self._first_delay_s = delay_s
        self._now_s = engine.clock.mono_s
        self._deadline_s = self._now_s() + _time_left_s(claim, engine.clock.wall_ms() - began_ms)
        self._stop_requested = asyncio.Event()
        self._stop_reason: StopCause | None = None  # set once a stop request is sent

    def stop(self) -> None:
        """Make `observe` send a stop request to the service."""
        self._stop_requested.set()

    def release(self) -> None:
        """Do nothing: a remote job holds no local resources."""

    async def observe(self) -> Outcome | Receipt:
        """Poll until the job finishes (see `base.Work`). A success is kept, even after a stop request.

        Counts in the engine's `polled_jobs` meanwhile. Returns early with a late receipt; may raise OutcomeUnknown.
        """
        self._engine.polled_jobs += 1
        try:
            return await self._poll_until_done()
        finally:
            self._engine.polled_jobs -= 1

    async def _poll_until_done(self) -> Outcome | Receipt:
        """Poll with backoff, sending stop requests when needed; return the outcome or a late receipt.

        Raises OutcomeUnknown if the service stays unreachable, or cannot find the job, for too long.
        """
        polling, failures = self._engine.polling, PollFailures(self._engine.polling, self._now_s())
        delay_s, next_s = self._first_delay_s, polling.first_s
        while True:
            await self._wait_for_next_poll(delay_s)
            delay_s, next_s = next_s, min(next_s * 2, max(polling.max_s, self._engine.poll_cycle_s))
            try:
                job, requested_s = await self._engine.fetch_status(self._claim, self._status_path)
            except InconclusiveResponse as fault:
                failures.record(fault, self._now_s())
                delay_s = max(delay_s, min(fault.retry_after_s, polling.silent_s))
            else:
                if job.state != "running":
                    return self._outcome_from_status(job)
                self.was_seen_running = True
                failures = PollFailures(polling, self._now_s())
                delay_s = (
                    delay_s if requested_s is None else max(requested_s, polling.first_s, self._engine.poll_cycle_s)
                )
                if self.receipt is None:
                    self.receipt, self._first_delay_s = Receipt(self._status_path, self._began_ms), delay_s
                    return self.receipt
            if self._stop_reason is None:
                self._stop_reason = self._reason_to_stop()
                next_s = next_s if self._stop_reason is None else polling.first_s
            if self._stop_reason is not None:
                await self._engine.request_stop(self._claim, self._status_path)
                delay_s = min(delay_s, next_s)

    async def poll_outcome(self) -> Outcome | None:
        """Poll once; return the outcome, or None if the job is running or the poll fails."""
        try:
            job, _ = await self._engine.fetch_status(self._claim, self._status_path)
        except InconclusiveResponse:
            return None
        return None if job.state == "running" else self._outcome_from_status(job)

    async def _wait_for_next_poll(self, delay_s: float) -> None:
        """Sleep until the next poll, waking early for a new stop request or the job's timeout."""
        if self._stop_reason is not None:
            await asyncio.sleep(delay_s)
            return
        with suppress(TimeoutError):
            async with asyncio.timeout(max(0.0, min(delay_s, self._deadline_s - self._now_s()))):
                await self._stop_requested.wait()

    def _reason_to_stop(self) -> StopCause | None:
        """Return why the job must be stopped now, if it must; a cancellation takes precedence over the timeout."""
        if self._stop_requested.is_set():
            return StopCause.CANCEL
        return StopCause.TIMEOUT if self._now_s() >= self._deadline_s else None

    def _outcome_from_status(self, job: Job) -> Outcome:
        """Return a finished job's outcome, dated now. A service reports a job that gave up as `stopped`."""
        succeeded, cause = job.state == "succeeded", self._stop_reason
        by_us = " on request" if job.state == "stopped" and cause is not None else ""
        if job.state == "stopped" and cause is None:
            # An earlier incarnation may have requested the stop. If the run was not cancelled, the attempt fails.
            cause = StopCause.CANCEL
        summary = f"the remote engine reports that the job {_PAST[job.state]}{by_us}"
        observed = Outcome(
            succeeded=False,
            reason="remote",
            exit_code=None,
            ended_ms=self._engine.clock.wall_ms(),
            tail="" if succeeded else job.message,
            evidence=f"{summary}: {' '.join(job.message.split())}".removesuffix(": "),
        )
        return apply_verdict(observed, "remote", Ending.COMPLETED if succeeded else Ending.FAILED, cause)


_PAST: Final = {"succeeded": "succeeded", "failed": "failed", "stopped": "was stopped"}


def _time_left_s(claim: Claim, elapsed_ms: int) -> float:
    """Return the seconds left until the job's timeout; never more than the timeout, even if the clock stepped back."""
    assert isinstance(claim.target, RemoteTarget), "engines get targets of their kind"
    limit_ms = claim.target.timeout_ms
    return float("inf") if limit_ms is None else (limit_ms - max(0, elapsed_ms)) / 1000


def _submission_key(claim: Claim) -> str:
    """Return the attempt's submission key, which is unique across clusters."""
    return f"{claim.binding.cluster_id}/{claim.binding.run_id}/{claim.binding.attempt}"


def lookup_query(claim: Claim) -> str:
    """Return the query string that looks up a job by submission key."""
    return f"?submission={quote(_submission_key(claim))}"
