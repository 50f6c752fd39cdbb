"""The bounded queue of operations for the owner's next turn. Urgent ones go first; each lane is FIFO."""

import asyncio
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

import msgspec

from fencepost.cluster.errors import NotApplied, OutcomeUnknown, Why
from fencepost.runner.checkpoint.ops import (
    AdmitOp,
    Apply,
    Backfill,
    Delete,
    FenceOp,
    Op,
    ReportOp,
    ResumeOp,
    SetEnabled,
    Trigger,
)
from fencepost.runner.checkpoint.ops.job_ops import SubmitJob
from fencepost.runner.checkpoint.ops.results import OpResult

MAX_WAITING: Final = 10_000
MAX_WAITING_BYTES: Final = 16 << 20
MAX_OP_BYTES: Final = 2 << 20  # half the command limit, leaving space for the owner's own operations

# Sets of types, because a failing `isinstance` on a Struct is slow.
_ORDINARY: Final[frozenset[type[Op]]] = frozenset({Apply, SetEnabled, Delete, Trigger, Backfill, SubmitJob})
WORKER_OPS: Final[frozenset[type[Op]]] = frozenset({AdmitOp, FenceOp, ReportOp, ResumeOp})
"""Frequent requests from workers. Each concerns one attempt and is proposed unchanged."""
_encoder = msgspec.msgpack.Encoder()

Outcome = OpResult | NotApplied | OutcomeUnknown


@dataclass(slots=True, eq=False)
class QueuedOp:
    """A caller's operation and its future. Errors are set as results, so an abandoned future logs no warning."""

    op: Op
    size: int
    outcome: asyncio.Future[Outcome] = field(repr=False)

    def answer(self, outcome: Outcome) -> None:
        """Resolve the caller's future, unless the caller has cancelled it."""
        if not self.outcome.done():
            self.outcome.set_result(outcome)


class OpQueue:
    """An urgent and an ordinary lane of operations. Closed while this voter is not the owner."""

    def __init__(self) -> None:
        self._open = False
        self._ordinary_closed: NotApplied | None = None
        self._urgent: deque[QueuedOp] = deque()
        self._ordinary: deque[QueuedOp] = deque()
        self._bytes = 0

    def __len__(self) -> int:
        return len(self._urgent) + len(self._ordinary)

    def open(self) -> None:
        """Accept operations from now until `close`."""
        self._open, self._ordinary_closed = True, None

    def close(self, why: NotApplied) -> None:
        """Stop accepting operations, and fail all queued ones with `why`."""
        self._open = False
        for entry in (*self._urgent, *self._ordinary):
            entry.answer(why)
        self._urgent.clear()
        self._ordinary.clear()
        self._bytes = 0

    def close_ordinary(self, why: NotApplied) -> None:
        """Fail queued and new ordinary operations with `why`, until `open`."""
        self._ordinary_closed = why
        for entry in self._ordinary:
            entry.answer(why)
        self._bytes -= sum(entry.size for entry in self._ordinary)
        self._ordinary.clear()

    def put(self, ops: Sequence[Op]) -> list[QueuedOp]:
        """Queue all of one caller's operations, or none.

        Raises:
            NotApplied: this voter is not the owner, the queue is full, or an operation is too large.
        """
        if not self._open:
            raise NotApplied(Why.NOT_LEADER, "this voter does not own the checkpoint")
        if self._ordinary_closed is not None and any(type(op) in _ORDINARY for op in ops):
            raise NotApplied(self._ordinary_closed.why, self._ordinary_closed.detail)
        try:
            sizes = [len(_encoder.encode(op)) for op in ops]
        except OverflowError as fault:
            raise NotApplied(Why.TOO_LARGE, "an integer in one operation is out of range") from fault
        if any(size > MAX_OP_BYTES for size in sizes):
            raise NotApplied(Why.TOO_LARGE, f"one operation is over {MAX_OP_BYTES} bytes")
        if len(self) + len(ops) > MAX_WAITING or self._bytes + sum(sizes) > MAX_WAITING_BYTES:
            raise NotApplied(Why.QUEUE_FULL, "the owner's queue is full")
        loop = asyncio.get_running_loop()
        entries = [QueuedOp(op, size, loop.create_future()) for op, size in zip(ops, sizes, strict=True)]
        for entry in entries:
            self._lane(entry).append(entry)
        self._bytes += sum(sizes)
        return entries

    def drain(self, max_ops: int, max_bytes: int) -> list[QueuedOp]:
        """Dequeue operations up to the limits, urgent first, dropping cancelled ones."""
        taken: list[QueuedOp] = []
        room = max_bytes
        for lane in (self._urgent, self._ordinary):
            while lane and len(taken) < max_ops and lane[0].size <= room:
                entry = lane.popleft()
                self._bytes -= entry.size
                if not entry.outcome.done():
                    taken.append(entry)
                    room -= entry.size
        return taken

    def put_back(self, entries: Iterable[QueuedOp]) -> None:
        """Return drained entries, not proposed yet, to the front of their lanes in the order given."""
        for entry in reversed(tuple(entries)):
            self._lane(entry).appendleft(entry)
            self._bytes += entry.size

    def _lane(self, entry: QueuedOp) -> deque[QueuedOp]:
        return self._ordinary if type(entry.op) in _ORDINARY else self._urgent


def answer_all(entries: Iterable[QueuedOp], outcome: Outcome) -> None:
    """Give every caller of a command the same outcome."""
    for entry in entries:
        entry.answer(outcome)


async def outcomes(entries: Sequence[QueuedOp]) -> tuple[OpResult, ...]:
    """Wait for the results of one caller's operations. The loop resolves every queued operation.

    On cancellation, queued operations are withdrawn, and proposed ones have an unknown outcome.

    Raises:
        OutcomeUnknown: for at least one operation.
        NotApplied: for at least one, with none unknown. Others may have been applied; all are idempotent.
    """
    try:
        answers = [await entry.outcome for entry in entries]
    except asyncio.CancelledError:
        for entry in entries:
            entry.outcome.cancel()
        raise
    for kind in (OutcomeUnknown, NotApplied):
        for fault in _errors_of_type(answers, kind):
            raise fault
    return tuple(answer for answer in answers if isinstance(answer, OpResult))


def _errors_of_type(answers: Iterable[Outcome], kind: type[NotApplied | OutcomeUnknown]) -> Iterator[Exception]:
    return (answer for answer in answers if isinstance(answer, kind))
