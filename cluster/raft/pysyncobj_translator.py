"""Maps PySyncObj's private names to Raft terms. No other file uses them.

`RaftCore` exposes the private fields and turns the library's internal calls into hooks for `cluster/raft/voter.py`.
`cluster/raft/pysyncobj_audit.py` checks that all the names exist.
"""

# ruff: noqa: SLF001 - the library's own names are read, called and replaced here

from abc import ABC, abstractmethod
from collections.abc import Sequence
from typing import Final, override

from pysyncobj import SyncObj

from fencepost.cluster.ports import Timing
from fencepost.cluster.raft.pysyncobj_shim import PeerNode, Post, TransportAdapter, library_settings

ROLES: Final = ("follower", "candidate", "leader")  # by the library's number for each
FOLLOWER: Final = ROLES.index("follower")


class Field[T]:
    """A descriptor that gives PySyncObj's private attribute `name` a typed, writable alias."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __get__(self, core: object, _: type) -> T:
        value: T = getattr(core, self._name)
        return value

    def __set__(self, core: object, value: T) -> None:
        setattr(core, self._name, value)


class RaftCore(SyncObj, ABC):  # type: ignore[misc]  # the library carries no types
    """The parts of Raft left to PySyncObj: candidacy, the commit's term check, the leader's no-op and step-down.

    Attributes:
        term: durable once the log is synced.
        leader_node: the last known leader.
        answered_s: the time of each follower's last response.
        match_index: each follower's match index for commit purposes.
    """

    term = Field[int]("_SyncObj__raftCurrentTerm")
    voted_for = Field[str | None]("_SyncObj__votedForNodeId")
    leader_node = Field[PeerNode | None]("_SyncObj__raftLeader")
    commit_index = Field[int]("_SyncObj__raftCommitIndex")
    applied_index = Field[int]("_SyncObj__raftLastApplied")
    election_deadline_s = Field[float]("_SyncObj__raftElectionDeadline")
    heartbeat_due_s = Field[float]("_SyncObj__newAppendEntriesTime")
    answered_s = Field[dict[PeerNode, float]]("_SyncObj__lastResponseTime")
    match_index = Field[dict[PeerNode, int]]("_SyncObj__raftMatchIndex")

    _SyncObj__raftState: int
    _SyncObj__newAppendEntriesTime = 0.0  # the library inspects every attribute before it sets this one

    def __init__(self, own: PeerNode, peers: Sequence[PeerNode], timing: Timing, post: Post) -> None:
        """Initialize PySyncObj to send through `post`. Call this inside `patched_library`, which supplies the log."""
        self._transport = TransportAdapter(post)
        super().__init__(own, peers, conf=library_settings(timing), nodeClass=PeerNode, transport=self._transport)

    @property
    def role(self) -> str:
        """One of "leader", "follower" and "candidate"."""
        return ROLES[self._SyncObj__raftState]

    # ---- calls into the library

    def _set_term(self, term: int, voted_for: str | None) -> None:
        """Set the term and vote in PySyncObj and the log store; they are durable after the next sync."""
        self._SyncObj__setCurrentTerm(term, voted_for)

    def _become_follower(self) -> None:
        """Take the follower role, calling `_leadership_ended` if this voter was the leader."""
        self._SyncObj__setState(FOLLOWER)

    def _become_leader(self) -> None:
        """Run PySyncObj's own transition to leader, which appends the new term's no-op."""
        SyncObj._SyncObj__onBecomeLeader(self)

    def _draw_timeout_s(self) -> float:
        """Return a new random election timeout."""
        timeout_s: float = self._SyncObj__generateRaftTimeout()
        return timeout_s

    def _link_up(self, peer: PeerNode) -> None:
        """Mark a peer as connected in PySyncObj."""
        SyncObj._SyncObj__onNodeConnected(self, peer)

    def _link_down(self, peer: PeerNode) -> None:
        """Mark a peer as disconnected in PySyncObj."""
        SyncObj._SyncObj__onNodeDisconnected(self, peer)

    # ---- hooks called by the library, in tick order

    @abstractmethod
    def _leadership_ended(self) -> None:
        """Clean up after stepping down."""

    @abstractmethod
    def _apply_committed(self) -> None:
        """Apply the committed entries that are due."""

    @abstractmethod
    def _send_entries(self) -> None:
        """Send entries, or a heartbeat, to every follower."""

    @abstractmethod
    def _append_proposals(self) -> None:
        """Append the queued proposals."""

    @override
    def _SyncObj__setState(self, newState: int) -> None:
        """Set the Raft role, and call `_leadership_ended` if this voter stops leading."""
        led = self.role == "leader"
        SyncObj._SyncObj__setState(self, newState)
        if led and self.role != "leader":
            self._leadership_ended()

    @override
    def _SyncObj__onBecomeLeader(self) -> None:
        """Redirect PySyncObj's hook to the overridable `_become_leader`."""
        self._become_leader()

    @override
    def _SyncObj__applyLogEntries(self) -> bool:
        """Apply committed entries in place of PySyncObj; False tells it that no extra send is needed."""
        self._apply_committed()
        return False

    @override
    def _SyncObj__sendAppendEntries(self) -> None:
        """Replace PySyncObj's replication with `_send_entries`."""
        self._send_entries()

    @override
    def _checkCommandsToApply(self) -> None:
        """Append queued proposals to the log, in place of PySyncObj's own command queue."""
        self._append_proposals()

    @override
    def _SyncObj__tryLogCompaction(self) -> None:
        """Disable the library's compaction and snapshots (hazards L1, L2)."""
