"""One voter's Raft logic: elections, replication, commit and apply.

PySyncObj only starts a candidacy, appends a new leader's no-op, restricts commits to the current term, times heartbeats
and steps down without a quorum. This module does the rest, with the guards without which the library loses acknowledged
commands. Hazard letters refer to the table in `cluster/DESIGN.md`.
"""

from collections.abc import Callable, Collection, Sequence
from typing import Final

from msgspec.structs import replace

from fencepost.cluster.errors import FailStop, NotAppliedReason
from fencepost.cluster.membership.voting_rights import VotingRights
from fencepost.cluster.messages import (
    Alive,
    Append,
    Conflict,
    Consensus,
    Frame,
    Matched,
    RequestVote,
    TimeoutNow,
    Vote,
    WouldVote,
)
from fencepost.cluster.ports import Clock, Timing
from fencepost.cluster.raft.append_entries import check_append
from fencepost.cluster.raft.applying import ApplyScheduler
from fencepost.cluster.raft.busy_window import BusyWindow
from fencepost.cluster.raft.elections import CAMPAIGN_NOW, Elections, VoterView
from fencepost.cluster.raft.leader_transfer import NO_QUORUM, LeaderTransfer
from fencepost.cluster.raft.progress import Followers
from fencepost.cluster.raft.proposals import Proposals, append_queued
from fencepost.cluster.raft.pysyncobj_shim import PeerNode, Post, quorum_timeout_s
from fencepost.cluster.raft.pysyncobj_translator import RaftCore
from fencepost.cluster.raft.read_rounds import ReadRounds
from fencepost.cluster.storage.checkpoint_db import CheckpointStore
from fencepost.cluster.storage.raft_db import LogStore

_NEVER: Final = float("inf")


class CommitNotifier:
    """Decides when a leader sends: new entries at once, a new commit index alone a moment later.

    A client that was answered often proposes again at once. The commit index then travels with those entries, and each
    follower is spared a tick.

    Attributes:
        due_mono_s: when a commit index has waited long enough.
    """

    def __init__(self, max_delay_s: float) -> None:
        """A new commit index is delayed by at most `max_delay_s`."""
        self._max_delay_s = max_delay_s
        self._sent_last_index = 0
        self._sent_commit_index = 0
        self.due_mono_s = _NEVER

    def force_send(self) -> None:
        """Force a send in this tick, because a peer needs different entries or a round of reads has begun."""
        self._sent_last_index = 0
        self._sent_commit_index = 0

    def record_sent(self, last_index: int, commit_index: int) -> None:
        """Record the indices sent to all followers, and cancel the delayed commit notification."""
        self._sent_last_index = last_index
        self._sent_commit_index = commit_index
        self.due_mono_s = _NEVER

    def should_send(self, last_index: int, commit_index: int, now_s: float) -> bool:
        """Return whether the leader sends now, starting the delay for a new commit index. Call it once per tick."""
        has_entries = last_index != self._sent_last_index
        if not has_entries and commit_index == self._sent_commit_index:
            return False
        self.due_mono_s = min(self.due_mono_s, now_s + self._max_delay_s)
        return has_entries or now_s >= self.due_mono_s


