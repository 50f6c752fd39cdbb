"""Confirms leadership for reads with numbered rounds of heartbeats (ReadIndex; Raft thesis, 6.4).

A round writes nothing and relies on no clock. See Linearizable reads in `cluster/DESIGN.md`.
"""

from collections import deque
from collections.abc import Collection
from dataclasses import dataclass
from functools import partial
from typing import Final

from fencepost.cluster.errors import Applied, NotApplied, NotAppliedReason
from fencepost.cluster.raft.proposals import OutcomeCallback, Proposals

MAX_ROUNDS: Final = 1024  # in flight; a leader can be in contact with followers that confirm none


@dataclass(frozen=True, slots=True)
class Round:
    """The reads that share one round of heartbeats.

    Attributes:
        read_index: the entry that the leader must have applied before it answers them.
    """

    number: int
    read_index: int
    callbacks: list[OutcomeCallback]


class ReadRounds:
    """A leader's unanswered reads: queued, then in a round. `proposals` delivers their outcomes after the tick.

    Attributes:
        latest: the number of the last round that began, which every append carries; 0 before the first.
    """

    def __init__(self, proposals: Proposals) -> None:
        self.latest = 0
        self._proposals = proposals
        self._queued: list[OutcomeCallback] = []
        self._in_flight: deque[Round] = deque()

    def enqueue(self, on_outcome: OutcomeCallback) -> None:
        """Queue a read for the next round.

        Raises:
            NotApplied: too many rounds are unconfirmed; `on_outcome` is not called then.
        """
        if len(self._in_flight) >= MAX_ROUNDS:
            raise NotApplied(NotAppliedReason.QUEUE_FULL, f"{MAX_ROUNDS} rounds of reads are already waiting")
        # It cannot join a round that has begun: a follower may have acknowledged that one, and then elected a successor.
        self._queued.append(on_outcome)

    def begin_round(self, last_index: int) -> bool:
        """Begin a round if reads are queued, and return whether one began. `last_index` is the end of the leader's log.

        The commit index would not do as the read index. A new leader's can lag behind what its predecessor
        acknowledged, until an entry of its own term commits. Its log always ends with such an entry.
        """
        if not self._queued:
            return False
        self.latest += 1
        self._in_flight.append(Round(self.latest, last_index, self._queued))
        self._queued = []
        return True

    def awaits(self, number: int) -> bool:
        """Whether an acknowledgement that names this round may let a read proceed."""
        return bool(self._in_flight) and self._in_flight[0].number <= number

    def answer_confirmed(self, acknowledged: Collection[int], applied_index: int, term: int) -> None:
        """Answer the reads whose round a majority has acknowledged, and whose read index is applied.

        Args:
            acknowledged: for each follower, the latest round that it has acknowledged in this term.
        """
        # A successor needs the vote of one voter of this majority, which had not cast it when the round began.
        of_voters = sorted((self.latest, *acknowledged))
        confirmed = of_voters[(len(of_voters) - 1) // 2]
        while self.awaits(confirmed) and self._in_flight[0].read_index <= applied_index:
            answered = self._in_flight.popleft()
            self._proposals.answer_reads(answered.callbacks, partial(Applied, applied_index, term, None))

    def reject_all(self, why: NotAppliedReason) -> None:
        """Fail every unanswered read, because leadership has ended."""
        waiting = [callback for each in self._in_flight for callback in each.callbacks]
        self._proposals.answer_reads(waiting + self._queued, partial(NotApplied, why))
        self._in_flight.clear()
        self._queued = []
