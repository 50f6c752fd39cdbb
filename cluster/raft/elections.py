"""Decides when a voter campaigns and which candidate gets its vote.

Decisions are based on a `VoterView`; `cluster/raft/voter.py` executes them. Safety rests on `decide_vote`, `count_vote`
and the first check of `tick`. The other rules only avoid needless elections, or shorten a needed one.

Terms:
    pre-vote: a poll of whether a majority would vote for this voter. It changes no term or vote, so a voter that
        cannot win never deposes a leader by raising the term.
    stickiness: a voter that is in contact with a leader ignores candidates.
    fast failover: an election before the timeout, because the leader's host refuses connections.
    transfer: the leader asks a follower, with `TimeoutNow`, to campaign at once.
    busy window: the leader has announced long work, so its silence counts only from the end of the window.
"""

from collections.abc import Callable, Collection
from dataclasses import dataclass
from typing import Final

from fencepost.cluster.messages import Alive, ElectionMessage, PreVote, RequestVote, TimeoutNow, Vote, WouldVote
from fencepost.cluster.ports import MAX_BUSY_S, Timing

STAGGER_S: Final = 0.08  # between voters' candidacies in a fast failover, to avoid split votes
PRE_VOTE_RETRY_S: Final = 0.02  # other voters may not have noticed the leader's death yet
LINK_IDLE_S: Final = 2.0  # the transport closes no link for a shorter silence
CAMPAIGN_NOW: Final = float("-inf")
"""The only election deadline that starts a candidacy."""


@dataclass(frozen=True, slots=True)
class VoterView:
    """A voter's state as input to election decisions. Times are monotonic.

    Attributes:
        role: "leader", "follower" or "candidate".
        deadline_s: the election deadline.
        answered_s: on a leader, the time of each peer's last response.
        may_vote: it has voting rights. Without them it grants no votes or pre-votes and never campaigns, but still
            replicates and adopts terms.
    """

    role: str
    term: int
    last_term: int
    last_index: int
    now_s: float
    deadline_s: float
    answered_s: tuple[float, ...] = ()
    may_vote: bool = True


@dataclass(frozen=True, slots=True)
class ElectionStep:
    """The election decisions of one tick.

    Attributes:
        deadline_s: the new election deadline, or `CAMPAIGN_NOW`.
        pre_vote: a request to broadcast, if any.
        by_leader_transfer: the leader requested this candidacy.
    """

    deadline_s: float
    pre_vote: PreVote | None = None
    by_leader_transfer: bool = False


