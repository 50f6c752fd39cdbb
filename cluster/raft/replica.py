"""One voter as a step machine: events are queued, and `tick()` decides, persists, then sends.

It uses no asyncio, threads or timers, so the simulator can drive it exactly as `cluster/node.py` does.
"""

import math
import sqlite3
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import Executor, Future
from contextlib import suppress
from typing import Final

from fencepost.cluster.entry import CONFIGURE
from fencepost.cluster.errors import FailStop, NotApplied, NotAppliedReason, fail_stop_on_error
from fencepost.cluster.membership.configuration import Configuration
from fencepost.cluster.membership.disk_replacement import LeaderView, replacement_entry
from fencepost.cluster.membership.voting_rights import VotingRights
from fencepost.cluster.messages import (
    PROTOCOL_VERSION,
    Append,
    Consensus,
    Digests,
    Frame,
    Full,
    Hello,
    Malformed,
    VoterStatus,
    check_hello,
    decode_session_frame,
    encode_hello,
)
from fencepost.cluster.ports import Clock, Identity, Leadership, Link, LongWork, PeerClock, Randomness, Status, Timing
from fencepost.cluster.raft.cluster_version import check_version, propose_version_raise
from fencepost.cluster.raft.integrity import IntegrityMonitor
from fencepost.cluster.raft.log_sync import LogSync
from fencepost.cluster.raft.maintenance import Maintenance
from fencepost.cluster.raft.outbox import Outbox
from fencepost.cluster.raft.outdated_voters import OutdatedVoters
from fencepost.cluster.raft.peers import Peers, implausible_frame_reason
from fencepost.cluster.raft.proposals import OutcomeCallback, Proposals
from fencepost.cluster.raft.pysyncobj_shim import JournalAdapter, patched_library
from fencepost.cluster.raft.status import build_status, status_message
from fencepost.cluster.raft.tick_timer import TickTimer
from fencepost.cluster.raft.voter import Voter
from fencepost.cluster.snapshot.compaction import DEFAULT_BOUNDS, Bounds
from fencepost.cluster.snapshot.copy import OpenCopy
from fencepost.cluster.snapshot.installer import recover_stores
from fencepost.cluster.storage.checkpoint_db import CheckpointStore
from fencepost.cluster.storage.disk_space import DiskSpace, FreeBytes, unlimited_space
from fencepost.cluster.storage.raft_db import LogStore
from fencepost.cluster.storage.slow_syncs import SlowSyncs

STATUS_PERIOD_S: Final = 1.0


