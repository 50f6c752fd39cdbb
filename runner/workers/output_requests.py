"""Requests for job output, which is stored on workers. They are sent in poll responses.

They live in memory for one epoch; a reader retries after a failover.
"""

import asyncio
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from itertools import count
from typing import Final

from fencepost.worker.protocol import OutputPiece, OutputWanted, StreamName

MAX_PENDING: Final = 100
RESPONSE_TIMEOUT_S: Final = 5.0
_SENDS: Final = 2


class OutputUnavailable(Exception):
    """The output could not be fetched. The message is shown to the user."""


@dataclass(slots=True)
class _PendingRequest:
    worker: str
    wanted: OutputWanted
    answer: asyncio.Future[OutputPiece]
    is_sent: bool = False


@dataclass(slots=True)
class OutputRequests:
    """The pending output requests of one epoch."""

    _pending: dict[str, _PendingRequest] = field(default_factory=dict)
    _numbers: count[int] = field(default_factory=count)

    async def read(
        self,
        worker: str,
        epoch: int,
        attempt_key: tuple[str, int],
        stream: StreamName,
        offset: int,
        wake: Callable[[str], None],
        *,
        back: bool = False,
    ) -> OutputPiece:
        """Fetch a chunk of an attempt's output from its worker.

        The request is repeated once, because the worker may have abandoned the poll whose response carried it.

        Args:
            epoch: part of the request ID, so that responses to earlier owners never match.
            attempt_key: run ID and attempt number.
            wake: wakes the worker's held poll.
            back: read the chunk before `offset` instead of the one after it.

        Raises:
            OutputUnavailable: no response within `RESPONSE_TIMEOUT_S`, or too many pending requests.
        """
        if len(self._pending) >= MAX_PENDING:
            raise OutputUnavailable("too many concurrent output requests")
        wanted = OutputWanted(f"{epoch}.{next(self._numbers)}", *attempt_key, stream, offset, back)
        request = _PendingRequest(worker, wanted, asyncio.get_running_loop().create_future())
        self._pending[wanted.id] = request
        try:
            for _ in range(_SENDS):
                request.is_sent = False
                wake(worker)
                await asyncio.wait([request.answer], timeout=RESPONSE_TIMEOUT_S / _SENDS)
                if request.answer.done():
                    return request.answer.result()
            raise OutputUnavailable(f"worker {worker} did not respond within {RESPONSE_TIMEOUT_S:.0f} s")
        finally:
            del self._pending[wanted.id]

    def has_unsent(self, worker: str) -> bool:
        """Whether there are unsent requests for a worker."""
        return any(each.worker == worker and not each.is_sent for each in self._pending.values())

    def take_unsent(self, worker: str) -> list[OutputWanted]:
        """Return a worker's unsent requests and mark them as sent."""
        unsent = [each for each in self._pending.values() if each.worker == worker and not each.is_sent]
        for each in unsent:
            each.is_sent = True
        return [each.wanted for each in unsent]

    def deliver(self, worker: str, pieces: Iterable[OutputPiece]) -> None:
        """Deliver chunks to their readers, ignoring any that were requested from another worker."""
        for piece in pieces:
            request = self._pending.get(piece.id)
            if request is not None and request.worker == worker and not request.answer.done():
                request.answer.set_result(piece)
