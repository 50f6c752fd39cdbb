"""Writes rejected requests to the audit log through the owner, as at most one summary per voter per minute."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, Protocol

import msgspec
import structlog

from fencepost.cluster.errors import NotApplied, OutcomeUnknown
from fencepost.cluster.http.problem import Problem
from fencepost.cluster.http.refusals import Refusal, RefusalCounter
from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.management_ops import REFUSED, Line, LineFields, Note
from fencepost.runner.checkpoint.ops.results import OpResult

SUMMARY_INTERVAL_S: Final = 60.0
UNKNOWN_ACTOR: Final = "unknown"
"""The audit log actor for unauthenticated requests."""

_log = structlog.get_logger("runner.refusals")


class Owner(Protocol):
    """The part of `fencepost.runner.runner.Runner` that auditing needs."""

    @property
    def is_owner(self) -> bool:
        """Whether this voter is the owner."""
        ...

    def owner(self) -> str | None:
        """Return the owning voter's name as far as this one knows."""
        ...

    async def submit(self, op: Op) -> OpResult:
        """Queue one operation and wait for its result; raises `NotApplied` or `OutcomeUnknown`."""
        ...


class RefusalAuditor:
    """Collects and audits the requests that one voter's listeners reject."""

    def __init__(self, *, name: str, owner: Owner, send_summary: Callable[[str, bytes], Awaitable[bool]]) -> None:
        """`send_summary` sends a summary to the named voter's `receive_summary` and returns whether that succeeded."""
        self._name, self._owner, self._send_summary = name, owner, send_summary
        self._refusals = RefusalCounter()
        self._has_refusals = asyncio.Event()

    def note(self, refusal: Refusal) -> None:
        """Count a rejected request in memory, and wake `run` to include it in the next audit log summary."""
        self._refusals.note(refusal)
        self._has_refusals.set()

    async def run(self) -> None:
        """Write a summary one minute after each first rejection, until cancelled. Unwritten counts carry over."""
        while True:
            await self._has_refusals.wait()
            await asyncio.sleep(SUMMARY_INTERVAL_S)
            self._has_refusals.clear()
            counted = self._refusals.take()
            if not await self.try_write(Note(tuple(self._audit_line(*each) for each in counted))):
                for refusal, count in counted:
                    self._refusals.note(refusal, count)
                self._has_refusals.set()

    async def receive_summary(self, raw: bytes) -> None:
        """Write another voter's summary, or other note, to the audit log.

        Raises:
            Problem: the summary is invalid.
            NotApplied: it was not written, for example because this voter is not the owner.
            OutcomeUnknown: it may have been written.
        """
        try:
            note = msgspec.msgpack.decode(raw, type=Note)
        except msgspec.MsgspecError as error:
            raise Problem(400, "Bad Request", f"Invalid summary of rejected requests: {error}.", "not_done") from None
        await self._owner.submit(note)

    async def try_write(self, note: Note) -> bool:
        """Submit the audit note as owner or send it to the owner; return whether that was confirmed."""
        owner = self._owner.owner()
        try:
            if self._owner.is_owner:
                await self._owner.submit(note)
                return True
            return owner is not None and await self._send_summary(owner, msgspec.msgpack.encode(note))
        except (NotApplied, OutcomeUnknown) as error:
            _log.info("events not yet written to the audit log", why=str(error))
            return False

    def _audit_line(self, refusal: Refusal, count: int) -> Line:
        """Build the audit log line for `count` identical rejected requests."""
        times = "once" if count == 1 else f"{count} times"
        where = "several places" if refusal.address is None else refusal.address
        fields = LineFields(self._name, request=refusal.what, address=refusal.address, count=count)
        return Line(
            refusal.caller or UNKNOWN_ACTOR, REFUSED, f"{refusal.what}, {times} from {where}, at {self._name}", fields
        )