class Replica:
    """Connects a voter's Raft logic to its links, stores and callers.

    Attributes:
        urgent: an event needs an immediate tick.
        refused_frames: frames dropped since startup because they were malformed or from another session.
    """

    def __init__(
        self,
        identity: Identity,
        log: LogStore,
        checkpoint: CheckpointStore,
        *,
        clock: Clock,
        randomness: Randomness,
        timing: Timing,
        executor: Executor,
        bounds: Bounds = DEFAULT_BOUNDS,
        free_bytes: FreeBytes = unlimited_space,
        tzdata: str = "",
        held_version: int | None = None,
    ) -> None:
        """Take over the stores and run crash recovery on them. The caller shuts down the executor after `close()`.

        Raises:
            Unfit: the checkpoint does not match the log; both are unchanged.
        """
        recover_stores(log, checkpoint, alone=len(identity.members) == 1)
        self.identity: Final = identity
        self.urgent = False
        self.refused_frames = 0
        self._log = log
        self._checkpoint = checkpoint
        self._clock = clock
        self._randomness = randomness
        self._inbox: deque[Callable[[], None]] = deque()
        self._rights = VotingRights(identity, log, checkpoint)
        self._peers = Peers([member for member in identity.members if member != identity.name], tzdata, held_version)
        self._outdated = OutdatedVoters(checkpoint, self._peers, clock, len(identity.members))
        self._outbox = Outbox(self._peers.links, clock)
        self._proposals = Proposals()
        self._disk_space = DiskSpace(free_bytes, checkpoint.reusable_bytes)
        self._integrity = IntegrityMonitor(identity, log, checkpoint, clock, executor)
        self._status_due_mono_s = clock.mono_s()
        self._interrupted = False  # set during each tick, so it stays set if one raises or is abandoned
        self._flushing = False  # the tick is only waiting for a flush
        self._closed = False
        self._fatal_error: FailStop | None = None
        self._voter = self._create_voter(timing)
        self.slow_syncs = SlowSyncs(clock, timing.raft_min_s)
        self.log_sync = LogSync(
            log, checkpoint, self._voter, self._proposals, clock=clock, timing=timing, disk_space=self._disk_space
        )
        self._maintenance = Maintenance(
            identity,
            log,
            checkpoint,
            self._voter,
            self._outbox.post,
            clock=clock,
            executor=executor,
            bounds=bounds,
            disk_space=self._disk_space,
            peers=self._peers,
            integrity=self._integrity,
            log_sync=self.log_sync,
        )
        self._timer = TickTimer(timing, clock.mono_s())

    def _create_voter(self, timing: Timing) -> Voter:
        with patched_library(self._clock, self._randomness, JournalAdapter(self._log)):
            return Voter(
                name=self.identity.name,
                members=sorted(self.identity.members),
                log=self._log,
                checkpoint=self._checkpoint,
                voting_rights=self._rights,
                proposals=self._proposals,
                post=self._outbox.post,
                clock=self._clock,
                timing=timing,
            )

    # ---- events, which queue for the next tick

    def connected(self, link: Link) -> None:
        """Queue a new link for the next tick, which rejects it or lets it replace the peer's older link."""
        self._queue_event(lambda: self._accept_link(link))

    def received(self, link: Link, frame: bytes) -> None:
        """Queue a frame and set `urgent` if needed; count and drop one that is malformed or from another session."""
        try:
            decoded = decode_session_frame(link.session, frame)
        except Malformed:
            self.refused_frames += 1
            return
        received_s = self._clock.mono_s()
        self._inbox.append(lambda: self._handle_frame(link, decoded, received_s))
        if not self.urgent:
            self.urgent = not self._voter.is_idle_ack(link.peer, decoded)

    def disconnected(self, link: Link) -> None:
        """Queue the removal of a closed link for the next tick."""
        self._queue_event(lambda: self._drop_link(link))

    def on_connection_refused(self, peer: str) -> None:
        """Report a refused TCP connection; the next tick starts a fast failover if `peer` is the unlinked leader."""
        self._queue_event(lambda: self._handle_refused_connection(peer))

    def mark_corrupt(self, why: str) -> None:
        """Mark this voter's tables as corrupt at the next tick. Operators see `why`."""
        self._queue_event(lambda: self._integrity.mark_corrupt(why))

    def resign(self) -> None:
        """Step down at the next tick, as leader or candidate."""
        self._queue_event(self._voter.resign)

    def transfer_leadership(self) -> None:
        """Begin a leadership transfer at the next tick, if this voter leads then."""
        self._queue_event(self._voter.leader_transfer.begin)

    def _queue_event(self, event: Callable[[], None]) -> None:
        """Queue a callback for the next tick, and make that tick due immediately."""
        self._inbox.append(event)
        self.urgent = True

    # ---- proposals

    def propose(self, command: bytes, callback: OutcomeCallback, within_s: float = math.inf, version: int = 1) -> None:
        """Queue a command. A later tick or `close()` calls `callback` exactly once with the outcome.

        Args:
            within_s: timeout, enforced by the first tick after it.
            version: the cluster version that the command needs.

        Raises:
            NotApplied: the command was not queued, and `callback` is never called.
        """
        self._require_leader()
        check_version(version, self._checkpoint)
        self._proposals.enqueue(command, callback, self._clock.mono_s() + within_s)
        self.urgent = True

    def barrier(self, callback: OutcomeCallback) -> None:
        """Queue any due cluster version increase, then a no-op; `callback` gets its outcome as in `propose`.

        Raises:
            NotApplied: as `propose`.
        """
        self._require_leader()
        # Raise the version first, so that the first owner of a new cluster already runs at the latest one.
        propose_version_raise(self._proposals, self._checkpoint, self._peers, self._voter.followers.voting_peers)
        self._proposals.enqueue_barrier(callback)
        self.urgent = True

    def read_barrier(self, callback: OutcomeCallback) -> None:
        """Queue a read for the next round of heartbeats; `callback` gets `Applied` once that has confirmed leadership.

        Raises:
            NotApplied: as `propose`.
        """
        self._require_leader()
        self._voter.read_rounds.enqueue(callback)
        self.urgent = True

    def replace(self, name: str, disk_id: str, callback: OutcomeCallback, within_s: float = math.inf) -> None:
        """Queue a disk replacement; `callback` is called as in `propose`.

        Raises:
            NotApplied: as for `propose`, or the disk cannot be replaced now.
        """
        self._require_leader()
        view = self.leader_view(queued=self._proposals.has_queued_replacement)
        change = replacement_entry(name, disk_id, view)
        self._proposals.enqueue(change, callback, self._clock.mono_s() + within_s, CONFIGURE)
        self.urgent = True

    def announce(self, work: LongWork, callback: OutcomeCallback) -> None:
        """Open the busy window for `work`, and queue a read barrier. Once that passes, a majority has the announcement.

        Raises:
            NotApplied: as `propose`.
        """
        self.read_barrier(callback)
        self._voter.busy_window.announce(work, self._clock.mono_s())

    def _require_leader(self) -> None:
        """Raise `NotApplied` if this voter is closed, out of disk space or not the leader."""
        has_failed = self._interrupted and not self._flushing
        if self._closed or has_failed:
            raise NotApplied(NotAppliedReason.CLOSED, "the voter is closed")
        if self._disk_space.full:
            raise NotApplied(NotAppliedReason.STORE_FULL, str(self._disk_space.problem))
        if self._voter.role != "leader":
            raise NotApplied(NotAppliedReason.NOT_LEADER, f"the leader is {self._voter.leader or 'unknown'}")

    # ---- the tick

    @property
    def due_mono_s(self) -> float:
        """When the next tick is due; a past time means immediately."""
        # Raft is not ticked on a full disk, so its pending work would make the loop spin.
        voter_needs_tick = self._voter.needs_tick and not self._disk_space.full
        if self.urgent or voter_needs_tick or self.log_sync.needs_tick or self._proposals.has_ready:
            return -math.inf
        return self._timer.until_mono_s

    def tick(self) -> None:
        """Run `step` to completion, flushing inline."""
        for flush in self.step():
            flush()

    def step(self) -> Iterator[Callable[[], None]]:
        """Run one tick. Messages that imply durability are sent only after the sync.

        Yields flushes. The caller starts each new one, in any thread, and resumes once it is done or after
        `log_sync.patience_s`; a later tick may then yield it again. Meanwhile events and proposals are only queued.

        Raises:
            FailStop: storage failed, an invariant is broken, or an earlier tick was interrupted. No message has
                reported unsynced state; the process must exit.
        """
        if self._fatal_error is not None:
            raise self._fatal_error
        # Memory may be ahead of the disk, and a sync that is retried can report success for writes that were lost.
        if self._interrupted:
            raise FailStop("an earlier tick was interrupted")
        if self._closed:
            raise FailStop("the voter is closed")
        self._interrupted = True
        self.urgent = False
        began_s = self._clock.mono_s()

        with fail_stop_on_error("tick"):
            self._disk_space.refresh()
            yield from self._hand_out(self._maintenance.before_tick())
            self._proposals.expire(self._clock.mono_s())
            with patched_library(self._clock, self._randomness):
                while self._inbox:
                    self._inbox.popleft()()
                self._run_periodic_tasks()
                self.log_sync.before_tick()
                self._tick_voter()

            # A leader's entries promise nothing about its disk, so followers may sync them in parallel. Its term must
            # be durable: otherwise it could lead that term again after a crash, with other entries at the same indices.
            if not self._log.term_or_vote_unsynced:
                self._outbox.send_appends_early(self._checkpoint.applied_index)
            yield from self._hand_out(self.log_sync.sync(self._maintenance.may_write))
            self._maintenance.after_commit()
            if self._checkpoint.idle_requested:
                self._checkpoint.request_idle()  # clears `idle_requested` once no trial is open

            # Votes and acknowledgements leave only after the sync. A crash could otherwise erase a vote that elected a
            # leader, or a copy that committed an entry.
            if self._disk_space.full and self._log.term_or_vote_unsynced:  # it filled while a deposed leader waited
                self._outbox.send_status_only(self._log.synced_term)
            else:
                self._outbox.send_all(self._checkpoint.applied_index)

        self._interrupted = False
        self._timer.schedule(began_s, self._deadlines())
        # Callbacks run last, so that one which raises or proposes cannot leave a tick half done.
        with fail_stop_on_error("answering"):
            self._proposals.deliver_outcomes()

    def _hand_out[T](self, flushes: Iterator[T]) -> Iterator[T]:
        """Yield each flush, and accept proposals while the tick waits for it."""
        for flush in flushes:
            self._flushing = True
            yield flush
            self._flushing = False

    def _deadlines(self) -> tuple[float, ...]:
        """Return the deadlines at which a tick is needed even without an event.

        Background results, disk space checks and the periodic `VoterStatus` have none; the fallback tick covers them.
        """
        of_voter = () if self._disk_space.full else self._voter.deadlines()
        return self._proposals.due_mono_s, *self.log_sync.deadlines(), *of_voter

    def _tick_voter(self) -> None:
        """Tick the voter, resigning first if its tables are corrupt; on a full disk, resign and reject proposals."""
        # Leading and campaigning need writes, and a write that fails stops the process.
        if self._disk_space.full:
            self._voter.resign()  # Raft is not ticked; on recovery, the stall guard postpones the election
            self._proposals.reject_queued(NotAppliedReason.STORE_FULL)
            return
        # A leader answers from its own tables, so corrupt ones would give its callers false results.
        if self._integrity.must_not_lead:
            self._voter.resign()
        # The first election waits for every voter, or a majority of empty disks could outvote the one with the history.
        ready = self._peers.may_campaign(self._log.term, self._log.last_index, self._rights.is_on_assigned_disk)
        may_campaign = ready and not self._integrity.must_not_lead and self._outdated.blocked_reason is None
        successors = self._peers.transfer_targets
        self._voter.update_busy_window(self._peers.applied_index_of)
        self._voter.tick(may_campaign=may_campaign, successors=successors, interval_s=self._timer.interval_s)

    def _accept_link(self, link: Link) -> None:
        """Register the link in place of any older one and send our status; close it if its peer or disk is refused."""
        if not self._peers.is_member(link):
            link.close(f"{link.peer} is not a member of this cluster")
            return
        # The disk may have been retired since its handshake, and would displace the link of its replacement.
        rejection = self._rights.retired_disk_error(link.peer, link.disk_id)
        if rejection is not None:
            link.close(rejection)
            return
        older = self._peers.links.get(link.peer)
        if older is not None:
            self._drop_link(older)
        self._peers.link_up(link)
        self._voter.connected(link.peer, link.disk_id)
        self._integrity.on_peer_connected(link.peer)
        self._send_status(link.peer)

    def _drop_link(self, link: Link) -> None:
        """Report a closed link to the peer table, Raft and snapshot transfer, unless a newer link replaced it."""
        if not self._peers.is_current(link):
            return
        self._peers.link_down(link)
        self._voter.disconnected(link.peer)
        self._maintenance.link_down(link.peer)

    def _handle_refused_connection(self, peer: str) -> None:
        # A peer with an open link may be running, and a fast failover could depose a working leader.
        if peer not in self._peers.links:
            self._voter.on_connection_refused(peer)

    def _handle_frame(self, link: Link, frame: Frame, mono_s: float) -> None:
        """Record peer status and dispatch a frame, unless its link is stale.

        An impossible frame closes the link, and so does the status of an outdated voter.
        """
        # An acknowledgement over an earlier link may describe a disk that has since been rolled back or replaced.
        if not self._peers.is_current(link):
            return
        read_round = self._voter.read_rounds.latest
        why = implausible_frame_reason(frame, self._voter.term, self._voter.role, self._log.last_index, read_round)
        if why is not None:
            self._drop_link(link)
            link.close(f"{link.peer} {why}")
            return
        if isinstance(frame.message, VoterStatus):
            why = self._outdated.check_status(link, frame.message)
            if why is not None:
                self._drop_link(link)
                link.close(why)
                return
        elif self._outdated.may_be_outdated(link.peer):
            return

        self._peers.record_frame(link.peer, frame, mono_s)
        self._peers.compare_logs(link.peer, frame, self._log.last_index, self._checkpoint.applied_index)
        # Under a later leader, the peer may have applied other entries than this log has. Its index would then give a
        # new disk voting rights by an assignment that was never committed.
        if frame.term <= self._voter.term:
            self._rights.record_applied_index(link.peer, frame.applied_index)
        # An unaccepted disk must not complete a majority that declares a voter's tables corrupt.
        if isinstance(frame.message, Digests) and self._rights.is_on_assigned_disk(link.peer):
            self._integrity.compare(link.peer, frame.message, self._voter.leader)

        if self._disk_space.full:
            self._decline_on_full_disk(link.peer, frame)
        elif isinstance(frame.message, Consensus):
            self._voter.deliver(link.peer, frame.term, frame.message)
        else:
            self._maintenance.handle_frame(link.peer, frame)

    def _decline_on_full_disk(self, peer: str, frame: Frame) -> None:
        """On a full disk, track the leader and respond to its appends with `Full`; ignore all other frames."""
        if isinstance(frame.message, Append) and frame.term >= self._voter.term:
            # A voter that forgot its leader would support an election as soon as it had space again.
            self._voter.record_leader_contact(peer)
            # `Full` does not count as contact, so a leader whose followers cannot write steps down.
            self._outbox.post(peer, self._voter.term, Full())

    def _run_periodic_tasks(self) -> None:
        """Each second: check digests, send status, drop retired disks; a leader proposes upgrades and table checks."""
        now_s = self._clock.mono_s()
        if now_s < self._status_due_mono_s:
            return
        self._status_due_mono_s = now_s + STATUS_PERIOD_S
        self._disk_space.measure_tables(self._checkpoint.path)
        self._integrity.compare(self.identity.name, self._integrity.digests(), self._voter.leader)
        if self._voter.role == "leader":
            propose_version_raise(self._proposals, self._checkpoint, self._peers, self._voter.followers.voting_peers)
            self._integrity.propose_comparison(self._proposals)
        for link in list(self._peers.links.values()):
            why = self._rights.retired_disk_error(link.peer, link.disk_id)
            if why is not None:
                self._drop_link(link)
                link.close(why)
            else:
                self._send_status(link.peer)

    def _send_status(self, peer: str) -> None:
        """Queue our status (log end, supported version, disk space, corruption, tzdata) and digests for a peer."""
        status = status_message(
            self._log,
            self._checkpoint,
            self._peers,
            self._disk_space,
            self._integrity,
            slow_sync_ms=self.slow_syncs.latest_ms,
        )
        self._outbox.post(peer, self._voter.term, status)
        self._outbox.post(peer, self._voter.term, self._integrity.digests())

    @property
    def not_ready_reason(self) -> str | None:
        """The first of: full disk, lost entries, corrupt tables, outdated peers, no voting rights, lag; or None."""
        problem = self._disk_space.problem or self._log.problem or self._integrity.problem
        return problem or self._outdated.blocked_reason or self._rights.no_vote_reason or self._peers.own_lag_problem

    def catch_up(self) -> int:
        """For a reader, stop deferring committed entries and delay the next trial; return the index to wait for."""
        self._checkpoint.request_idle()
        return self._voter.apply_scheduler.catch_up()

    def read_must_wait(self, index: int) -> bool:
        """Whether `index` is unapplied or a trial is open. Always False if the voter is closed or its disk is full."""
        # Such a voter applies nothing, so the wait might never end.
        if self._closed or self._disk_space.full:
            return False
        # A trial leaves rows in the tables that are not committed, and may never be.
        return self._checkpoint.applied_index < index or self._checkpoint.entries_in_trial > 0

    def read[T](self, query: Callable[[sqlite3.Connection], T]) -> T:
        """Flush cached rows, then query a consistent view of the committed state, which may lag the log.

        Raises:
            NotApplied: the voter is closed or its disk failed. After a failure, the next tick raises without writing.
        """
        if self._closed or self._fatal_error is not None:
            raise NotApplied(NotAppliedReason.CLOSED, "the voter is closed")
        try:
            if self._checkpoint.needs_flush and self._disk_space.recheck():
                self._checkpoint.write()
            return self._checkpoint.read(query)
        except FailStop as broken:
            self._fatal_error = broken
            self.urgent = True
            raise NotApplied(NotAppliedReason.CLOSED, str(broken)) from broken

    def copy(self) -> Future[OpenCopy]:
        """Start a backup copy. Call it directly after `read`; it raises like `Maintenance.start_backup_copy`."""
        return self._maintenance.start_backup_copy()

    def close(self) -> None:
        """Answer every proposal and read, save the applied state if possible, and close the stores. Idempotent.

        The outcome of a pending proposal is unknown; a queued one is applied nowhere.
        """
        if self._closed:
            return
        self._closed = True
        if self._interrupted or self._fatal_error is not None:
            # The tables may be half written and the outcomes may rest on a failed write, so neither is kept.
            self._proposals.mark_all_unknown()
        else:
            self._proposals.mark_pending_unknown()
            with suppress(FailStop):  # the next startup replays unsaved entries
                self._checkpoint.roll_back_trial()
                # Tables that were saved ahead of the log would keep this voter from starting.
                if not self._disk_space.full and self._checkpoint.may_commit:
                    self._checkpoint.commit()
        self._proposals.reject_queued(NotAppliedReason.CLOSED)
        self._voter.read_rounds.reject_all(NotAppliedReason.CLOSED)
        self._proposals.deliver_outcomes()
        self._checkpoint.close()
        self._log.close()

    # ---- status

    @property
    def leadership(self) -> Leadership:
        """This voter's Raft term and role, which may be stale."""
        return Leadership(self._voter.term, self._voter.role, self._voter.step_down_reason)

    @property
    def leader(self) -> str | None:
        """The name of the last known leader, which may be stale."""
        return self._voter.leader

    @property
    def busy_until_mono_s(self) -> float:
        """When this voter's latest busy window closed, or closes at the latest."""
        return self._voter.busy_window.until_mono_s

    @property
    def cluster_version(self) -> int:
        return self._checkpoint.cluster_version

    @property
    def configuration(self) -> Configuration:
        """Each voter's disk assignments, as of the last applied entry."""
        return self._checkpoint.configuration

    def hello(self, nonce: bytes, life: str = "") -> bytes:
        """Encode the `Hello` for a new link, using only durable state."""
        return encode_hello(
            Hello(
                version=PROTOCOL_VERSION,
                cluster_id=self.identity.cluster_id,
                generation=self.identity.generation,
                name=self.identity.name,
                disk_id=self.identity.disk_id,
                term=self._log.synced_term,
                last_index=self._log.synced_index,
                nonce=nonce,
                life=life,
            )
        )

    def hello_rejection(self, hello: Hello) -> str | None:
        """Return why the sender of a hello is rejected, for both voters' logs, or None."""
        why = check_hello(self.identity, hello) or self._rights.retired_disk_error(hello.name, hello.disk_id)
        why = why or self._outdated.check_hello(hello)
        if why is not None:
            return why
        link = self._peers.links.get(hello.name)
        if link is None or link.disk_id == hello.disk_id:
            return None
        # An unassigned disk may connect and replicate. But in place of the assigned disk, it would cost the quorum a
        # vote.
        if self._rights.is_on_assigned_disk(hello.name):
            return f"{hello.name} is already connected from its assigned disk {link.disk_id}; stop one of the two"
        return None

    def leader_view(self, *, queued: bool) -> LeaderView:
        """Return the state needed to validate a disk replacement. `queued` means that another one is waiting."""
        return LeaderView(
            own=self.identity.name,
            members=self.identity.members,
            configuration=self._rights.configuration,
            applied_index=self._checkpoint.applied_index,
            linked={peer: link.disk_id for peer, link in self._peers.links.items()},
            counting=self._voter.followers.voting_peers,
            queued=queued,
        )

    def clocks(self) -> tuple[PeerClock, ...]:
        """Return each peer's wall clock from its latest frame."""
        return self._peers.clocks()

    def status(self) -> Status:
        return build_status(
            self.identity,
            self._log,
            self._checkpoint,
            self._voter,
            self._peers,
            self._rights,
            not_ready_reason=self.not_ready_reason,
            outdated=self._outdated.running(),
            slow_sync_ms=self.slow_syncs.latest_ms,
            disk_space=self._disk_space,
        )
