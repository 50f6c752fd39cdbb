"""The remote job engine: submits a job to an HTTP service, polls its status, and requests stops."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, Literal, Self
from urllib.parse import quote

import aiohttp

from fencepost.log import get_logger
from fencepost.worker.capability import LaunchCapability
from fencepost.worker.engine.base import NotNow, OutcomeUnknown, Proof, Refused, Trace, kept_of
from fencepost.worker.engine.dialling import Network
from fencepost.worker.engine.outgoing import HttpClient, forbidden, is_unsent, start_of, words_for
from fencepost.worker.engine.proxy import Proxy
from fencepost.worker.engine.remote_answer import (
    MAX_BODY_BYTES,
    Answer,
    Job,
    Missing,
    NoAnswer,
    demand_accepted,
    job_of,
    place_of,
)
from fencepost.worker.engine.secret_files import SecretFiles
from fencepost.worker.engine.webhook_answer import retry_after_ms
from fencepost.worker.engine.webhook_request import request_of
from fencepost.worker.outcome import Outcome, Receipt
from fencepost.worker.ports import Clock
from fencepost.worker.protocol import Claim, RemoteTarget, SecretName

SUBMISSION_KEY: Final = "X-Submission-Key"
FENCING_TOKEN: Final = "X-Fencing-Token"  # noqa: S105 - a header's name

Method = Literal["POST", "GET", "DELETE"]

_log = get_logger("worker.remote")


class _NotSent(NoAnswer):
    """The connection failed, so the request was definitely not sent."""


@dataclass(frozen=True, slots=True)
class Pace:
    """Intervals and timeouts for polling remote jobs.

    Attributes:
        first_s: the initial interval, unless the service requests one; it then doubles.
        most_s: the maximum interval, unless the rate limit requires a longer one.
        most_a_second: the approximate rate limit across all jobs; a poll costs about 1 ms of CPU.
        missing_s: see `Timing.engine_missing_s`.
        silent_s: see `Timing.engine_silent_s`.
        again_s: the interval for jobs whose outcome is unknown.
        most_asked: the maximum number of concurrent polls for such jobs.
    """

    first_s: float = 0.5
    most_s: float = 10.0
    most_a_second: float = 100.0
    missing_s: float = 60.0
    silent_s: float = 300.0
    again_s: float = 60.0
    most_asked: int = 32


class RemoteEngine:
    """Runs jobs on remote services. Implements `base.Engine`, as an async context manager.

    A job holds no connection between polls.

    Attributes:
        watched: the number of jobs being polled.
    """

    def __init__(
        self,
        secrets: SecretFiles,
        *,
        networks: Sequence[Network],
        clock: Clock,
        pace: Pace | None = None,
        proxy: Proxy | None = None,
    ) -> None:
        """Allow public addresses and `networks`."""
        self.clock = clock
        self.pace = pace or Pace()
        self._secrets = secrets
        self._networks = networks
        self._proxy = proxy
        self._asked: dict[tuple[str, int], tuple[float, asyncio.Task[Outcome | None]]] = {}
        self._asking = 0  # polls of lost jobs in flight
        self._taken_up = 0
        self.watched = 0

    async def __aenter__(self) -> Self:
        self._client = HttpClient(self._networks, self._proxy)
        return self

    async def __aexit__(self, *_: object) -> None:
        asking = [task for _, task in self._asked.values()]
        for task in asking:
            task.cancel()
        await asyncio.gather(*asking, return_exceptions=True)
        await self._client.close()

    async def submit(self, capability: LaunchCapability, claim: Claim) -> "RemoteJob":
        """POST a job once. If the response is lost, `observe` looks it up by submission key (see `base.Engine`)."""
        token = capability.spend(claim.binding.run_id, claim.binding.attempt)
        left_s = capability.void_from_s - self.clock.mono_s()
        if left_s <= 0:
            raise NotNow("the permit expired before the job was submitted")
        began_ms, pause_s, receipt = self.clock.wall_ms(), None, None
        try:
            answer, location = await self._send("POST", claim, token=token, within_s=left_s)
            demand_accepted(answer)
        except _NotSent as fault:
            raise NotNow(str(fault)) from None
        except NoAnswer as fault:
            _log.warning("acceptance_lost", run_id=claim.binding.run_id, attempt=claim.binding.attempt, why=str(fault))
            pause_s = min(fault.pause_s, self.pace.silent_s)
        else:
            receipt = Receipt(location or _by_key(claim), began_ms)
            pause_s = answer.pause_s
        kept = kept_of(claim)
        assert kept is not None, "engines get targets of their kind"
        return RemoteJob(self, kept, receipt, began_ms, pause_s=pause_s or 0.0)

    @property
    def round_s(self) -> float:
        """The time needed to poll every job once at the rate limit."""
        return self.watched / self.pace.most_a_second

    def reattach(self, trace: Trace) -> "RemoteJob | None":
        """Resume polling a job that may have been submitted earlier. First polls are staggered."""
        job = self._job_of(trace, pause_s=self._taken_up / self.pace.most_a_second)
        self._taken_up += job is not None
        return job

    def _job_of(self, trace: Trace, pause_s: float = 0.0) -> "RemoteJob | None":
        if trace.claim is None or trace.consumed_ms is None:
            return None
        receipt = None if trace.execution_id is None else Receipt(trace.execution_id, trace.consumed_ms)
        return RemoteJob(self, trace.claim, receipt, trace.consumed_ms, pause_s=pause_s)

    def ended_since(self, trace: Trace) -> Outcome | None:
        """Return a lost job's outcome if a background poll has found it; otherwise start a poll if one is due."""
        key, now_s = (trace.run_id, trace.attempt), self.clock.mono_s()
        since_s, asking = self._asked.get(key, (float("-inf"), None))
        if asking is not None and asking.done() and (outcome := asking.result()) is not None:
            del self._asked[key]
            return outcome
        is_open = asking is not None and not asking.done()
        if is_open or now_s - since_s < self.pace.again_s or self._asking >= self.pace.most_asked:
            return None
        job = self._job_of(trace)
        if job is not None:
            asking = asyncio.get_running_loop().create_task(job.ended())
            self._asked[key] = (now_s, asking)
            self._asking += 1
            asking.add_done_callback(self._answered)
        return None

    def _answered(self, _: object) -> None:
        self._asking -= 1

    def prove(self, _trace: Trace) -> Proof:
        """Return no proof: only the remote service knows whether the job is running."""
        return Proof("only the remote engine knows whether the job is running", alive=False)

    async def ask(self, claim: Claim, place: str) -> tuple[Job, float | None]:
        """Fetch a job's status, and the delay that the service requests before the next poll.

        Raises:
            Missing: the service does not know the job.
            NoAnswer: there was no usable response.
        """
        answer, _ = await self._send("GET", claim, place)
        return job_of(answer), answer.pause_s

    async def tell_to_stop(self, claim: Claim, place: str) -> None:
        """Send a stop request. The response is ignored: only the job's status confirms a stop."""
        with suppress(NoAnswer):
            await self._send("DELETE", claim, place)

    async def _send(
        self, method: Method, claim: Claim, place: str = "", *, token: int | None = None, within_s: float = float("inf")
    ) -> tuple[Answer, str | None]:
        """Send one request; return the response and the path in its `Location` header.

        Raises:
            Refused: a POST is invalid or its destination is blocked.
            NoAnswer: any other failure.
        """
        try:
            return await self._sent(method, claim, place, token=token, within_s=within_s)
        except Refused as fault:
            if method == "POST":
                raise
            raise NoAnswer(str(fault)) from None

    async def _sent(
        self, method: Method, claim: Claim, place: str, *, token: int | None, within_s: float
    ) -> tuple[Answer, str | None]:
        request = request_of(claim, self._secrets, now_ms=self.clock.wall_ms(), place=place)
        assert claim.endpoint is not None, "there is no request without one"
        limit_s = min(claim.endpoint.timeout_ms / 1000, within_s)
        request.headers[SUBMISSION_KEY] = _key_of(claim)
        if token is not None:
            request.headers[FENCING_TOKEN] = str(token)
        try:
            async with (
                asyncio.timeout(limit_s),
                # A separate connect timeout shows whether anything was sent.
                await self._client.send(method, request, connect_s=limit_s / 2) as response,
            ):
                body = await start_of(response.content, MAX_BODY_BYTES + 1)
                response.close()  # discard the rest of the body
        except aiohttp.ConnectionTimeoutError:
            raise _NotSent(f"{request.host}: no connection within {limit_s / 2:g} s") from None
        except TimeoutError:
            raise NoAnswer(f"{request.host}: no complete response within {limit_s:g} s") from None
        except (aiohttp.ClientError, OSError, ValueError) as fault:
            if (why := forbidden(fault)) is not None:
                raise Refused(f"{request.host}: {why}") from None
            kind = _NotSent if is_unsent(fault) else NoAnswer
            raise kind(f"{request.host}: {words_for(fault)}") from None
        is_secret = isinstance(claim.endpoint.url, SecretName)  # then no part of the URL may be stored or shown
        location = None if is_secret else place_of(response.headers.get("Location"), request.url)
        wait_ms = retry_after_ms(
            response.headers.get("Retry-After"), response.headers.get("Date"), now_ms=self.clock.wall_ms()
        )
        return Answer(request.host, response.status, body, request.hidden | self._client.secrets, wait_ms), location