class Voter(RaftCore):
    """Turns messages and time into log entries, responses and applied commands.

    Call it inside `pysyncobj_shim.patched_library`, from one thread, without re-entry. The caller holds outgoing messages
    that imply durability until the log is synced.
    """

    def __init__(
        self,
        *,
        name: str,
        members: Sequence[str],
        log: LogStore,
        checkpoint: CheckpointStore,
        voting_rights: VotingRights,
        proposals: Proposals,
        post: Post,
        clock: Clock,
        timing: Timing,
    ) -> None:
        """Set up Raft over the stores. Call this inside `pysyncobj_shim.patched_library`, which supplies the log."""
        self._log = log
        self._checkpoint = checkpoint
        self._rights = voting_rights
        self._proposals = proposals
        self._post = post
        self._now_s = clock.mono_s
        self._timing = timing
        self._nodes = {member: PeerNode(member, rank) for rank, member in enumerate(sorted(members))}
        own = self._nodes.pop(name)
        peers = list(self._nodes.values())
        self._elections = Elections(name, members, timing, self._draw_timeout_s, clock.mono_s())
        self.leader_transfer = LeaderTransfer(len(members), timing)
        self.followers = Followers(list(self._nodes), voting_rights)
        self.busy_window = BusyWindow()
        self.step_down_reason = ""
        self.read_rounds = ReadRounds(proposals)
        self._notifier = CommitNotifier(timing.commit_delay_s)
        # Followers that applied their backlogs at the same moment would all be slow to acknowledge.
        deferral_factor = 1 - 0.5 * own.rank / len(members)
        self.apply_scheduler = ApplyScheduler(log, checkpoint, clock.mono_s, deferral_factor, alone=not peers)
        # The stored commit index can lag the tables, which hold only committed entries. Nothing later is known to be
        # committed: the next leader may overwrite it.
        log.set_commit(max(log.commit_index, checkpoint.applied_index))
        super().__init__(own, peers, timing, post)
        self.applied_index = checkpoint.applied_index

    @property
    def leader(self) -> str | None:
        """The last known leader."""
        return None if self.leader_node is None else self.leader_node.id

    @property
    def needs_tick(self) -> bool:
        """Whether another tick is needed immediately, to apply entries or to commit a single voter's."""
        if not self._nodes and self.role == "leader":
            return self._checkpoint.applied_index < self._log.last_index
        return self.apply_scheduler.must_apply_now(follows=self._follows_leader)

    def is_idle_ack(self, peer: str, frame: Frame) -> bool:
        """Whether a frame can wait for the next tick: a voter acknowledges a heartbeat, or entries already committed."""
        if self.role != "leader" or frame.term != self.term:
            return False
        last_index = self._log.last_index
        if not isinstance(frame.message, Matched) or frame.message.index != last_index:
            return False
        if self.read_rounds.awaits(frame.message.read_round):
            return False
        progress = self.followers[peer]
        if progress.next_index != last_index + 1 or not self.followers.counts_for_commit(peer):
            return False
        is_repeated = progress.matched == last_index
        # A new acknowledgement cannot wait if it is the link's first, or if a commit or a transfer may depend on it.
        is_late = progress.matched > 0 and self.commit_index == last_index and not self.leader_transfer.active
        return is_repeated or is_late

    def deadlines(self) -> tuple[float, ...]:
        """Return the deadlines at which a tick is needed even without an event.

        For a leader: heartbeat, commit notification, step-down and transfer retry. Otherwise: election and deferred
        apply.
        """
        if self.role != "leader":
            return max(self.election_deadline_s, self._now_s()), self.apply_scheduler.due_mono_s
        answered_s = sorted(self.answered_s.values())
        step_down_s = _NEVER  # a single voter is its own majority
        if answered_s:
            majority_answered_s = answered_s[len(answered_s) // 2]
            step_down_s = majority_answered_s + quorum_timeout_s(self._timing)
        return self.heartbeat_due_s, self._notifier.due_mono_s, step_down_s, self.leader_transfer.due_mono_s

    def tick(self, *, may_campaign: bool, successors: Callable[[], Collection[str]], interval_s: float) -> None:
        """Run elections, advance the commit index, apply, append and send.

        Args:
            may_campaign: whether this voter may campaign at all.
            successors: returns the peers eligible for a leadership transfer.
            interval_s: the planned interval since the last tick, used to detect stalls.
        """
        self._tick_elections(may_campaign=may_campaign, interval_s=interval_s)
        if self.role == "leader":
            # The leader's unsynced entries do not count: a power loss would leave them on too few disks.
            on_disk = sorted((self._log.synced_index, *self.followers.quorum_match_indices().values()))
            # An entry on fewer than a majority of disks could be missing from every voter that elects the next leader.
            majority_index = on_disk[(len(on_disk) - 1) // 2]
            # The library counts its leader's whole log, synced or not, so it gets this index for every peer. It commits
            # only up to an entry of the current term: an older one can be overwritten even on a majority (Raft, 5.4.2).
            for peer in self._nodes.values():
                self.match_index[peer] = majority_index
        self._tick_library()
        self._advance_reads()
        self._send_if_due()
        if self.leader_transfer.active:
            self._transfer_leadership(successors())

    def update_busy_window(self, applied_index_of: Callable[[str], int]) -> None:
        """As leader, close the busy window once its work is done, given the applied index that each peer reported."""
        if not self.busy_window.has_work:
            return
        of_peers = (applied_index_of(name) if self.followers.counts_for_commit(name) else 0 for name in self._nodes)
        applied = sorted((self.applied_index, *of_peers))
        self.busy_window.drop_done(applied[(len(applied) - 1) // 2], self._now_s())
        for peer, answered_s in self.answered_s.items():
            self.answered_s[peer] = min(answered_s, self._answer_counts_until_s)

    @property
    def _answer_counts_until_s(self) -> float:
        """When the silence of a follower that responds now would begin to count toward stepping down."""
        return max(self._now_s(), self.busy_window.until_mono_s)

    # ---- links

    def connected(self, name: str, disk_id: str) -> None:
        """Register a new link and resend any entries that were in flight on an older one."""
        self._link_up(self._nodes[name])
        self.followers.link_up(name, disk_id, self._log.last_index)
        self._notifier.force_send()

    def disconnected(self, name: str) -> None:
        """Record that the link to peer `name` is down, in PySyncObj and in the follower progress."""
        self._link_down(self._nodes[name])
        # The peer may return with a rolled-back log, so its acknowledgements stop counting.
        self.followers.link_down(name)
        self.election_deadline_s = self._elections.record_link_down(name, self._view)

    def on_connection_refused(self, name: str) -> None:
        """Start a fast failover if the disconnected peer that refuses connections is the leader."""
        campaign_at_s = self._elections.record_leader_gone(name, self._view)
        if campaign_at_s is not None:
            self.leader_node = None
            self.election_deadline_s = campaign_at_s

    def deliver(self, name: str, term: int, message: Consensus) -> None:
        """Dispatch a peer's Raft message and queue any reply. Ignore votes and pre-votes from unassigned disks."""
        peer = self._nodes[name]
        match message:
            case Append():
                self._on_append(peer, term, message)
            case RequestVote():
                self._on_request_vote(peer, term, message)
            case Vote():
                self._on_vote(peer, term)
            case Alive() if name == self.leader and term == self.term:
                self.election_deadline_s = self._elections.close_busy_window(self._view)
            case Matched() | Conflict() | Alive():
                self._on_append_response(peer, term, message)
            case WouldVote() if not self._rights.is_on_assigned_disk(name):
                pass  # its vote would not count, so the candidacy could raise the term in vain
            case _:
                for answer in self._elections.handle_message(self._view, name, term, message):
                    self._send(peer, answer)

    # ---- following (hazards A, S, R, M)

    def _on_append(self, leader: PeerNode, term: int, append: Append) -> None:
        """Follow a current leader, store matching entries, reply and advance the commit index; reject a stale one.

        Conflicting entries are truncated. Raises `FailStop` if this voter leads in the same term.
        """
        # A deposed leader could overwrite entries that its successor has counted.
        if term < self.term:
            self._send(leader, Alive())  # its frame carries our term, so the stale leader steps down
            return
        if term > self.term:
            self._set_term(term, None)
        elif self.role == "leader":
            raise FailStop(f"two leaders in term {term}: {leader.id} and this voter")
        self._become_follower()
        self.record_leader_contact(leader.id, append.busy_ms / 1000)

        verdict = check_append(append, self._log)
        if isinstance(verdict, Conflict):
            self._send(leader, verdict)
            return
        self._log.append_from_leader(verdict.new_entries, verdict.truncate_from)
        self._log.clear_floor_if_recovered(term, verdict.matched, append.commit_index)
        # The leader counts this as a copy on disk, so `Replica.step` holds it until the sync.
        self._send(leader, Matched(verdict.matched, append.read_round))
        # A new leader's commit index, or the end of a repeated batch, can be below what is committed here.
        self.commit_index = max(verdict.commit_index, self.commit_index)
        self._log.set_commit(self.commit_index)

    def _on_request_vote(self, candidate: PeerNode, term: int, request: RequestVote) -> None:
        """Ignore the request, or adopt a newer term and reply; a granted vote is stored and postpones our election."""
        verdict = self._elections.decide_vote(self._view, candidate.id, term, request, self.voted_for)
        if verdict is None:
            return
        if term > self.term:
            self._adopt_term(term)
        if isinstance(verdict, Vote):
            # The vote is synced before it is sent. Otherwise a restarted voter could vote again in this term.
            self._set_term(term, candidate.id)
            self._postpone_election()
        self._send(candidate, verdict)

    # ---- leading (hazards B, C, D, F)

    def _on_vote(self, voter: PeerNode, term: int) -> None:
        """Count an eligible vote for the current candidacy, and become leader on a majority."""
        # A vote in an earlier term leaves its sender free to elect a rival in this one.
        if self.role != "candidate" or term != self.term:
            return
        # A replaced disk may not know of its replacement. Counting both would give one voter two votes.
        if not self._rights.is_on_assigned_disk(voter.id):
            return
        has_majority = self._elections.count_vote(voter.id, term)
        if has_majority:
            self._become_leader()

    def _on_append_response(self, peer: PeerNode, term: int, answer: Matched | Conflict | Alive) -> None:
        """Step down on a newer term; as leader, record the follower's progress and schedule any missing entries."""
        if term > self.term:
            self._adopt_term(term)
        # Entries that were acknowledged in an earlier term may have been overwritten since (hazard B).
        if self.role != "leader" or term != self.term:
            return
        has_voting_rights = self.followers.record_response(peer.id, answer)
        # Responses from other disks would keep a leader that cannot commit from stepping down.
        if has_voting_rights:
            # Only a response extends this, so announcements cannot keep an isolated leader in office.
            self.answered_s[peer] = self._answer_counts_until_s
        # A peer whose next entry is compacted needs a snapshot. Sending at once would only provoke its next conflict.
        log_has_next = self._log.first_index < self.followers[peer.id].next_index <= self._log.last_index
        if log_has_next and not isinstance(answer, Alive):
            self._notifier.force_send()

    def _become_leader(self) -> None:
        """Reset follower progress, take the leader role, and sync the log with the new term's no-op entry."""
        # Another leader may have overwritten what the followers acknowledged when this voter last led.
        self.followers.reset(self._log.last_index)
        super()._become_leader()
        self._log.sync()  # hazard D: the library counts its leader at once, so what it counts must be on disk

    def _send_entries(self) -> None:
        """Send each connected follower its next batches and restart the heartbeat timer."""
        self.heartbeat_due_s = self._now_s() + self._timing.heartbeat_s
        self._notifier.record_sent(self._log.last_index, self.commit_index)
        busy_ms = self.busy_window.remaining_ms(self._now_s())
        read_round = self.read_rounds.latest
        for name in self.followers.positions:
            for batch in self.followers[name].batches(self._log):
                self._send(self._nodes[name], replace(batch, busy_ms=busy_ms, read_round=read_round))

    def _advance_reads(self) -> None:
        """Begin a round of heartbeats for the queued reads, and answer those that are confirmed. Only a leader has any."""
        if self.read_rounds.begin_round(self._log.last_index):
            self._notifier.force_send()
        if self.read_rounds.awaits(self.read_rounds.latest):
            self.read_rounds.answer_confirmed(self.followers.quorum_read_rounds(), self.applied_index, self.term)

    def _send_if_due(self) -> None:
        """As leader, send if the log grew, a peer needs other entries, or a new commit index has waited its delay."""
        if self.role == "leader" and self._notifier.should_send(self._log.last_index, self.commit_index, self._now_s()):
            self._send_entries()

    def _append_proposals(self) -> None:
        """Append queued proposals; refuse them during a transfer or if not leader, never forwarding (hazard I)."""
        # A successor needs the whole log, and might never catch up with one that keeps growing.
        if self.role != "leader" or self.leader_transfer.active:
            self._proposals.reject_queued(NotAppliedReason.NOT_LEADER)
            return
        last_index = self._log.last_index
        append_queued(self._proposals, self._log, self._checkpoint, self.term)
        if self.busy_window.has_work and self._log.last_index > last_index:
            self.busy_window.renew(self._now_s())

    # ---- terms, states, time (hazard G)

    def _adopt_term(self, term: int) -> None:
        """Enter `term` as a follower with no vote cast and no known leader."""
        self._set_term(term, None)
        self._become_follower()
        self.leader_node = None
        self.election_deadline_s = self._elections.close_busy_window(self._view)

    def _leadership_ended(self) -> None:
        """Postpone the next election, undo speculative changes, fail reads, and mark appended proposals as unknown."""
        has_higher_term = self.term > self._log.last_term  # a leader's log ends with an entry of its own term
        self.step_down_reason = "another voter has a higher term" if has_higher_term else "no majority responded"
        # The deadline dates from before this leadership, and would start a pre-vote at once.
        self._postpone_election()
        # The next leader may commit the pending entries or overwrite them. Their effects must not stay in the tables,
        # and their callers can be promised neither outcome.
        self._checkpoint.roll_back_trial()
        self._proposals.mark_pending_unknown()
        self.read_rounds.reject_all(NotAppliedReason.NOT_LEADER)
        self.busy_window.close(self._now_s())
        # The followers would otherwise wait for the rest of the window before they elect a successor.
        if self.busy_window.may_be_awaited(self._now_s()):
            for peer in self._nodes.values():
                self._send(peer, Alive())

    def _postpone_election(self) -> None:
        """Restart the election timer with a new random timeout."""
        self.election_deadline_s = self._now_s() + self._draw_timeout_s()

    @property
    def _view(self) -> VoterView:
        """The current role, term, log end, timers and voting right, as input to election decisions."""
        return VoterView(
            role=self.role,
            term=self.term,
            last_term=self._log.last_term,
            last_index=self._log.last_index,
            now_s=self._now_s(),
            deadline_s=self.election_deadline_s,
            answered_s=tuple(self.answered_s.values()),
            # Both a rolled-back log and a new disk may lack entries that this voter has acknowledged.
            may_vote=self._log.may_vote and self._rights.may_vote,
        )

    def _tick_elections(self, *, may_campaign: bool, interval_s: float) -> None:
        """Update the election deadline; if a pre-vote is due, clear the known leader and broadcast it."""
        step = self._elections.tick(self._view, may_campaign=may_campaign, interval_s=interval_s)
        self.election_deadline_s = step.deadline_s
        self._transport.by_leader_transfer = step.by_leader_transfer
        if step.pre_vote is not None:
            self.leader_node = None
            for peer in self._nodes.values():
                self._send(peer, step.pre_vote)

    def _tick_library(self) -> None:
        """Run PySyncObj's tick, hiding the election deadline from it unless `Elections.tick` chose to campaign.

        The library reads the clock again. If the deadline had passed meanwhile, it would campaign without a pre-vote or
        voting rights.
        """
        deadline_s = self.election_deadline_s
        if deadline_s != CAMPAIGN_NOW:
            self.election_deadline_s = _NEVER
        self.doTick(0.0)
        if self.election_deadline_s == _NEVER:  # a step-down sets a new one
            self.election_deadline_s = deadline_s

    def _transfer_leadership(self, successors: Collection[str]) -> None:
        """Send `TimeoutNow` to a successor among `successors` once one is ready, or resign if there is no quorum."""
        # A peer without voting rights would ignore the request.
        eligible = self.followers.voting_peers.intersection(successors)
        matched = {name: self.followers[name].matched for name in eligible}
        target = self.leader_transfer.choose_target(self._view, matched, applied_index=self.applied_index)
        if target is NO_QUORUM:
            self.resign()
        elif target is not None:
            self._send(self._nodes[target], TimeoutNow())

    def resign(self) -> None:
        """Step down as leader or candidate, and delay our next candidacy so that another voter wins."""
        if self.role != "follower":
            self._become_follower()
            self.leader_node = None
            self.step_down_reason = "this voter resigned"
            self.election_deadline_s += self._timing.raft_max_s  # later than any other voter's

    def record_leader_contact(self, name: str, busy_s: float = 0.0) -> None:
        """Record contact with the leader and reset the election timer, even on a full disk."""
        self._elections.record_leader_contact(name, self._now_s(), busy_s)
        self.leader_node = self._nodes[name]
        self.election_deadline_s = self._elections.silence_begins_s + self._draw_timeout_s()

    # ---- applying (hazards J, V, D)

    def _apply_committed(self) -> None:
        """Apply the committed entries that are due, advance the applied index and record their proposals' results."""
        for entry in self.apply_scheduler.entries_to_apply(follows=self._follows_leader):
            result = self._checkpoint.apply(entry)
            self.applied_index = entry.index
            self._proposals.mark_applied(entry, result)

    @property
    def _follows_leader(self) -> bool:
        """Whether this voter is a follower with a known leader."""
        return self.role == "follower" and self.leader_node is not None

    def on_snapshot_installed(self) -> None:
        """Reload the commit and applied indices from the stores after a snapshot was installed."""
        self.commit_index = self._log.commit_index
        self.applied_index = self._checkpoint.applied_index

    def _send(self, peer: PeerNode, message: Consensus) -> None:
        """Queue a message for a peer, stamped with the current term."""
        self._post(peer.id, self.term, message)