class Elections:
    """A voter's in-memory election state: vote and pre-vote tallies, last leader contact and any transfer request."""

    def __init__(
        self, name: str, members: Collection[str], timing: Timing, timeout_s: Callable[[], float], now_s: float
    ) -> None:
        """`members` includes this voter, and `timeout_s` returns a random election timeout."""
        self._name = name
        self._members = tuple(sorted(members))
        self._timing = timing
        self._timeout_s = timeout_s
        self._majority = len(self._members) // 2 + 1
        self._votes: set[str] = set()
        self._votes_term = 0  # the term of this voter's latest candidacy
        self._pre_vote_term: int | None = None  # set while a pre-vote is in progress
        self._pre_votes: set[str] = set()
        self._transfer_term: int | None = None  # the term in which `TimeoutNow` arrived
        self._leader: str | None = None
        self._leader_contact_s = float("-inf")
        self._leader_busy_s = 0.0  # the rest of its busy window, at that contact
        self._leader_gone_s: float | None = None  # when this voter found its leader gone
        self._last_tick_s = now_s
        self._resumed_s = float("-inf")  # the latest tick after a stall long enough for links to time out
        self._may_skip_timeout = len(self._members) == 1  # at its start, a lone voter has no leader to wait for

    # ---- events

    def record_leader_contact(self, leader: str, now_s: float, busy_s: float = 0.0) -> None:
        """Record contact with the current leader and the rest of its busy window, and cancel any pre-vote."""
        self._leader = leader
        self._leader_contact_s = now_s
        self._leader_busy_s = min(busy_s, MAX_BUSY_S)
        self._leader_gone_s = None
        # Otherwise a late `WouldVote` could start a candidacy against this leader.
        self._pre_vote_term = None

    def close_busy_window(self, view: VoterView) -> float:
        """Stop waiting for the leader's work, and return the election deadline."""
        if view.now_s >= self.silence_begins_s:
            return view.deadline_s
        self._leader_busy_s = 0.0
        # A timeout from the last contact could have passed on every follower, and they would split the vote.
        return min(view.deadline_s, view.now_s + self._timeout_s())

    def record_link_down(self, peer: str, view: VoterView) -> float:
        """Close the busy window if neither end's work explains the lost link; return the election deadline.

        Behind a proxy, this is the only sign of a killed leader.
        """
        was_leader_silent = view.now_s >= self._leader_contact_s + LINK_IDLE_S
        # After its own stall, this voter first reads the waiting heartbeats, and finds the link closed a moment later.
        was_stalled = view.now_s >= self._last_tick_s + LINK_IDLE_S or view.now_s < self._resumed_s + LINK_IDLE_S
        if peer != self._leader or was_leader_silent or was_stalled:
            return view.deadline_s
        return self.close_busy_window(view)

    def record_leader_gone(self, peer: str, view: VoterView) -> float | None:
        """If a peer that refuses connections is the leader, record it as gone, which ends leader stickiness.

        Returns:
            An earlier election deadline if that peer was the leader, otherwise None. Deadlines are staggered by voter
            name to avoid a split vote.
        """
        if peer != self._leader or view.role == "leader":
            return None
        self._leader_gone_s = view.now_s
        voters_before = sum(member < self._name for member in self._members if member != peer)
        return min(view.deadline_s, view.now_s + voters_before * STAGGER_S)

    def handle_message(
        self, view: VoterView, peer: str, term: int, message: ElectionMessage
    ) -> tuple[WouldVote | Alive, ...]:
        """Return the responses to a pre-vote request, or record a granted pre-vote or the leader's `TimeoutNow`."""
        match message:
            case PreVote():
                return self._answer_pre_vote(view, term + 1, message)
            case WouldVote(term=asked_term):
                # A grant for another term does not show that this voter could win the next one.
                if asked_term == self._pre_vote_term == view.term + 1:
                    self._pre_votes.add(peer)
            case TimeoutNow():
                # A transfer bypasses pre-vote and stickiness, so a deposed leader's request would depose its successor.
                follows = view.role == "follower" and (peer, term) == (self._leader, view.term)
                # A request that waited for voting rights could start an election that the leader no longer wants.
                if follows and view.may_vote:
                    self._transfer_term = term
        return ()

    def decide_vote(
        self, view: VoterView, candidate: str, term: int, request: RequestVote, voted_for: str | None
    ) -> Vote | Alive | None:
        """Decide on a vote request. The caller adopts a later `term` unless the result is None.

        Args:
            voted_for: this voter's vote in its current term.

        Returns:
            `Vote` to grant it, `Alive` to deny it, or None to ignore it because of leader stickiness.
        """
        # Even a denial would adopt the candidate's term, and so depose a working leader.
        if term > view.term and not request.by_leader_transfer and self.has_live_leader(view):
            return None
        # A new or rolled-back disk has forgotten votes and entries, on which the checks below rely.
        if not view.may_vote:
            return Alive()
        # Only the current term's vote is stored, so a vote in an earlier term could be a second one.
        if term < view.term:
            return Alive()
        # Two votes in one term could elect two leaders.
        already_voted = term == view.term and voted_for not in {None, candidate}
        if already_voted:
            return Alive()
        # The candidate may lack a committed entry, which it would overwrite as leader.
        if _is_log_behind(request, view):
            return Alive()
        return Vote()

    def count_vote(self, voter: str, term: int) -> bool:
        """Count a vote, and return whether a majority has voted. This voter's own vote is implied."""
        # A voter that supported an earlier candidacy is free to vote for a rival in this term.
        if term != self._votes_term:
            self._votes_term = term
            self._votes = set()
        # If a repeated vote counted twice, a minority could elect a leader (hazard C).
        self._votes.add(voter)
        return 1 + len(self._votes) >= self._majority

    # ---- decisions

    @property
    def silence_begins_s(self) -> float:
        """The time from which the leader's silence counts: its last message, or else the end of its busy window."""
        return self._leader_contact_s + self._leader_busy_s

    def has_live_leader(self, view: VoterView) -> bool:
        """Whether this voter has a recently active leader, possibly itself, and so ignores candidates.

        A follower does for the shortest election timeout after its leader's last message, and a leader while a majority
        has answered it within that time. Only the follower's own evidence that the leader is gone ends it early.
        """
        since_s = view.now_s - self._timing.raft_min_s
        if view.role == "leader":
            # A leader without a majority cannot commit, and must not block the election of one that can.
            return 1 + sum(answered_s > since_s for answered_s in view.answered_s) >= self._majority
        return view.role == "follower" and self._leader_gone_s is None and self.silence_begins_s > since_s

    def tick(self, view: VoterView, *, may_campaign: bool, interval_s: float = 0.0) -> ElectionStep:
        """Advance the pre-vote and transfer state; return the election deadline and any pre-vote to send.

        A deadline that has passed starts a pre-vote. The result is `CAMPAIGN_NOW` only once a majority has granted
        that, or the leader has requested a transfer.

        Args:
            may_campaign: whether this voter may campaign at all.
            interval_s: the planned interval since the last tick, used to detect stalls.
        """
        late_s = view.now_s - self._last_tick_s - interval_s
        if view.now_s >= self._last_tick_s + LINK_IDLE_S:
            self._resumed_s = view.now_s
        self._last_tick_s = view.now_s
        deadline_s = view.deadline_s

        # A candidate votes for itself. Without voting rights, that vote could elect a log that lacks committed entries.
        if not may_campaign or not view.may_vote:
            self._clear_pre_vote_and_transfer()
            # A deadline in the past would make every next tick due at once.
            if deadline_s <= view.now_s and view.role != "leader":
                deadline_s = view.now_s + self._timeout_s()
            return ElectionStep(deadline_s)

        # After a stall of this process, the leader's heartbeats may be waiting unread. Its silence proves nothing.
        stalled = late_s > self._timing.raft_min_s / 2
        if stalled:
            deadline_s = max(deadline_s, view.now_s + self._timeout_s() / 2)

        if view.role == "leader":
            self._pre_vote_term = None  # it may have started a pre-vote just before winning
            return ElectionStep(deadline_s)

        if self._may_skip_timeout:
            self._may_skip_timeout, deadline_s = False, view.now_s
        pre_vote = None
        if deadline_s <= view.now_s and not self._may_become_candidate(view):
            pre_vote = PreVote(view.last_index, view.last_term)
            deadline_s = self._start_pre_vote(view)
        # An isolated voter would otherwise raise its term at each timeout, and depose the leader on its return.
        if not self._may_become_candidate(view):
            return ElectionStep(deadline_s, pre_vote)
        by_leader_transfer = self._transfer_term == view.term
        self._clear_pre_vote_and_transfer()
        return ElectionStep(CAMPAIGN_NOW, pre_vote, by_leader_transfer)

    def _clear_pre_vote_and_transfer(self) -> None:
        self._pre_vote_term = None
        self._transfer_term = None

    def _may_become_candidate(self, view: VoterView) -> bool:
        """Return whether a majority granted pre-votes for the next term, or the leader asked for a transfer."""
        has_majority = self._pre_vote_term == view.term + 1 and 1 + len(self._pre_votes) >= self._majority
        return has_majority or self._transfer_term == view.term

    def _start_pre_vote(self, view: VoterView) -> float:
        """Reset the pre-vote tally for the next term; return the retry time, sooner if the leader just died."""
        self._pre_vote_term = view.term + 1
        self._pre_votes.clear()
        is_fast_failover = (
            self._leader_gone_s is not None and view.now_s < self._leader_gone_s + self._timing.raft_max_s
        )
        if is_fast_failover:
            return view.now_s + PRE_VOTE_RETRY_S
        return view.now_s + self._timeout_s()

    def _answer_pre_vote(self, view: VoterView, asked_term: int, request: PreVote) -> tuple[WouldVote | Alive, ...]:
        """Return the reply to send: Alive for a stale term, WouldVote to grant the pre-vote, none to deny it."""
        # The sender must learn the newer term, or it would keep asking for one that it cannot win.
        if asked_term <= view.term:
            return (Alive(),)
        # In each of these cases, `decide_vote` would withhold the vote after the sender had raised its term.
        if not view.may_vote or _is_log_behind(request, view) or self.has_live_leader(view):
            return ()
        return (WouldVote(asked_term),)


def _is_log_behind(request: PreVote | RequestVote, view: VoterView) -> bool:
    """Whether the requester's log is less up to date than ours (Raft, 5.4.1)."""
    return (request.last_term, request.last_index) < (view.last_term, view.last_index)
