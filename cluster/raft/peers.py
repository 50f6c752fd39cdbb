"""Tracks each peer's link and last reported state, and detects well-formed but impossible frames."""

from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from typing import Final

from fencepost.cluster.entry import INITIAL_INDEX, TABLES_INDEX
from fencepost.cluster.messages import Conflict, Frame, Full, Goodbye, Matched, VoterStatus
from fencepost.cluster.ports import Link, PeerClock, PeerStatus

_ALONE: Final = 1 << 32  # more than any version: a lone voter has no peer to wait for

MAX_TERM_JUMP: Final = 1 << 32  # largest plausible term jump: over a century at one election per second
STALLED_SAMPLES: Final = 3
"""A log that lacks committed entries and has not grown for this many samples is behind."""
SLOW_SAMPLES: Final = 10
"""A growing log is behind if it still lacks an entry that was committed this many samples ago."""
FAR_ENTRIES: Final = 4_096
"""A log that lacks this many entries on connection is behind at once, so a restarted voter is not briefly ready."""


@dataclass(slots=True)
class Lag:
    """Detects a voter that is connected but does not catch up, from the statuses that voters exchange every second.

    It counts samples instead of seconds, so that a pause of this process does not make a peer seem behind.

    Attributes:
        is_behind: the log cannot be relied on to acknowledge the next entry.
    """

    is_behind: bool = False
    _target: int | None = None
    _last_index: int = 0
    _waited: int = 0
    _stalled: int = 0

    def sample(self, last_index: int, applied_index: int) -> None:
        """Record the end of the voter's log and the other's applied index."""
        if self._target is None or last_index >= min(self._target, applied_index):
            if self._target is None:
                self.is_behind = applied_index - last_index > FAR_ENTRIES
            elif last_index >= applied_index or self._waited == 0:
                self.is_behind = False
            self._target, self._waited, self._stalled = applied_index, 0, 0
        else:
            self._waited += 1
            self._stalled = self._stalled + 1 if last_index <= self._last_index else 0
            self.is_behind |= self._stalled >= STALLED_SAMPLES or self._waited >= SLOW_SAMPLES
        self._last_index = last_index


@dataclass(slots=True)
class _PeerState:
    """A peer's last reported state. All fields after `applied_index` are reset on disconnect."""

    clock: PeerClock | None = None
    held_version: int | None = None  # its hold on the cluster version
    applied_index: int = INITIAL_INDEX
    genesis: int = 0  # the index of its only entry, if it has no history
    version: int = 0  # the highest cluster version that it allows
    supported_version: int = 0  # higher than `version` only under a hold
    full: bool = False  # its last response was `Full`
    full_term: int = 0  # the term of that response
    low: bool = False  # its disk is nearly full
    doubts: bool = False  # it considers its tables corrupt
    tzdata: str = ""  # its time zone data version
    disk_bytes: tuple[int, int, int] | None = None
    slow_sync_ms: int | None = None
    lag: Lag = field(default_factory=Lag)  # whether the peer's log is behind this voter
    own_lag: Lag = field(default_factory=Lag)  # whether this voter's log is behind the peer


