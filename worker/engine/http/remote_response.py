"""Interprets the responses of a remote engine (`contracts/openapi/engine.yaml`)."""

from collections.abc import Collection
from dataclasses import dataclass, field
from typing import Final, Literal

import msgspec
from msgspec import Struct
from yarl import URL

from fencepost.worker.engine.base import Refused, TemporarilyRefused
from fencepost.worker.engine.http.webhook_response import redacted_excerpt

MAX_PATH_CHARS: Final = 256
MAX_BODY_BYTES: Final = 1 << 20
_ACCEPTED: Final = 202
_OK: Final = 200
_REQUEST_TIMEOUT: Final = 408
_TOO_MANY: Final = 429
_GONE: Final = frozenset({404, 410})
_NOT_STARTED: Final = frozenset({301, 307, 308, *range(400, 500)})
"""Not 302 or 303, which servers send after processing a POST (RFC 9110, 15.4.3 and 15.4.4)."""


class InconclusiveResponse(Exception):
    """The request yielded no information about the job. The message describes the failure."""

    def __init__(self, message: str, retry_after_s: float | None = None) -> None:
        """`retry_after_s` is the retry delay that the service requested; None is stored as 0."""
        super().__init__(message)
        self.retry_after_s = retry_after_s or 0.0


class JobNotFound(InconclusiveResponse):
    """The service does not currently know the job."""


class Job(Struct, frozen=True):
    """The body of a status response.

    Attributes:
        state: any state but `running` guarantees that the job has fully stopped and will not start.
        message: text for the operator.
    """

    state: Literal["running", "succeeded", "failed", "stopped"]
    message: str = ""


_job_decoder: Final = msgspec.json.Decoder(Job)


@dataclass(frozen=True, slots=True)
class EngineResponse:
    """An HTTP response from a remote engine.

    Attributes:
        hidden: the secrets to redact from the body.
    """

    host: str
    status: int
    body: bytes = field(repr=False)
    hidden: Collection[str] = field(repr=False)
    retry_after_ms: int | None

    def __str__(self) -> str:
        """Return the host, the status and an excerpt of the body with secrets redacted."""
        body = self.body.decode(errors="replace")
        return redacted_excerpt(f"{self.host} answered {self.status}: {body}".removesuffix(": "), self.hidden)

    @property
    def retry_after_s(self) -> float | None:
        return None if self.retry_after_ms is None else self.retry_after_ms / 1000


def require_accepted(response: EngineResponse) -> None:
    """Raise unless the response to a submission is 202 Accepted.

    Raises:
        TemporarilyRefused: the job was rate limited.
        Refused: the job was rejected.
        InconclusiveResponse: the job may have started; the response could be from an intermediary.
    """
    if response.status == _TOO_MANY:
        raise TemporarilyRefused(str(response), retry_after_ms=response.retry_after_ms)
    if response.status in _NOT_STARTED and response.status != _REQUEST_TIMEOUT:
        raise Refused(str(response), retry_after_ms=response.retry_after_ms)
    if response.status != _ACCEPTED:
        raise InconclusiveResponse(str(response), response.retry_after_s)


def parse_location(location: str | None, request_url: URL) -> str | None:
    """Return the status path from a `Location` header; None if it is invalid or on another origin.

    Requests carry the endpoint's secrets, so a response must not redirect them to another host.
    """
    if location is None or not location.isascii() or not location.isprintable():
        return None
    base = URL(str(request_url), encoded=True)
    try:
        found = base.join(URL(location, encoded=True))
        path = found.raw_path_qs if found.origin() == base.origin() else ""
    except ValueError:
        return None
    return path if 0 < len(path) <= MAX_PATH_CHARS else None


def parse_status(response: EngineResponse) -> Job:
    """Parse a status response and redact its message.

    Raises:
        JobNotFound: the service does not know the job.
        InconclusiveResponse: the response is an error or is malformed.
    """
    if response.status in _GONE:
        raise JobNotFound(str(response))
    if response.status != _OK:
        raise InconclusiveResponse(str(response), response.retry_after_s)
    if len(response.body) > MAX_BODY_BYTES:
        raise InconclusiveResponse(f"{response.host}: the status response is larger than {MAX_BODY_BYTES} bytes")
    try:
        job = _job_decoder.decode(response.body)
    except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
        raise InconclusiveResponse(f"{response} (not a valid job status)") from None
    return Job(job.state, redacted_excerpt(job.message, response.hidden))
