"""Puts refusals on the trail: a summary a minute at most, however many there are, from every voter through the owner."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, Protocol

import msgspec
import structlog

from fencepost.cluster.errors import NotApplied, OutcomeUnknown
from fencepost.cluster.http.problem import Problem
from fencepost.cluster.http.refusals import Refusal, Refusals
from fencepost.runner.checkpoint.ops import REFUSED, Line, Note, Op
from fencepost.runner.checkpoint.ops.management_ops import LineFields
from fencepost.runner.checkpoint.ops.results import OpResult

EVERY_S: Final = 60.0
NOBODY: Final = "unknown"
"""The actor of what somebody without a valid credential tried."""

_log = structlog.get_logger("runner.refusals")


class Owner(Protocol):
    """The loop of this voter; `fencepost.runner.runner.Runner` fits."""

    @property
    def drives(self) -> bool:
        """Whether this voter owns."""
        ...

    def owner(self) -> str | None:
        """Return the owning voter's name as far as this one knows."""
        ...

    async def submit(self, op: Op) -> OpResult:
        """Enqueue one op; raises NotApplied or OutcomeUnknown."""
        ...


class RefusalTrail:
    """Gathers the refusals of one voter's listeners."""

    def __init__(self, *, name: str, owner: Owner, tell: Callable[[str, bytes], Awaitable[bool]]) -> None:
        """Wire it.

        Args:
            name: of this voter.
            owner: its loop.
            tell: hands bytes to another voter, whose `take` gets them; returns whether that worked.
        """
        self._name, self._owner, self._tell = name, owner, tell
        self._refusals = Refusals()
        self._any = asyncio.Event()

    def note(self, refusal: Refusal) -> None:
        """Take in one refusal."""
        self._refusals.note(refusal)
        self._any.set()

    async def run(self) -> None:
        """Write a summary a minute after a first refusal, until cancelled. What no owner takes goes into the next one."""
        while True:
            await self._any.wait()
            await asyncio.sleep(EVERY_S)
            self._any.clear()
            counted = self._refusals.take()
            if not await self._written(Note(tuple(self._line(*each) for each in counted))):
                for refusal, count in counted:
                    self._refusals.note(refusal, count)
                self._any.set()

    async def take(self, raw: bytes) -> None:
        """Write another voter's summary.

        Raises:
            Problem: it is none.
            NotApplied: this voter does not own, or it was not done.
            OutcomeUnknown: it may be done.
        """
        try:
            note = msgspec.msgpack.decode(raw, type=Note)
        except msgspec.MsgspecError as fault:
            raise Problem(400, "Bad Request", f"This is no summary of refusals: {fault}.", "not_done") from None
        await self._owner.submit(note)

    async def _written(self, note: Note) -> bool:
        owner = self._owner.owner()
        try:
            if self._owner.drives:
                await self._owner.submit(note)
                return True
            return owner is not None and await self._tell(owner, msgspec.msgpack.encode(note))
        except (NotApplied, OutcomeUnknown) as fault:
            _log.info("refusals are not on the trail yet", why=str(fault))
            return False

    def _line(self, refusal: Refusal, count: int) -> Line:
        times = "once" if count == 1 else f"{count} times"
        where = "several places" if refusal.address is None else refusal.address
        fields = LineFields(self._name, request=refusal.what, address=refusal.address, count=count)
        return Line(refusal.caller or NOBODY, REFUSED, f"{refusal.what}, {times} from {where}, at {self._name}", fields)
