"""Leadership transfer (Raft thesis, 3.10): drain proposals, let the target catch up, then ask it to campaign."""

from collections.abc import Mapping
from enum import Enum
from typing import Final

from fencepost.cluster.ports import Timing
from fencepost.cluster.raft.elections import VoterView


class NoQuorum(Enum):
    """Too few voters are linked for an election: a transfer cannot succeed."""

    NO_QUORUM = "no quorum"


NO_QUORUM: Final = NoQuorum.NO_QUORUM


class LeaderTransfer:
    """The state of a leadership transfer. While it is active, the leader appends no entries.

    Attributes:
        due_mono_s: when to retry if the last target has not won.
    """

    def __init__(self, voters: int, timing: Timing) -> None:
        """Start inactive. Retries will be one minimum election timeout apart."""
        self._majority, self._retry_s = voters // 2 + 1, timing.raft_min_s
        self.due_mono_s = float("-inf")
        self.active = False

    def begin(self) -> None:
        """Mark a transfer as active and due immediately, unless one is already active."""
        if not self.active:
            self.active, self.due_mono_s = True, float("-inf")

    def choose_target(
        self, view: VoterView, matched: Mapping[str, int], *, applied_index: int
    ) -> str | NoQuorum | None:
        """Return the voter to send `TimeoutNow` to, None to wait, or `NO_QUORUM` to give up.

        The target has the highest match index, with ties broken by name. It must have the whole log, or it would lose.
        If it has not won within the minimum election timeout, the choice is repeated.
        Choosing a target starts the retry timer. The transfer becomes inactive if this voter no longer leads.

        Args:
            matched: the match index of each eligible connected peer.
            applied_index: the leader's, which must have reached the end of the log.
        """
        self.active = self.active and view.role == "leader"
        if not self.active:
            return None
        if not matched or 1 + len(matched) < self._majority:
            return NO_QUORUM
        best = max(sorted(matched), key=lambda peer: matched[peer])
        drained = applied_index == view.last_index == matched[best]
        if not drained or view.now_s < self.due_mono_s:
            return None
        self.due_mono_s = view.now_s + self._retry_s
        return best
