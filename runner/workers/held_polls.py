"""Long polls that wait until the owner has a claim or a stop for their worker."""

import asyncio
from dataclasses import dataclass, field


@dataclass(slots=True)
class HeldPoll:
    """The wake-up signal of a long poll.

    Attributes:
        changed: set when the worker's listing may have changed.
        due: respond immediately, for example because a newer poll has arrived.
    """

    changed: asyncio.Event = field(default_factory=asyncio.Event)
    due: bool = False

    def wake(self, *, answer: bool) -> None:
        """Wake the poll. With `answer`, it responds even if it has no new items."""
        self.due = self.due or answer
        self.changed.set()


class HeldPolls:
    """The wake-up signals of the long polls that the owner is keeping open, at most one per worker."""

    def __init__(self) -> None:
        self._polls: dict[str, HeldPoll] = {}

    def hold(self, worker: str) -> HeldPoll:
        """Register and return the wake-up signal of a worker's long poll, and make its earlier poll respond."""
        self.wake(worker, answer=True)
        poll = self._polls[worker] = HeldPoll()
        return poll

    def release(self, worker: str, poll: HeldPoll) -> None:
        """Unregister a finished long poll, unless a newer one has replaced it."""
        if self._polls.get(worker) is poll:
            del self._polls[worker]

    def wake(self, worker: str, *, answer: bool = False) -> None:
        """Wake a worker's held poll, if any. With `answer`, it responds even if it has no new items."""
        poll = self._polls.get(worker)
        if poll is not None:
            poll.wake(answer=answer)

    def wake_all(self) -> None:
        """Wake every held poll to check for new items, without forcing a response."""
        for poll in self._polls.values():
            poll.wake(answer=False)