class Peers:
    """Tracks each other voter's link and last reported state: clock, applied index, version and disk health.

    Attributes:
        links: the current link of each linked peer.
        own_tzdata: the time zone data version that this voter announces.
        own_held_version: this voter's hold on the cluster version, or None.
    """

    def __init__(self, peers: Collection[str], own_tzdata: str = "", own_held_version: int | None = None) -> None:
        self.own_tzdata = own_tzdata
        self.own_held_version = own_held_version
        self._states = {peer: _PeerState() for peer in sorted(peers)}
        self._confirmed: set[str] = set()  # the peers heard from since any of them last announced a new version
        self.links: dict[str, Link] = {}

    def is_member(self, link: Link) -> bool:
        """Whether the link's peer is a configured voter."""
        return link.peer in self._states

    def is_current(self, link: Link) -> bool:
        """Whether this is the peer's newest link. Frames from older links are dropped."""
        return self.links.get(link.peer) is link

    def link_up(self, link: Link) -> None:
        """Register a peer's link. The caller has removed any older one."""
        self.links[link.peer] = link

    def link_down(self, link: Link) -> None:
        """Remove a peer's link and reset the state reported over it."""
        del self.links[link.peer]
        state = self._states[link.peer]
        state.genesis, state.version, state.full, state.low, state.doubts = 0, 0, False, False, False
        state.tzdata, state.disk_bytes, state.lag, state.own_lag = "", None, Lag(), Lag()
        state.slow_sync_ms = None
        state.supported_version = 0

    def record_frame(self, peer: str, frame: Frame, seen_mono_s: float) -> None:
        """Update a peer's clock, applied index and status from a frame.

        The frame confirms the peer for `common_version`; a changed version revokes all other confirmations.
        """
        if isinstance(frame.message, Goodbye):  # its header carries no real clock or applied index
            return
        state = self._states[peer]
        state.clock = PeerClock(peer, frame.wall_ms, seen_mono_s)
        state.applied_index = frame.applied_index
        # Only a leader gets responses, so a former one needs other evidence: a full voter cannot change its term.
        state.full &= frame.term <= state.full_term
        match frame.message:
            case VoterStatus(last_index=last_index, version=version, low=low, doubts=doubts, tzdata=tzdata):
                if version != state.version:
                    self._confirmed.clear()
                state.version, state.low, state.doubts, state.tzdata = version, low, doubts, tzdata
                state.disk_bytes = frame.message.disk_bytes
                state.slow_sync_ms = frame.message.slow_sync_ms
                state.supported_version = frame.message.version_without_hold or version
                state.held_version = None if frame.message.version_without_hold is None else version
                state.genesis = last_index if frame.term == 0 and last_index <= TABLES_INDEX else 0
            case Full():
                state.full, state.full_term = True, frame.term
            case Matched() | Conflict():
                state.full = False
            case _:
                pass
        self._confirmed.add(peer)

    def compare_logs(self, peer: str, frame: Frame, last_index: int, applied_index: int) -> None:
        """If the frame is a status, check whether its sender is behind this voter, or the reverse."""
        if isinstance(frame.message, VoterStatus):
            self._states[peer].lag.sample(frame.message.last_index, applied_index)
            self._states[peer].own_lag.sample(last_index, frame.applied_index)

    @property
    def own_lag_problem(self) -> str | None:
        """The message for operators if this voter is behind a peer and not catching up; otherwise None."""
        for peer, state in self._states.items():
            if state.own_lag.is_behind:
                return (
                    f"it is behind {peer} and has not caught up; if this lasts, check the network, and that both disks"
                    " have room for a snapshot"
                )
        return None

    def may_campaign(self, term: int, last_index: int, is_on_assigned_disk: Callable[[str], bool]) -> bool:
        """Whether a voter with this term and last index may campaign.

        A voter without history may only if every peer is connected from its original disk (`is_on_assigned_disk`) and has the same
        empty log. Empty disks must never outvote a cluster that has history or started with tables.
        """
        return (
            term > 0
            or last_index > TABLES_INDEX
            or all(
                peer in self.links and state.genesis == last_index and is_on_assigned_disk(peer)
                for peer, state in self._states.items()
            )
        )

    def applied_index_of(self, peer: str) -> int:
        """Return the applied index in a peer's latest frame."""
        return self._states[peer].applied_index

    def supported_version_of(self, peer: str) -> int:
        """Return the highest cluster version that a peer supports; 0 until its status arrives on the current link."""
        return self._states[peer].supported_version

    def with_disk_space(self) -> tuple[str, ...]:
        """Return the connected peers whose disks are not full."""
        return tuple(peer for peer, state in self._states.items() if peer in self.links and not state.full)

    def with_corrupt_tables(self) -> frozenset[str]:
        """Return the connected peers that consider their tables corrupt. They cannot lead and need a snapshot."""
        return frozenset(peer for peer, state in self._states.items() if state.doubts)

    def transfer_targets(self) -> tuple[str, ...]:
        """Return the connected peers that could take over leadership: disk not full, tables not corrupt."""
        return tuple(peer for peer in self.with_disk_space() if not self._states[peer].doubts)

    def common_version(self, counting: Collection[str]) -> int:
        """Return the highest cluster version that every peer can apply and allows.

        It is 0 if a peer is unconfirmed, or is not in `counting`: the connected peers that have voting rights.

        The link to a host that lost power stays open for a while, during which the host may restart with an older
        release. A peer with history must therefore have sent a frame since the last peer was upgraded.
        """
        announced = (
            state.version if peer in counting and (state.genesis or peer in self._confirmed) else 0
            for peer, state in self._states.items()
        )
        return min(announced, default=_ALONE)

    def clocks(self) -> tuple[PeerClock, ...]:
        """Return each peer's wall clock from its latest frame."""
        return tuple(state.clock for state in self._states.values() if state.clock is not None)

    def statuses(self, voting_status: Callable[[str, str], str], outdated: Collection[str]) -> tuple[PeerStatus, ...]:
        """Return each peer's status. `voting_status` maps a name and disk ID to its voting rights."""
        disks = {peer: self.links[peer].disk_id if peer in self.links else "" for peer in self._states}
        return tuple(
            PeerStatus(
                peer,
                connected=disk != "",
                applied_index=self._states[peer].applied_index,
                disk_id=disk,
                suffrage=voting_status(peer, disk) if disk else "",
                full=self._states[peer].full,
                low=self._states[peer].low or self._states[peer].full,
                version=self._states[peer].supported_version,
                held_version=self._states[peer].held_version,
                tzdata=self._states[peer].tzdata,
                behind=self._states[peer].lag.is_behind,
                disk_bytes=self._states[peer].disk_bytes,
                slow_sync_ms=self._states[peer].slow_sync_ms,
                is_outdated=peer in outdated,
            )
            for peer, disk in disks.items()
        )


def implausible_frame_reason(frame: Frame, term: int, role: str, last_index: int, read_round: int) -> str | None:
    """Return why a frame is impossible, as a phrase to follow the peer's name, or None.

    Adopting a huge term would exhaust the term range, and no follower can acknowledge an entry beyond the leader's log,
    or a round of reads that has not begun. All arguments but `frame` are the receiver's.
    """
    if frame.term - term > MAX_TERM_JUMP:
        return f"sent term {frame.term}, but the current term is {term}"
    match frame.message:
        case Matched(index=index) if role == "leader" and frame.term == term and index > last_index:
            return f"acknowledges {index}, the log ends at {last_index}"
        case Matched(read_round=number) if role == "leader" and frame.term == term and number > read_round:
            return f"acknowledges round {number} of reads, the latest is {read_round}"
        case _:
            return None
