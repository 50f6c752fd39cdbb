"""Tracks proposals from the queue to their result. Each gets exactly one outcome, in log order."""

from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from typing import Final

from fencepost.cluster.entry import COMPARE, CONFIGURE, NO_OP, RAISE_BYTES, REGULAR, Entry, encode_version_raise
from fencepost.cluster.errors import Applied, FailStop, NotApplied, NotAppliedReason, OutcomeUnknown
from fencepost.cluster.messages import MAX_BATCH_BYTES, MAX_COMMAND_BYTES
from fencepost.cluster.storage.checkpoint_db import CheckpointStore
from fencepost.cluster.storage.raft_db import LogStore

MAX_PROPOSALS: Final = 1024  # queued and pending together
MAX_PROPOSAL_BYTES: Final = 32 << 20
MAX_BYTES_PER_TICK: Final = MAX_BATCH_BYTES // 2
"""Limit per tick, unless one command is larger. Such a batch fits in one message, so followers get it atomically."""
_NEVER: Final = float("inf")

Outcome = Applied | NotApplied | OutcomeUnknown
OutcomeCallback = Callable[[Outcome], None]


@dataclass(slots=True)
class Proposal:
    """A future log entry and its callers. Several barriers can share one no-op.

    Attributes:
        command: includes the type byte.
        callbacks: callbacks, each called once.
    """

    command: bytes
    callbacks: list[OutcomeCallback] = field(default_factory=list)
    expires_mono_s: float = _NEVER


