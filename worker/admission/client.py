"""The interface through which a worker calls the owner, and its errors."""

from collections.abc import Sequence
from http import HTTPStatus
from typing import Protocol

from fencepost.worker.protocol import Answer, Answers, Fences, Outputs, Permits, Poll, PollReply, Reports


class RequestFailed(Exception):
    """A request to the owner failed. Any message may be retried under a new sequence number.

    Attributes:
        retry_after_s: the delay that the server requested, if any.
        status: the HTTP status of a rejection, otherwise None.
    """

    def __init__(self, why: str, *, retry_after_s: float | None = None, status: int | None = None) -> None:
        super().__init__(why)
        self.retry_after_s = retry_after_s
        self.status = status

    @property
    def rejects_credential(self) -> bool:
        return self.status in {HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN}


class Unreachable(RequestFailed):
    """The request had no effect: each voter refused the connection or is not the owner."""


class ReplyLost(RequestFailed):
    """The request may have reached the owner; its effect is unknown until it is retried."""


class Rejected(RequestFailed):
    """The request had no effect: it was rejected as unauthorized or malformed, or because of load."""


class Admission(Protocol):
    """The owner's admission API. Each call sends one message and may raise RequestFailed.

    Batch calls are idempotent and return one answer per item, in order.
    """

    async def poll(self, message: Poll) -> PollReply:
        """Long-poll for claims, stop requests and output requests, for slightly more than `message.wait_s` at most."""
        ...

    async def permits(self, message: Permits) -> Sequence[Answer]:
        """Request launch permits. Repeating a reservation returns the same permit."""
        ...

    async def fences(self, message: Fences) -> Sequence[Answer]:
        """Request that no permit is ever granted for these attempts."""
        ...

    async def reports(self, message: Reports) -> Sequence[Answer]:
        """Report the progress or outcome of attempts."""
        ...

    async def exchange(self, message: Reports) -> Answers:
        """Like `reports`, with permit requests and a request for offers. The reply may leave both unanswered."""
        ...

    async def outputs(self, message: Outputs) -> Sequence[Answer]:
        """Send the job output that the owner requested."""
        ...