class Doubt:
    """Decides when consecutive failed polls make a job's outcome unknown."""

    def __init__(self, pace: Pace, now_s: float) -> None:
        """`now_s` is the time of the last successful poll, or the start of polling."""
        self._pace = pace
        self._since_s = now_s
        self._missing_s: float | None = None

    def grow(self, fault: NoAnswer, now_s: float) -> None:
        """Record a failed poll. Raises OutcomeUnknown if the failures have lasted too long."""
        if not isinstance(fault, Missing):
            self._missing_s = None
        elif self._missing_s is None:
            self._missing_s = now_s
        if self._missing_s is not None and now_s - self._missing_s >= self._pace.missing_s:
            raise OutcomeUnknown(f"the remote engine cannot find the job: {fault}")
        if now_s - self._since_s >= self._pace.silent_s:
            raise OutcomeUnknown(f"no job status from the remote engine: {fault}")


class RemoteJob:
    """A job that was submitted, or may have been: implements `base.Work`."""

    def __init__(
        self, engine: RemoteEngine, claim: Claim, receipt: Receipt | None, began_ms: int, *, pause_s: float = 0.0
    ) -> None:
        """Prepare to poll a job.

        Args:
            claim: the claim without its body.
            receipt: holds the status path; without it, the job is looked up by submission key.
            began_ms: the submission time, from which the timeout counts.
            pause_s: the delay before the first poll.
        """
        self.receipt = receipt
        self._engine = engine
        self._claim = claim
        self._began_ms = began_ms
        self._place = _by_key(claim) if receipt is None else receipt.execution_id
        self._pause_s = pause_s
        self._now_s = engine.clock.mono_s
        self._to_end_s = self._now_s() + _left_s(claim, engine.clock.wall_ms() - began_ms)
        self._stop_asked = asyncio.Event()
        self._told: Literal["stopped", "timeout"] | None = None  # set once a stop request is sent

    def stop(self) -> None:
        """Make `observe` send a stop request to the service."""
        self._stop_asked.set()

    def release(self) -> None:
        """Do nothing: a remote job holds no local resources."""

    async def observe(self) -> Outcome | Receipt:
        """Poll until the job finishes (see `base.Work`). A result that precedes a stop request is kept."""
        self._engine.watched += 1
        try:
            return await self._observed()
        finally:
            self._engine.watched -= 1

    async def _observed(self) -> Outcome | Receipt:
        pace, doubt = self._engine.pace, Doubt(self._engine.pace, self._now_s())
        pause_s, next_s = self._pause_s, pace.first_s
        while True:
            await self._pause(pause_s)
            pause_s, next_s = next_s, min(next_s * 2, max(pace.most_s, self._engine.round_s))
            try:
                job, asked_s = await self._engine.ask(self._claim, self._place)
            except NoAnswer as fault:
                doubt.grow(fault, self._now_s())
                pause_s = max(pause_s, min(fault.pause_s, pace.silent_s))
            else:
                if job.state != "running":
                    return self._outcome(job)
                doubt = Doubt(pace, self._now_s())
                pause_s = pause_s if asked_s is None else max(asked_s, pace.first_s, self._engine.round_s)
                if self.receipt is None:
                    self.receipt, self._pause_s = Receipt(self._place, self._began_ms), pause_s
                    return self.receipt
            if self._told is None:
                self._told = self._reason_to_stop()
                next_s = next_s if self._told is None else pace.first_s
            if self._told is not None:
                await self._engine.tell_to_stop(self._claim, self._place)
                pause_s = min(pause_s, next_s)

    async def ended(self) -> Outcome | None:
        """Poll once; return the outcome, or None if the job is running or the poll fails."""
        try:
            job, _ = await self._engine.ask(self._claim, self._place)
        except NoAnswer:
            return None
        return None if job.state == "running" else self._outcome(job)

    async def _pause(self, length_s: float) -> None:
        """Sleep until the next poll, waking early for a new stop request or the job's timeout."""
        if self._told is not None:
            await asyncio.sleep(length_s)
            return
        with suppress(TimeoutError):
            async with asyncio.timeout(max(0.0, min(length_s, self._to_end_s - self._now_s()))):
                await self._stop_asked.wait()

    def _reason_to_stop(self) -> Literal["stopped", "timeout"] | None:
        if self._stop_asked.is_set():
            return "stopped"
        return "timeout" if self._now_s() >= self._to_end_s else None

    def _outcome(self, job: Job) -> Outcome:
        succeeded = job.state == "succeeded"
        by_us = " on request" if job.state == "stopped" and self._told is not None else ""
        said = f"the remote engine reports that the job {_PAST[job.state]}{by_us}"
        return Outcome(
            succeeded=succeeded,
            reason=None if succeeded else "timeout" if self._told == "timeout" else "remote",
            exit_code=None,
            ended_ms=self._engine.clock.wall_ms(),
            tail="" if succeeded else job.message,
            evidence=f"{said}: {' '.join(job.message.split())}".removesuffix(": "),
            before_stop=self._told == "timeout" or (self._told is None and job.state != "stopped"),
        )


_PAST: Final = {"succeeded": "succeeded", "failed": "failed", "stopped": "was stopped"}


def _left_s(claim: Claim, passed_ms: int) -> float:
    """Return the seconds left until the job's timeout; never more than the timeout, even if the clock stepped back."""
    assert isinstance(claim.target, RemoteTarget), "engines get targets of their kind"
    limit_ms = claim.target.timeout_ms
    return float("inf") if limit_ms is None else (limit_ms - max(0, passed_ms)) / 1000


def _key_of(claim: Claim) -> str:
    """Return the attempt's submission key, which is unique across clusters."""
    return f"{claim.binding.cluster_id}/{claim.binding.run_id}/{claim.binding.attempt}"


def _by_key(claim: Claim) -> str:
    """Return the query string that looks up a job by submission key."""
    return f"?submission={quote(_key_of(claim))}"