class Proposals:
    """The unanswered proposals of one voter: queued, then pending in its log.

    Attributes:
        held: whether queued proposals wait until the batch before them is applied.
        paused: whether they wait for the leader's disk.
        due_mono_s: the earliest deadline.
    """

    def __init__(self) -> None:
        self.held = self.paused = False
        self._queued: deque[Proposal] = deque()
        self._queued_barrier: Proposal | None = None
        self._pending: dict[int, tuple[int, Proposal]] = {}
        self._undelivered: list[tuple[Proposal, Callable[[], Outcome]]] = []
        self._bytes = 0
        self.due_mono_s = _NEVER

    @property
    def has_ready(self) -> bool:
        """Whether proposals are queued and not waiting for the previous batch to be applied."""
        return bool(self._queued) and not self.held

    @property
    def only_barrier(self) -> bool:
        """Whether a no-op alone is queued."""
        return self._queued_barrier is not None and len(self._queued) == 1

    def enqueue(
        self, command: bytes, on_outcome: OutcomeCallback, expires_mono_s: float = _NEVER, kind: bytes = REGULAR
    ) -> None:
        """Queue a command for the next tick.

        Args:
            on_outcome: called exactly once with the outcome, unless this raises.
            expires_mono_s: the caller's deadline; see `expire`.
            kind: the entry's type byte.

        Raises:
            NotApplied: the command is too large or the queue is full.
        """
        if len(command) > MAX_COMMAND_BYTES:
            raise NotApplied(NotAppliedReason.TOO_LARGE, f"{len(command)} bytes; the limit is {MAX_COMMAND_BYTES}")
        self._check_capacity(len(command))
        self._bytes += len(kind) + len(command)
        self._queued.append(Proposal(kind + command, [on_outcome], expires_mono_s))
        self.due_mono_s = min(self.due_mono_s, expires_mono_s)

    def enqueue_barrier(self, on_outcome: OutcomeCallback) -> None:
        """Queue a no-op, or join one that is not appended yet.

        Raises:
            NotApplied: the queue is full; `on_outcome` is not called then.
        """
        if self._queued_barrier is None:
            self._check_capacity(0)
            self._bytes += len(NO_OP)
            self._queued_barrier = Proposal(NO_OP)
            self._queued.append(self._queued_barrier)
        self._queued_barrier.callbacks.append(on_outcome)

    @property
    def has_queued_replacement(self) -> bool:
        """Whether a disk replacement is queued."""
        return any(proposal.command[:1] == CONFIGURE for proposal in self._queued)

    def enqueue_version_raise(self, version: int) -> None:
        """Queue an entry that raises the cluster version; it has no caller."""
        self._bytes += RAISE_BYTES
        self._queued.append(Proposal(encode_version_raise(version)))

    def enqueue_comparison(self) -> None:
        """Queue an entry that makes every voter hash its on-disk tables; it has no caller."""
        self._bytes += len(COMPARE)
        self._queued.append(Proposal(COMPARE))

    def expire(self, now_mono_s: float) -> None:
        """Record outcomes of overdue proposals for `deliver_outcomes`: not applied if still queued, otherwise unknown.

        An appended proposal stays pending without a caller, until its entry is applied or leadership ends.
        """
        if now_mono_s < self.due_mono_s:
            return
        for _, proposal in self._pending.values():
            if proposal.expires_mono_s <= now_mono_s:
                self._undelivered.append(
                    (replace(proposal), lambda: OutcomeUnknown("timed out with the command pending"))
                )
                proposal.callbacks, proposal.expires_mono_s = [], _NEVER
        waiting, self._queued = self._queued, deque()
        for proposal in waiting:
            if proposal.expires_mono_s <= now_mono_s:
                self._record_outcome(proposal, lambda: NotApplied(NotAppliedReason.EXPIRED))
            else:
                self._queued.append(proposal)
        rest = (*(proposal for _, proposal in self._pending.values()), *self._queued)
        self.due_mono_s = min((proposal.expires_mono_s for proposal in rest), default=_NEVER)

    def take_batch(self) -> Iterator[Proposal]:
        """Dequeue and yield one batch, oldest first. Pass each proposal to `mark_appended` or `mark_failed`.

        A batch ends at `MAX_BYTES_PER_TICK` (a single proposal may exceed it) or after a comparison entry.
        """
        taken = 0
        while self._queued and (not taken or taken + len(self._queued[0].command) <= MAX_BYTES_PER_TICK):
            proposal = self._queued.popleft()
            if proposal is self._queued_barrier:
                self._queued_barrier = None
            taken += len(proposal.command)
            yield proposal
            if proposal.command == COMPARE:  # the scan needs the state at exactly this entry
                return

    def mark_appended(self, proposal: Proposal, index: int, term: int) -> None:
        """Mark a proposal as pending until its entry is applied or leadership is lost."""
        self._pending[index] = (term, proposal)

    def mark_failed(self, proposal: Proposal, fault: str) -> None:
        """Record `NotApplied`, for later delivery, for a proposal that raised when applied speculatively."""
        self._record_outcome(proposal, lambda: NotApplied(NotAppliedReason.FAILED_TRIAL, fault))

    def mark_applied(self, entry: Entry, result: object) -> None:
        """Resolve the proposal pending at this entry, if any; `deliver_outcomes` delivers the result after the tick commits.

        Raises:
            FailStop: an entry of another term replaced a pending proposal.
        """
        pending = self._pending.pop(entry.index, None)
        if pending is None:
            return
        term, proposal = pending
        if term != entry.term:
            raise FailStop(f"entry {entry.index} has term {entry.term}, a pending proposal has {term}")
        self._record_outcome(proposal, lambda: Applied(entry.index, entry.term, result))

    def mark_pending_unknown(self) -> None:
        """Resolve every pending proposal as unknown, for `deliver_outcomes`: the next leader may commit or drop its entry."""
        for _, proposal in self._pending.values():  # in the order of the log: indices only grow
            self._record_outcome(proposal, lambda: OutcomeUnknown("leadership ended with the command pending"))
        self._pending.clear()

    def reject_queued(self, why: NotAppliedReason) -> None:
        """Empty the queue and clear `held`, recording `NotApplied` for `deliver_outcomes` to deliver to each caller."""
        self.held = False
        for proposal in self._queued:
            self._record_outcome(proposal, lambda: NotApplied(why))
        self._queued.clear()
        self._queued_barrier = None

    def mark_all_unknown(self) -> None:
        """Make all pending and undelivered outcomes unknown, after a tick was interrupted before its commit."""
        for _, proposal in self._pending.values():
            self._record_outcome(proposal, OutcomeUnknown)
        self._pending.clear()
        self._undelivered = [(proposal, OutcomeUnknown) for proposal, _ in self._undelivered]

    def answer_reads(self, callbacks: list[OutcomeCallback], outcome: Callable[[], Outcome]) -> None:
        """Record the outcome of reads, which have no entry, for `deliver_outcomes`."""
        self._undelivered.append((Proposal(b"", callbacks), outcome))

    def deliver_outcomes(self) -> None:
        """Deliver the recorded outcomes in order. A callback may queue a new proposal."""
        settled, self._undelivered = self._undelivered, []
        for proposal, outcome in settled:
            for on_outcome in proposal.callbacks:
                on_outcome(outcome())

    def _record_outcome(self, proposal: Proposal, outcome: Callable[[], Outcome]) -> None:
        """Release a proposal's bytes from the queue limit, and queue its outcome for later delivery."""
        self._bytes -= len(proposal.command)
        self._undelivered.append((proposal, outcome))

    def _check_capacity(self, size: int) -> None:
        """Raise `NotApplied` if another proposal of `size` bytes would exceed the count or byte limit."""
        waiting = len(self._queued) + len(self._pending)
        if waiting >= MAX_PROPOSALS or self._bytes + size > MAX_PROPOSAL_BYTES:
            raise NotApplied(
                NotAppliedReason.QUEUE_FULL, f"{waiting} proposals ({self._bytes} bytes) are already waiting"
            )


def append_queued(proposals: Proposals, log: LogStore, checkpoint: CheckpointStore, term: int) -> None:
    """Speculatively apply one batch of queued proposals; append those that succeed to the log and reject the rest.

    Only one batch is in flight, because the next trial needs its state; later proposals form the next batch. A barrier
    needs no trial, so it is appended immediately if it is alone in the queue.
    """

    def append(proposal: Proposal) -> None:
        """Append a proposal to the log in this term, and track it as pending at its index."""
        index = log.last_index + 1
        log.append(proposal.command, index, term)
        proposals.mark_appended(proposal, index, term)

    if proposals.paused:
        proposals.held = True
        return
    if proposals.only_barrier:
        append(*proposals.take_batch())
        return
    proposals.held = checkpoint.applied_index < log.last_index
    if not proposals.has_ready or checkpoint.idle_requested:
        return
    with checkpoint.trial() as trial:
        for proposal in proposals.take_batch():
            if (fault := trial.try_apply(proposal.command)) is None:
                append(proposal)
            else:
                proposals.mark_failed(proposal, fault)
