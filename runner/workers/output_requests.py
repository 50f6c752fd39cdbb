"""Requests for job output, which is stored on workers. They are sent in poll responses.

They live in memory for one epoch; a reader retries after a failover.
"""

import asyncio
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from itertools import count
from typing import Final

from fencepost.worker.protocol import OutputPiece, OutputWanted, StreamName

MAX_OPEN: Final = 100
ANSWER_S: Final = 5.0


class NotRead(Exception):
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

    _open: dict[str, _PendingRequest] = field(default_factory=dict)
    _numbers: "count[int]" = field(default_factory=count)

    async def read(
        self,
        worker: str,
        epoch: int,
        of: tuple[str, int],
        stream: StreamName,
        offset: int,
        wake: Callable[[str], None],
        *,
        back: bool = False,
    ) -> OutputPiece:
        """Fetch a chunk of an attempt's output from its worker.

        Args:
            epoch: part of the request ID, so that responses to earlier owners never match.
            of: run ID and attempt number.
            wake: wakes the worker's held poll.
            back: read the chunk before `offset` instead of the one after it.

        Raises:
            NotRead: no response within `ANSWER_S`, or too many pending requests.
        """
        if len(self._open) >= MAX_OPEN:
            raise NotRead("too many concurrent output requests")
        wanted = OutputWanted(f"{epoch}.{next(self._numbers)}", *of, stream, offset, back)
        question = _PendingRequest(worker, wanted, asyncio.get_running_loop().create_future())
        self._open[wanted.id] = question
        wake(worker)
        try:
            async with asyncio.timeout(ANSWER_S):
                return await question.answer
        except TimeoutError:
            raise NotRead(f"worker {worker} did not respond within {ANSWER_S:.0f} s") from None
        finally:
            del self._open[wanted.id]

    def has_unsent(self, worker: str) -> bool:
        """Whether there are unsent requests for a worker."""
        return any(each.worker == worker and not each.is_sent for each in self._open.values())

    def take_unsent(self, worker: str) -> list[OutputWanted]:
        """Return a worker's unsent requests and mark them as sent."""
        news = [each for each in self._open.values() if each.worker == worker and not each.is_sent]
        for each in news:
            each.is_sent = True
        return [each.wanted for each in news]

    def answered(self, worker: str, pieces: Iterable[OutputPiece]) -> None:
        """Deliver chunks to their readers, ignoring any that were requested from another worker."""
        for piece in pieces:
            question = self._open.get(piece.id)
            if question is not None and question.worker == worker and not question.answer.done():
                question.answer.set_result(piece)
