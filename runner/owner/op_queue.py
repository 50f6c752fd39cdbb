"""The bounded queue of operations for the owner's next turn.

Each worker credential and each namespace has a FIFO lane, and the lanes share a turn equally.
"""

import asyncio
from collections import OrderedDict, deque
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from itertools import count
from typing import Final, Literal

import msgspec

from fencepost.cluster.errors import NotApplied, NotAppliedReason, OutcomeUnknown
from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp, AdoptOp, FenceOp, ReportOp, ResumeOp
from fencepost.runner.checkpoint.ops.job_ops import RescheduleJob, SubmitJob
from fencepost.runner.checkpoint.ops.management_ops import AttestHostOp, AttestIncarnationOp, Redeliver, Refuse
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Backfill, Delete, SetEnabled, Trigger
from fencepost.runner.schedule_spec import at_times
from fencepost.runner.workers.registry import credential_of

MAX_WAITING: Final = 10_000
MAX_WAITING_BYTES: Final = 16 << 20
MAX_OP_BYTES: Final = 2 << 20  # half the command limit, leaving space for the owner's own operations
MAX_TURN_ROWS: Final = 1_000
"""The rows that a turn's bulk operations may have together, unless there is only one. About 0.1 s of CPU time."""
_TIMES_PER_ROW: Final = 50
"""`at` times that cost as much to check as a row costs to write."""

# Sets of types, because a failing `isinstance` on a Struct is slow.
_ORDINARY: Final[frozenset[type[Op]]] = frozenset(
    {Apply, SetEnabled, Delete, Trigger, Backfill, SubmitJob, RescheduleJob}
)
_BULK: Final[frozenset[type[Op]]] = frozenset({Apply, Backfill, Redeliver, AttestIncarnationOp, AttestHostOp})
WORKER_OPS: Final[frozenset[type[Op]]] = frozenset({AdmitOp, AdoptOp, FenceOp, ReportOp, ResumeOp})
"""Frequent requests from workers. Each concerns one attempt and is proposed unchanged."""
_encoder = msgspec.msgpack.Encoder()

Outcome = OpResult | NotApplied | OutcomeUnknown


Lane = tuple[Literal["worker", "urgent", "ordinary"], str]
"""The class of an operation, and the credential or namespace that it counts against."""


def lane_of(op: Op) -> Lane:
    """Return an operation's queue lane: "worker" with its credential, or "ordinary" or "urgent" with its namespace.

    Edits and new work are ordinary. A worker's request is answered as a whole, so it is not divided by namespace.
    """
    match op:
        case ReportOp() | AdmitOp() | FenceOp() | ResumeOp() | AdoptOp():
            return "worker", credential_of(op.worker or "")
        case SubmitJob():
            return "ordinary", op.spec.namespace
        case Apply():
            return "ordinary", op.schedules[0].namespace if op.schedules else ""
        case SetEnabled() | Delete() | Trigger() | Backfill() | RescheduleJob():
            return "ordinary", op.namespace
        case Refuse():
            return "ordinary", ""
        case _:
            return "urgent", getattr(op, "namespace", "")


def rows_of(op: Op) -> int:
    """Estimate the rows that an operation writes or examines. It is a bulk operation if that is more than one."""
    match op if type(op) in _BULK else None:
        case Apply(pools=pools, schedules=specs, endpoints=endpoints, affected=affected):
            times = sum(len(at_times(spec.trigger)) for spec in specs)
            rows = len(pools) + len(specs) + len(endpoints) + len(affected or ()) + times // _TIMES_PER_ROW
        case Backfill(instants=instants, unplanned=unplanned):
            rows = len(instants) + len(unplanned)
        case Redeliver(run_ids=run_ids, missed=missed):
            rows = len(run_ids) + sum(len(each.instants) for each in missed)
        case AttestIncarnationOp(attempts=attempts) | AttestHostOp(attempts=attempts):
            rows = len(attempts)
        case _:
            rows = 1
    return max(rows, 1)


@dataclass(slots=True, eq=False)
class QueuedOp:
    """A caller's operation and its future. Errors are set as results, so an abandoned future logs no warning."""

    op: Op
    size: int
    arrival: int
    outcome: asyncio.Future[Outcome] = field(repr=False)
    rows: int = 1

    def answer(self, outcome: Outcome) -> None:
        """Resolve the caller's future, unless it is already resolved or cancelled."""
        if not self.outcome.done():
            self.outcome.set_result(outcome)


class OpQueue:
    """Callers' operations that await a turn, in lanes (`lane_of`) served round-robin. Closed on a non-owner."""

    def __init__(self) -> None:
        """Start empty and closed: `put` fails until `open`."""
        self._open = False
        self._ordinary_closed: NotApplied | None = None
        self._lanes: OrderedDict[Lane, deque[QueuedOp]] = OrderedDict()  # none is empty; the first is served next
        self._arrivals = count()
        self._length = self._bytes = 0

    def __len__(self) -> int:
        """Count the operations in all lanes, including cancelled ones that `drain` has not dropped yet."""
        return self._length

    def open(self) -> None:
        """Accept all operations from now until `close`, undoing any `close_ordinary`."""
        self._open, self._ordinary_closed = True, None

    def close(self, error: NotApplied) -> None:
        """Stop accepting operations, and fail all queued ones with `error`."""
        self._open = False
        self._fail_lanes(list(self._lanes), error)

    def close_ordinary(self, error: NotApplied) -> None:
        """Fail queued and future edits and new work (the "ordinary" lanes) with `error`, until `open`."""
        self._ordinary_closed = error
        self._fail_lanes([lane for lane in self._lanes if lane[0] == "ordinary"], error)

    def put(self, ops: Sequence[Op]) -> list[QueuedOp]:
        """Queue all of one caller's operations, or none.

        Raises:
            NotApplied: this voter is not the owner, the queue is full, or an operation is too large.
        """
        if not self._open:
            raise NotApplied(NotAppliedReason.NOT_LEADER, "this voter does not own the checkpoint")
        if self._ordinary_closed is not None and any(type(op) in _ORDINARY for op in ops):
            raise NotApplied(self._ordinary_closed.why, self._ordinary_closed.detail)
        sizes = list(map(checked_size, ops))
        if len(self) + len(ops) > MAX_WAITING or self._bytes + sum(sizes) > MAX_WAITING_BYTES:
            raise NotApplied(NotAppliedReason.QUEUE_FULL, "the owner's queue is full")
        loop = asyncio.get_running_loop()
        entries = [
            QueuedOp(op, size, next(self._arrivals), loop.create_future(), rows_of(op))
            for op, size in zip(ops, sizes, strict=True)
        ]
        for entry in entries:
            self._lane(entry).append(entry)
        self._bytes += sum(sizes)
        self._length += len(entries)
        return entries

    def drain(self, max_ops: int, max_bytes: int) -> list[QueuedOp]:
        """Dequeue from each lane in turn up to the limits, dropping cancelled operations.

        A lane whose next operation would exceed `MAX_TURN_ROWS` waits, and goes first in the next turn.
        The result is in order of arrival, except that edits and new work come last.
        """
        taken: list[QueuedOp] = []
        waiting: list[tuple[Lane, deque[QueuedOp]]] = []
        bulk_rows = 0
        while self._lanes and len(taken) < max_ops:
            lane, entries = next(iter(self._lanes.items()))
            if entries[0].size > max_bytes:
                break  # it goes first in the next turn
            if entries[0].rows > 1 and bulk_rows > 0 and bulk_rows + entries[0].rows > MAX_TURN_ROWS:
                waiting.append(self._lanes.popitem(last=False))
                continue
            entry = entries.popleft()
            self._bytes -= entry.size
            self._length -= 1
            if entries:
                self._lanes.move_to_end(lane)
            else:
                del self._lanes[lane]
            if not entry.outcome.done():
                taken.append(entry)
                max_bytes -= entry.size
                bulk_rows += entry.rows if entry.rows > 1 else 0
        for lane, entries in reversed(waiting):
            self._lanes[lane] = entries
            self._lanes.move_to_end(lane, last=False)
        return sorted(taken, key=lambda entry: (type(entry.op) in _ORDINARY, entry.arrival))

    def put_back(self, entries: Iterable[QueuedOp]) -> None:
        """Return drained entries, not proposed yet, to the front of their lanes in the order given."""
        for entry in reversed(tuple(entries)):
            self._lane(entry).appendleft(entry)
            self._bytes += entry.size
            self._length += 1

    def _lane(self, entry: QueuedOp) -> deque[QueuedOp]:
        """Return the entries of an operation's lane, creating it at the back of the rotation if necessary."""
        lane = lane_of(entry.op)
        return self._lanes.get(lane) or self._lanes.setdefault(lane, deque())

    def _fail_lanes(self, lanes: Iterable[Lane], error: NotApplied) -> None:
        """Remove these lanes and fail their operations with `error`."""
        for entries in map(self._lanes.pop, lanes):
            answer_all(entries, error)
            self._bytes -= sum(entry.size for entry in entries)
            self._length -= len(entries)


def checked_size(op: Op) -> int:
    """Return an operation's encoded size in bytes; raise `NotApplied` if it does not fit in a command."""
    try:
        size = len(_encoder.encode(op))
    except OverflowError as error:
        raise NotApplied(NotAppliedReason.TOO_LARGE, "an integer in one operation is out of range") from error
    if size > MAX_OP_BYTES:
        raise NotApplied(NotAppliedReason.TOO_LARGE, f"one operation is over {MAX_OP_BYTES} bytes")
    return size


def answer_all(entries: Iterable[QueuedOp], outcome: Outcome) -> None:
    """Resolve the entries' futures with one outcome, except those already resolved or cancelled."""
    for entry in entries:
        entry.answer(outcome)


async def await_results(entries: Sequence[QueuedOp]) -> tuple[OpResult, ...]:
    """Wait for the results of one caller's operations. The loop resolves every queued operation.

    On cancellation, queued operations are withdrawn, and proposed ones have an unknown outcome.

    Raises:
        OutcomeUnknown: for at least one operation.
        NotApplied: for at least one, with none unknown. Others may have been applied; all are idempotent.
    """
    try:
        outcomes = [await entry.outcome for entry in entries]
    except asyncio.CancelledError:
        for entry in entries:
            entry.outcome.cancel()
        raise
    for kind in (OutcomeUnknown, NotApplied):
        for outcome in outcomes:
            if isinstance(outcome, kind):
                raise outcome
    return tuple(result for result in outcomes if isinstance(result, OpResult))
